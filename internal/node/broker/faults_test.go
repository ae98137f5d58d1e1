//go:build synctests

package broker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/soak"
)

// TestFaults runs whole clusters with franz-go clients in virtual time and injects random faults. A
// seed fixes the cluster's shape and the random choices, but not the goroutine schedule, so a failure
// may need several runs of its seed. MOLDAU_TEST_FAULTS=FIRST-LAST selects the seeds.
// MOLDAU_TEST_SLOW_DISKS=1 makes disk calls take time after the fourth seed, which needs the build of
// `make faults`.
//
// synctest fails the run if a goroutine outlives the nodes and the clients.
// This test covers KAFKA-13254 and KAFKA-16424.
func TestFaults(t *testing.T) {
	forEachSeed(t, soak.Seeds{Short: 1, Regular: 4, Soak: 8}, func(t *testing.T, seed uint64) {
		r := startFaultRun(t, seed)
		h := r.run(func() {
			for range 10 {
				r.injectRound()
			}
		})
		for _, violation := range h.check() {
			t.Error(violation)
		}
		r.expectNothingSetAside(r.lostData...)
	})
}

// forEachSeed runs test in virtual time for the seeds of MOLDAU_TEST_FAULTS, or else from 1.
func forEachSeed(t *testing.T, count soak.Seeds, test func(t *testing.T, seed uint64)) {
	first := uint64(1)
	last := count.Count()
	if seeds := os.Getenv("MOLDAU_TEST_FAULTS"); seeds != "" {
		if _, err := fmt.Sscanf(seeds, "%d-%d", &first, &last); err != nil {
			t.Fatalf("MOLDAU_TEST_FAULTS must be FIRST-LAST: %v", err)
		}
	}
	for seed := first; seed <= last; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, seed) })
		})
	}
}

// faultRun is a cluster under faults. All partitions have three replicas and a min ISR of 2.
type faultRun struct {
	*testCluster
	seed            uint64
	rand            *rand.Rand
	synced          bool // false if the brokers opt out
	slowDisks       bool
	logDirs         []string
	voters, brokers []ident.BrokerID
	disks           map[ident.BrokerID]*diskFaults
	bucket          *memstore.Store
	stores          map[ident.BrokerID]*storeFaults
	tiered          []string // topics
	isRecovered     bool     // `moldau cluster recover` has made the tiered topics read-only
	// degraded is true if a node has lost data since the cluster was last known to be healthy. The
	// configuration tolerates only one such loss at a time.
	degraded bool
	lostData []ident.BrokerID // the nodes that have ever lost data
	clients  *faultClients
	// onExit is the operator's reaction to a node that has exited with an error. It reports whether
	// the error was to be expected. It may be nil.
	onExit func(ident.BrokerID, error) bool
}

// startFaultRun starts a cluster whose shape depends on the seed. Any four consecutive seeds cover
// all layouts.
func startFaultRun(t *testing.T, seed uint64) *faultRun {
	r := newFaultRun(t, seed)
	r.repair()
	r.awaitHealth()
	return r
}

