package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// classicGroup is the membership of a group that uses the classic protocol (JoinGroup, SyncGroup,
// Heartbeat and LeaveGroup).
type classicGroup struct {
	state        State
	persisted    bool // the latest group record is not a tombstone
	generation   int32
	protocolType string
	protocol     string // chosen for this generation
	leader       string // member ID, or empty
	members      []*member
	// pendingMembers holds the member IDs that were returned with MEMBER_ID_REQUIRED and have not
	// been used to join yet (KIP-394).
	pendingMembers []pendingMember

	// The next three fields apply in state Preparing.
	joinDeadline     time.Time // when the join phase ends even if members are missing
	initialRebalance bool      // the group was empty when the rebalance began
	maxJoinDeadline  time.Time // limit for extending an initial rebalance
	// syncDeadline is when members that have not sent SyncGroup in this generation are removed. It
	// is zero if all have.
	syncDeadline time.Time
	// delayedAssignment is the leader's assignment while it is withheld for clients that are about
	// to join.
	delayedAssignment []kmsg.SyncGroupRequestGroupAssignment
	delayedUntil      time.Time // zero if no assignment is delayed

	// revocation holds back the SyncGroup responses of members without partitions while other members
	// revoke theirs in a cooperative rebalance. Such a member then learns of the second rebalance
	// at once, instead of from a heartbeat seconds later.
	revocation revocation

	// unowned counts the partitions that the last rebalance has revoked without assigning them. The
	// next one reports to operators how long they had no consumer.
	unowned []pausedPartitions

	evicted eviction // of members whose topic was replaced
}

// pendingMember is a member ID that was issued to a client that has yet to join with it.
type pendingMember struct {
	id           string
	awaitedUntil time.Time // the join phase waits until then; zero afterwards
	expires      time.Time
}

// pendingMemberWait is how long a rebalance waits for a client that was issued a member ID. A live
// client rejoins immediately, so one that takes longer has probably died.
const pendingMemberWait = time.Second

// awaitsPendingMember reports whether a client that was just issued a member ID is still expected
// to join.
func (c *classicGroup) awaitsPendingMember() bool {
	return slices.ContainsFunc(c.pendingMembers, func(p pendingMember) bool { return !p.awaitedUntil.IsZero() })
}

// classicOp is an operation on a classic group. Unlike the operations on other group types, it
// modifies the group in place. State that must survive a restart is also written as a record by
// persistGroup.
type classicOp struct {
	*groupOp
	*classicGroup
}

func (op *groupOp) classicOp() classicOp { return classicOp{op, &op.group.classicGroup} }

func (c *classicGroup) groupState() State { return c.state }

func (c *classicGroup) groupType() groupType { return groupTypeClassic }

func (c *classicGroup) memberProtocolType() string { return c.protocolType }

// snapshot returns a copy from which reads are answered while later changes are uncommitted. It
// shares pendingMembers, revocation and unowned, which only operations on the live group rely on.
func (c *classicGroup) snapshot() membership {
	copied := *c
	copied.members = nil
	for _, m := range c.members {
		copiedMember := *m
		copiedMember.protocols = slices.Clone(m.protocols)
		copied.members = append(copied.members, &copiedMember)
	}
	return &copied
}

// expiresWhenUnused reports whether the group has a record to delete once it has neither members
// nor offsets.
func (c *classicGroup) expiresWhenUnused() bool { return c.persisted }

// exists reports whether the group has a record, members or pending member IDs.
func (c *classicGroup) exists() bool {
	return c.persisted || len(c.members) > 0 || len(c.pendingMembers) > 0
}

// forEachDeadline calls visit with each deadline that classicOp.handleTimeouts acts on. Unset
// deadlines are zero.
func (c *classicGroup) forEachDeadline(visit func(time.Time)) {
	visit(c.joinDeadline)
	visit(c.syncDeadline)
	visit(c.delayedUntil)
	visit(c.revocation.until)
	for _, m := range c.members {
		// A member that waits for a response cannot heartbeat, so its session does not expire. A new
		// member is the exception: it waits for its first response only for a limited time.
		if !m.isAwaitingResponse() || m.isNew {
			visit(m.expires)
		}
	}
	for _, p := range c.pendingMembers {
		visit(p.awaitedUntil)
		visit(p.expires)
	}
}

// replay applies a group record; a nil v is a tombstone. Members that are already in memory keep
// the state that is not persisted, such as session deadlines and waiting requests.
func (c *classicGroup) replay(v *kmsg.GroupMetadataValue) {
	if v == nil {
		*c = classicGroup{state: Empty}
		return
	}
	before := c.members
	c.persisted = true
	c.generation = v.Generation
	c.protocolType = v.ProtocolType
	c.protocol = deref(v.Protocol)
	c.leader = deref(v.Leader)
	c.members = nil
	for i := range v.Members {
		stored := &v.Members[i]
		m := &member{id: stored.MemberID}
		if at := slices.IndexFunc(before, func(m *member) bool { return m.id == stored.MemberID }); at >= 0 {
			m = before[at]
		}
		m.replay(stored, c.protocol)
		if c.protocolType == consumerProtocolType && c.protocol != streamsProtocol {
			m.replayTopics(stored, v.CurrentStateTimestamp)
		}
		c.members = append(c.members, m)
	}
	c.state = Stable
	if len(c.members) == 0 {
		c.state = Empty
	}
}

