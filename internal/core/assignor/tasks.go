package assignor

import (
	"cmp"
	"maps"
	"slices"
)

// Task identifies a task of a streams group (KIP-1071).
type Task struct {
	Subtopology string
	Partition   int32
}

// Compare orders tasks by subtopology and partition.
func (t Task) Compare(other Task) int {
	return cmp.Or(cmp.Compare(t.Subtopology, other.Subtopology), cmp.Compare(t.Partition, other.Partition))
}

// Role is what a member does with its copy of a task. The zero value means that it has none.
type Role int8

// The roles of a copy.
const (
	Active  Role = iota + 1 // processes the input
	Standby                 // follows the changelogs, to take over after a failure
	Warmup                  // follows the changelogs, to take over once it has caught up
)

// Tasks holds the copies of tasks that one member has.
type Tasks map[Task]Role

// Sorted returns the tasks that have the role, in order.
func (ts Tasks) Sorted(role Role) []Task {
	all := slices.SortedFunc(maps.Keys(ts), Task.Compare)
	return slices.DeleteFunc(all, func(t Task) bool { return ts[t] != role })
}

// Thread is a member of a streams group. The threads of one process share a state directory.
type Thread struct {
	Process string
	Tags    map[string]string // of the process
	Owned   Tasks             // the previous assignment
	// Offsets holds how much state the process has for a task, as the sum of its changelog offsets.
	Offsets map[Task]int64
	// Ready holds the standby and warm-up tasks that need not wait any longer to become active.
	Ready map[Task]bool
	// SkipsWarmup is set for a client that cannot report when a warm-up has caught up.
	SkipsWarmup bool
}

// Workload is what [Sticky] assigns.
type Workload struct {
	Stateful, Stateless []Task   // sorted
	Standbys            int      // per stateful task
	RackTags            []string // keys of the tags in which the copies of a task should differ
	WarmupsMax          int      // in the whole group; 0 moves tasks without a warm-up
	AcceptableLag       int64    // in offsets
}

// Sticky assigns the tasks of a streams group, and returns each thread's copies (G-85). Every task
// is active on one thread, and a process has at most one copy of a task.
//
// It first chooses a balanced owner for each task, and moves as few tasks as possible. The counts
// of stateful tasks differ by at most one between threads, and between processes with equally many
// threads. A stateful task whose owner lacks the state stays active where the state is, and the
// owner gets a warm-up copy. The caller runs Sticky again when a warm-up is ready. Each such run
// completes a move, so the assignment converges.
func Sticky(threads []Thread, w Workload) []Tasks {
	if len(threads) == 0 {
		return nil
	}
	p := newTaskPlacement(threads, w)
	owners := map[Task]*worker{}
	// The stateful tasks come first, so that they are balanced among themselves. The second call
	// balances the totals.
	p.chooseOwners(w.Stateful, owners)
	p.chooseOwners(w.Stateless, owners)
	for _, t := range w.Stateless {
		p.place(t, owners[t], Active)
	}
	p.placeStateful(owners)
	p.placeStandbys()
	result := make([]Tasks, len(threads))
	for i, thread := range p.workers {
		result[i] = thread.placed
	}
	return result
}

// taskPlacement is the state of one run of Sticky.
type taskPlacement struct {
	Workload
	workers     []*worker
	processes   []*process
	before      map[Task][]*worker // the threads that had a copy, or whose process has state on disk
	copies      map[Task][]*worker // the threads on which a copy has been placed
	activeCount int                // tasks for which an owner has been chosen
	warmups     int                // warm-up copies that have been placed
}

// worker is a Thread with what this run has placed on it.
type worker struct {
	*Thread
	process     *process
	placed      Tasks
	activeCount int // tasks that are active here once all moves are complete
	standbys    int
}

type process struct {
	workers               []*worker
	activeCount, standbys int // the sums over its workers
}

func newTaskPlacement(threads []Thread, w Workload) *taskPlacement {
	p := &taskPlacement{Workload: w, before: map[Task][]*worker{}, copies: map[Task][]*worker{}}
	byID := map[string]*process{}
	for i := range threads {
		thread := &threads[i]
		if byID[thread.Process] == nil {
			byID[thread.Process] = &process{}
			p.processes = append(p.processes, byID[thread.Process])
		}
		next := &worker{Thread: thread, process: byID[thread.Process], placed: Tasks{}}
		next.process.workers = append(next.process.workers, next)
		p.workers = append(p.workers, next)
		for t := range thread.Owned { // order does not matter: tasks are independent
			p.before[t] = append(p.before[t], next)
		}
		for t, offset := range thread.Offsets { // order does not matter: likewise
			// The thread had no copy (role 0), but its process has state on disk.
			if offset > 0 && thread.Owned[t] == 0 {
				p.before[t] = append(p.before[t], next)
			}
		}
	}
	return p
}

func (p *taskPlacement) place(t Task, w *worker, role Role) {
	w.placed[t] = role
	p.copies[t] = append(p.copies[t], w)
	switch role {
	case Standby:
		w.standbys++
		w.process.standbys++
	case Warmup:
		p.warmups++
	}
}

// placeStateful makes each stateful task active on its owner, or where it can run while the owner
// warms up.
func (p *taskPlacement) placeStateful(owners map[Task]*worker) {
	var waiting []Task
	for _, t := range p.Stateful {
		interim := p.interimOwner(t, owners[t])
		if interim == nil {
			p.place(t, owners[t], Active)
			continue
		}
		p.place(t, interim, Active)
		waiting = append(waiting, t)
	}
	// The warm-ups are limited. Those that have begun come first, then the owners with a standby,
	// which have the least left to restore, and then those without a copy (role 0).
	for _, role := range []Role{Warmup, Standby, 0} {
		for _, t := range waiting {
			if owners[t].Owned[t] == role && p.warmups < p.WarmupsMax {
				p.place(t, owners[t], Warmup)
			}
		}
	}
}

// interimOwner returns the thread that runs a task until its owner has the state, or nil if the
// owner can run it now.
func (p *taskPlacement) interimOwner(t Task, owner *worker) *worker {
	if p.WarmupsMax == 0 || owner.SkipsWarmup || len(p.before[t]) == 0 {
		return nil
	}
	if slices.ContainsFunc(owner.process.workers, func(w *worker) bool { return w.Ready[t] }) {
		return nil
	}
	best := slices.MaxFunc(p.before[t], func(a, b *worker) int { return compareState(t, a, b) })
	// The threads of a process share their state directory.
	if best.process == owner.process {
		return nil
	}
	hasOnlyFiles := best.Owned[t] == 0
	// No thread has the task open, and the owner is not far behind the best files, so a warm-up
	// would gain little.
	if hasOnlyFiles && best.Offsets[t]-owner.Offsets[t] <= p.AcceptableLag {
		return nil
	}
	return best
}

// compareState orders two threads by how soon they can process a task. The sooner is the greater.
func compareState(t Task, a, b *worker) int {
	return cmp.Or(
		compareBools(a.Owned[t] == Active, b.Owned[t] == Active),
		compareBools(a.Ready[t], b.Ready[t]),
		compareBools(a.Owned[t] == Standby, b.Owned[t] == Standby),
		cmp.Compare(a.Offsets[t], b.Offsets[t]),
		compareBools(a.Owned[t] == Warmup, b.Owned[t] == Warmup))
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
