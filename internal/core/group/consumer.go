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

// consumerGroup is what a group has whose members speak the consumer protocol (KIP-848), as its records say it. Each record tells of
// something of its own, so that they can be replayed in whatever order compaction leaves (KAFKA-20254).
type consumerGroup struct {
	persisted       bool // there is a record of the group's epoch
	epoch           int32
	topicsHash      int64
	target          schema.TargetEpoch // of which epoch what members are to have is
	members         map[string]*consumer
	regexes         map[string]*schema.RegularExpression
	owners          map[moldau.TopicID]map[int32]string // who has a partition, or has to give it up first
	hasLegacyTopics bool                                // there is a record of SubscribedTopics, which is to go
}

// consumer is a member of such a group. What a record says makes another one of it; none changes in place.
type consumer struct {
	id string
	*schema.ConsumerMember
	target               assignment // what it is to have
	epoch, previousEpoch int32
	state                int8
	assigned             partitionEpochs
	revoking             partitionEpochs // that it has to give up
}

// partitionEpochs is partitions that a member has, with the epoch in which it got each.
type partitionEpochs map[moldau.TopicID]map[int32]int32

// initialGroupEpoch is the epoch of a group that is not there yet, as Kafka counts them.
const initialGroupEpoch = 1

func newConsumerGroup() *consumerGroup {
	return &consumerGroup{
		epoch: initialGroupEpoch, members: map[string]*consumer{}, regexes: map[string]*schema.RegularExpression{}, owners: map[moldau.TopicID]map[int32]string{},
	}
}

// clone returns a copy to which records can be replayed without a change of c.
func (c *consumerGroup) clone() *consumerGroup {
	copied := *c
	copied.members, copied.regexes, copied.owners = maps.Clone(c.members), maps.Clone(c.regexes), maps.Clone(c.owners)
	return &copied
}

// exists reports whether there is a record of the group.
func (c *consumerGroup) exists() bool {
	return c != nil && (c.persisted || c.hasLegacyTopics || c.target != schema.TargetEpoch{} || len(c.members) > 0 || len(c.regexes) > 0)
}

func (c *consumerGroup) groupState() State {
	switch {
	case len(c.members) == 0:
		return Empty
	case c.epoch > c.target.Epoch:
		return Assigning
	}
	for _, m := range c.members { // order does not matter: any will do
		if !m.isReconciledTo(c.target.Epoch) {
			return Reconciling
		}
	}
	return Stable
}

func (c *consumerGroup) types() (group, protocol string) {
	return groupTypeConsumer, consumerProtocolType
}

func (c *consumerGroup) isPersisted() bool { return true }

func (c *consumerGroup) writeTombstones(t *groupOp) { t.consumerOp().deleteGroup() }

// member is the member of that id, or nil.
func (c *consumerGroup) member(id string) *consumer {
	if c == nil {
		return nil
	}
	return c.members[id]
}

// isReconciledTo reports whether the member has all that it is to have in an epoch.
func (m *consumer) isReconciledTo(epoch int32) bool {
	return m.state == schema.MemberStable && m.epoch == epoch
}

// isClassic reports whether the member speaks the classic protocol.
func (m *consumer) isClassic() bool { return m.Classic != nil }

// sortedMembers lists the members by id.
func (c *consumerGroup) sortedMembers() []*consumer {
	return slices.SortedFunc(maps.Values(c.members), compareConsumers)
}

func compareConsumers(a, b *consumer) int { return cmp.Compare(a.id, b.id) }

// staticMember finds the static member of an instance id.
func (c *consumerGroup) staticMember(id *string) *consumer {
	for _, m := range c.members { // order does not matter: there is one at most
		if id != nil && m.Instance != nil && *m.Instance == *id {
			return m
		}
	}
	return nil
}

// countMembers counts the members for which something is true.
func (c *consumerGroup) countMembers(match func(*consumer) bool) (n int) {
	for _, m := range c.members { // order does not matter: they are counted
		if match(m) {
			n++
		}
	}
	return n
}

