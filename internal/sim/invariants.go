package sim

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/ident"
)

// The checks in this file fail the run when an invariant is violated. Each message starts with the
// invariant's ID from docs/internals/verification.md. A ledger is the checker's record of all
// batches that were ever committed in a partition.

// checkImage checks a committed image of node n against those of the other nodes.
func (sim *simulation) checkImage(n *node, im *metadata.Image) {
	// n.checked is the node's previous image, and sim.committed the newest one of any node.
	if n.checked != nil && im.Offset() < n.checked.Offset() {
		sim.failf("INV-M1: the metadata of %s went back from offset %d to %d", n.name, n.checked.Offset(), im.Offset())
	}
	if first := sim.images[im.Offset()]; first == nil {
		sim.images[im.Offset()] = im
	} else if !sameImage(first, im) {
		sim.failf("INV-M2: the metadata of %s at offset %d differs from that of another node", n.name, im.Offset())
	}
	old := sim.committed
	if im.Offset() <= old.Offset() {
		return
	}
	sim.committed = im
	sim.checkBrokers(old, im)
	if im.DeletedTopicCount() < old.DeletedTopicCount() {
		sim.count(topicsRestored)
	}
	for t := range im.DeletedTopics() { // the image may include a last upload
		for i := range int32(len(t.Partitions)) {
			sim.checkRemoteLog(old, t.Topic, moldau.TopicPartition{Topic: t.Name, Partition: i})
		}
	}
	for t := range im.Topics() {
		for i, p := range t.Partitions {
			tp := moldau.TopicPartition{Topic: t.Name, Partition: int32(i)}
			before := old.Partition(tp)
			if sim.ledgers[tp] == nil {
				sim.ledgers[tp] = newLedger(tp)
			}
			sim.checkRemoteLog(old, t, tp)
			if before != nil && before.PartitionEpoch == p.PartitionEpoch && before.LeaderEpoch == p.LeaderEpoch {
				continue
			}
			if sim.trace != nil {
				sim.operator.tracef("metadata %d: %v has %s", im.Offset(), tp, describe(p))
			}
			sim.checkPartition(tp, before, p)
			sim.checkSuspicion(old, im, tp) // checks an ISR shrink that only a broker's poor health explains
			sim.checkCandidates(sim.ledgers[tp])
		}
	}
}

func describe(p *metadata.Partition) string {
	extra := p.ReassignmentAndELR()
	return fmt.Sprintf("leader=%d epoch=%d/%d replicas=%v isr=%v elr=%v last_known=%v adding=%v removing=%v "+
		"recovering=%t",
		p.Leader, p.LeaderEpoch, p.PartitionEpoch, p.Replicas, p.ISR, extra.ELR, extra.LastKnownELR,
		extra.Adding, extra.Removing, p.Recovering)
}

// sameImage compares the parts of two images that replication depends on. awaitConvergence
// compares the complete images.
func sameImage(a, b *metadata.Image) bool {
	sameCounts := a.BrokerCount() == b.BrokerCount() && a.PartitionCount() == b.PartitionCount()
	if !sameCounts || a.Epoch() != b.Epoch() || a.NextProducerID() != b.NextProducerID() {
		return false
	}
	for x := range a.Brokers() {
		if y := b.Broker(x.ID); y == nil || !sameBroker(x, y) {
			return false
		}
	}
	for t := range a.Topics() {
		for i, x := range t.Partitions {
			y := b.Partition(moldau.TopicPartition{Topic: t.Name, Partition: int32(i)})
			if y == nil || !samePartition(x, y) {
				return false
			}
		}
	}
	return true
}

func sameBroker(a, b *metadata.Broker) bool {
	return a.Epoch == b.Epoch && a.Fenced == b.Fenced && a.ShuttingDown == b.ShuttingDown
}

func samePartition(a, b *metadata.Partition) bool {
	sameLeader := a.Leader == b.Leader && a.LeaderEpoch == b.LeaderEpoch
	sameReplicas := slices.Equal(a.Replicas, b.Replicas) && slices.Equal(a.ISR, b.ISR)
	sameELR := slices.Equal(a.ReassignmentAndELR().ELR, b.ReassignmentAndELR().ELR)
	return a.PartitionEpoch == b.PartitionEpoch && sameLeader && sameReplicas && sameELR
}