// newFaultRun configures the cluster of startFaultRun and starts no node.
func newFaultRun(t *testing.T, seed uint64) *faultRun {
	r := &faultRun{seed: seed, rand: rand.New(rand.NewPCG(seed, 0)), disks: make(map[ident.BrokerID]*diskFaults)}
	r.synced, r.logDirs = r.rand.IntN(2) == 0, []string{"/data/a", "/data/b"}[:1+r.rand.IntN(2)]
	r.slowDisks = seed > 4 && os.Getenv("MOLDAU_TEST_SLOW_DISKS") != ""
	layout := []struct{ nodes, voters, dedicated int }{{5, 5, 0}, {3, 3, 0}, {6, 3, 3}, {5, 3, 0}}[seed%4]
	r.bucket, r.stores = memstore.New(), make(map[ident.BrokerID]*storeFaults)
	r.tiered = [][]string{{plainTopic}, {copyTopic, trimmedTopic}}[(seed+seed/5)%2]
	r.testCluster = newCluster(t, layout.voters)
	r.lingerContext = context.WithCancel
	quorum := r.nodes[0].config[len(r.nodes[0].config)-2:]
	for id := layout.voters + 1; id <= layout.nodes; id++ {
		r.addNode(append([]string{fmt.Sprint("node.id=", id), "process.roles=broker"}, quorum...)...)
	}
	r.voters, r.brokers = r.ids()[:layout.voters], r.ids()[layout.dedicated:]
	for i, n := range r.nodes {
		if i < layout.dedicated {
			n.config = append(n.config, "process.roles=controller", "listeners=CONTROLLER://"+n.host+":9093")
		}
		if !r.synced {
			n.config = append(n.config, brokersUnsynced)
		}
		r.stores[ident.BrokerID(i+1)] = newStoreFaults(t, r.bucket)
		n.store = r.stores[ident.BrokerID(i+1)]
		n.config = append(n.config, "moldau.remote.storage.url=file:///unused",
			"remote.log.manager.task.retry.backoff.max.ms=2000")
		n.config = append(n.config, "moldau.remote.storage.deletion.grace.ms=5000", "moldau.undelete.retention.ms=0")
		n.config = append(n.config, "log.dirs="+strings.Join(r.logDirs, ","), "min.insync.replicas=2",
			fmt.Sprint("broker.rack=r", i+1),
			"replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
			"replica.lag.time.max.ms=4000", "leader.imbalance.check.interval.seconds=10",
			"log.retention.check.interval.ms=2000", "log.cleaner.backoff.ms=2000", "log.segment.delete.delay.ms=1000",
			"log.flush.offset.checkpoint.interval.ms=7000", "metadata.log.max.record.bytes.between.snapshots=8192",
			"offsets.topic.segment.bytes=4096", "transaction.state.log.segment.bytes=4096",
			"group.consumer.min.session.timeout.ms=6000", "group.consumer.session.timeout.ms=6000",
			"group.consumer.min.heartbeat.interval.ms=1000", "group.consumer.heartbeat.interval.ms=1000")
	}
	r.logf("%+v, log.dirs %v, synced topics %v, tiered topics %v", layout, r.logDirs, r.synced, r.tiered)
	return r
}

// run calls inject while the clients work, lets the cluster heal, and returns what was observed.
func (r *faultRun) run(inject func()) *faultHistory {
	r.clients = startFaultClients(r)
	defer r.clients.close()
	r.pause(3 * time.Second)
	inject()
	return r.finish()
}

// finish lets the cluster heal and the clients complete their work, and returns what was observed.
func (r *faultRun) finish() *faultHistory {
	w := r.clients
	r.logf("the faults have ended")
	w.stopAdmin()
	r.awaitHealth()
	w.finish()
	r.awaitHealth()
	r.readReplicas(w.history)
	r.readRemoteLogs(w)
	r.auditBucket()
	return w.history
}

