package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// classicGroup is the members of a group that speak the classic protocol, and the generation that they are in.
type classicGroup struct {
	state        State
	persisted    bool // there is a record of it that says more than nothing
	generation   int32
	protocolType string
	protocol     string // of this generation
	leader       string // a member's id, or empty
	members      []*member
	// pendingMembers is the ids that were given to members that have yet to join with them, and until when they count (KIP-394).
	pendingMembers []pendingMember

	// While Preparing.
	joinDeadline     time.Time // then those who joined go on without the others
	initialRebalance bool      // the group was empty
	maxJoinDeadline  time.Time // then: until when joinDeadline may be put off for members that come
	// syncDeadline is when members that have not sent SyncGroup in this generation are given up; zero where none owes it.
	syncDeadline time.Time
	// delayedAssignment is the leader's assignment while it waits for clients that are about to join, until delayedUntil; see assignOrDelay.
	delayedAssignment []kmsg.SyncGroupRequestGroupAssignment
	delayedUntil      time.Time // zero: none waits
	handover          handover

	unowned []pausedPartitions // partitions that nobody has since the last rebalance, for the journal
}

type pendingMember struct {
	id           string
	awaitedUntil time.Time // until then others wait for who has it; zero: no more
	expires      time.Time
}

// pendingMemberWait is how long others wait for a client that was given an id: they come back with it at once, or were killed.
const pendingMemberWait = time.Second

// awaitsPendingMember reports whether somebody is about to join.
func (c *classicGroup) awaitsPendingMember() bool {
	return slices.ContainsFunc(c.pendingMembers, func(p pendingMember) bool { return !p.awaitedUntil.IsZero() })
}

// classicOp is a classic group in a turn, as draft is one of consumers. It changes the group at once; what has to survive a restart is a
// record besides, see store.
type classicOp struct {
	*groupOp
	*classicGroup
}

func (t *groupOp) classicOp() classicOp { return classicOp{t, &t.group.classicGroup} }

func (c *classicGroup) groupState() State { return c.state }

func (c *classicGroup) types() (group, protocol string) { return groupTypeClassic, c.protocolType }

func (c *classicGroup) isPersisted() bool { return c.persisted }

// exists reports whether there is anything to say of it.
func (c *classicGroup) exists() bool {
	return c.persisted || len(c.members) > 0 || len(c.pendingMembers) > 0
}

// forEachDeadline calls sooner with each time at which something is to be done, see expire.
func (c *classicGroup) forEachDeadline(visit func(time.Time)) {
	visit(c.joinDeadline)
	visit(c.syncDeadline)
	visit(c.delayedUntil)
	visit(c.handover.until)
	for _, m := range c.members {
		if !m.isAwaitingResponse() || m.isNew {
			visit(m.expires)
		}
	}
	for _, p := range c.pendingMembers {
		visit(p.awaitedUntil)
		visit(p.expires)
	}
}

// replay makes it what its record says. Members that are here keep what only those who live know.
func (c *classicGroup) replay(v *kmsg.GroupMetadataValue) {
	if v == nil {
		*c = classicGroup{state: Empty}
		return
	}
	before := c.members
	c.persisted = true
	c.generation, c.protocolType = v.Generation, v.ProtocolType
	c.protocol, c.leader = deref(v.Protocol), deref(v.Leader)
	c.members = nil
	for i := range v.Members {
		stored := &v.Members[i]
		m := &member{id: stored.MemberID}
		if at := slices.IndexFunc(before, func(m *member) bool { return m.id == stored.MemberID }); at >= 0 {
			m = before[at]
		}
		m.replay(stored, c.protocol)
		c.members = append(c.members, m)
	}
	c.state = Stable
	if len(c.members) == 0 {
		c.state = Empty
	}
}

// persistGroup records the generation as it is, with the members' assignments that are given.
func (t classicOp) persistGroup(assignments map[string][]byte) {
	v := kmsg.NewGroupMetadataValue()
	v.Version, v.ProtocolType, v.Generation = groupValueVersion, t.protocolType, t.generation
	v.CurrentStateTimestamp = t.now.UnixMilli()
	if len(t.members) > 0 {
		v.Protocol, v.Leader = &t.protocol, &t.leader
	}
	for _, m := range t.members {
		v.Members = append(v.Members, m.toRecord(t.protocol, assignments[m.id]))
	}
	t.appendRecord(&GroupMetadataRecord{ID: t.id, Value: &v})
}

func (c *classicGroup) validateFetch(*Fetch) moldau.Code { return moldau.None }

func (c *classicGroup) writeTombstones(t *groupOp) { t.appendRecord(&GroupMetadataRecord{ID: t.id}) }

func (c *classicGroup) member(id string) *member {
	for _, m := range c.members {
		if m.id == id {
			return m
		}
	}
	return nil
}

// staticMember finds the static member of an instance id.
func (c *classicGroup) staticMember(id string) *member {
	for _, m := range c.members {
		if m.isStatic() && *m.instance == id {
			return m
		}
	}
	return nil
}

// validateMember finds the member that a request names, or says why it is none (G-1).
func (c *classicGroup) validateMember(id string, instance *string) (*member, moldau.Code) {
	if instance != nil {
		m := c.staticMember(*instance)
		switch {
		case m == nil:
			return nil, moldau.UnknownMemberID
		case m.id != id:
			return nil, moldau.FencedInstanceID
		}
		return m, moldau.None
	}
	if m := c.member(id); m != nil {
		return m, moldau.None
	}
	return nil, moldau.UnknownMemberID
}

// rebalanceTimeout is the longest of the members'.
func (c *classicGroup) rebalanceTimeout() (longest time.Duration) {
	for _, m := range c.members {
		longest = max(longest, m.rebalanceTimeout)
	}
	return longest
}

// supportsProtocols reports whether a member with these protocols could be in the group: they have one in common (G-3).
func (c *classicGroup) supportsProtocols(protocolType string, list []protocol) bool {
	if protocolType == "" || len(list) == 0 {
		return false
	}
	if len(c.members) == 0 {
		return true
	}
	counts := c.countSupporters()
	return protocolType == c.protocolType && slices.ContainsFunc(list, func(p protocol) bool { return counts[p.name] == len(c.members) })
}

// countSupporters counts the members that offer each protocol.
func (c *classicGroup) countSupporters() map[string]int {
	counts := map[string]int{}
	for _, m := range c.members {
		for _, p := range m.protocols {
			counts[p.name]++
		}
	}
	return counts
}

// selectProtocol is the protocol that most members like best among those that all support; of equals the one that the earliest
// member likes (G-3).
func (c *classicGroup) selectProtocol() string {
	counts := c.countSupporters()
	votes := map[string]int{}
	best := ""
	for _, m := range c.members {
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

// removeMember takes a member out and answers what it waits for.
func (t classicOp) removeMember(m *member, code moldau.Code) {
	t.respondToJoin(m, &kmsg.JoinGroupResponse{ErrorCode: int16(code), MemberID: m.id, Generation: -1})
	t.failSync(m, code)
	t.members = slices.DeleteFunc(t.members, func(o *member) bool { return o == m })
	if t.leader == m.id {
		t.leader = ""
		if len(t.members) > 0 {
			t.leader = t.members[0].id
		}
	}
}

func (t classicOp) respondToJoin(m *member, r *kmsg.JoinGroupResponse) {
	to := m.pendingJoin
	m.pendingJoin = rsm.NoTicket
	t.reply(to, r)
}
