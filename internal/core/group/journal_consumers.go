package group

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

func (m *consumer) identity() MemberIdentity {
	w := MemberIdentity{Member: m.id}
	if m.ConsumerMember != nil {
		w.Instance, w.Client = deref(m.Instance), Client{m.ClientID, m.ClientHost}
	}
	return w
}

// memberExpiry holds why a member timed out, and since when its partitions count as paused.
type memberExpiry struct {
	cause Cause
	since time.Time
}

// updateConsumerJournal maintains the journal of a consumer group. It compares the state before and
// after the operation, so individual handlers need not report changes. A rebalance lasts from a
// group epoch bump until all members have reached their target assignment.
func (t *groupOp) updateConsumerJournal() {
	if t.updated == nil || len(t.out.Records) == 0 {
		return // nothing changed, or the request was rejected
	}
	before, after := t.consumerGroup, t.updated
	if before == nil {
		before = newConsumerGroup()
	}
	changed := changedMembers(before, after)
	if after.epoch > before.epoch {
		t.recordEpochBump(before, after, changed)
	}
	if t.rebalance == nil || !after.exists() { // after a downgrade, the classic group continues the entry
		return
	}
	for _, id := range changed {
		t.recordRevoked(before.members[id], after.members[id])
	}
	for _, id := range changed {
		t.recordAcquired(before.members[id], after.members[id])
	}
	if state := after.groupState(); state == Stable || state == Empty {
		u := t.rebalance
		t.rebalance = nil
		u.entry.Generation, u.entry.Members = after.epoch, len(after.members)
		t.out.Effects = append(t.out.Effects, u.finish(t.now, t.consumerOwners(after)))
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
func (t *groupOp) recordEpochBump(before, after *consumerGroup, changed []string) {
	began := t.rebalance == nil
	if began {
		owners := t.consumerOwners(before)
		if len(t.classicGroup.members) > 0 { // the group is being upgraded from classic
			owners = t.classicOp().decodeOwners((*member).currentAssignment)
		}
		t.rebalance = newActiveRebalance(t.id, t.now, owners, nil)
	}
	n := len(t.rebalance.entry.Triggers)
	for _, id := range changed {
		old, next := before.members[id], after.members[id]
		switch {
		case next == nil && t.expired[id].cause != "":
			t.rebalance.addTrigger(Trigger{t.now, t.expired[id].cause, old.identity(), ""})
		case next == nil:
			t.rebalance.addTrigger(Trigger{t.now, CauseLeave, old.identity(), ""})
		case old == nil && t.classicGroup.member(id) == nil:
			t.rebalance.addTrigger(Trigger{t.now, CauseJoin, next.identity(), ""})
		case old != nil && old.ConsumerMember != next.ConsumerMember:
			t.rebalance.addTrigger(Trigger{t.now, CauseSubscription, next.identity(), ""})
		}
	}
	if len(t.rebalance.entry.Triggers) == n {
		t.rebalance.addTrigger(Trigger{At: t.now, Cause: CauseTopics})
	}
	if began {
		t.out.Effects = append(t.out.Effects, t.rebalance.entry)
	}
}

type topicIDPartition struct {
	topic     ident.TopicID
	partition int32
}

// recordRevoked starts a pause for each partition that the member no longer owns.
func (t *groupOp) recordRevoked(old, next *consumer) {
	since := t.now
	if old != nil && next == nil && !t.expired[old.id].since.IsZero() {
		since = t.expired[old.id].since
	}
	old.forEachOwned(func(s topicIDPartition) {
		if !next.owns(s) {
			t.rebalance.unowned[s] = pausedPartitions{old.identity(), 1, since}
		}
	})
}

// recordAcquired ends the pause of each partition that the member has acquired. If the member has
// reached its target, it becomes the entry's LastToJoin.
func (t *groupOp) recordAcquired(old, next *consumer) {
	next.forEachOwned(func(s topicIDPartition) {
		if i, ok := t.rebalance.unowned[s]; ok && !old.owns(s) {
			t.rebalance.addPause(i.owner, t.now.Sub(i.since))
			delete(t.rebalance.unowned, s)
		}
	})
	if next != nil && next.isReconciledTo(t.updated.epoch) {
		t.rebalance.entry.LastToJoin, t.rebalance.entry.LastJoined = next.identity(), t.now.Sub(t.rebalance.entry.Began)
	}
}

// forEachOwned calls fn for every partition that is assigned to m or pending revocation. m may be
// nil.
func (m *consumer) forEachOwned(fn func(topicIDPartition)) {
	if m == nil {
		return
	}
	for _, h := range []partitionEpochs{m.assigned, m.revoking} {
		for topic, partitions := range h { // order does not matter: partitions are independent
			for p := range partitions { // order does not matter: likewise
				fn(topicIDPartition{topic, p})
			}
		}
	}
}

func (m *consumer) owns(s topicIDPartition) bool {
	if m == nil {
		return false
	}
	_, assigned := m.assigned.epochOf(s.topic, s.partition)
	_, revoking := m.revoking.epochOf(s.topic, s.partition)
	return assigned || revoking
}

// addPause records that one partition, previously owned by owner, was not consumed for d.
func (u *activeRebalance) addPause(owner MemberIdentity, d time.Duration) {
	if d <= 0 {
		return
	}
	pauses := &u.entry.Pauses
	at := slices.IndexFunc(*pauses, func(s Pause) bool { return s.Member.name() == owner.name() })
	if at < 0 {
		at = len(*pauses)
		*pauses = append(*pauses, Pause{Member: owner})
	}
	s := &(*pauses)[at]
	s.Partitions, s.Duration = s.Partitions+1, max(s.Duration, d)
	u.entry.TotalPause += d
}

// consumerOwners returns the owner of each partition, omitting deleted topics.
func (t *groupOp) consumerOwners(c *consumerGroup) owners {
	o := owners{}
	for id, partitions := range c.owners { // order does not matter: into a map
		topic := t.cluster.TopicByID(id)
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
