package group

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// consumerGroup is the persistent state of a group that uses the consumer protocol (KIP-848). Each
// record sets an independent part of it, so replay works for any order of records that compaction
// leaves (KAFKA-20254).
type consumerGroup struct {
	heartbeatState[*consumer]
	regexes map[string]*staterecord.RegularExpression // the topics that each expression matches
	owners  map[ident.TopicID]map[int32]string        // member ID by partition, until it has revoked it
	// These count what the member records name. A member without an expression counts for "".
	topicUsers, regexUsers, assignorUsers nameCounts
}

// consumer is a member of a consumer group. It is immutable: replaying a record replaces it with a
// modified copy.
type consumer struct {
	id string
	*staterecord.ConsumerMember
	memberProgress // the member's epochs and reconciliation state
	target         assignor.Assignment
	assigned       partitionEpochs
	revoking       partitionEpochs // pending revocation
}

// partitionEpochs maps a member's partitions to the epoch in which each was assigned.
type partitionEpochs map[ident.TopicID]map[int32]int32

func newConsumerGroup() *consumerGroup {
	return &consumerGroup{
		heartbeatState: newHeartbeatState[*consumer](),
		regexes:        map[string]*staterecord.RegularExpression{},
		owners:         map[ident.TopicID]map[int32]string{},
		topicUsers:     nameCounts{},
		regexUsers:     nameCounts{},
		assignorUsers:  nameCounts{},
	}
}

// clone returns a copy on which records can be replayed without modifying c. Members and the inner
// maps of owners are shared, and are copied on write.
func (c *consumerGroup) clone() *consumerGroup {
	copied := *c
	copied.heartbeatState = c.heartbeatState.clone()
	copied.regexes = maps.Clone(c.regexes)
	copied.owners = maps.Clone(c.owners)
	copied.topicUsers = maps.Clone(c.topicUsers)
	copied.regexUsers = maps.Clone(c.regexUsers)
	copied.assignorUsers = maps.Clone(c.assignorUsers)
	return &copied
}

func (c *consumerGroup) snapshot() membership { return c.clone() }

// exists reports whether any record of the group is live.
func (c *consumerGroup) exists() bool {
	return c.hasRecords() || len(c.regexes) > 0
}

func (c *consumerGroup) groupType() groupType { return groupTypeConsumer }

func (c *consumerGroup) memberProtocolType() string { return consumerProtocolType }

func (c *consumerGroup) expiresWhenUnused() bool { return true }

func (c *consumerGroup) writeTombstones(op *groupOp) { op.consumerOp().deleteGroup() }

// isClassic reports whether the member uses the classic protocol.
func (c *consumer) isClassic() bool { return c.Classic != nil }

// staticMember returns the member with the given instance ID, or nil. id may be nil.
func (c *consumerGroup) staticMember(id *string) *consumer {
	if id == nil {
		return nil
	}
	for _, m := range c.members { // order does not matter: there is one at most
		if m.Instance != nil && *m.Instance == *id {
			return m
		}
	}
	return nil
}

// replayConsumerRecord applies r, creating or deleting the consumer group as necessary.
func (g *group) replayConsumerRecord(r *ConsumerGroupRecord) {
	c := g.consumerGroup()
	if c == nil && r.Value == nil {
		return // compaction has removed the records that the tombstone deletes
	}
	if c == nil {
		c = newConsumerGroup()
		g.heartbeatGroup = c
	}
	if r.Kind == staterecord.ConsumerMemberKind && r.Value == nil {
		// Only now is the removal certain. The request that wrote it could still have been rejected.
		g.deadlines.remove(r.Name)
	}
	c.replay(r)
	if !c.exists() {
		g.heartbeatGroup = nil
	}
}

// restartDeadlines gives every member new timeouts after a load. It also drops the members that
// have assignment records but no member record. A member is written and removed as a whole, so
// these are remains of members that have left, and every load drops them again.
func (c *consumerGroup) restartDeadlines(op *groupOp) {
	for id, m := range c.members { // order does not matter: members are independent
		if m.ConsumerMember == nil {
			c.removeOwner(m)
			delete(c.members, id)
		}
	}
	for id, m := range c.members { // order does not matter: members are independent
		op.deadlines.update(id, func(d *memberDeadlines) {
			d.session = op.now.Add(c.sessionTimeout(op, id))
			// A classic member has no deadline for a revocation. It gets one for rejoining instead.
			if !m.isClassic() && m.state == staterecord.MemberRevoking {
				d.revoke = op.now.Add(millis(m.RebalanceTimeoutMs))
			}
		})
	}
}

func (c *consumerGroup) sessionTimeout(op *groupOp, id string) time.Duration {
	if m := c.members[id]; m.isClassic() {
		return millis(m.Classic.SessionTimeoutMs)
	}
	return op.configOf(config.ConsumerGroup).SessionTimeout
}

func (c *consumerGroup) removeExpired(op *groupOp, ids []string) {
	expired := make([]*consumer, len(ids))
	for i, id := range ids {
		expired[i] = c.members[id]
	}
	op.consumerOp().removeMembers(expired)
}

func (c *consumerGroup) replay(r *ConsumerGroupRecord) {
	switch v := r.Value.(type) {
	case nil:
		c.replayTombstone(r)
	case *staterecord.ConsumerGroup:
		c.persisted = true
		c.epoch = v.Epoch
		c.topicsHash = v.TopicsHash
	case *staterecord.TargetEpoch:
		c.target = *v
	case *staterecord.RegularExpression:
		c.regexes[r.Name] = v
	case *staterecord.ConsumerMember:
		c.setMemberRecord(r.Name, v)
	case *staterecord.TargetAssignment:
		c.updateMember(r.Name, func(m *consumer) { m.target = assignmentOf(v) })
	case *staterecord.CurrentAssignment:
		c.updateMember(r.Name, func(m *consumer) {
			c.removeOwner(m)
			m.epoch = v.Epoch
			m.previousEpoch = v.Previous
			m.state = v.State
			m.assigned = partitionEpochsOf(v.Assigned, v.Epoch)
			m.revoking = partitionEpochsOf(v.Revoking, v.Epoch)
			c.addOwner(m)
		})
	}
}

