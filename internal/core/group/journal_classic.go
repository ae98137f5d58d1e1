package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

func (m *member) identity() MemberIdentity { return MemberIdentity{m.id, deref(m.instance), m.client} }

// recordTrigger adds a trigger to the journal, starting an entry if necessary. The caller must call
// it before modifying the group, so that the entry captures the previous owners.
func (t classicOp) recordTrigger(cause Cause, m *member, reason *string) {
	began := t.rebalance == nil
	if began {
		t.rebalance = newActiveRebalance(t.id, t.now, t.decodeOwners((*member).currentAssignment), t.unowned)
		t.unowned = nil
	}
	t.rebalance.addTrigger(Trigger{t.now, cause, m.identity(), deref(reason)})
	if began {
		t.out.Effects = append(t.out.Effects, t.rebalance.entry)
	}
}

// recordJoin records that m has joined, and so has revoked the partitions that its subscription
// does not list as owned.
func (t classicOp) recordJoin(m *member) {
	if t.rebalance != nil {
		_, ownedCount := t.decodeSubscription(m.protocols)
		t.rebalance.recordJoin(t.now, m.identity(), ownedCount)
	}
}

// recordDeparture is recordTrigger for a member that is being removed. Its partitions count as
// paused from since.
func (t classicOp) recordDeparture(m *member, cause Cause, reason *string, since time.Time) {
	t.recordTrigger(cause, m, reason)
	t.rebalance.startPause(m.identity(), t.rebalance.ownedBefore[m.identity().name()], since)
}

// finishJournalEntry completes and emits the journal entry. assignment returns each member's new
// assignment.
func (t classicOp) finishJournalEntry(assignment func(*member) []byte) {
	if t.rebalance == nil {
		return // the group was loaded during the rebalance
	}
	u, after := t.rebalance, t.decodeOwners(assignment)
	t.rebalance = nil
	u.entry.Generation, u.entry.Members = t.generation, len(t.members)
	t.out.Effects = append(t.out.Effects, u.finish(t.now, after))
	if after == nil {
		return
	}
	// A cooperative assignor revokes a partition in one generation and reassigns it in the next, so
	// the pause carries over to the next entry.
	revoked := map[string]int{}
	for at, name := range u.before { // order does not matter: they are counted
		if after[at] == "" {
			revoked[name]++
		}
	}
	for _, m := range t.members {
		if n := revoked[m.identity().name()]; n > 0 {
			t.unowned = append(t.unowned, pausedPartitions{m.identity(), n, t.now})
		}
	}
}

// decodeOwners returns the owner of each partition, or nil if the assignments cannot be decoded.
// The coordinator decodes them only for the journal and to detect a handover; it always forwards
// them unchanged (G-6).
func (t classicOp) decodeOwners(assignment func(*member) []byte) owners {
	if t.protocolType != consumerProtocolType {
		return nil
	}
	o := owners{}
	for _, m := range t.members {
		name, a := m.identity().name(), kmsg.ConsumerMemberAssignment{}
		if raw := assignment(m); len(raw) == 0 {
			continue
		} else if err := a.ReadFrom(raw); err != nil {
			return nil
		}
		for _, topic := range a.Topics {
			for _, p := range topic.Partitions {
				o[moldau.TopicPartition{Topic: topic.Topic, Partition: p}] = name
			}
		}
	}
	return o
}

// decodeSubscription decodes the metadata of the first protocol and counts the partitions that it
// lists as owned. It returns zero values if decoding fails.
func (t classicOp) decodeSubscription(list []protocol) (s kmsg.ConsumerMemberMetadata, ownedCount int) {
	if t.protocolType != consumerProtocolType || len(list) == 0 || s.ReadFrom(list[0].metadata) != nil {
		return kmsg.ConsumerMemberMetadata{}, 0
	}
	for _, topic := range s.OwnedPartitions {
		ownedCount += len(topic.Partitions)
	}
	return s, ownedCount
}

// rejoinCause infers why a member rejoined by comparing its old and new protocols.
func (t classicOp) rejoinCause(before, after []protocol) Cause {
	if !slices.EqualFunc(before, after, func(a, b protocol) bool { return a.name == b.name }) {
		return CauseAssignor
	}
	oldSub, oldOwned := t.decodeSubscription(before)
	newSub, newOwned := t.decodeSubscription(after)
	slices.Sort(oldSub.Topics)
	slices.Sort(newSub.Topics)
	switch {
	case !slices.Equal(oldSub.Topics, newSub.Topics):
		return CauseSubscription
	case newOwned < oldOwned:
		return CauseRelease
	}
	return CauseRequest
}
