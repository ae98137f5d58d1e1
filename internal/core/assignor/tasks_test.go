package assignor

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/moldau/moldau/internal/testkit/soak"
)

// taskGroup runs Sticky as the coordinator does.
type taskGroup struct {
	*testing.T
	Workload
	threads []Thread
}

func newTaskGroup(t *testing.T, stateful, stateless int) *taskGroup {
	g := &taskGroup{T: t, Workload: Workload{WarmupsMax: 2}}
	for p := range int32(stateful) {
		g.Stateful = append(g.Stateful, Task{"1", p})
	}
	for p := range int32(stateless) {
		g.Stateless = append(g.Stateless, Task{"0", p})
	}
	return g
}

func (g *taskGroup) addProcess(name, zone string, threads int) {
	for range threads {
		g.threads = append(g.threads, Thread{Process: name, Tags: map[string]string{"zone": zone}})
	}
}

// assign runs the assignor once and checks its result. It returns the stateful tasks that became
// active on a thread, and how many of them in a process without state.
func (g *taskGroup) assign() (moved, cold int) {
	hadState := map[string]Tasks{}
	for _, thread := range g.threads {
		if hadState[thread.Process] == nil {
			hadState[thread.Process] = Tasks{}
		}
		maps.Copy(hadState[thread.Process], thread.Owned)
	}
	for i, tasks := range Sticky(g.threads, g.Workload) {
		thread := &g.threads[i]
		thread.Ready = map[Task]bool{}
		for _, task := range g.Stateful {
			if tasks[task] == Active && thread.Owned[task] != Active {
				moved++
			}
			if tasks[task] == Active && hadState[thread.Process][task] == 0 {
				cold++
			}
			thread.Ready[task] = tasks[task] == Standby || tasks[task] == Warmup
		}
		thread.Owned = tasks
	}
	for _, task := range slices.Concat(g.Stateful, g.Stateless) {
		var active int
		processes := map[string]bool{}
		for _, thread := range g.threads {
			if thread.Owned[task] == 0 {
				continue
			}
			if processes[thread.Process] {
				g.Fatalf("process %s has two copies of %v", thread.Process, task)
			}
			processes[thread.Process] = true
			if thread.Owned[task] == Active {
				active++
			}
		}
		if active != 1 {
			g.Fatalf("%v is active %d times", task, active)
		}
	}
	return moved, cold
}

func (g *taskGroup) count(role Role) (n int) {
	for _, thread := range g.threads {
		n += len(thread.Owned.Sorted(role))
	}
	return n
}

// converge runs the assignor until no warm-up is left, and sums the results of assign.
func (g *taskGroup) converge() (moved, cold int) {
	for range len(g.Stateful) + 2 {
		m, c := g.assign()
		moved += m
		cold += c
		if g.count(Warmup) > g.WarmupsMax {
			g.Fatalf("%d warm-ups, more than %d", g.count(Warmup), g.WarmupsMax)
		}
		if g.count(Warmup) == 0 {
			return moved, cold
		}
	}
	g.Fatal("the warm-ups do not end")
	return 0, 0
}

// checkBalance checks that each thread and each process is within one stateful task of its share.
func (g *taskGroup) checkBalance() {
	tasks := map[string]int{}
	threads := map[string]int{}
	for i, thread := range g.threads {
		for _, name := range []string{thread.Process, fmt.Sprint("thread ", i)} {
			threads[name]++
			for _, task := range g.Stateful {
				if thread.Owned[task] == Active {
					tasks[name]++
				}
			}
		}
	}
	for name, n := range threads {
		share := float64(len(g.Stateful)*n) / float64(len(g.threads))
		if got := float64(tasks[name]); got <= share-1 || got >= share+1 {
			g.Fatalf("%s has %v stateful tasks, and a share of %v", name, got, share)
		}
	}
}

func (g *taskGroup) checkZones() {
	all := map[string]bool{}
	for _, thread := range g.threads {
		all[thread.Tags["zone"]] = true
	}
	for _, task := range g.Stateful {
		zones := map[string]bool{}
		for _, thread := range g.threads {
			if thread.Owned[task] != 0 {
				zones[thread.Tags["zone"]] = true
			}
		}
		if want := min(len(all), 1+g.Standbys); len(zones) != want {
			g.Fatalf("%v is in the zones %v, want %d zones", task, zones, want)
		}
	}
}

func TestStickyProperties(t *testing.T) {
	for seed := range (soak.Seeds{Short: 10, Regular: 60, Soak: 20_000}).Count() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			g := newTaskGroup(t, random.IntN(30), random.IntN(12))
			g.Standbys = random.IntN(3)
			g.RackTags = []string{"zone"}
			processes := 0
			for step := range 10 {
				if processes > 1 && random.IntN(3) == 0 {
					failed := g.threads[random.IntN(len(g.threads))].Process
					g.threads = slices.DeleteFunc(g.threads, func(thread Thread) bool { return thread.Process == failed })
					processes--
				} else {
					g.addProcess(fmt.Sprint("p", step), fmt.Sprint(random.IntN(3)), 1+random.IntN(3))
					processes++
				}
				hasState := g.count(Active) == len(g.Stateful)+len(g.Stateless) || g.count(Standby) > 0
				if _, cold := g.converge(); hasState && cold > 0 {
					t.Fatalf("%d tasks became active without state", cold)
				}
				g.checkBalance()
				g.checkZones()
				if want := len(g.Stateful) * min(g.Standbys, processes-1); g.count(Standby) != want {
					t.Fatalf("%d standbys, want %d", g.count(Standby), want)
				}
				if moved, _ := g.assign(); moved > 0 || g.count(Warmup) > 0 {
					t.Fatalf("a balanced group moves %d tasks, and warms up %d", moved, g.count(Warmup))
				}
			}
		})
	}
}

func TestFourthProcessTakesAQuarter(t *testing.T) {
	g := newTaskGroup(t, 200, 50)
	g.WarmupsMax = 20
	for _, name := range []string{"a", "b", "c"} {
		g.addProcess(name, "", 2)
	}
	g.converge()
	g.addProcess("d", "", 2)
	if moved, cold := g.converge(); moved != 50 || cold != 0 {
		t.Errorf("%d tasks moved, %d of them without state; want 50 and 0", moved, cold)
	}
	g.checkBalance()
}

func TestTasksReturnToTheirFiles(t *testing.T) {
	g := newTaskGroup(t, 3, 0)
	for i := range int32(3) {
		offsets := map[Task]int64{{"1", 2 - i}: 1_000_000, {"1", 0}: 1_000_000 - 1000*int64(2-i)}
		g.threads = append(g.threads, Thread{Process: fmt.Sprint(i), Offsets: offsets})
	}
	g.assign()
	for i, thread := range g.threads {
		if want := (Tasks{{"1", 2 - int32(i)}: Active}); !maps.Equal(thread.Owned, want) {
			t.Errorf("process %d has %v, want %v", i, thread.Owned, want)
		}
	}
}

func BenchmarkSticky(b *testing.B) {
	g := newTaskGroup(nil, 10_000, 10_000)
	g.Standbys = 2
	g.RackTags = []string{"zone"}
	for i := range 50 {
		g.addProcess(fmt.Sprint(i), fmt.Sprint(i%3), 4)
	}
	for b.Loop() {
		Sticky(g.threads, g.Workload)
	}
}
