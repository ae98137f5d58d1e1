// Package sim is a deterministic simulator of a Moldau cluster. docs/internals/simulator.md
// describes what it checks and what it leaves out.
//
// A run executes the production code of the metadata quorum, the controller, the partitions, the
// coordinators and the commit log on one thread, with a virtual clock, an in-memory file system and
// a simulated network. The seed determines the shape of the cluster, the faults and every delay, so
// the same seed always produces the same trace.
//
// The simulator replaces only the code that waits: the goroutines, sockets and request handlers
// that connect those components in a real broker. It makes no replication decision itself.
//
// A run has three phases. Clients write and read while faults are injected. Then all faults are
// repaired and the clients finish their operations. Finally the cluster must converge. The
// invariants are checked after every event.
package sim

import (
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
)

// Run simulates one seed and returns what the run covered. The error describes the first violation
// of an invariant. If trace is not nil, Run writes the events to it. Runs share no state and may be
// concurrent.
func Run(seed uint64, trace io.Writer) (Coverage, error) {
	s := newScheduler(seed, trace)
	p := drawPlan(s) // the cluster's shape, the workload and the faults
	if isTiered(seed) {
		p.addTiering(s)
	}
	if hasShareGroup(seed) {
		p.addShareGroup(s)
	}
	if seed%3 == 0 {
		p.faults = append(p.faults, fault{topicDeletionFault, (*simulation).deleteTopic})
	}
	p.transactionV1 = p.coordinators && seed%6 == 0
	sim := newSimulation(s, p)
	err := sim.execute(sim.runWithFaults)
	if err == nil && isTiered(seed) {
		// A second simulation checks several clusters that share one bucket.
		err = runSharedBucket(seed, trace, &sim.coverage)
	}
	return sim.coverage, err
}

// simulation is the state of one run.
type simulation struct {
	*scheduler
	plan     plan
	net      *network
	operator *process // injects faults and administers the cluster

	wrongClock *machine // the only machine whose clock may be wrong by days, or nil
	isolated   *machine // a leader that a fault has cut off from the other nodes, or nil
	coverage   Coverage

	machines []*machine // by node ID
	brokers  []*machine
	founders []quorum.Voter // the initial voters
	config   controller.Env
	pools    commitlog.Pools
	codecs   record.Codecs
	bucket   *memstore.Store // has no faults; each broker has its own client

	clients   []*client
	injecting bool // faults may start
	finishing bool // the clients complete their last operations
	// finishingSince is the time at which finishing was set.
	finishingSince time.Duration
	// replacingVoter is set from the loss of a voter's disk until the new disk is a voter.
	replacingVoter bool
	defersRestores bool // a scenario keeps the deleted topics deleted

	// What the checker of the invariants has seen so far.
	committed    *metadata.Image                   // the newest image that any node has applied
	images       map[moldau.Offset]*metadata.Image // the first one seen at each offset
	ledgers      map[moldau.TopicPartition]*ledger // every batch that was ever committed
	transactions map[rsm.Producer]*transaction     // the latest of each producer ID and epoch
	txnLoads     int                               // how often a transaction coordinator has begun to load its log
	controllers  map[ident.LeaderEpoch]*node       // the active one of each epoch
	producerIDs  map[ident.ProducerID]bool
	queues       []*queue // what the share group has done with each partition of dataTopic, or nil
}

// The topics of a run, besides the internal ones and that for dead letters.
const (
	dataTopic      = "data"
	compactedTopic = "compacted" // has a short delete.retention.ms, so that followers miss tombstones
	trimmedTopic   = "trimmed"   // has a small retention.bytes, so that followers fall behind the log start
)

const (
	clusterID  = "c2ltdWxhdGVkLWNsdXN0ZQ"
	clientsMax = 9 + shareConsumers // the most that startWorkload starts
	// convergenceTimeout is how long the cluster may take to recover once all faults are repaired.
	convergenceTimeout = 40 * time.Second
)

func newScheduler(seed uint64, trace io.Writer) *scheduler {
	return &scheduler{rand: rand.New(rand.NewPCG(seed, seed)), trace: trace}
}

