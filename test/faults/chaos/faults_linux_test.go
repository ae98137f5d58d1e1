package chaos

import (
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/test/support/subject"
)

// fault disturbs the cluster and removes the disturbance before it returns. It need not wait for
// the cluster to recover.
type fault struct {
	name   string
	inject func(f *injection)
}

// injection holds the random choices for one fault.
type injection struct {
	*round
	rand     *rand.Rand
	a, b, c  *node         // all nodes in random order
	duration time.Duration // half the time longer than the session timeout
}

func newInjection(r *round, random *rand.Rand) *injection {
	order := random.Perm(nodeCount)
	return &injection{
		round:    r,
		rand:     random,
		a:        r.nodes[order[0]],
		b:        r.nodes[order[1]],
		c:        r.nodes[order[2]],
		duration: time.Duration(random.Int64N(int64(7 * time.Second))),
	}
}

func (inj *injection) wait() { time.Sleep(inj.duration) }

// crash kills the nodes and restarts them later.
func (inj *injection) crash(nodes ...*node) {
	for _, n := range nodes {
		n.kill()
	}
	time.Sleep(inj.duration / 3)
	for _, n := range nodes {
		n.start()
	}
}

// emptyDisk kills the node and restarts it without its data.
func (inj *injection) emptyDisk(n *node) {
	n.kill()
	must(inj.t, os.RemoveAll(n.dataDir()))
	n.start()
}

// partition waits while the network is blocked, and heals it.
func (inj *injection) partition(block func()) {
	block()
	inj.wait()
	inj.network.Heal()
}

// controller waits until the cluster is healthy and returns the active controller.
func (inj *injection) controller() (n *node) {
	inj.awaitHealthy()
	inj.await("there is an active controller", func(ctx context.Context) error {
		client := inj.newClient()
		defer client.Close()
		id, err := subject.ActiveController(ctx, client, nodeCount)
		if err == nil {
			n = inj.nodes[id-1]
		}
		return err
	})
	return n
}

var faults = []fault{
	{"kill a node", func(f *injection) { f.crash(f.a) }},
	{"kill the active controller", func(f *injection) { f.crash(f.controller()) }},
	{"kill two nodes", func(f *injection) { f.crash(f.a, f.b) }},
	{"kill all nodes", func(f *injection) { f.crash(f.a, f.b, f.c) }},
	{"cut the power of all nodes", (*injection).cutAllPower},
	{"kill a node while it starts", func(f *injection) {
		f.crash(f.a)
		time.Sleep(f.duration / 30)
		f.crash(f.a)
	}},
	{"pause a node", func(f *injection) {
		f.a.signal(syscall.SIGSTOP)
		f.wait()
		f.a.signal(syscall.SIGCONT)
	}},
	{"isolate a node from nodes and clients", func(f *injection) {
		f.partition(func() { f.network.Cut(f.a.id, f.b.id, f.c.id, clientHost) })
	}},
	{"isolate a node from the other nodes", func(f *injection) {
		f.partition(func() { f.network.Cut(f.a.id, f.b.id, f.c.id) })
	}},
	{"isolate a node and kill it", func(f *injection) { // its unreplicated records must be truncated
		f.network.Cut(f.a.id, f.b.id, f.c.id)
		f.wait()
		f.a.kill()
		f.network.Heal()
		f.a.start()
	}},
	{"isolate a node and kill another", func(f *injection) { // a single replica stays in sync
		f.network.Cut(f.a.id, f.b.id, f.c.id)
		f.wait()
		f.b.kill()
		f.network.Heal()
		time.Sleep(f.duration / 3)
		f.b.start()
	}},
	{"cut the link between two nodes", func(f *injection) { f.partition(func() { f.network.Cut(f.a.id, f.b.id) }) }},
	{"drop a node's outgoing packets", func(f *injection) {
		f.partition(func() {
			f.network.Block(f.a.id, f.b.id)
			f.network.Block(f.a.id, f.c.id)
		})
	}},
	{"drop a node's responses to clients", func(f *injection) {
		f.partition(func() { f.network.Block(f.a.id, clientHost) })
	}},
	{"fill a disk", func(f *injection) {
		file := subject.FillVolume(f.t, f.a.volume)
		f.wait()
		must(f.t, os.Remove(file))
	}},
	{"empty a disk", func(f *injection) {
		f.awaitHealthy() // the other nodes must hold everything that this one loses
		f.emptyDisk(f.a)
		f.awaitHealthy()
	}},
	{"rolling restart", func(f *injection) {
		for _, n := range []*node{f.a, f.b, f.c} {
			f.awaitHealthy()
			n.stop()
			n.start()
		}
	}},
	{"elect preferred leaders", (*injection).electPreferredLeaders},
}

func (inj *injection) electPreferredLeaders() {
	ctx, cancel := context.WithTimeout(inj.t.Context(), 5*time.Second)
	defer cancel()
	_, _ = inj.admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, nil) // fails if the cluster is still recovering
}

// shortRunFaults are the faults of diskFaults and sickFaults that a run of a single round injects.
var shortRunFaults = []string{"remove the last segments", "hang a disk", "restart a proxy"}

// allFaults returns the faults of a cluster without tiered storage.
func allFaults() []fault {
	slow := slices.Concat(diskFaults, sickFaults)
	if isShortRun() {
		slow = slices.DeleteFunc(slow, func(f fault) bool { return !slices.Contains(shortRunFaults, f.name) })
	}
	return slices.Concat(faults, slow)
}