func (c *consumerGroup) replayTombstone(r *ConsumerGroupRecord) {
	switch r.Kind {
	case staterecord.ConsumerGroupKind:
		c.persisted = false
		c.epoch = initialGroupEpoch
		c.topicsHash = 0
	case staterecord.TargetEpochKind:
		c.target = staterecord.TargetEpoch{}
	case staterecord.RegularExpressionKind:
		delete(c.regexes, r.Name)
	case staterecord.ConsumerMemberKind:
		c.setMemberRecord(r.Name, nil)
	case staterecord.TargetAssignmentKind:
		c.updateMember(r.Name, func(m *consumer) { m.target = nil })
	case staterecord.CurrentAssignmentKind:
		c.updateMember(r.Name, func(m *consumer) {
			c.removeOwner(m)
			m.memberProgress = memberProgress{state: staterecord.MemberStable}
			m.assigned = nil
			m.revoking = nil
		})
	}
}

// setMemberRecord replaces the member record of id by v, which may be nil.
func (c *consumerGroup) setMemberRecord(id string, v *staterecord.ConsumerMember) {
	count := func(record *staterecord.ConsumerMember, delta int) {
		if record != nil {
			c.topicUsers.add(delta, record.Topics...)
			c.regexUsers.add(delta, deref(record.Expression))
			c.assignorUsers.add(delta, deref(record.Assignor))
		}
	}
	c.updateMember(id, func(m *consumer) {
		count(v, 1)
		count(m.ConsumerMember, -1)
		m.ConsumerMember = v
	})
}

// updateMember replaces a member with a copy modified by fn. The member is deleted once its member
// record, its target assignment and its current assignment all have tombstones.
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

// addOwner makes m the owner of its assigned and revoking partitions.
func (c *consumerGroup) addOwner(m *consumer) {
	for _, epochs := range []partitionEpochs{m.assigned, m.revoking} {
		for topic, partitions := range epochs { // order does not matter: topics are independent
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

// removeOwner clears m's ownership of its partitions. A partition that another member has acquired
// since keeps that owner.
func (c *consumerGroup) removeOwner(m *consumer) {
	for _, epochs := range []partitionEpochs{m.assigned, m.revoking} {
		for topic, partitions := range epochs { // order does not matter: topics are independent
			owners := maps.Clone(c.owners[topic])
			maps.DeleteFunc(owners, func(p int32, owner string) bool {
				_, had := partitions[p]
				return had && owner == m.id
			})
			c.owners[topic] = owners
			if len(owners) == 0 {
				delete(c.owners, topic)
			}
		}
	}
}

// isOwnedByOther reports whether a member other than id owns the partition or has yet to revoke it.
func (c *consumerGroup) isOwnedByOther(topic ident.TopicID, partition int32, id string) bool {
	owner := c.owners[topic][partition]
	return owner != "" && owner != id
}

func assignmentOf(v *staterecord.TargetAssignment) assignor.Assignment {
	a := make(assignor.Assignment, len(v.Topics))
	for _, t := range v.Topics {
		a[t.Topic] = t.Partitions
	}
	return a
}

func targetRecordOf(a assignor.Assignment) *staterecord.TargetAssignment {
	v := &staterecord.TargetAssignment{}
	for _, topic := range sortedTopics(a) {
		v.Topics = append(v.Topics, staterecord.TopicPartitions{Topic: topic, Partitions: a[topic]})
	}
	return v
}

// sortedTopics returns the keys of byTopic in ascending order.
func sortedTopics[P any](byTopic map[ident.TopicID]P) []ident.TopicID {
	return slices.SortedFunc(maps.Keys(byTopic), assignor.CompareTopics)
}

// partitionEpochsOf converts the partitions of a record. Older records have no assignment epochs,
// and the member's epoch is used instead.
func partitionEpochsOf(list []staterecord.OwnedPartitions, epoch int32) partitionEpochs {
	epochs := make(partitionEpochs, len(list))
	for _, t := range list {
		epochs[t.Topic] = make(map[int32]int32, len(t.Partitions))
		for i, p := range t.Partitions {
			since := epoch
			if i < len(t.AssignmentEpochs) {
				since = t.AssignmentEpochs[i]
			}
			epochs[t.Topic][p] = since
		}
	}
	return epochs
}

func (e partitionEpochs) toRecord() (list []staterecord.OwnedPartitions) {
	for _, topic := range sortedTopics(e) {
		t := staterecord.OwnedPartitions{Topic: topic, Partitions: slices.Sorted(maps.Keys(e[topic]))}
		for _, p := range t.Partitions {
			t.AssignmentEpochs = append(t.AssignmentEpochs, e[topic][p])
		}
		list = append(list, t)
	}
	return list
}

// partitions returns the partitions of e without their epochs.
func (e partitionEpochs) partitions() assignor.Assignment {
	a := make(assignor.Assignment, len(e))
	for topic, partitions := range e { // order does not matter: they go into a map
		a[topic] = slices.Sorted(maps.Keys(partitions))
	}
	return a
}

// epochOf returns the epoch in which the partition was assigned, or false if e does not contain it.
func (e partitionEpochs) epochOf(topic ident.TopicID, partition int32) (int32, bool) {
	epoch, ok := e[topic][partition]
	return epoch, ok
}