// checkBrokers checks that broker epochs increase, and notes which brokers have recovered from a
// loss of records.
func (sim *simulation) checkBrokers(old, im *metadata.Image) {
	for b := range im.Brokers() {
		before, m := old.Broker(b.ID), sim.machines[b.ID]
		if before == nil || before.Epoch != b.Epoch || before.Fenced != b.Fenced {
			sim.operator.tracef("metadata %d: broker %d has epoch=%d fenced=%t", im.Offset(), b.ID, b.Epoch, b.Fenced)
		}
		epochWentBack := before != nil && b.Epoch < before.Epoch
		epochReused := before != nil && b.Epoch == before.Epoch && b.Incarnation != before.Incarnation
		if epochWentBack || epochReused {
			sim.failf("INV-M3: the epoch of broker %d went from %d to %d", b.ID, before.Epoch, b.Epoch)
		}
		// The running process has registered, so the controller knows of any loss. The broker stays
		// degraded, which means recovering, until it is in all its ISRs. badDisk marks a loss that
		// the broker may not have noticed.
		if m.isUp() && m.node.incarnation == b.Incarnation && !m.isStopping() {
			m.lossUnreported = false
			m.degraded = m.degraded && (!isInAllISRs(im, b.ID) || m.broker().hasDamagedReplica())
			m.badDisk = m.badDisk && m.degraded
		}
	}
}

func isInAllISRs(im *metadata.Image, id ident.BrokerID) bool {
	for t := range im.Topics() {
		for _, p := range t.Partitions {
			if p.HasReplica(id) && !slices.Contains(p.ISR, id) {
				return false
			}
		}
	}
	return im.DeletedTopicCount() == 0
}

// checkPartition checks the new state p of a partition (INV-R12), and counts the transition from
// before, which is nil for a new partition. It may also inject a fault into a new leader.
func (sim *simulation) checkPartition(tp moldau.TopicPartition, before, p *metadata.Partition) {
	extra := p.ReassignmentAndELR()
	isOffline := p.Leader == ident.NoBroker && len(p.ISR) == 0
	valid := isOffline || slices.Contains(p.ISR, p.Leader)
	for _, id := range p.ISR {
		b := sim.committed.Broker(id)
		isUnfenced := b != nil && !b.Fenced
		// No other replica could take over from a sole one, so it keeps its leadership and its
		// place in the ISR while it is fenced (docs/internals/replication.md).
		mayBeInSync := isUnfenced || len(p.Replicas) == 1
		valid = valid && p.HasReplica(id) && mayBeInSync
	}
	for _, id := range extra.ELR {
		valid = valid && p.HasReplica(id) && !slices.Contains(p.ISR, id)
	}
	if !valid {
		sim.failf("INV-R12: %v has %s", tp, describe(p))
	}
	if before == nil {
		return
	}
	epochReused := p.LeaderEpoch == before.LeaderEpoch && p.Leader != before.Leader
	if p.LeaderEpoch < before.LeaderEpoch || epochReused {
		sim.failf("INV-R15: %v went from %s to %s", tp, describe(before), describe(p))
	}
	for _, id := range p.ISR {
		joinedAsFollower := id != p.Leader && !slices.Contains(before.ISR, id)
		if !joinedAsFollower {
			continue
		}
		member := replica.Member{ID: id, Epoch: sim.committed.Broker(id).Epoch}
		if !sim.ledgers[tp].proposedMembers[member] {
			sim.failf("INV-R12: broker %d joined the ISR of %v, but only an earlier process of it has caught up",
				id, tp)
		}
	}
	if p.Leader != before.Leader && p.Leader != ident.NoBroker {
		sim.maybeTriggerFault(sim.machines[p.Leader]) // a good moment for the new leader to fail
	}
	sim.countTransition(before, p)
}

func (sim *simulation) countTransition(before, p *metadata.Partition) {
	previous := before.ReassignmentAndELR()
	extra := p.ReassignmentAndELR()
	if p.Leader != before.Leader && p.Leader != ident.NoBroker {
		sim.count(leaderElections)
		if slices.Contains(previous.ELR, p.Leader) {
			sim.count(elrElections)
		} else if p.Recovering && !before.Recovering {
			sim.count(recoveryElections)
		}
	}
	if len(p.ISR) < len(before.ISR) {
		sim.count(isrShrinks)
	} else if len(p.ISR) > len(before.ISR) {
		sim.count(isrExpansions)
	}
	if len(previous.Adding) > 0 && len(extra.Adding) == 0 {
		sim.count(reassignmentsCompleted)
	}
}

// checkSoleLeader checks that r is the only process that ever leads its partition in its epoch.
func (sim *simulation) checkSoleLeader(r *localReplica) {
	if other := r.ledger.leaders[r.Epoch()]; other != nil && other != r.broker {
		sim.failf("INV-R15: two processes, on nodes %d and %d, lead %v in epoch %d",
			other.id, r.broker.id, r.Name, r.Epoch())
	}
	r.ledger.leaders[r.Epoch()] = r.broker
}

