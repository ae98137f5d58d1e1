package sim

import (
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirror"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/testkit/soak"
)

// TestConsistentFailovers mirrors transfers between accounts from one simulated cluster to another, with
// faults in both, and fails over at a random moment. If the failover counts as consistent, the total must be
// constant and each group's offset must be that of its last visible transfer (INV-F1).
func TestConsistentFailovers(t *testing.T) {
	t.Parallel()
	want := soak.Seeds{Short: 5, Regular: 25, Soak: 100}.Count()
	var consistent, refused, transfers uint64
	for seed := uint64(1); consistent < want; seed++ {
		m := newMirrorSimulation(seed)
		outcome, err := m.run()
		switch {
		case err != nil:
			t.Fatalf("seed %d failed %v", seed, err)
		case outcome == nil:
			consistent++
			transfers += uint64(m.transfers)
		case refused > want:
			t.Fatalf("most failovers were not consistent; that of seed %d because: %v", seed, outcome)
		default:
			refused++
		}
	}
	t.Logf("%d consistent failovers with %d transfers, and %d that were reported as not consistent",
		consistent, transfers, refused)
	if transfers < consistent {
		t.Error("the snapshots were too empty to show anything")
	}
}

const (
	mirrorName = "prod"
	accounts   = 3
)

// mirrorSimulation is two clusters on one scheduler. It stands in for the fetchers and the task of the
// mirror, which read the source's replicas directly.
type mirrorSimulation struct {
	*scheduler
	source, standby *simulation
	bank            bank
	copiers         map[*localReplica]*simulatedCopier
	transfers       int // that have survived the failover
}

type simulatedCopier struct {
	mirror.Copier
	lastContact time.Time
}

func newMirrorSimulation(seed uint64) *mirrorSimulation {
	s := newScheduler(seed, nil /* trace */)
	newCluster := func(lossy bool, faults ...counter) *simulation {
		p := drawPlan(s)
		p.voters, p.brokers = 3, 3
		p.dedicated = false
		p.partitions = accounts
		p.replicationFactor = 3
		p.minISR = 2
		p.coordinators = true
		p.retention, p.compaction = false, false
		p.latencyMax = 5 * time.Millisecond
		p.faultInterval = 1500 * time.Millisecond
		p.outageMax = min(p.outageMax, 2*time.Second)
		p.lossy = lossy
		p.faults = slices.DeleteFunc(allFaults(), func(f fault) bool { return !slices.Contains(faults, f.name) })
		return newSimulation(s, p)
	}
	// A failover removes committed records, which only a lossy plan allows. It also lets the standby lose
	// records of its snapshot.
	return &mirrorSimulation{
		scheduler: s,
		source:    newCluster(false /* lossy */, killFault, shutdownFault, pauseFault, partitionFault),
		standby:   newCluster(true /* lossy */, killFault, shutdownFault, powerLossFault, partitionFault),
		bank:      bank{},
		copiers:   map[*localReplica]*simulatedCopier{},
	}
}

// run returns why the failover was not consistent, and a violation.
func (m *mirrorSimulation) run() (outcome, violation error) {
	violation = m.source.execute(func() {
		_ = m.standby.execute(func() { // both report the scheduler's failure
			m.setUp()
			m.source.injecting, m.standby.injecting = true, true
			m.source.injectFaults()
			m.standby.injectFaults()
			m.runFor(m.between(time.Second, 4*time.Second))
			outcome = m.failOver()
		})
	})
	return outcome, violation
}

// repeatUntil calls action a few times per second until done.
func (m *mirrorSimulation) repeatUntil(what string, done func() bool, action func()) {
	for deadline := m.now + convergenceTimeout; m.failure == nil && !done(); {
		if m.now > deadline {
			m.failf("timed out waiting for %s", what)
		}
		action()
		m.runUntil(m.now+200*time.Millisecond, done)
	}
	if m.failure != nil {
		panic(m.failure) // execute keeps the first failure
	}
}

// change submits a change to the standby's controller. Its outcome shows in the metadata.
func (m *mirrorSimulation) change(change wire.MirrorChange) {
	c := m.standby.activeController()
	if c == nil {
		return
	}
	change.Mirror = mirrorName
	c.after(0, func() {
		c.metadata.Change(func(head *metadata.Image) []staterecord.Record {
			if head.Mirror(mirrorName) == nil {
				return []staterecord.Record{&staterecord.Mirror{
					Name:         mirrorName,
					ProducerMask: 1 << 52,
					Groups:       []string{".*"},
				}}
			}
			_, recs := controller.ChangeMirror(head, &change, m.standby.config, c.Now())
			return recs
		}, func(error) {})
		c.wakeQuorum()
	})
}

func (m *mirrorSimulation) topic() *metadata.Topic { return m.standby.committed.Topic(dataTopic) }

