package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/test/support/subject"
)

const metadataLogName = "moldau-metadata"

// diskFaults damage the disk of one node, or run the commands with which an operator repairs a cluster.
var diskFaults = []fault{
	{"roll back the partitions of a disk", func(f *injection) {
		old := f.copyDisk()
		f.damageDuringOutage(func() { f.restore(old, metadataLogName) })
	}},
	{"roll back a whole disk", func(f *injection) { // the other voters keep running, so they outvote it
		old := f.copyDisk()
		f.damageAlone(func() { f.restore(old) })
	}},
	{"remove the last segments", func(f *injection) {
		f.damageDuringOutage(func() {
			for _, segment := range f.lastSegments() {
				must(f.t, os.Remove(segment))
			}
		})
	}},
	{"truncate the last segments", func(f *injection) {
		f.damageDuringOutage(func() {
			for _, segment := range f.lastSegments() {
				must(f.t, os.Truncate(segment, f.rand.Int64N(int64(len(f.read(segment))+1))))
			}
		})
	}},
	{"remove any file of the partitions", func(f *injection) {
		f.damageDuringOutage(func() {
			names := slices.Concat(f.glob("*"), f.glob("*/*"))
			isMetadata := func(name string) bool { return strings.Contains(name, metadataLogName) }
			f.removeOne(slices.DeleteFunc(names, isMetadata))
		})
	}},
	{"remove any file of a metadata log", func(f *injection) {
		f.damageAlone(func() { f.removeOne(f.glob(metadataLogName + "/*")) })
	}},
	{"corrupt segments and repair them", func(f *injection) {
		f.damageDuringOutage(func() {
			for _, segment := range f.lastSegments() {
				f.corrupt(segment)
			}
			mode := pickOne(f.rand, []string{"--truncate", "--skip-corrupt"})
			if mode == "--skip-corrupt" {
				f.hasSkippedCorrupt.Store(true)
			}
			_ = f.runCommand("log", "repair", f.a.dataDir(), "--apply", mode) // the node must cope with a refusal too
		})
	}},
	{"elect leaders without a lost disk", func(f *injection) {
		f.awaitHealthy()
		f.c.stop()
		f.a.kill()
		f.b.stop()
		must(f.t, os.RemoveAll(f.a.dataDir()))
		f.b.start()
		f.c.start()
		f.await("the election is requested", func(context.Context) error {
			return f.runCommand("cluster", "elect", "--yes", "--without", strconv.Itoa(f.a.id))
		})
		f.a.start()
		f.awaitHealthy()
	}},
	{"lose two disks and recover the quorum", func(f *injection) {
		f.awaitHealthy() // the survivor must be in every ISR
		for _, n := range []*node{f.a, f.b} {
			n.kill()
			must(f.t, os.RemoveAll(n.dataDir()))
		}
		f.c.kill()
		out, err := subject.NewCommand(f.t, f.t.Context(), "cluster", "recover", "--config",
			f.c.config).CombinedOutput()
		if err != nil {
			f.t.Fatalf("moldau cluster recover: %v\n%s", err, out)
		}
		for _, n := range []*node{f.c, f.a, f.b} {
			n.start()
		}
		f.awaitHealthy()
		if f.store != nil {
			f.await("the cluster owns its objects again", func(context.Context) error {
				return f.runCommand("tier", "take-ownership", "--replace", "--endpoint", f.store.Endpoint)
			})
		}
	}},
	{"remove a voter and add it again", func(f *injection) {
		f.awaitHealthy()
		id := strconv.Itoa(f.a.id)
		_ = f.runCommand("cluster", "remove-voter", id)
		f.crash(pickOne(f.rand, f.nodes))
		f.await("the node votes again", func(ctx context.Context) error {
			_ = f.runCommand("cluster", "add-voter", id) // fails if it has become a voter by itself
			client := f.newClient()
			defer client.Close()
			_, err := subject.ActiveController(ctx, client, nodeCount)
			return err
		})
	}},
}

func pickOne[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }

// damageDuringOutage stops all nodes, damages the disk of node a, and starts them again. The order is
// usually the worst: node c lacks the last records, and the only intact copy, on node b, returns last.
func (inj *injection) damageDuringOutage(damage func()) {
	inj.awaitHealthy()
	stops, starts := []*node{inj.c, inj.a, inj.b}, []*node{inj.a, inj.c, inj.b}
	if inj.rand.IntN(4) == 0 {
		inj.shuffle(stops)
		inj.shuffle(starts)
	}
	for _, n := range stops {
		inj.takeDown(n)
		time.Sleep(time.Second)
	}
	damage()
	inj.a.isDamaged = true
	starts[0].start()
	starts[1].start()
	time.Sleep(3*time.Second + inj.duration/2)
	starts[2].start()
	inj.repairLastCopies()
	inj.awaitRepair()
}

