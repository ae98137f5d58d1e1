package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
)

// unfencedVersion is the last OffsetCommit version that has no word for a stale member epoch.
const unfencedVersion = 8

// mayCommit looks at each partition (G-27): a member that has not heard of its newest epoch may commit for those that it has had since
// before (KIP-1251). With one of another kind among them it is refused all, as by Kafka: clients take an error for that of the whole commit.
func (c *consumers) mayCommit(_ *turn, of *Commit) moldau.Code {
	for _, o := range of.Offsets {
		if code := c.checkCommit(of, o); code != moldau.None {
			return code
		}
	}
	return moldau.None
}

func (c *consumers) checkCommit(of *Commit, o CommitOffset) moldau.Code {
	if of.Generation < 0 && len(c.members) == 0 {
		return moldau.None // an administrator, or who does without a membership
	}
	if of.Within && of.Generation < 0 && of.Member == "" && of.Instance == nil {
		return moldau.None // old producers say nothing of the group but its name
	}
	m := c.members[of.Member]
	switch {
	case m == nil:
		return moldau.UnknownMemberID
	case !of.Within && !m.classic() && of.Version <= unfencedVersion:
		return moldau.UnsupportedVersion
	case of.Generation == m.epoch:
		return moldau.None
	}
	since, has := m.assigned.since(o.Topic, o.At.Partition)
	if !has {
		since, has = m.revoking.since(o.Topic, o.At.Partition)
	}
	if has && of.Generation < m.epoch && of.Generation >= since {
		return moldau.None
	}
	if !of.acceptsGroupErrors() {
		return moldau.IllegalGeneration
	}
	return m.stale()
}

// stale is the word for a member epoch that is not the member's any more.
func (m *consumer) stale() moldau.Code {
	if m.classic() {
		return moldau.IllegalGeneration
	}
	return moldau.StaleMemberEpoch
}

// mayFetch looks at who it is that asks, which classic groups do not.
func (c *consumers) mayFetch(f *Fetch) moldau.Code {
	if f.Member == nil && f.Epoch < 0 {
		return moldau.None
	}
	m := c.members[deref(f.Member)]
	switch {
	case m == nil:
		return moldau.UnknownMemberID
	case m.epoch != f.Epoch:
		return m.stale()
	}
	return moldau.None
}

// DescribeConsumers tells of one group of consumers. The reply is a kmsg.ConsumerGroupDescribeResponseGroup (G-30).
func (s *Groups) DescribeConsumers(now time.Time, to rsm.Ticket, id string) Output {
	return s.step(s.find(id), now, func(t *turn) { t.reply(to, t.describeConsumers()) })
}

func (t *turn) describeConsumers() kmsg.ConsumerGroupDescribeResponseGroup {
	r := kmsg.NewConsumerGroupDescribeResponseGroup()
	r.Group = t.id
	c := t.consumers
	if c == nil {
		message := "there is no group of consumers " + t.id
		r.ErrorCode, r.ErrorMessage = int16(moldau.GroupIDNotFound), &message
		return r
	}
	r.State, r.Epoch, r.AssignmentEpoch = string(c.condition()), c.epoch, c.target.Epoch
	r.AssignorName = c.assignor(t.cfg.Consumers.Assignors)
	for _, m := range c.sorted() {
		d := kmsg.NewConsumerGroupDescribeResponseGroupMember()
		d.MemberID, d.InstanceID, d.RackID, d.MemberEpoch = m.id, m.Instance, m.Rack, m.epoch
		d.ClientID, d.ClientHost, d.SubscribedTopics, d.SubscribedTopicRegex = m.ClientID, m.ClientHost, m.Topics, m.Expression
		has := m.assigned.partitions()
		for topic, partitions := range m.revoking.partitions() { // order does not matter: into a map
			has[topic] = slices.Sorted(slices.Values(append(has[topic], partitions...))) // it has them until it has given them up
		}
		d.Assignment, d.TargetAssignment = describeAssignment(has, t.cluster), describeAssignment(m.wanted, t.cluster)
		if d.MemberType = 1; m.classic() {
			d.MemberType = 0
		}
		r.Members = append(r.Members, d)
	}
	return r
}

// describeAssignment lists partitions of topics that are there.
func describeAssignment(a assignment, topics *metadata.Image) kmsg.Assignment {
	r := kmsg.NewAssignment()
	for _, id := range sortedTopics(a) {
		if topic := topics.TopicByID(id); topic != nil && len(a[id]) > 0 {
			t := kmsg.NewAssignmentTopicPartition()
			t.TopicID, t.Topic, t.Partitions = id, topic.Name, a[id]
			r.TopicPartitions = append(r.TopicPartitions, t)
		}
	}
	return r
}
