package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// lastClassicCommitVersion is the last OffsetCommit version that cannot report a stale member
// epoch.
const lastClassicCommitVersion = 8

// validateCommit checks each partition (G-27). A member with a stale epoch may commit a partition
// that it has owned since that epoch or earlier (KIP-1251). As in Kafka, one invalid partition
// fails the whole commit, because clients treat any error as applying to all of it.
func (c *consumerGroup) validateCommit(_ *groupOp, commit *Commit) errcode.Code {
	for _, o := range commit.Offsets {
		if code := c.checkCommit(commit, o); code != errcode.None {
			return code
		}
	}
	return errcode.None
}

func (c *consumerGroup) checkCommit(commit *Commit, o CommitOffset) errcode.Code {
	if commit.Generation < 0 && len(c.members) == 0 {
		return errcode.None // an admin client, or a consumer with manual assignment
	}
	if commit.Transactional && commit.namesNoMember() {
		return errcode.None // old producers send only the group ID
	}
	m := c.members[commit.Member]
	switch {
	case m == nil:
		return errcode.UnknownMemberID
	case !commit.Transactional && !m.isClassic() && commit.Version <= lastClassicCommitVersion:
		return errcode.UnsupportedVersion
	case commit.Generation == m.epoch:
		return errcode.None
	}
	// In a consumer group, Generation is the member epoch. A member still owns what it is revoking.
	assignedEpoch, owned := m.assigned.epochOf(o.Topic, o.Partition.Partition)
	if !owned {
		assignedEpoch, owned = m.revoking.epochOf(o.Topic, o.Partition.Partition)
	}
	if owned && commit.isFromOwnerSince(assignedEpoch, m.epoch) {
		return errcode.None
	}
	if !commit.supportsKIP848Errors() { // an old TxnOffsetCommit, or a classic member's old OffsetCommit
		return errcode.IllegalGeneration
	}
	return m.staleEpochCode()
}

// isFromOwnerSince reports whether the commit's epoch is an earlier one of a member, in which the
// member already owned what it commits.
func (c *Commit) isFromOwnerSince(assignedEpoch, memberEpoch int32) bool {
	return c.Generation >= assignedEpoch && c.Generation < memberEpoch
}

// staleEpochCode returns the error code for a stale epoch in the member's protocol.
func (c *consumer) staleEpochCode() errcode.Code {
	if c.isClassic() {
		return errcode.IllegalGeneration
	}
	return errcode.StaleMemberEpoch
}

// validateFetch checks the member ID and epoch, if the request has them.
func (c *consumerGroup) validateFetch(f *Fetch) errcode.Code {
	if f.Member == nil && f.Epoch < 0 {
		return errcode.None
	}
	m := c.members[deref(f.Member)]
	switch {
	case m == nil:
		return errcode.UnknownMemberID
	case m.epoch != f.Epoch:
		return m.staleEpochCode()
	}
	return errcode.None
}

// DescribeConsumerGroup handles ConsumerGroupDescribe for one group, from the committed state. The
// reply is a kmsg.ConsumerGroupDescribeResponseGroup (G-30).
func (gs *Groups) DescribeConsumerGroup(_ time.Time, to rsm.Ticket, id string) Output {
	c, _ := gs.committedGroup(id).membership.(*consumerGroup)
	return replyNow(to, gs.describeConsumerGroup(id, c))
}

func (gs *Groups) describeConsumerGroup(id string, c *consumerGroup) kmsg.ConsumerGroupDescribeResponseGroup {
	r := kmsg.NewConsumerGroupDescribeResponseGroup()
	r.Group = id
	if c == nil {
		message := "consumer group not found: " + id
		r.ErrorCode = int16(errcode.GroupIDNotFound)
		r.ErrorMessage = &message
		return r
	}
	r.State = string(c.groupState())
	r.Epoch = c.epoch
	r.AssignmentEpoch = c.target.Epoch
	r.AssignorName = c.preferredAssignor(gs.cfg.Consumers.Assignors)
	for _, m := range c.sortedMembers() {
		d := kmsg.NewConsumerGroupDescribeResponseGroupMember()
		d.MemberID = m.id
		d.InstanceID = m.Instance
		d.RackID = m.Rack
		d.MemberEpoch = m.epoch
		d.ClientID = m.ClientID
		d.ClientHost = m.ClientHost
		d.SubscribedTopics = m.Topics
		d.SubscribedTopicRegex = m.Expression
		owned := m.assigned.partitions()
		for topic, partitions := range m.revoking.partitions() { // order does not matter: into a map
			// A partition is owned until its revocation is acknowledged.
			owned[topic] = slices.Sorted(slices.Values(append(owned[topic], partitions...)))
		}
		d.Assignment = describeAssignment(owned, gs.cluster)
		d.TargetAssignment = describeAssignment(m.target, gs.cluster)
		d.MemberType = 1 // consumer protocol; 0 is classic (KIP-1099)
		if m.isClassic() {
			d.MemberType = 0
		}
		r.Members = append(r.Members, d)
	}
	return r
}

// describeAssignment converts a for a response, omitting deleted topics.
func describeAssignment(a assignor.Assignment, topics *metadata.Image) kmsg.Assignment {
	r := kmsg.NewAssignment()
	for _, id := range sortedTopics(a) {
		if topic := topics.TopicByID(id); topic != nil && len(a[id]) > 0 {
			t := kmsg.NewAssignmentTopicPartition()
			t.TopicID = id
			t.Topic = topic.Name
			t.Partitions = a[id]
			r.TopicPartitions = append(r.TopicPartitions, t)
		}
	}
	return r
}
