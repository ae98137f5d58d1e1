package group

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// shareProtocolType is the protocol type that ListGroups reports for a share group.
const shareProtocolType = "share"

// shareGroup is the persistent membership of a share group (KIP-932). As in a consumerGroup, each
// record sets an independent part of it.
type shareGroup struct {
	heartbeatState[*shareMember]
	topicUsers nameCounts
}

// shareMember is a member of a share group. It is immutable: replaying a record replaces it with a
// modified copy.
type shareMember struct {
	id string
	*staterecord.ShareMember
	memberProgress                       // the member's epochs
	target, assigned assignor.Assignment // nil without a record
}

var _ heartbeatMembership = (*shareGroup)(nil)

func newShareGroup() *shareGroup { return &shareGroup{newHeartbeatState[*shareMember](), nameCounts{}} }

// shareGroup returns the membership if the group is a share group, and otherwise nil.
func (g *group) shareGroup() *shareGroup {
	s, _ := g.heartbeatGroup.(*shareGroup)
	return s
}

func (s *shareGroup) clone() *shareGroup {
	return &shareGroup{s.heartbeatState.clone(), maps.Clone(s.topicUsers)}
}

func (s *shareGroup) snapshot() membership { return s.clone() }

func (s *shareGroup) groupType() groupType { return groupTypeShare }

// groupState returns Empty or Stable. A share group has no other states, because its members never
// wait for each other.
func (s *shareGroup) groupState() State {
	if len(s.members) == 0 {
		return Empty
	}
	return Stable
}

func (s *shareGroup) memberProtocolType() string { return shareProtocolType }

// expiresWhenUnused returns false: a queue keeps its position however long it has no consumer.
func (s *shareGroup) expiresWhenUnused() bool { return false }

func (s *shareGroup) subscribedTopics() (topics []string, isComplete bool) {
	return s.topicUsers.sorted(), true
}

// A share group has no committed offsets, and accepts none (G-12). The offsets of every topic
// therefore count as unused.

func (s *shareGroup) topicUsage(time.Time) func(topic string) (since time.Time, unused bool) {
	return func(string) (time.Time, bool) { return time.Time{}, true }
}

func (s *shareGroup) validateCommit(*groupOp, *Commit) errcode.Code { return errcode.GroupIDNotFound }

func (s *shareGroup) validateFetch(*Fetch) errcode.Code { return errcode.None }

func (s *shareGroup) writeTombstones(op *groupOp) { op.shareOp().deleteGroup() }

func (s *shareGroup) sessionTimeout(op *groupOp, _ string) time.Duration {
	return op.configOf(config.ShareGroup).SessionTimeout
}

// restartDeadlines gives every member a new session timeout after a load. It also drops the members
// that have assignment records but no member record. A member is written and removed as a whole, so
// these are remains of members that have left, and every load drops them again.
func (s *shareGroup) restartDeadlines(op *groupOp) {
	maps.DeleteFunc(s.members, func(_ string, m *shareMember) bool { return m.ShareMember == nil })
	for id := range s.members { // order does not matter: members are independent
		op.deadlines.update(id, func(d *memberDeadlines) { d.session = op.now.Add(s.sessionTimeout(op, id)) })
	}
}

// ExpiredWorkers is an effect: members of a queue have stopped sending heartbeats, and the leaders
// should end their share sessions. A member that leaves keeps its records, because clients also leave
// while a job takes longer than max.poll.interval.ms.
type ExpiredWorkers struct {
	Group   string
	Members []string
}

func (s *shareGroup) removeExpired(op *groupOp, ids []string) {
	op.shareOp().removeMembers(ids)
	if op.isQueue() {
		op.out.Effects = append(op.out.Effects, ExpiredWorkers{Group: op.id, Members: slices.Clone(ids)})
	}
}

// replayShareRecord applies r, creating or deleting the share group as necessary.
func (g *group) replayShareRecord(r *ShareGroupRecord) {
	// This record lists the partitions that have delivery state. It can outlive the membership.
	if r.Kind == staterecord.SharePartitionsKind {
		value, _ := r.Value.(*staterecord.SharePartitions)
		g.sharePartitions = sharePartitionsOf(value)
		return
	}
	s := g.shareGroup()
	if s == nil && r.Value == nil {
		return // compaction has removed the records that the tombstone deletes
	}
	if s == nil {
		s = newShareGroup()
		g.heartbeatGroup = s
	}
	if r.Kind == staterecord.ShareMemberKind && r.Value == nil {
		g.deadlines.remove(r.Member)
	}
	s.replay(r)
	if !s.hasRecords() {
		g.heartbeatGroup = nil
	}
}

func (s *shareGroup) replay(r *ShareGroupRecord) {
	switch v := r.Value.(type) {
	case nil:
		s.replayTombstone(r)
	case *staterecord.ShareGroup:
		s.persisted = true // the record of the group epoch exists
		s.epoch = v.Epoch
		s.topicsHash = v.TopicsHash
	case *staterecord.ShareTargetEpoch:
		s.target = v.TargetEpoch
	case *staterecord.ShareMember:
		s.setMemberRecord(r.Member, v)
	case *staterecord.ShareTarget:
		s.updateMember(r.Member, func(m *shareMember) { m.target = assignmentOf(&v.TargetAssignment) })
	case *staterecord.ShareAssignment:
		s.updateMember(r.Member, func(m *shareMember) {
			m.epoch = v.Epoch
			m.previousEpoch = v.Previous
			m.assigned = assignmentOf(&staterecord.TargetAssignment{Topics: v.Assigned})
		})
	}
}

func (s *shareGroup) replayTombstone(r *ShareGroupRecord) {
	switch r.Kind {
	case staterecord.ShareGroupKind:
		s.persisted = false
		s.epoch = initialGroupEpoch
		s.topicsHash = 0
	case staterecord.ShareTargetEpochKind:
		s.target = staterecord.TargetEpoch{}
	case staterecord.ShareMemberKind:
		s.setMemberRecord(r.Member, nil)
	case staterecord.ShareTargetKind:
		s.updateMember(r.Member, func(m *shareMember) { m.target = nil })
	case staterecord.ShareAssignmentKind:
		s.updateMember(r.Member, func(m *shareMember) {
			m.memberProgress = memberProgress{}
			m.assigned = nil
		})
	}
}

// setMemberRecord replaces the member record of id by v, which may be nil.
func (s *shareGroup) setMemberRecord(id string, v *staterecord.ShareMember) {
	s.updateMember(id, func(m *shareMember) {
		if v != nil {
			s.topicUsers.add(1, v.Topics...)
		}
		if m.ShareMember != nil {
			s.topicUsers.add(-1, m.Topics...)
		}
		m.ShareMember = v
	})
}

// updateMember replaces a member with a copy modified by fn. The member is deleted once its member
// record, its target assignment and its current assignment all have tombstones.
func (s *shareGroup) updateMember(id string, fn func(*shareMember)) {
	next := shareMember{id: id}
	if m := s.members[id]; m != nil {
		next = *m
	}
	fn(&next)
	if next.ShareMember == nil && next.target == nil && next.assigned == nil {
		delete(s.members, id)
		return
	}
	s.members[id] = &next
}