func (m *mirrorSimulation) setUp() {
	exists := func() bool { return m.source.committed.Topic(dataTopic) != nil }
	m.repeatUntil("the source's topic", exists, m.source.createTopics)
	hasBrokers := func() bool { return m.standby.committed.BrokerCount() == len(m.standby.brokers) }
	m.repeatUntil("the standby's brokers", hasBrokers, func() {})
	m.repeatUntil("the mirrored topic", func() bool { return m.topic() != nil }, func() {
		m.change(wire.MirrorChange{
			Op:             wire.AddMirrorTopic,
			Topic:          dataTopic,
			SourceTopicID:  m.source.committed.Topic(dataTopic).ID,
			Partitions:     accounts,
			SourceReplicas: 3,
			Configs:        map[string]string{minISRKey: "2"},
		})
	})
	for i := range 3 {
		m.source.startClient("teller-"+strconv.Itoa(i), m.bank.runTeller)
	}
	m.source.startClient("keeper", m.runKeeper)
	for _, machine := range m.standby.brokers {
		m.standby.operator.every(40*time.Millisecond, func() {
			if b := machine.broker(); b.isServing() {
				b.after(0, func() { m.copyPartitions(b) })
			}
		})
	}
	hasSnapshot := func() bool {
		s := m.standby.committed.MirrorSnapshot(mirrorName)
		return s != nil && !s.Provisional
	}
	m.repeatUntil("the first snapshot", hasSnapshot, func() {})
}

// leaderOf returns the replica that leads an account according to the newest metadata, or nil.
func leaderOf(sim *simulation, account int32) *localReplica {
	tp := moldau.TopicPartition{Topic: dataTopic, Partition: account}
	p := sim.committed.Partition(tp)
	if p.Leader == ident.NoBroker || !sim.machines[p.Leader].isUp() {
		return nil
	}
	if r := sim.machines[p.Leader].broker().replica(tp); r != nil && r.Serving() && r.Epoch() == p.LeaderEpoch {
		return r
	}
	return nil
}

// copiedLog implements mirror.Log.
type copiedLog struct {
	*commitlog.Log
	replica *localReplica
}

func (l copiedLog) OpenProducers() []mirror.Producer { return l.replica.OpenProducers() }

// copyPartitions makes one fetch for some of the broker's partitions, so that they lag by different amounts.
func (m *mirrorSimulation) copyPartitions(b *broker) {
	for _, r := range b.replicas {
		_ = r.FollowSnapshotStart() // fails on a follower
		r.failOn(r.AbortCopiedTransactions(), "abort the transactions of")
		m.checkStable(r)
		from := leaderOf(m.source, r.Name.Partition)
		if from == nil || r.CheckMirrorAppend(r.Epoch()) != nil || m.chance(0.3) {
			continue
		}
		if c := m.copiers[r]; c == nil || c.Epoch != r.Epoch() {
			decider := mirror.Copier{Epoch: r.Epoch(), ProducerMask: 1 << 52, DeleteRetention: -1}
			m.copiers[r] = &simulatedCopier{Copier: decider}
		}
		c, log := m.copiers[r], copiedLog{r.log, r}
		response := mirror.Response{HighWatermark: from.HighWatermark()}
		response.Records = from.readLog(c.FetchOffset(log), from.HighWatermark())
		a, err := c.HandleResponse(log, response, b.Now())
		if _, stops := errors.AsType[*mirror.StopError](err); stops {
			m.failf("%v has stopped: %v", r.Name, err)
		}
		if err == nil && !r.failOn(r.AppendMirrored(r.Epoch(), a.Runs, 0 /* written */), "copy to") {
			c.lastContact = b.Now()
		}
	}
}

// checkStable checks that no read_committed consumer of a leader can see what a failover would remove.
func (m *mirrorSimulation) checkStable(r *localReplica) {
	s, ok := r.Settings().Mirror.PartitionSnapshot(r.Name.Partition)
	if ok && r.Serving() && s.FailoverEpoch == 0 && r.LastStableOffset() > s.Stable {
		m.failf("INV-F1: the last stable offset of %v is %d, and %d in the snapshot",
			r.Name, r.LastStableOffset(), s.Stable)
	}
}

func (m *mirrorSimulation) positions() failover.Positions {
	positions := failover.Positions{}
	for account := range int32(accounts) {
		r := leaderOf(m.standby, account)
		if r == nil {
			continue
		}
		status := wire.MirrorPartitionStatus{
			Topic:         dataTopic,
			Partition:     account,
			LeaderEpoch:   r.Epoch(),
			LogStart:      r.LogStart(),
			HighWatermark: r.HighWatermark(),
			CopiedEnd:     r.CopiedEnd(),
			IntactEnd:     r.IntactEnd(),
			Settled:       r.IsSettled(),
		}
		if c := m.copiers[r]; c != nil {
			status.LastContact = c.lastContact
		}
		positions[r.Name] = status
	}
	return positions
}

