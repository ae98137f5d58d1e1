package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/schema"
)

// The states of a group of consumers beside Empty and Stable (G-30).
const (
	Assigning   State = "Assigning"   // what members are to have is reckoned anew
	Reconciling State = "Reconciling" // members give up partitions, and get them
)

// consumers is what a group has whose members speak the consumer protocol (KIP-848), as its records say it. Each record tells of
// something of its own, so that they can be replayed in whatever order compaction leaves (KAFKA-20254).
type consumers struct {
	stored      bool // there is a record of the group's epoch
	epoch       int32
	topicsHash  int64
	target      schema.TargetEpoch // of which epoch what members are to have is
	members     map[string]*consumer
	expressions map[string]*schema.RegularExpression
	holders     map[moldau.TopicID]map[int32]string // who has a partition, or has to give it up first
	outdated    bool                                // there is a record of SubscribedTopics, which is to go
}

// consumer is a member of such a group. What a record says makes another one of it; none changes in place.
type consumer struct {
	id string
	*schema.ConsumerMember
	wanted          assignment // what it is to have
	epoch, previous int32
	state           int8
	assigned        held
	revoking        held // that it has to give up
}

// held is partitions that a member has, with the epoch in which it got each.
type held map[moldau.TopicID]map[int32]int32

// beforeFirstEpoch is the epoch of a group that is not there yet, as Kafka counts them.
const beforeFirstEpoch = 1

func newConsumers() *consumers {
	return &consumers{
		epoch: beforeFirstEpoch, members: map[string]*consumer{}, expressions: map[string]*schema.RegularExpression{}, holders: map[moldau.TopicID]map[int32]string{},
	}
}

// clone returns a copy to which records can be replayed without a change of c.
func (c *consumers) clone() *consumers {
	copied := *c
	copied.members, copied.expressions, copied.holders = maps.Clone(c.members), maps.Clone(c.expressions), maps.Clone(c.holders)
	return &copied
}

// exists reports whether there is a record of the group.
func (c *consumers) exists() bool {
	return c != nil && (c.stored || c.outdated || c.target != schema.TargetEpoch{} || len(c.members) > 0 || len(c.expressions) > 0)
}

func (c *consumers) condition() State {
	switch {
	case len(c.members) == 0:
		return Empty
	case c.epoch > c.target.Epoch:
		return Assigning
	}
	for _, m := range c.members { // order does not matter: any will do
		if !m.settled(c.target.Epoch) {
			return Reconciling
		}
	}
	return Stable
}

func (c *consumers) kind() (group, protocol string) { return consumerGroup, consumerType }

func (c *consumers) stands() bool { return true }

func (c *consumers) end(t *turn) { t.draft().drop() }

// member is the member of that id, or nil.
func (c *consumers) member(id string) *consumer {
	if c == nil {
		return nil
	}
	return c.members[id]
}

// settled reports whether the member has all that it is to have in an epoch.
func (m *consumer) settled(epoch int32) bool {
	return m.state == schema.MemberSettled && m.epoch == epoch
}

// classic reports whether the member speaks the classic protocol.
func (m *consumer) classic() bool { return m.Classic != nil }

// sorted lists the members by id.
func (c *consumers) sorted() []*consumer {
	return slices.SortedFunc(maps.Values(c.members), compareConsumers)
}

func compareConsumers(a, b *consumer) int { return cmp.Compare(a.id, b.id) }

// instance finds the static member of an instance id.
func (c *consumers) instance(id *string) *consumer {
	for _, m := range c.members { // order does not matter: there is one at most
		if id != nil && m.Instance != nil && *m.Instance == *id {
			return m
		}
	}
	return nil
}

// count counts the members for which something is true.
func (c *consumers) count(is func(*consumer) bool) (n int) {
	for _, m := range c.members { // order does not matter: they are counted
		if is(m) {
			n++
		}
	}
	return n
}

// replayKept takes in a record of a group of consumers.
func (g *group) replayKept(r *Kept) {
	if g.consumers == nil {
		g.consumers = newConsumers()
	}
	if r.Kind == schema.ConsumerMemberKind && r.Value == nil {
		delete(g.patience, r.Name) // not in the draft, which may yet be refused
	}
	if g.consumers.replay(r); !g.consumers.exists() {
		g.consumers = nil
	}
}

// awaitConsumers begins the sessions of all members anew, after a load. Nobody has heard of a member without a record that says who
// it is.
func (g *group) awaitConsumers(now time.Time, pace config.Group) {
	if g.consumers == nil {
		return
	}
	g.since = now // when it lost its last member is not written down
	maps.DeleteFunc(g.consumers.members, func(_ string, m *consumer) bool { return m.ConsumerMember == nil })
	for id, m := range g.consumers.members { // order does not matter: members do not concern one another
		g.wait(id, func(p *patience) {
			if p.expires = now.Add(pace.SessionTimeout); m.classic() {
				p.expires = now.Add(millis(m.Classic.SessionTimeoutMs))
			} else if m.state == schema.MemberRevoking {
				p.revokes = now.Add(millis(m.RebalanceTimeoutMs))
			}
		})
	}
}

