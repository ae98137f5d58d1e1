package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
)

// lastClassicCommitVersion is the last OffsetCommit version that has no word for a stale member epoch.
const lastClassicCommitVersion = 8

// validateCommit looks at each partition (G-27): a member that has not heard of its newest epoch may commit for those that it has had since
// before (KIP-1251). With one of another kind among them it is refused all, as by Kafka: clients take an error for that of the whole commit.
func (c *consumerGroup) validateCommit(_ *groupOp, commit *Commit) moldau.Code {
	for _, o := range commit.Offsets {
		if code := c.checkCommit(commit, o); code != moldau.None {
			return code
		}
	}
	return moldau.None
}

func (c *consumerGroup) checkCommit(commit *Commit, o CommitOffset) moldau.Code {
	if commit.Generation < 0 && len(c.members) == 0 {
		return moldau.None // an administrator, or who does without a membership
	}
	if commit.Transactional && commit.Generation < 0 && commit.Member == "" && commit.Instance == nil {
		return moldau.None // old producers say nothing of the group but its name
	}
	m := c.members[commit.Member]
	switch {
	case m == nil:
		return moldau.UnknownMemberID
	case !commit.Transactional && !m.isClassic() && commit.Version <= lastClassicCommitVersion:
		return moldau.UnsupportedVersion
	case commit.Generation == m.epoch:
		return moldau.None
	}
	assignedEpoch, owned := m.assigned.epochOf(o.Topic, o.Partition.Partition)
	if !owned {
		assignedEpoch, owned = m.revoking.epochOf(o.Topic, o.Partition.Partition)
	}
	if owned && commit.Generation < m.epoch && commit.Generation >= assignedEpoch {
		return moldau.None
	}
	if !commit.acceptsGroupErrors() {
		return moldau.IllegalGeneration
	}
	return m.staleEpochCode()
}

// staleEpochCode is the word for a member epoch that is not the member's any more.
func (m *consumer) staleEpochCode() moldau.Code {
	if m.isClassic() {
		return moldau.IllegalGeneration
	}
	return moldau.StaleMemberEpoch
}

// validateFetch looks at who it is that asks, which classic groups do not.
func (c *consumerGroup) validateFetch(f *Fetch) moldau.Code {
	if f.Member == nil && f.Epoch < 0 {
		return moldau.None
	}
	m := c.members[deref(f.Member)]
	switch {
	case m == nil:
		return moldau.UnknownMemberID
	case m.epoch != f.Epoch:
		return m.staleEpochCode()
	}
	return moldau.None
}

// DescribeConsumerGroup tells of one group of consumers. The reply is a kmsg.ConsumerGroupDescribeResponseGroup (G-30).
func (s *Groups) DescribeConsumerGroup(now time.Time, to rsm.Ticket, id string) Output {
	return s.runOp(s.getOrNew(id), now, func(t *groupOp) { t.reply(to, t.describeConsumerGroup()) })
}

func (t *groupOp) describeConsumerGroup() kmsg.ConsumerGroupDescribeResponseGroup {
	r := kmsg.NewConsumerGroupDescribeResponseGroup()
	r.Group = t.id
	c := t.consumerGroup
	if c == nil {
		message := "there is no group of consumers " + t.id
		r.ErrorCode, r.ErrorMessage = int16(moldau.GroupIDNotFound), &message
		return r
	}
	r.State, r.Epoch, r.AssignmentEpoch = string(c.groupState()), c.epoch, c.target.Epoch
	r.AssignorName = c.preferredAssignor(t.cfg.Consumers.Assignors)
	for _, m := range c.sortedMembers() {
		d := kmsg.NewConsumerGroupDescribeResponseGroupMember()
		d.MemberID, d.InstanceID, d.RackID, d.MemberEpoch = m.id, m.Instance, m.Rack, m.epoch
		d.ClientID, d.ClientHost, d.SubscribedTopics, d.SubscribedTopicRegex = m.ClientID, m.ClientHost, m.Topics, m.Expression
		owned := m.assigned.partitions()
		for topic, partitions := range m.revoking.partitions() { // order does not matter: into a map
			owned[topic] = slices.Sorted(slices.Values(append(owned[topic], partitions...))) // it has them until it has given them up
		}
		d.Assignment, d.TargetAssignment = describeAssignment(owned, t.cluster), describeAssignment(m.target, t.cluster)
		if d.MemberType = 1; m.isClassic() {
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