// runKeeper is snapshot.Keeper, with a short interval.
func (m *mirrorSimulation) runKeeper(c *client) {
	for {
		c.sleep(300 * time.Millisecond)
		im, before, takenAt := m.standby.committed, m.positions(), c.Now()
		snapshot, err := takeSnapshot(c)
		if err != nil {
			continue
		}
		candidate, err := failover.NewCandidate(im, mirrorName, before, takenAt, snapshot)
		if err != nil {
			continue
		}
		for err = failover.ErrBehind; errors.Is(err, failover.ErrBehind); err = candidate.Reached(m.positions()) {
			c.sleep(50 * time.Millisecond)
		}
		if err == nil && candidate.Confirm(failover.Epochs(m.source.committed, isDataTopic)) == nil {
			m.change(candidate.Change)
		}
	}
}

// failOver returns why the failover is not consistent, or nil. The standby's faults continue during it.
func (m *mirrorSimulation) failOver() error {
	m.repeatUntil("the failover to begin", func() bool { return m.topic().Mirror.Failover }, func() {
		last := m.standby.committed.MirrorSnapshot(mirrorName)
		m.change(wire.MirrorChange{Op: wire.FailOverToSnapshot, SnapshotNumber: last.Number})
	})
	m.source.injecting = false
	if victim := pick(m.scheduler, m.standby.brokers...); victim.isUp() {
		m.standby.kill(victim)
	}
	m.standby.operator.after(time.Second, func() { m.standby.injecting = false })
	isSettled := func() bool {
		positions := m.positions()
		for _, p := range positions {
			if !p.Settled {
				return false
			}
		}
		return len(positions) == accounts
	}
	m.repeatUntil("the leaders to settle", isSettled, func() {})
	err := failover.Check(m.standby.committed, mirrorName, []string{dataTopic}, m.positions())
	if err != nil {
		return err
	}
	m.checkAccounts()
	m.standby.injecting = false
	m.repeatUntil("the followers to truncate", m.hasOnlySnapshot, func() {})
	return nil
}

// hasOnlySnapshot reports whether no replica has a copied record that follows the snapshot.
func (m *mirrorSimulation) hasOnlySnapshot() bool {
	for _, machine := range m.standby.brokers {
		for i, s := range m.topic().Mirror.Snapshot.Partitions {
			if !machine.broker().isServing() {
				return false
			}
			r := machine.broker().replica(moldau.TopicPartition{Topic: dataTopic, Partition: int32(i)})
			if r.Log() == nil || (r.log.End() > s.End && r.log.EpochAt(s.End) < s.FailoverEpoch) {
				return false
			}
		}
	}
	return true
}

func (m *mirrorSimulation) checkAccounts() {
	total := 0
	last := map[string]moldau.Offset{}
	for account := range int32(accounts) {
		for _, p := range m.committedPostings(leaderOf(m.standby, account)) {
			total += p.amount
			last[p.teller] = max(last[p.teller], p.number)
			if account == 0 {
				m.transfers++
			}
		}
	}
	if total != 0 {
		m.failf("INV-F1: the total of the accounts has changed by %d", total)
	}
	for g := range m.standby.committed.GroupSnapshots(mirrorName) {
		for o := range g.Offsets.All() {
			if o.Offset != last[g.Group] {
				m.failf("INV-F1: %s has the offset %d, but its last transfer is %d", g.Group, o.Offset, last[g.Group])
			}
		}
		delete(last, g.Group)
	}
	if len(last) > 0 {
		m.failf("INV-F1: the groups of the transfers %v have no offsets", last)
	}
}

// committedPostings returns what a read_committed consumer gets from a settled leader.
func (m *mirrorSimulation) committedPostings(r *localReplica) (postings []posting) {
	if r.LastStableOffset() != r.log.End() {
		m.failf("the last stable offset of %v is %d, and its end %d", r.Name, r.LastStableOffset(), r.log.End())
	}
	open := map[ident.ProducerID][]posting{}
	for data := r.readLog(0, r.log.End()); len(data) > 0; {
		b, rest, err := record.Split(data)
		must.NoError(err, "split the log")
		data = rest
		if b.IsControl() {
			marker, err := b.Marker()
			must.NoError(err, "read a marker")
			if marker.Commit {
				postings = append(postings, open[b.ProducerID()]...)
			}
			delete(open, b.ProducerID())
			continue
		}
		for first, err := range b.Records(nil) {
			must.NoError(err, "read a batch")
			if p, ok := m.bank[decodeBatchID(first.Key)]; ok {
				open[b.ProducerID()] = append(open[b.ProducerID()], p)
			}
			break
		}
	}
	return postings
}