func (r *faultRun) logf(format string, args ...any) {
	r.t.Helper()
	r.t.Log(time.Now().UTC().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// pause waits for a random time of at most limit. Short times are the most likely.
func (r *faultRun) pause(limit time.Duration) {
	<-time.After(time.Duration(r.rand.Int64N(int64(limit >> r.rand.IntN(6)))))
}

func pickOne[T any](rng *rand.Rand, from []T) T { return from[rng.IntN(len(from))] }

// injectRound injects overlapping faults and then removes their causes. The next round may begin
// before the cluster has recovered.
func (r *faultRun) injectRound() {
	mayLoseData := r.rand.IntN(2) == 0
	if mayLoseData && r.degraded {
		r.awaitHealth()
	}
	n := 1 + r.rand.IntN(4)
	lossAt := r.rand.IntN(n)
	for i := 0; i < n && len(r.running()) > 0; i++ {
		id := pickOne(r.rand, r.running())
		switch {
		case mayLoseData && i == lossAt:
			r.loseData(id)
		case r.rand.IntN(2) == 0:
			r.disturbNetwork(id)
		default:
			r.disturbNode(id)
		}
		if r.rand.IntN(3) == 0 {
			r.disturbStore()
		}
		r.pause(12 * time.Second)
		if r.rand.IntN(4) == 0 {
			r.launchStopped()
		}
	}
	r.repair()
	r.pause(8 * time.Second)
}

func (r *faultRun) disturbNetwork(id ident.BrokerID) {
	host, others := r.node(id).host, []string{clientHost}
	for _, n := range r.nodes {
		others = append(others, n.host)
	}
	others = slices.DeleteFunc(others, func(other string) bool { return other == host })
	r.rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	others = others[:1+r.rand.IntN(len(others))]
	kind := pickOne(r.rand, []string{"isolate", "block to", "block from", "block both", "reset", "delay"})
	if kind == "isolate" {
		r.logf("node %d: isolate", id)
		r.isolate(id)
		return
	}
	r.logf("node %d: %s %v", id, kind, others)
	for _, other := range others {
		switch kind {
		case "block to":
			r.net.Block(host, other)
		case "block from":
			r.net.Block(other, host)
		case "block both":
			r.net.Block(host, other)
			r.net.Block(other, host)
		case "reset":
			r.net.Reset(host, other)
		case "delay":
			r.net.Delay(host, other, time.Duration(1+r.rand.IntN(800))*time.Millisecond)
			r.net.Delay(other, host, time.Duration(1+r.rand.IntN(800))*time.Millisecond)
		}
	}
}

// disturbNode injects a fault that must lose nothing, however many nodes it affects.
func (r *faultRun) disturbNode(id ident.BrokerID) {
	switch choice := r.rand.IntN(8); {
	case choice < 2:
		r.logf("node %d: stop", id)
		r.node(id).Process().Terminate()
		r.reap(id)
	case choice < 4:
		r.logf("node %d: full disk", id)
		r.disks[id].full.Store(true)
		r.disks[id].mayExit = true
	case choice < 6 && r.synced:
		r.duringDiskWrite(id, func() { r.losePower(r.running()...) })
	default:
		r.duringDiskWrite(id, func() {
			r.logf("node %d: kill", id)
			r.kill(id)
		})
	}
}

// loseData injects a fault after which the node may lack records that it had acknowledged.
func (r *faultRun) loseData(id ident.BrokerID) {
	r.degraded = true
	r.lostData = append(r.lostData, id)
	switch r.rand.IntN(4) {
	case 0:
		r.logf("node %d: empty disk", id)
		r.kill(id)
		r.wipe(id)
	case 1:
		failing := pickOne(r.rand, r.logDirs)
		r.logf("node %d: I/O errors in %s", id, failing)
		r.disks[id].failing.Store(&failing)
		r.disks[id].mayExit = true
	default:
		r.duringDiskWrite(id, func() { r.losePower(id) })
	}
}

func (r *faultRun) losePower(ids ...ident.BrokerID) {
	if r.rand.IntN(2) == 0 { // the other nodes see no connection close
		for _, id := range ids {
			r.isolate(id)
		}
	}
	for _, id := range ids {
		keep := pickOne(r.rand, memfs.Keeps)
		r.logf("node %d: power loss that keeps %v", id, keep)
		r.runningNode(id).Crash(keep, r.rand.Uint64())
		r.node(id).Reboot()
	}
}

// duringDiskWrite calls crash while one of the node's next disk changes is blocked. Virtual time
// advances only when all goroutines wait, so a crash after a pause would always find the node idle.
func (r *faultRun) duringDiskWrite(id ident.BrokerID, crash func()) {
	d := r.disks[id]
	d.countdown.Store(1 + r.rand.Int64N(40))
	select {
	case resume := <-d.blocked:
		defer close(resume)
		// Let a premature acknowledgement escape.
		for range r.rand.IntN(50) {
			runtime.Gosched()
		}
		if r.slowDisks {
			r.pause(time.Second)
		}
	case <-time.After(3 * time.Second):
	}
	close(d.crashed)
	crash()
}

// reap waits until a node has exited. Only a disk fault excuses an error.
func (r *faultRun) reap(id ident.BrokerID) {
	err := r.awaitExit(id)
	if err == nil || r.disks[id].mayExit {
		return
	}
	if r.onExit == nil || !r.onExit(id, err) {
		r.t.Fatalf("node %d has exited: %v", id, err)
	}
}

// repair removes the causes of all faults. It leaves a small delay on each link, so that messages are
// in flight when the next fault begins, and a client that retries without a backoff lets time advance.
func (r *faultRun) repair() {
	r.logf("repair")
	for _, id := range r.running() {
		r.disks[id].full.Store(false)
		if r.disks[id].failing.Load() != nil { // a failed log directory needs a restart
			r.losePower(id)
		}
	}
	for _, s := range r.stores {
		s.repair()
	}
	r.net.Heal()
	for _, from := range r.nodes {
		r.net.Delay(from.host, clientHost, time.Duration(2+r.rand.IntN(10))*time.Millisecond)
		for _, to := range r.nodes {
			r.net.Delay(from.host, to.host, time.Duration(r.rand.IntN(10))*time.Millisecond)
		}
	}
	r.launchStopped()
}

// launchStopped starts the nodes that are down or have exited, as a service manager does.
func (r *faultRun) launchStopped() {
	for _, id := range r.ids() {
		r.launchIfStopped(id)
	}
}

func (r *faultRun) launchIfStopped(id ident.BrokerID) {
	n := r.node(id)
	if n.IsUp() {
		if !n.Process().HasEnded() {
			return
		}
		r.reap(id)
	}
	r.logf("node %d: start", id)
	r.disks[id] = &diskFaults{slow: r.slowDisks, blocked: make(chan chan struct{}), crashed: make(chan struct{})}
	n.Disk.SetHook(r.disks[id].beforeOp)
	n.Disk.Now = time.Now
	r.launch(id)
}

// awaitHealth waits until all nodes serve, all voters vote and all replicas are in sync.
func (r *faultRun) awaitHealth() {
	r.t.Helper()
	r.eventually(func() error {
		r.launchStopped()
		if n := len(r.serving()); n < len(r.nodes) {
			return fmt.Errorf("only %d nodes serve", n)
		}
		var all []error
		for _, b := range r.serving() {
			all = append(all, r.checkHealth(b))
		}
		return errors.Join(all...)
	})
	r.logf("healthy")
	r.degraded = false
}

func (r *faultRun) checkHealth(b *Broker) error {
	id := b.config.NodeID
	im := b.cluster.Image()
	quorum := b.cluster.Quorum()
	if quorum.Leader == nil || len(quorum.Voters) != len(r.voters) || quorum.IsVoter != slices.Contains(r.voters, id) {
		return fmt.Errorf("node %d has the quorum status %+v", id, quorum)
	}
	for _, other := range r.brokers {
		if m := im.Broker(other); m == nil || !m.Active() || m.Epoch != r.broker(other).member.Epoch() {
			return fmt.Errorf("node %d has the registration %+v of broker %d", id, m, other)
		}
	}
	for topic := range im.Topics() {
		for i := range topic.Partitions {
			if p := partitionOf(im, topic, i); len(p.ISR) != len(p.Replicas) {
				return fmt.Errorf("node %d has %s-%d in the state %+v %+v",
					id, topic.Name, i, p, p.ReassignmentAndELR())
			}
		}
	}
	return nil
}

func partitionOf(im *metadata.Image, topic *metadata.Topic, i int) *metadata.Partition {
	return im.Partition(moldau.TopicPartition{Topic: topic.Name, Partition: int32(i)})
}

// eventually waits until check returns nil.
func (r *faultRun) eventually(check func() error) {
	r.t.Helper()
	poll.Every(250*time.Millisecond).For(2*clusterDeadline).UntilNoError(r.t, "the cluster has healed", check)
}

// diskFaults injects faults into the disk calls of one process.
type diskFaults struct {
	// slow makes calls take time. The caller may hold a mutex, and virtual time stands still while a
	// goroutine waits for a sync.Mutex, so this needs the mutexes of test/support/overlay.
	slow      bool
	full      atomic.Bool
	failing   atomic.Pointer[string]    // the log directory in which all calls fail
	delay     atomic.Pointer[diskDelay] // needs the same mutexes as slow
	mayExit   bool
	countdown atomic.Int64       // changes until one is blocked
	blocked   chan chan struct{} // the blocked call resumes when the channel that it sent is closed
	crashed   chan struct{}
}

func (d *diskFaults) beforeOp(op memfs.Op) error {
	if op.Changes() && d.countdown.Add(-1) == 0 {
		resume := make(chan struct{})
		select {
		case d.blocked <- resume:
			<-resume
		case <-d.crashed:
		}
	}
	if delay := d.delay.Load(); delay != nil {
		delay.wait(op.Name)
	}
	switch isSync := strings.HasPrefix(op.Kind, "sync"); {
	case d.slow && isSync && rand.IntN(40) == 0:
		<-time.After(rand.N(600 * time.Millisecond))
	case d.slow && (isSync || rand.IntN(20) == 0):
		<-time.After(rand.N(15 * time.Millisecond))
	case isSync:
		runtime.Gosched()
	}
	if dir := d.failing.Load(); dir != nil && strings.HasPrefix(op.Name, *dir) {
		return syscall.EIO
	}
	if d.full.Load() && (op.Kind == "write" || op.Kind == "create" || op.Kind == "mkdir") {
		return memfs.ShortWrite{N: op.Len / 2, Err: syscall.ENOSPC}
	}
	return nil
}
