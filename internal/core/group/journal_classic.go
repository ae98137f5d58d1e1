package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

func (m *member) who() Who { return Who{m.id, deref(m.instance), m.client} }

// upset notes in the journal what the group has to rebalance for. It comes before the change itself.
func (t round) upset(cause Cause, m *member, reason *string) {
	began := t.unrest == nil
	if began {
		t.unrest = newUnrest(t.id, t.now, t.owners((*member).assigned), t.idle)
		t.idle = nil
	}
	t.unrest.add(Trigger{t.now, cause, m.who(), deref(reason)})
	if began {
		t.out.Effects = append(t.out.Effects, t.unrest.entry)
	}
}

// came notes that a member has joined, and with it let go of the partitions that it does not name.
func (t round) came(m *member) {
	if t.unrest != nil {
		_, reads := t.subscription(m.protocols)
		t.unrest.joined(t.now, m.who(), reads)
	}
}

// loses is upset by a member that goes, and whose partitions nobody has read since.
func (t round) loses(m *member, cause Cause, reason *string, since time.Time) {
	t.upset(cause, m, reason)
	t.unrest.stops(m.who(), t.unrest.had[m.who().name()], since)
}

// settle ends the entry of the journal; assignment is what each member has now.
func (t round) settle(assignment func(*member) []byte) {
	if t.unrest == nil {
		return // the group was loaded in the middle of it
	}
	u, after := t.unrest, t.owners(assignment)
	t.unrest = nil
	u.entry.Generation, u.entry.Members = t.generation, len(t.members)
	t.out.Effects = append(t.out.Effects, u.end(t.now, after))
	if after == nil {
		return
	}
	// Members that assign cooperatively take a partition away in one generation, and give it to another member in the next.
	lost := map[string]int{}
	for at, name := range u.before { // order does not matter: they are counted
		if after[at] == "" {
			lost[name]++
		}
	}
	for _, m := range t.members {
		if n := lost[m.who().name()]; n > 0 {
			t.idle = append(t.idle, idle{m.who(), n, t.now})
		}
	}
}

// owners reads who has what; nil where that cannot be read. What members tell each other is looked at for the journal and to see
// a handover coming; it is passed on as it is, whatever it says (G-6).
func (t round) owners(assignment func(*member) []byte) owners {
	if t.protocolType != consumerType {
		return nil
	}
	o := owners{}
	for _, m := range t.members {
		name, a := m.who().name(), kmsg.ConsumerMemberAssignment{}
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

// subscription is what a consumer says with its first protocol.
func (t round) subscription(list []protocol) (s kmsg.ConsumerMemberMetadata, reads int) {
	if t.protocolType != consumerType || len(list) == 0 || s.ReadFrom(list[0].metadata) != nil {
		return kmsg.ConsumerMemberMetadata{}, 0
	}
	for _, topic := range s.OwnedPartitions {
		reads += len(topic.Partitions)
	}
	return s, reads
}

// change is why a member that joins again upsets the group.
func (t round) change(before, after []protocol) Cause {
	if !slices.EqualFunc(before, after, func(a, b protocol) bool { return a.name == b.name }) {
		return CauseAssignor
	}
	then, had := t.subscription(before)
	now, has := t.subscription(after)
	slices.Sort(then.Topics)
	slices.Sort(now.Topics)
	switch {
	case !slices.Equal(then.Topics, now.Topics):
		return CauseSubscription
	case has < had:
		return CauseRelease
	}
	return CauseRequest
}
