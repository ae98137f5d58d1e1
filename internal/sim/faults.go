package sim

import (
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// fault is a failure or an administrative operation.
type fault struct {
	name counter // the coverage counter of the fault
	// inject applies the fault to a machine whose node is running, and schedules its repair. It
	// returns false if the fault is not possible now or has no effect on that machine.
	inject func(sim *simulation, m *machine) bool
}

func allFaults() []fault {
	return []fault{
		{killFault, (*simulation).kill},
		{powerLossFault, (*simulation).cutPower},
		{blackoutFault, (*simulation).crashAll},
		{damagedJournalFault, (*simulation).damageJournal},
		{damagedReplicaFault, (*simulation).damageReplica},
		{emptyDiskFault, (*simulation).emptyDisk},
		{rollbackFault, (*simulation).rollBackDisk},
		{lostFileFault, (*simulation).loseFile},
		{shutdownFault, (*simulation).shutDown},
		{pauseFault, (*simulation).pause},
		{partitionFault, (*simulation).partitionNetwork},
		{oneWayPartitionFault, (*simulation).cutOneWay},
		{falseSuspicionFault, (*simulation).reportFalseExit},
		{slowMetadataFault, (*simulation).stallMetadata},
		{stalledSyncFault, (*simulation).stallSyncs},
		{hungDiskFault, (*simulation).hangDisk},
		{slowDiskFault, (*simulation).slowDownDisk},
		{allDisksSlowFault, (*simulation).slowDownAllDisks},
		{blockedPortFault, (*simulation).blockPort},
		{proxyRestartFault, (*simulation).restartProxy},
		{clockJumpFault, (*simulation).breakClock},
		{reassignFault, (*simulation).reassign},
		{cancelReassignmentFault, (*simulation).reassignAndCancel},
		{preferredElectionFault, (*simulation).electPreferred},
		{minISRFault, (*simulation).changeMinISR},
		{voterChangeFault, (*simulation).changeVoters},
		{controllerTransferFault, (*simulation).transferController},
	}
}

// injectFaults injects faults at random times while sim.injecting is set, which is the first phase
// of a run.
func (sim *simulation) injectFaults() {
	sim.operator.after(sim.between(0, 2*sim.plan.faultInterval), func() {
		if !sim.injecting {
			return
		}
		victim := pick(sim.scheduler, sim.machines...)
		if _, p := sim.randomPartition(); p != nil && p.Leader != ident.NoBroker && sim.chance(0.3) {
			victim = sim.machines[p.Leader]
		}
		sim.injectFault(victim)
		sim.injectFaults()
	})
}

// maybeTriggerFault may inject a fault into m shortly. It is called when m enters a transition, such
// as an election, which a fault at a random time would rarely hit.
func (sim *simulation) maybeTriggerFault(m *machine) {
	if sim.injecting && sim.chance(sim.plan.triggerRate) {
		sim.operator.after(sim.between(0, 4*sim.plan.latencyMax), func() { sim.injectFault(m) })
	}
}

func (sim *simulation) injectFault(m *machine) {
	f := pick(sim.scheduler, sim.plan.faults...)
	if sim.injecting && m.isUp() && f.inject(sim, m) {
		sim.operator.tracef("fault at node %d: %v", m.id, f.name)
		sim.count(f.name)
	}
}

// outage returns the time until a fault is repaired. Short outages are common, because they end
// before the cluster has noticed them.
func (sim *simulation) outage() time.Duration {
	return sim.between(0, pick(sim.scheduler, sim.plan.outageMax, sim.plan.outageMax, sim.plan.outageMax/20))
}

func (sim *simulation) restartLater(m *machine) { sim.operator.after(sim.outage(), m.start) }

// kill ends the process like kill -9: the page cache survives, and the peers see their connections
// reset.
func (sim *simulation) kill(m *machine) bool {
	n := m.node
	// crash ends the process, at once or during one of its next disk writes, and then calls the
	// function.
	m.crash(func() {
		if sim.chance(0.5) { // the platform has no boot ID, so the broker cannot rule out a power loss
			m.disk.intactEpoch = -1 // no broker epoch is known to have kept all its writes
		}
		n.announceExit()
		sim.restartLater(m)
	})
	return true
}

// toleratesLoss reports whether m may lose committed records now. That is the promise which the
// checker enforces: a record is committed on at least min.insync.replicas replicas, so it survives
// if fewer brokers than that are degraded at the same time (KIP-966). A broker is degraded from a
// fault that may lose records until it is back in all its ISRs. A lossy plan gives up that promise.
func (sim *simulation) toleratesLoss(m *machine) bool {
	degraded := 0
	for _, b := range sim.brokers {
		if b.degraded || b == m {
			degraded++
		}
		if b.badDisk && b != m {
			return false // b may have lost records silently, and an election tolerates only one such disk
		}
	}
	return sim.plan.lossy || degraded < sim.plan.minISR
}

// cutPower ends the process and discards unsynced writes, if the plan tolerates that loss.
func (sim *simulation) cutPower(m *machine) bool {
	// In a synced plan, every topic has flush.messages=1.
	losesRecords := m.isBroker && !sim.plan.synced
	if losesRecords && !sim.toleratesLoss(m) {
		return false
	}
	m.degraded = m.degraded || losesRecords
	m.crash(func() {
		// The controller cannot know of the loss until the broker registers again.
		m.lossUnreported = m.lossUnreported || losesRecords
		m.losePower()
		sim.restartLater(m)
	})
	return true
}

// crashAll cuts the power of as many machines as the configuration tolerates, which for synced topics
// is all of them, and kills the processes on the others.
func (sim *simulation) crashAll(*machine) bool {
	for _, i := range sim.rand.Perm(len(sim.machines)) {
		switch m := sim.machines[i]; {
		case m.node == nil && sim.plan.synced:
			m.losePower()
		case m.node != nil && m.node.onCrash == nil: // no crash is pending yet
			hasLostPower := sim.cutPower(m)
			if !hasLostPower {
				sim.kill(m)
			}
		}
	}
	return true
}

// damageReplica reports corruption in one of m's logs, which must then be replaced.
func (sim *simulation) damageReplica(m *machine) bool {
	b := m.broker()
	hasReplicas := b != nil && len(b.replicas) > 0
	// The replacement needs an intact replica to copy, which a lossy plan does not guarantee.
	if !hasReplicas || sim.plan.lossy || !sim.toleratesLoss(m) {
		return false
	}
	r := pick(sim.scheduler, b.replicas...)
	if !b.image.ReplicaOnline(b.image.Partition(r.Name), b.id) {
		return false // it is an empty replacement, which has no files to damage
	}
	m.degraded = true
	r.ReportFault(commitlog.ErrCorrupt)
	r.scheduleRepair()
	return true
}

// emptyDisk replaces the disk of m. A voter's disk is replaced only while the other voters keep a
// majority. The simulated operator then makes the new disk a voter.
func (sim *simulation) emptyDisk(m *machine) bool {
	mayBeVoter := int(m.id) < sim.plan.voterIDEnd()
	if !sim.toleratesLoss(m) || (mayBeVoter && !sim.toleratesVoterLoss()) {
		return false
	}
	n := m.node
	m.degraded = m.isBroker
	sim.replacingVoter = sim.replacingVoter || mayBeVoter
	m.crash(func() {
		m.lossUnreported = m.isBroker
		m.installDisk()
		n.announceExit()
		sim.restartLater(m)
	})
	return true
}

// toleratesVoterLoss reports whether a voter may lose its disk: the cluster has formed, and the
// other voters keep a majority of a voter set that is not changing.
func (sim *simulation) toleratesVoterLoss() bool {
	votersMayChange := sim.plan.has(voterChangeFault) || sim.replacingVoter
	clientsStarted := len(sim.clients) > 0
	return sim.plan.voters >= 3 && !votersMayChange && clientsStarted
}

func (sim *simulation) shutDown(m *machine) bool {
	b := m.broker()
	if b == nil || b.onStopped != nil {
		return false
	}
	b.shutDown(func() { sim.restartLater(m) })
	return true
}

func (sim *simulation) pause(m *machine) bool {
	n := m.node
	if n.paused {
		return false
	}
	n.paused = true
	sim.operator.after(sim.outage(), n.resume)
	return true
}

// partitionNetwork separates m, and perhaps a second machine, from the others. Clients reach both
// sides, so that deposed leaders keep getting requests.
func (sim *simulation) partitionNetwork(m *machine) bool {
	second := pick(sim.scheduler, m, pick(sim.scheduler, sim.machines...))
	side := slices.Compact([]*machine{m, second})
	outage := sim.outage()
	sim.operator.tracef("separates nodes %d and %d from the others for %v", m.id, side[len(side)-1].id, outage)
	for _, other := range sim.machines {
		for _, inside := range side {
			if !slices.Contains(side, other) {
				sim.cutLink(inside, other, outage)
				sim.cutLink(other, inside, outage)
			}
		}
	}
	return len(sim.machines) > 1
}

// cutOneWay drops the messages in one direction between m and some of the other machines.
func (sim *simulation) cutOneWay(m *machine) bool {
	outbound := sim.chance(0.5)
	share := pick(sim.scheduler, 0.4, 1) // the probability that a link is cut
	outage := sim.outage()
	for _, other := range sim.machines {
		from, to := other, m
		if outbound {
			from, to = m, other
		}
		if from != to && sim.chance(share) {
			sim.operator.tracef("cuts the link from node %d to node %d for %v", from.id, to.id, outage)
			sim.cutLink(from, to, outage)
		}
	}
	return len(sim.machines) > 1
}

// cutLink blocks the messages in one direction for the time d. net.cut returns the function that
// restores the link.
func (sim *simulation) cutLink(from, to *machine, d time.Duration) {
	sim.operator.after(d, sim.net.cut(int(from.id), int(to.id)))
}

// reportFalseExit tells the other nodes that a running process has ended.
func (sim *simulation) reportFalseExit(m *machine) bool {
	suspect := m.node
	for _, other := range sim.machines {
		if peer := other.node; peer != nil && other != m {
			peer.after(0, func() { peer.onPeerExited(suspect) })
		}
	}
	return len(sim.machines) > 1
}

func (sim *simulation) stallMetadata(m *machine) bool {
	m.node.metadataStalledUntil = sim.now + sim.outage()
	return m.isBroker // it delays only the publishing of metadata to a broker
}

func (sim *simulation) stallSyncs(m *machine) bool {
	m.node.diskStalledUntil = sim.now + sim.outage()
	return m.isBroker // it delays only the syncs and checkpoints of partitions
}

// randomPartition returns a partition of the newest metadata, or nil.
func (sim *simulation) randomPartition() (moldau.TopicPartition, *metadata.Partition) {
	topics := slices.Collect(sim.committed.Topics())
	if len(topics) == 0 {
		return moldau.TopicPartition{}, nil
	}
	t := pick(sim.scheduler, topics...)
	index := sim.rand.IntN(len(t.Partitions))
	return moldau.TopicPartition{Topic: t.Name, Partition: int32(index)}, t.Partitions[index]
}

func (sim *simulation) reassign(*machine) bool {
	tp, p := sim.randomPartition()
	return p != nil && sim.submitReassignment(tp, sim.randomReplicas())
}

func (sim *simulation) reassignAndCancel(*machine) bool {
	tp, p := sim.randomPartition()
	if p == nil || !sim.submitReassignment(tp, sim.randomReplicas()) {
		return false
	}
	sim.operator.after(sim.between(0, 300*time.Millisecond), func() { sim.submitReassignment(tp, nil) })
	return true
}

// randomReplicas returns an assignment with at least the plan's replication factor.
func (sim *simulation) randomReplicas() (replicas []int32) {
	factor := min(sim.plan.replicationFactor+pick(sim.scheduler, 0, 0, 1), len(sim.brokers))
	for _, i := range sim.rand.Perm(len(sim.brokers))[:factor] {
		replicas = append(replicas, int32(sim.brokers[i].id))
	}
	return replicas
}

// submitReassignment starts a reassignment, or cancels it if replicas is nil.
func (sim *simulation) submitReassignment(tp moldau.TopicPartition, replicas []int32) bool {
	request := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	request.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic: tp.Topic,
		Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{
			{Partition: tp.Partition, Replicas: replicas},
		},
	}}
	return sim.submit(request)
}