// checkReplicas compares the replicas of a broker with the ledgers, which record all committed
// batches. It runs after each of the broker's events.
func (sim *simulation) checkReplicas(b *broker) {
	for _, r := range b.replicas {
		if r.log == nil || r.stored.closed || (b.dead && !r.IsLeader()) { // a crash may interrupt a truncation
			continue
		}
		if sim.plan.tiering.enabled && !b.dead {
			sim.checkTiers(r)
		}
		if sim.plan.lossy { // the run's faults may lose committed records
			continue
		}
		l, end := r.ledger, r.log.End()
		// r.verified is the high watermark up to which the log has been compared with the ledger.
		if end < r.verified {
			sim.failf("INV-R14: broker %d truncated %v to offset %d, below its high watermark %d",
				b.id, r.Name, end, r.verified)
		}
		// Only trimmedTopic has retention that deletes records.
		if r.LogStart() > 0 && r.Name.Topic != trimmedTopic {
			sim.failf("INV-R8: the log of %v on broker %d starts at offset %d, although no records were deleted",
				r.Name, b.id, r.LogStart())
		}
		r.synced = max(r.synced, r.log.Durable())
		committedBefore := l.end
		if r.HighWatermark() > r.verified {
			sim.verifyCommitted(r)
		}
		// Check if more is committed, if the log was truncated, or if this is its first check (-1).
		if l.end > committedBefore || end < r.checkedEnd || r.checkedEnd < 0 {
			sim.checkCandidates(l)
		}
		r.checkedEnd = end
		// A leader reports its high watermark only once that has reached the start of its epoch.
		reportsStaleOffset := r.HighWatermark() < l.end && r.IsLeader() && r.HighWatermarkCaughtUp()
		if reportsStaleOffset && sim.isInCurrentEpoch(r) {
			sim.failf("INV-R13: broker %d reports %d as the latest offset of %v, but %d is committed",
				b.id, r.HighWatermark(), r.Name, l.end)
		}
	}
}

// isInCurrentEpoch reports whether r has the leader epoch of the committed metadata.
func (sim *simulation) isInCurrentEpoch(r *localReplica) bool {
	return r.Epoch() == sim.partition(r.Name).LeaderEpoch
}

// verifyCommitted passes the batches that r's high watermark has newly passed to the ledger.
func (sim *simulation) verifyCommitted(r *localReplica) {
	hw := r.HighWatermark()
	for b := range batches(r.readLog(max(r.verified, r.log.Start()), hw)) {
		sim.recordCommitted(r.ledger, r.broker.id, b)
	}
	r.verified = hw
	if hw > r.ledger.end {
		sim.failf("INV-R8: broker %d has the high watermark %d in %v, but only %d is committed",
			r.broker.id, hw, r.Name, r.ledger.end)
	}
}

// readLog returns the batches of the replica in the offset range [from, end).
func (r *localReplica) readLog(from, end moldau.Offset) (data []byte) {
	for from < end {
		region, err := r.log.Read(from, 1<<20, end, true /* minOne */)
		if r.failOn(err, "read") || region.Len == 0 {
			break
		}
		data, err = region.Append(data)
		from = region.Next
		region.Release()
		r.failOn(err, "read")
	}
	return data
}

// checkCandidates checks that every replica that the controller could elect, which is every member
// of the ISR and the ELR, has all committed records (INV-R11), and with flush.messages=1
// (plan.synced) has them on its disk. Replicas whose log is not open are checked when it is opened.
func (sim *simulation) checkCandidates(l *ledger) {
	if l.end == 0 {
		return
	}
	p := sim.partition(l.name)
	last := l.batches[len(l.batches)-1]
	for _, ids := range [][]ident.BrokerID{p.ISR, p.ReassignmentAndELR().ELR} {
		for _, id := range ids {
			m := sim.machines[id]
			// A fault may have destroyed records that the controller cannot know about: the broker
			// has not registered since, or it has not noticed the loss itself.
			mayLackRecords := m.lossUnreported || (m.badDisk && !slices.Contains(p.ISR, id))
			if m.node == nil || m.node.dead || mayLackRecords {
				continue
			}
			r := m.broker().replica(l.name)
			if r == nil || r.log == nil {
				continue
			}
			isShort := r.log.End() < l.end
			hasDiverged := !isShort && r.log.Start() < l.end && r.log.EpochAt(last.last) != last.epoch
			if isShort || hasDiverged {
				sim.failf("INV-R11: broker %d lacks the committed offset %d of %v from epoch %d; "+
					"its log ends at %d, and the partition has %s",
					id, last.last, l.name, last.epoch, r.log.End(), describe(p))
			}
			if sim.plan.synced && r.synced < l.end {
				sim.failf("INV-R11: offset %d of %v is committed, but broker %d has synced only the offsets below %d, "+
					"and the partition has %s",
					last.last, l.name, id, r.synced, describe(p))
			}
		}
	}
}