// persistGroup writes a record of the current generation with the given assignments, which are
// keyed by member ID.
func (op classicOp) persistGroup(assignments map[string][]byte) {
	v := kmsg.NewGroupMetadataValue()
	v.Version = groupValueVersion
	v.ProtocolType = op.protocolType
	v.Generation = op.generation
	v.CurrentStateTimestamp = op.now.UnixMilli()
	if len(op.members) > 0 {
		v.Protocol = new(op.protocol)
		v.Leader = new(op.leader)
	}
	for _, m := range op.members {
		stored := m.toRecord(op.protocol, assignments[m.id])
		if op.protocolType == consumerProtocolType {
			v.Version = groupTagsVersion
			stored.UnknownTags.Set(memberTopicsTag, m.encodeTopics(op.cluster, stored.Assignment))
		}
		v.Members = append(v.Members, stored)
	}
	op.out.IsLarge = true
	op.appendRecord(&GroupMetadataRecord{ID: op.id, Value: &v})
}

// validateFetch accepts every OffsetFetch, because a classic member does not identify itself in
// one.
func (c *classicGroup) validateFetch(*Fetch) errcode.Code { return errcode.None }

func (c *classicGroup) writeTombstones(op *groupOp) { op.appendRecord(&GroupMetadataRecord{ID: op.id}) }

func (c *classicGroup) member(id string) *member {
	for _, m := range c.members {
		if m.id == id {
			return m
		}
	}
	return nil
}

// staticMember returns the member with the given instance ID, or nil.
func (c *classicGroup) staticMember(id string) *member {
	for _, m := range c.members {
		if m.isStatic() && *m.instance == id {
			return m
		}
	}
	return nil
}

// validateMember returns the member that a request names, or UNKNOWN_MEMBER_ID or
// FENCED_INSTANCE_ID (G-1).
func (c *classicGroup) validateMember(id string, instance *string) (*member, errcode.Code) {
	if instance != nil {
		m := c.staticMember(*instance)
		switch {
		case m == nil:
			return nil, errcode.UnknownMemberID
		case m.id != id:
			return nil, errcode.FencedInstanceID
		}
		return m, errcode.None
	}
	if m := c.member(id); m != nil {
		return m, errcode.None
	}
	return nil, errcode.UnknownMemberID
}

// rebalanceTimeout returns the longest rebalance timeout of any member.
func (c *classicGroup) rebalanceTimeout() (longest time.Duration) {
	for _, m := range c.members {
		longest = max(longest, m.rebalanceTimeout)
	}
	return longest
}

// supportsProtocols reports whether a member may join with these protocols: the protocol type must
// match, and all current members must support one of them (G-3).
func (c *classicGroup) supportsProtocols(protocolType string, list []protocol) bool {
	if protocolType == "" || len(list) == 0 {
		return false
	}
	if len(c.members) == 0 {
		return true
	}
	counts := c.countSupporters()
	return protocolType == c.protocolType && slices.ContainsFunc(list, func(p protocol) bool {
		return counts[p.name] == len(c.members)
	})
}

// countSupporters returns the number of members that support each protocol. No member has a
// protocol twice, because duplicates are dropped when it joins.
func (c *classicGroup) countSupporters() map[string]int {
	counts := map[string]int{}
	for _, m := range c.members {
		for _, p := range m.protocols {
			counts[p.name]++
		}
	}
	return counts
}

// selectProtocol returns the protocol with the most votes among those that all members support. A
// tie goes to the vote of the member that joined first (G-3).
func (c *classicGroup) selectProtocol() string {
	counts := c.countSupporters()
	votes := map[string]int{}
	best := ""
	for _, m := range c.members {
		// A member votes for the first of its protocols that all members support.
		if v := m.vote(counts, len(c.members)); v != "" {
			votes[v]++
		}
	}
	for _, m := range c.members {
		if v := m.vote(counts, len(c.members)); votes[v] > votes[best] {
			best = v
		}
	}
	return best
}

// removeMember removes m, fails its waiting requests with code, and picks another leader if m was
// the leader.
func (op classicOp) removeMember(m *member, code errcode.Code) {
	op.respondToJoin(m, &kmsg.JoinGroupResponse{ErrorCode: int16(code), MemberID: m.id, Generation: -1})
	op.failSync(m, code)
	op.members = slices.DeleteFunc(op.members, func(o *member) bool { return o == m })
	if op.leader == m.id {
		op.leader = ""
		if len(op.members) > 0 {
			op.leader = op.members[0].id
		}
	}
}

// respondToJoin answers the JoinGroup that m is waiting in, if there is one. A ticket identifies a
// waiting request, and a reply to NoTicket is dropped.
func (op classicOp) respondToJoin(m *member, r *kmsg.JoinGroupResponse) {
	to := m.pendingJoin
	m.pendingJoin = rsm.NoTicket
	op.reply(to, r)
}