// replayConsumerRecord takes in a record of a group of consumers.
func (g *group) replayConsumerRecord(r *ConsumerGroupRecord) {
	if g.consumerGroup == nil {
		g.consumerGroup = newConsumerGroup()
	}
	if r.Kind == schema.ConsumerMemberKind && r.Value == nil {
		delete(g.deadlines, r.Name) // not in the draft, which may yet be refused
	}
	if g.consumerGroup.replay(r); !g.consumerGroup.exists() {
		g.consumerGroup = nil
	}
}

// resetMemberDeadlines begins the sessions of all members anew, after a load. Nobody has heard of a member without a record that says who
// it is.
func (g *group) resetMemberDeadlines(now time.Time, cfg config.Group) {
	if g.consumerGroup == nil {
		return
	}
	g.emptySince = now // when it lost its last member is not written down
	maps.DeleteFunc(g.consumerGroup.members, func(_ string, m *consumer) bool { return m.ConsumerMember == nil })
	for id, m := range g.consumerGroup.members { // order does not matter: members do not concern one another
		g.updateDeadlines(id, func(p *memberDeadlines) {
			if p.session = now.Add(cfg.SessionTimeout); m.isClassic() {
				p.session = now.Add(millis(m.Classic.SessionTimeoutMs))
			} else if m.state == schema.MemberRevoking {
				p.revoke = now.Add(millis(m.RebalanceTimeoutMs))
			}
		})
	}
}

// replay takes in a record.
func (c *consumerGroup) replay(r *ConsumerGroupRecord) {
	switch v := r.Value.(type) {
	case nil:
		c.replayTombstone(r)
	case *schema.ConsumerGroup:
		c.persisted, c.epoch, c.topicsHash = true, v.Epoch, v.TopicsHash
	case *schema.SubscribedTopics:
		c.hasLegacyTopics = true
	case *schema.TargetEpoch:
		c.target = *v
	case *schema.RegularExpression:
		c.regexes[r.Name] = v
	case *schema.ConsumerMember:
		c.updateMember(r.Name, func(m *consumer) { m.ConsumerMember = v })
	case *schema.TargetAssignment:
		c.updateMember(r.Name, func(m *consumer) { m.target = assignmentOf(v) })
	case *schema.CurrentAssignment:
		c.updateMember(r.Name, func(m *consumer) {
			c.removeOwner(m)
			m.epoch, m.previousEpoch, m.state = v.Epoch, v.Previous, v.State
			m.assigned, m.revoking = partitionEpochsOf(v.Assigned, v.Epoch), partitionEpochsOf(v.Revoking, v.Epoch)
			c.addOwner(m)
		})
	}
}

func (c *consumerGroup) replayTombstone(r *ConsumerGroupRecord) {
	switch r.Kind {
	case schema.ConsumerGroupKind:
		c.persisted, c.epoch, c.topicsHash = false, initialGroupEpoch, 0
	case schema.SubscribedTopicsKind:
		c.hasLegacyTopics = false
	case schema.TargetEpochKind:
		c.target = schema.TargetEpoch{}
	case schema.RegularExpressionKind:
		delete(c.regexes, r.Name)
	case schema.ConsumerMemberKind:
		c.updateMember(r.Name, func(m *consumer) { m.ConsumerMember = nil })
	case schema.TargetAssignmentKind:
		c.updateMember(r.Name, func(m *consumer) { m.target = nil })
	case schema.CurrentAssignmentKind:
		c.updateMember(r.Name, func(m *consumer) {
			c.removeOwner(m)
			m.epoch, m.previousEpoch, m.state, m.assigned, m.revoking = 0, 0, schema.MemberStable, nil, nil
		})
	}
}