// electPreferred requests the election of the preferred leaders of all partitions.
func (sim *simulation) electPreferred(*machine) bool {
	return sim.submit(&kmsg.ElectLeadersRequest{Version: 2})
}

func (sim *simulation) changeMinISR(*machine) bool {
	tp, p := sim.randomPartition()
	// The new value is between the plan's minISR and the replication factor plus 1.
	choices := sim.plan.replicationFactor - sim.plan.minISR + 2
	value := strconv.Itoa(sim.plan.minISR + sim.rand.IntN(choices))
	return p != nil && sim.setConfigs(tp.Topic, minISRKey, value)
}

// changeVoters removes m from the voters, or adds it.
func (sim *simulation) changeVoters(m *machine) bool {
	c := sim.activeController()
	if c == nil {
		return false
	}
	voter := m.voter()
	c.after(0, func() {
		if slices.Contains(c.voters(), voter) {
			c.quorum.SubmitRemoveVoter(voter.Directory, c.onVoterChange)
		} else {
			c.addVoter(voter, 3 /* attempts */)
		}
		c.wakeQuorum()
	})
	return true
}

func (sim *simulation) transferController(*machine) bool {
	c := sim.activeController()
	if c == nil || len(c.voters()) == 1 {
		return false
	}
	c.after(0, func() {
		c.quorum.SubmitTransfer(func(err error) { c.tracef("leadership transfer: %v", err) })
		c.wakeQuorum()
	})
	return true
}
