package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

func (m *member) identity() MemberIdentity { return MemberIdentity{m.id, deref(m.instance), m.client} }

// recordTrigger notes in the journal what the group has to rebalance for. It comes before the change itself.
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

// recordJoin notes that a member has joined, and with it let go of the partitions that it does not name.
func (t classicOp) recordJoin(m *member) {
	if t.rebalance != nil {
		_, ownedCount := t.decodeSubscription(m.protocols)
		t.rebalance.recordJoin(t.now, m.identity(), ownedCount)
	}
}

// recordDeparture is upset by a member that goes, and whose partitions nobody has read since.
func (t classicOp) recordDeparture(m *member, cause Cause, reason *string, since time.Time) {
	t.recordTrigger(cause, m, reason)
	t.rebalance.startPause(m.identity(), t.rebalance.ownedBefore[m.identity().name()], since)
}

// finishJournalEntry ends the entry of the journal; assignment is what each member has now.
func (t classicOp) finishJournalEntry(assignment func(*member) []byte) {
	if t.rebalance == nil {
		return // the group was loaded in the middle of it
	}
	u, after := t.rebalance, t.decodeOwners(assignment)
	t.rebalance = nil
	u.entry.Generation, u.entry.Members = t.generation, len(t.members)
	t.out.Effects = append(t.out.Effects, u.finish(t.now, after))
	if after == nil {
		return
	}
	// Members that assign cooperatively take a partition away in one generation, and give it to another member in the next.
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

// decodeOwners reads who has what; nil where that cannot be read. What members tell each other is looked at for the journal and to see
// a handover coming; it is passed on as it is, whatever it says (G-6).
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

// decodeSubscription is what a consumer says with its first protocol.
func (t classicOp) decodeSubscription(list []protocol) (s kmsg.ConsumerMemberMetadata, ownedCount int) {
	if t.protocolType != consumerProtocolType || len(list) == 0 || s.ReadFrom(list[0].metadata) != nil {
		return kmsg.ConsumerMemberMetadata{}, 0
	}
	for _, topic := range s.OwnedPartitions {
		ownedCount += len(topic.Partitions)
	}
	return s, ownedCount
}

// rejoinCause is why a member that joins again upsets the group.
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