// updateMember puts a changed copy of a member into its place; one of which no record is left goes.
func (c *consumerGroup) updateMember(id string, fn func(*consumer)) {
	next := consumer{id: id}
	if m := c.members[id]; m != nil {
		next = *m
	}
	fn(&next)
	if next.ConsumerMember == nil && next.target == nil && next.assigned == nil {
		delete(c.members, id)
		return
	}
	c.members[id] = &next
}

// addOwner notes that m has its partitions.
func (c *consumerGroup) addOwner(m *consumer) {
	for _, h := range []partitionEpochs{m.assigned, m.revoking} {
		for topic, partitions := range h { // order does not matter: topics do not concern one another
			owners := maps.Clone(c.owners[topic])
			if owners == nil {
				owners = map[int32]string{}
			}
			for p := range partitions { // order does not matter: into a map
				owners[p] = m.id
			}
			c.owners[topic] = owners
		}
	}
}

// removeOwner notes that m has none of its partitions any more. What another one has got meanwhile stays with that one.
func (c *consumerGroup) removeOwner(m *consumer) {
	for _, h := range []partitionEpochs{m.assigned, m.revoking} {
		for topic, partitions := range h { // order does not matter: topics do not concern one another
			owners := maps.Clone(c.owners[topic])
			maps.DeleteFunc(owners, func(p int32, owner string) bool {
				_, had := partitions[p]
				return had && owner == m.id
			})
			if c.owners[topic] = owners; len(owners) == 0 {
				delete(c.owners, topic)
			}
		}
	}
}

// isOwnedByOther reports whether another member than that of the id has a partition, or has not given it up.
func (c *consumerGroup) isOwnedByOther(topic moldau.TopicID, partition int32, id string) bool {
	owner := c.owners[topic][partition]
	return owner != "" && owner != id
}

func assignmentOf(v *schema.TargetAssignment) assignment {
	a := make(assignment, len(v.Topics))
	for _, t := range v.Topics {
		a[t.Topic] = t.Partitions
	}
	return a
}

func (a assignment) toRecord() *schema.TargetAssignment {
	v := &schema.TargetAssignment{}
	for _, topic := range sortedTopics(a) {
		v.Topics = append(v.Topics, schema.TopicPartitions{Topic: topic, Partitions: a[topic]})
	}
	return v
}

// sortedTopics lists the topics of an assignment in the order of their ids.
func sortedTopics[P any](byTopic map[moldau.TopicID]P) []moldau.TopicID {
	return slices.SortedFunc(maps.Keys(byTopic), compareTopics)
}

// partitionEpochsOf reads partitions with their epochs; where a record has none, they are of the member's own.
func partitionEpochsOf(list []schema.OwnedPartitions, epoch int32) partitionEpochs {
	h := make(partitionEpochs, len(list))
	for _, t := range list {
		h[t.Topic] = make(map[int32]int32, len(t.Partitions))
		for i, p := range t.Partitions {
			since := epoch
			if i < len(t.AssignmentEpochs) {
				since = t.AssignmentEpochs[i]
			}
			h[t.Topic][p] = since
		}
	}
	return h
}

func (h partitionEpochs) toRecord() (list []schema.OwnedPartitions) {
	for _, topic := range sortedTopics(h) {
		t := schema.OwnedPartitions{Topic: topic, Partitions: slices.Sorted(maps.Keys(h[topic]))}
		for _, p := range t.Partitions {
			t.AssignmentEpochs = append(t.AssignmentEpochs, h[topic][p])
		}
		list = append(list, t)
	}
	return list
}

// partitions is h without its epochs.
func (h partitionEpochs) partitions() assignment {
	a := make(assignment, len(h))
	for topic, partitions := range h { // order does not matter: they go into a map
		a[topic] = slices.Sorted(maps.Keys(partitions))
	}
	return a
}

// epochOf is the epoch in which the partition was given out; false where h does not have it.
func (h partitionEpochs) epochOf(topic moldau.TopicID, partition int32) (int32, bool) {
	epoch, ok := h[topic][partition]
	return epoch, ok
}