func newSimulation(s *scheduler, p plan) *simulation {
	sim := &simulation{
		scheduler:    s,
		plan:         p,
		bucket:       memstore.New(),
		committed:    metadata.Empty(),
		images:       make(map[moldau.Offset]*metadata.Image),
		ledgers:      make(map[moldau.TopicPartition]*ledger),
		transactions: make(map[rsm.Producer]*transaction),
		controllers:  make(map[ident.LeaderEpoch]*node),
		producerIDs:  make(map[ident.ProducerID]bool),
	}
	static, err := config.ResolveBroker(nil)
	must.True(err == nil, "resolve the default config: %v", err)
	static.Groups.KeepsOverdueOffsets = false // so that a wrong clock could expire them
	static.Membership.SessionTimeout = p.timeouts.session
	static.Elections.ImbalanceCheckInterval = p.timeouts.imbalanceCheck
	sim.config = controller.Env{ClusterID: clusterID, Config: &static, NewTopicID: sim.newUUID, Seed: s.rand.Uint64()}

	firstBroker := 0
	if p.dedicated { // the voters are not brokers
		firstBroker = p.voters
	}
	for id := range firstBroker + p.brokers {
		m := newMachine(sim, ident.BrokerID(id), id >= firstBroker)
		sim.machines = append(sim.machines, m)
		if id < p.voters {
			sim.founders = append(sim.founders, m.voter())
		}
	}
	sim.brokers = sim.machines[firstBroker:]
	sim.net = newNetwork(s, len(sim.machines)+clientsMax)
	sim.net.latencyMin = p.latencyMin
	sim.net.latencyMax = p.latencyMax
	sim.operator = sim.newProcess("operator", -1 /* no address */)
	return sim
}

func (sim *simulation) newProcess(name string, address int) *process {
	return &process{scheduler: sim.scheduler, name: name, address: address}
}

// topicConfig resolves the config that im gives a topic.
func (sim *simulation) topicConfig(im *metadata.Image, topic string) config.Topic {
	return cluster.Config{Static: sim.config.Config, Logger: slog.New(slog.DiscardHandler)}.Topic(im, topic)
}

func (sim *simulation) newUUID() ident.UUID { return ident.NewUUID(sim.fill) }

// execute starts the machines and runs scenario. A panic, such as a failed assertion in the
// production code, is a violation.
func (sim *simulation) execute(scenario func()) (err error) {
	defer func() {
		if r := recover(); r != nil {
			sim.failPanic(r)
		}
		for _, c := range sim.clients {
			c.stop()
		}
		sim.coverage[eventsExecuted] = sim.executed
		err = sim.failure
	}()
	sim.operator.tracef("%v", &sim.plan)
	for _, m := range sim.machines {
		sim.operator.after(sim.between(0, 100*time.Millisecond), m.start)
	}
	scenario()
	return nil
}

func (sim *simulation) failPanic(value any) { sim.failf("panic: %v\n%s", value, debug.Stack()) }

// runWithFaults is the scenario of Run.
func (sim *simulation) runWithFaults() {
	sim.operator.every(300*time.Millisecond, sim.administer)
	if !sim.plan.faultsAtStartup {
		sim.runUntil(convergenceTimeout, func() bool { return len(sim.clients) > 0 })
	}
	sim.injecting = true
	sim.net.lossRate = sim.plan.lossRate
	sim.net.delayRate = sim.plan.delayRate
	sim.injectFaults()
	sim.runFor(sim.plan.duration)

	sim.operator.tracef("no more faults")
	sim.injecting = false
	sim.net.lossRate = 0
	sim.net.delayRate = 0
	sim.runFor(sim.plan.outageMax)
	sim.finishing = true
	sim.finishingSince = sim.now
	sim.awaitConvergence()
}

// startWorkload starts the clients. The topics must exist.
func (sim *simulation) startWorkload() {
	var data []moldau.TopicPartition
	for i := range sim.plan.partitions {
		data = append(data, moldau.TopicPartition{Topic: dataTopic, Partition: int32(i)})
	}
	sim.startClient("idempotent", func(c *client) { runIdempotentProducer(c, data) })
	sim.startClient("plain", func(c *client) { runPlainProducer(c, data) })
	if sim.plan.compaction {
		sim.startClient("compacted", func(c *client) {
			runPlainProducer(c, []moldau.TopicPartition{{Topic: compactedTopic}})
		})
	}
	if sim.plan.retention {
		sim.startClient("trimmed", func(c *client) {
			runIdempotentProducer(c, []moldau.TopicPartition{{Topic: trimmedTopic}})
		})
	}
	if sim.plan.lossy { // committed records may be lost, which the other clients would report
		return
	}
	sim.startClient("consumer", func(c *client) { runConsumer(c, data) })
	if sim.plan.retention && sim.plan.tiering.enabled {
		sim.startClient("trimmed-consumer", func(c *client) {
			runConsumer(c, []moldau.TopicPartition{{Topic: trimmedTopic}})
		})
	}
	if sim.plan.coordinators {
		sim.startClient("committer", runOffsetCommitter)
		for i := range pick(sim.scheduler, 1, 2) {
			sim.startClient(fmt.Sprintf("txn-%d", i+1), func(c *client) { runTransactionalProducer(c, data) })
		}
	}
	if sim.plan.shareGroup {
		sim.startShareConsumers(data)
	}
}