// replay takes in a record.
func (c *consumers) replay(r *Kept) {
	switch v := r.Value.(type) {
	case nil:
		c.forget(r)
	case *schema.ConsumerGroup:
		c.stored, c.epoch, c.topicsHash = true, v.Epoch, v.TopicsHash
	case *schema.SubscribedTopics:
		c.outdated = true
	case *schema.TargetEpoch:
		c.target = *v
	case *schema.RegularExpression:
		c.expressions[r.Name] = v
	case *schema.ConsumerMember:
		c.change(r.Name, func(m *consumer) { m.ConsumerMember = v })
	case *schema.TargetAssignment:
		c.change(r.Name, func(m *consumer) { m.wanted = assignmentOf(v) })
	case *schema.CurrentAssignment:
		c.change(r.Name, func(m *consumer) {
			c.release(m)
			m.epoch, m.previous, m.state = v.Epoch, v.Previous, v.State
			m.assigned, m.revoking = heldOf(v.Assigned, v.Epoch), heldOf(v.Revoking, v.Epoch)
			c.hold(m)
		})
	}
}

func (c *consumers) forget(r *Kept) {
	switch r.Kind {
	case schema.ConsumerGroupKind:
		c.stored, c.epoch, c.topicsHash = false, beforeFirstEpoch, 0
	case schema.SubscribedTopicsKind:
		c.outdated = false
	case schema.TargetEpochKind:
		c.target = schema.TargetEpoch{}
	case schema.RegularExpressionKind:
		delete(c.expressions, r.Name)
	case schema.ConsumerMemberKind:
		c.change(r.Name, func(m *consumer) { m.ConsumerMember = nil })
	case schema.TargetAssignmentKind:
		c.change(r.Name, func(m *consumer) { m.wanted = nil })
	case schema.CurrentAssignmentKind:
		c.change(r.Name, func(m *consumer) {
			c.release(m)
			m.epoch, m.previous, m.state, m.assigned, m.revoking = 0, 0, schema.MemberSettled, nil, nil
		})
	}
}

// change puts a changed copy of a member into its place; one of which no record is left goes.
func (c *consumers) change(id string, fn func(*consumer)) {
	next := consumer{id: id}
	if m := c.members[id]; m != nil {
		next = *m
	}
	fn(&next)
	if next.ConsumerMember == nil && next.wanted == nil && next.assigned == nil {
		delete(c.members, id)
		return
	}
	c.members[id] = &next
}

// hold notes that m has its partitions.
func (c *consumers) hold(m *consumer) {
	for _, h := range []held{m.assigned, m.revoking} {
		for topic, partitions := range h { // order does not matter: topics do not concern one another
			holders := maps.Clone(c.holders[topic])
			if holders == nil {
				holders = map[int32]string{}
			}
			for p := range partitions { // order does not matter: into a map
				holders[p] = m.id
			}
			c.holders[topic] = holders
		}
	}
}

// release notes that m has none of its partitions any more. What another one has got meanwhile stays with that one.
func (c *consumers) release(m *consumer) {
	for _, h := range []held{m.assigned, m.revoking} {
		for topic, partitions := range h { // order does not matter: topics do not concern one another
			holders := maps.Clone(c.holders[topic])
			maps.DeleteFunc(holders, func(p int32, by string) bool {
				_, had := partitions[p]
				return had && by == m.id
			})
			if c.holders[topic] = holders; len(holders) == 0 {
				delete(c.holders, topic)
			}
		}
	}
}

// taken reports whether another member than that of the id has a partition, or has not given it up.
func (c *consumers) taken(topic moldau.TopicID, partition int32, id string) bool {
	by := c.holders[topic][partition]
	return by != "" && by != id
}

func assignmentOf(v *schema.TargetAssignment) assignment {
	a := make(assignment, len(v.Topics))
	for _, t := range v.Topics {
		a[t.Topic] = t.Partitions
	}
	return a
}

func (a assignment) value() *schema.TargetAssignment {
	v := &schema.TargetAssignment{}
	for _, topic := range sortedTopics(a) {
		v.Topics = append(v.Topics, schema.TopicPartitions{Topic: topic, Partitions: a[topic]})
	}
	return v
}

// sortedTopics lists the topics of an assignment in the order of their ids.
func sortedTopics[P any](of map[moldau.TopicID]P) []moldau.TopicID {
	return slices.SortedFunc(maps.Keys(of), compareTopics)
}

// heldOf reads partitions with their epochs; where a record has none, they are of the member's own.
func heldOf(list []schema.HeldPartitions, epoch int32) held {
	h := make(held, len(list))
	for _, t := range list {
		h[t.Topic] = make(map[int32]int32, len(t.Partitions))
		for i, p := range t.Partitions {
			since := epoch
			if i < len(t.Since) {
				since = t.Since[i]
			}
			h[t.Topic][p] = since
		}
	}
	return h
}

func (h held) value() (list []schema.HeldPartitions) {
	for _, topic := range sortedTopics(h) {
		t := schema.HeldPartitions{Topic: topic, Partitions: slices.Sorted(maps.Keys(h[topic]))}
		for _, p := range t.Partitions {
			t.Since = append(t.Since, h[topic][p])
		}
		list = append(list, t)
	}
	return list
}

// partitions is h without its epochs.
func (h held) partitions() assignment {
	a := make(assignment, len(h))
	for topic, partitions := range h { // order does not matter: they go into a map
		a[topic] = slices.Sorted(maps.Keys(partitions))
	}
	return a
}

// since is the epoch in which the partition was given out; false where h does not have it.
func (h held) since(topic moldau.TopicID, partition int32) (int32, bool) {
	epoch, ok := h[topic][partition]
	return epoch, ok
}