// repairLastCopies follows the advice of `moldau cluster health` where the damaged node stays the leader
// of a corrupt log, because no intact replica has its records. That may happen only to the topics with
// min.insync.replicas=1. All others must heal by themselves.
func (inj *injection) repairLastCopies() {
	const patience = 10 * time.Second // for an intact replica to take over
	stuckSince := time.Now()
	var dirs []string
	inj.await("the logs are intact or need a repair", func(context.Context) error {
		out, _ := inj.newCommand("cluster", "health", "-o", "json").Output() // a problem fails the command
		var health admin.Health
		if err := json.Unmarshal(out, &health); err != nil {
			return err
		}
		dirs = nil
		for _, p := range health.Partitions {
			_, dir, isAdvised := strings.Cut(p.LeaderError, "moldau log repair ")
			if !strings.HasPrefix(p.Topic, "unclean") || !isAdvised {
				stuckSince = time.Now()
				return fmt.Errorf("%+v", p)
			}
			dirs = append(dirs, dir)
		}
		if len(dirs) > 0 && time.Since(stuckSince) < patience {
			return fmt.Errorf("%v are corrupt", dirs)
		}
		return nil
	})
	if len(dirs) == 0 {
		return
	}
	inj.a.stop()
	for _, dir := range dirs {
		if _, err := os.Stat(dir); os.IsNotExist(err) {
			continue // the shutdown has caused an unclean election, and the node copies the new leader's log
		}
		must(inj.t, inj.runCommand("log", "repair", dir, "--truncate", "--apply"))
	}
	inj.a.start()
}

// damageAlone damages the disk of node a while the other nodes run.
func (inj *injection) damageAlone(damage func()) {
	inj.awaitHealthy()
	inj.takeDown(inj.a)
	time.Sleep(time.Second)
	damage()
	inj.a.isDamaged = true
	inj.a.start()
	inj.awaitRepair()
}

// awaitRepair waits until the damaged node is in sync and stays so. Only then may another disk fail.
func (inj *injection) awaitRepair() {
	inj.awaitHealthy()
	time.Sleep(time.Second)
	inj.awaitHealthy()
	inj.a.isDamaged = false
}

func (inj *injection) shuffle(nodes []*node) {
	inj.rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
}

func (inj *injection) takeDown(n *node) {
	if inj.rand.IntN(3) == 0 {
		n.stop()
	} else {
		n.kill()
	}
}

// copyDisk copies the data directory of node a, which is paused or down meanwhile, and returns the
// path of the copy.
func (inj *injection) copyDisk() string {
	inj.awaitHealthy()
	path := filepath.Join(inj.dir, "copy")
	must(inj.t, os.RemoveAll(path))
	if inj.rand.IntN(2) == 0 {
		inj.a.signal(syscall.SIGSTOP)
		defer inj.a.signal(syscall.SIGCONT)
		time.Sleep(50 * time.Millisecond) // until its threads have stopped
	} else {
		inj.takeDown(inj.a)
		defer inj.a.start()
	}
	must(inj.t, os.CopyFS(path, os.DirFS(inj.a.dataDir())))
	return path
}

// restore replaces the data directory of node a with a copy, except for the given entries. Half the
// time it leaves out the file with the broker epoch.
func (inj *injection) restore(copyPath string, except ...string) {
	for _, name := range except {
		must(inj.t, os.RemoveAll(filepath.Join(copyPath, name)))
	}
	if inj.rand.IntN(2) == 0 {
		must(inj.t, os.RemoveAll(filepath.Join(copyPath, "moldau.epoch")))
	}
	for _, name := range inj.glob("*") {
		if !slices.Contains(except, filepath.Base(name)) {
			must(inj.t, os.RemoveAll(name))
		}
	}
	must(inj.t, os.CopyFS(inj.a.dataDir(), os.DirFS(copyPath)))
}

// glob returns the sorted paths that match a pattern in the data directory of node a.
func (inj *injection) glob(pattern string) []string {
	names, err := filepath.Glob(filepath.Join(inj.a.dataDir(), pattern))
	must(inj.t, err)
	return names
}

// lastSegments returns the last segment of each partition of node a.
func (inj *injection) lastSegments() (last []string) {
	for _, dir := range inj.glob("*-[0-9]") {
		if segments := inj.glob(filepath.Base(dir) + "/*.log"); len(segments) > 0 {
			last = append(last, segments[len(segments)-1])
		}
	}
	return last
}

func (inj *injection) removeOne(names []string) {
	name := pickOne(inj.rand, names)
	inj.t.Log("remove", name)
	must(inj.t, os.RemoveAll(name))
}

func (inj *injection) read(file string) []byte {
	content, err := os.ReadFile(file)
	must(inj.t, err)
	return content
}

func (inj *injection) corrupt(file string) {
	content := inj.read(file)
	if len(content) > 0 {
		content[inj.rand.IntN(len(content))] ^= 1
	}
	must(inj.t, os.WriteFile(file, content, 0o600))
}

// runCommand runs a moldau command and logs the beginning of its output.
func (c *cluster) runCommand(args ...string) error {
	out, err := c.newCommand(args...).CombinedOutput()
	c.t.Logf("moldau %s: %v\n%.400s", strings.Join(args, " "), err, out)
	return err
}

// newCommand returns a moldau command that connects as the administrator.
func (c *cluster) newCommand(args ...string) *exec.Cmd {
	command := subject.NewCommand(c.t, c.t.Context(), args...)
	command.Env = append(command.Env, "MOLDAU_BOOTSTRAP="+c.bootstrap())
	isOffline := args[0] == "log" // such a command refuses the flags for a connection
	if ca := os.Getenv(caEnv); ca != "" && !isOffline {
		command.Args = append(command.Args, "--tls-ca", ca, "--sasl-username", adminUser)
		command.Env = append(command.Env, "MOLDAU_SASL_PASSWORD="+adminUser+"-secret")
	}
	return command
}
