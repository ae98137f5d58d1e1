package group

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// This file reports the rebalances of a consumer group to the journal, the history of rebalances
// that operators read. An entry describes one rebalance, a trigger is an event that required it,
// and a pause is a time in which a partition had no consumer.

func (c *consumer) identity() MemberIdentity {
	who := MemberIdentity{Member: c.id}
	if c.ConsumerMember != nil {
		who.Instance = deref(c.Instance)
		who.Client = Client{c.ClientID, c.ClientHost}
	}
	return who
}

// updateConsumerJournal maintains the journal of a consumer group. It compares the state before and
// after the operation, so individual handlers need not report changes. A rebalance lasts from a
// group epoch bump until all members have reached their target assignment.
func (op *groupOp) updateConsumerJournal() {
	if op.updated == nil || len(op.out.Records) == 0 {
		return // nothing changed, or the request was rejected
	}
	before, after := op.consumerGroup(), op.updated
	if before == nil {
		before = newConsumerGroup()
	}
	changed := changedMembers(before, after)
	if after.epoch > before.epoch {
		op.recordEpochBump(before, after, changed)
	}
	if op.rebalance == nil || !after.exists() { // after a downgrade, the classic group continues the entry
		return
	}
	for _, id := range changed {
		// All revocations are recorded first, so that an acquisition in the same operation finds
		// its pause.
		op.recordRevoked(before.members[id], after.members[id])
	}
	for _, id := range changed {
		op.recordAcquired(before.members[id], after.members[id])
	}
	if state := after.groupState(); state == Stable || state == Empty {
		rebalance := op.rebalance
		op.rebalance = nil
		rebalance.entry.Generation = after.epoch
		rebalance.entry.Members = len(after.members)
		op.out.Effects = append(op.out.Effects, rebalance.finish(op.now, op.consumerOwners(after)))
	}
}

// changedMembers returns the sorted IDs of members that were added, removed or modified. Members
// are immutable, so comparing pointers is enough.
func changedMembers(before, after *consumerGroup) (ids []string) {
	for id, m := range after.members { // order does not matter: they are sorted below
		if before.members[id] != m {
			ids = append(ids, id)
		}
	}
	for id := range before.members { // order does not matter: they are sorted below
		if after.members[id] == nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// recordEpochBump adds the triggers of a new group epoch to the journal, starting an entry if
// necessary.
func (op *groupOp) recordEpochBump(before, after *consumerGroup, changed []string) {
	began := op.rebalance == nil
	if began {
		owners := op.consumerOwners(before)
		if len(op.classicGroup.members) > 0 { // the group is being upgraded from classic
			owners = op.classicOp().decodeOwners((*member).currentAssignment)
		}
		op.rebalance = newActiveRebalance(op.id, op.now, owners, nil /* paused */)
	}
	triggersBefore := len(op.rebalance.entry.Triggers)
	for _, id := range changed {
		old, next := before.members[id], after.members[id]
		switch {
		case next == nil && op.expired[id].cause != "":
			op.rebalance.addTrigger(Trigger{At: op.now, Cause: op.expired[id].cause, Member: old.identity()})
		case next == nil:
			op.rebalance.addTrigger(Trigger{At: op.now, Cause: CauseLeave, Member: old.identity()})
		case old == nil && op.classicGroup.member(id) == nil: // a converted classic member is not new
			op.rebalance.addTrigger(Trigger{At: op.now, Cause: CauseJoin, Member: next.identity()})
		case old != nil && old.ConsumerMember != next.ConsumerMember:
			op.rebalance.addTrigger(Trigger{At: op.now, Cause: CauseSubscription, Member: next.identity()})
		}
	}
	if len(op.rebalance.entry.Triggers) == triggersBefore { // no member explains the new epoch
		op.rebalance.addTrigger(Trigger{At: op.now, Cause: CauseTopics})
	}
	if began {
		// The entry is emitted twice, so that operators also see a rebalance that is in progress.
		op.out.Effects = append(op.out.Effects, op.rebalance.entry)
	}
}

type topicIDPartition struct {
	topic     ident.TopicID
	partition int32
}

// recordRevoked starts a pause for each partition that the member no longer owns.
func (op *groupOp) recordRevoked(old, next *consumer) {
	since := op.now
	// The partitions of a member that timed out have had no consumer since before its removal.
	if old != nil && next == nil && !op.expired[old.id].since.IsZero() {
		since = op.expired[old.id].since
	}
	old.forEachOwned(func(tp topicIDPartition) {
		if !next.owns(tp) {
			op.rebalance.unowned[tp] = pausedPartitions{owner: old.identity(), partitions: 1, since: since}
		}
	})
}

// recordAcquired ends the pause of each partition that the member has acquired. If the member has
// reached its target, it becomes the entry's LastToJoin.
func (op *groupOp) recordAcquired(old, next *consumer) {
	next.forEachOwned(func(tp topicIDPartition) {
		if paused, ok := op.rebalance.unowned[tp]; ok && !old.owns(tp) {
			op.rebalance.addPause(paused.owner, op.now.Sub(paused.since))
			delete(op.rebalance.unowned, tp)
		}
	})
	if next != nil && next.isReconciledTo(op.updated.epoch) {
		op.rebalance.entry.LastToJoin = next.identity()
		op.rebalance.entry.LastJoined = op.now.Sub(op.rebalance.entry.Began)
	}
}

// forEachOwned calls fn for every partition that is assigned to c or pending revocation. c may be
// nil.
func (c *consumer) forEachOwned(fn func(topicIDPartition)) {
	if c == nil {
		return
	}
	for _, epochs := range []partitionEpochs{c.assigned, c.revoking} {
		for topic, partitions := range epochs { // order does not matter: partitions are independent
			for p := range partitions { // order does not matter: likewise
				fn(topicIDPartition{topic, p})
			}
		}
	}
}

func (c *consumer) owns(tp topicIDPartition) bool {
	if c == nil {
		return false
	}
	_, assigned := c.assigned.epochOf(tp.topic, tp.partition)
	_, revoking := c.revoking.epochOf(tp.topic, tp.partition)
	return assigned || revoking
}

// addPause records that one partition, previously owned by owner, was not consumed for d.
func (r *activeRebalance) addPause(owner MemberIdentity, d time.Duration) {
	if d <= 0 {
		return
	}
	pauses := &r.entry.Pauses
	at := slices.IndexFunc(*pauses, func(s Pause) bool { return s.Member.name() == owner.name() })
	if at < 0 {
		at = len(*pauses)
		*pauses = append(*pauses, Pause{Member: owner})
	}
	s := &(*pauses)[at]
	s.Partitions++
	s.Duration = max(s.Duration, d) // a member's pause is that of its slowest partition
	r.entry.TotalPause += d
}

// consumerOwners returns the owner of each partition, omitting deleted topics.
func (op *groupOp) consumerOwners(c *consumerGroup) owners {
	o := owners{}
	for id, partitions := range c.owners { // order does not matter: into a map
		topic := op.cluster.TopicByID(id)
		if topic == nil {
			continue
		}
		for p, memberID := range partitions { // order does not matter: into a map
			if m := c.members[memberID]; m != nil {
				o[moldau.TopicPartition{Topic: topic.Name, Partition: p}] = m.identity().name()
			}
		}
	}
	return o
}
