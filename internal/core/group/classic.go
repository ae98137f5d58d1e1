package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// classic is the members of a group that speak the classic protocol, and the generation that they are in.
type classic struct {
	state        State
	stored       bool // there is a record of it that says more than nothing
	generation   int32
	protocolType string
	protocol     string // of this generation
	leader       string // a member's id, or empty
	members      []*member
	// promised is the ids that were given to members that have yet to join with them, and until when they count (KIP-394).
	promised []promise

	// While Preparing.
	joinBy   time.Time // then those who joined go on without the others
	initial  bool      // the group was empty
	gatherBy time.Time // then: until when joinBy may be put off for members that come
	// syncBy is when members that have not sent SyncGroup in this generation are given up; zero where none owes it.
	syncBy time.Time
	// held is the leader's assignment while it waits for clients that are about to join, until heldUntil; see holdOrAssign.
	held      []kmsg.SyncGroupRequestGroupAssignment
	heldUntil time.Time // zero: none waits
	handover  handover

	idle []idle // partitions that nobody has since the last rebalance, for the journal
}

type promise struct {
	id      string
	awaited time.Time // until then others wait for who has it; zero: no more
	expires time.Time
}

// promiseWait is how long others wait for a client that was given an id: they come back with it at once, or were killed.
const promiseWait = time.Second

// awaits reports whether somebody is about to join.
func (c *classic) awaits() bool {
	return slices.ContainsFunc(c.promised, func(p promise) bool { return !p.awaited.IsZero() })
}

// round is a classic group in a turn, as draft is one of consumers. It changes the group at once; what has to survive a restart is a
// record besides, see store.
type round struct {
	*turn
	*classic
}

func (t *turn) round() round { return round{t, &t.group.classic} }

func (c *classic) condition() State { return c.state }

func (c *classic) kind() (group, protocol string) { return classicGroup, c.protocolType }

func (c *classic) stands() bool { return c.stored }

// exists reports whether there is anything to say of it.
func (c *classic) exists() bool { return c.stored || len(c.members) > 0 || len(c.promised) > 0 }

// due calls sooner with each time at which something is to be done, see expire.
func (c *classic) due(sooner func(time.Time)) {
	sooner(c.joinBy)
	sooner(c.syncBy)
	sooner(c.heldUntil)
	sooner(c.handover.until)
	for _, m := range c.members {
		if !m.waits() || m.fresh {
			sooner(m.expires)
		}
	}
	for _, p := range c.promised {
		sooner(p.awaited)
		sooner(p.expires)
	}
}

// replay makes it what its record says. Members that are here keep what only those who live know.
func (c *classic) replay(v *kmsg.GroupMetadataValue) {
	if v == nil {
		*c = classic{state: Empty}
		return
	}
	before := c.members
	c.stored = true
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

// store records the generation as it is, with the members' assignments that are given.
func (t round) store(assignments map[string][]byte) {
	v := kmsg.NewGroupMetadataValue()
	v.Version, v.ProtocolType, v.Generation = groupValueVersion, t.protocolType, t.generation
	v.CurrentStateTimestamp = t.now.UnixMilli()
	if len(t.members) > 0 {
		v.Protocol, v.Leader = &t.protocol, &t.leader
	}
	for _, m := range t.members {
		v.Members = append(v.Members, m.stored(t.protocol, assignments[m.id]))
	}
	t.record(&Stored{ID: t.id, Value: &v})
}

func (c *classic) mayFetch(*Fetch) moldau.Code { return moldau.None }

func (c *classic) end(t *turn) { t.record(&Stored{ID: t.id}) }

func (c *classic) member(id string) *member {
	for _, m := range c.members {
		if m.id == id {
			return m
		}
	}
	return nil
}

// instance finds the static member of an instance id.
func (c *classic) instance(id string) *member {
	for _, m := range c.members {
		if m.static() && *m.instance == id {
			return m
		}
	}
	return nil
}

// check finds the member that a request names, or says why it is none (G-1).
func (c *classic) check(id string, instance *string) (*member, moldau.Code) {
	if instance != nil {
		m := c.instance(*instance)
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
func (c *classic) rebalanceTimeout() (longest time.Duration) {
	for _, m := range c.members {
		longest = max(longest, m.rebalanceTimeout)
	}
	return longest
}

// supports reports whether a member with these protocols could be in the group: they have one in common (G-3).
func (c *classic) supports(kind string, list []protocol) bool {
	if kind == "" || len(list) == 0 {
		return false
	}
	if len(c.members) == 0 {
		return true
	}
	counts := c.supporters()
	return kind == c.protocolType && slices.ContainsFunc(list, func(p protocol) bool { return counts[p.name] == len(c.members) })
}

// supporters counts the members that offer each protocol.
func (c *classic) supporters() map[string]int {
	counts := map[string]int{}
	for _, m := range c.members {
		for _, p := range m.protocols {
			counts[p.name]++
		}
	}
	return counts
}

// choose is the protocol that most members like best among those that all support; of equals the one that the earliest
// member likes (G-3).
func (c *classic) choose() string {
	counts := c.supporters()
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

// remove takes a member out and answers what it waits for.
func (t round) remove(m *member, code moldau.Code) {
	t.answerJoin(m, &kmsg.JoinGroupResponse{ErrorCode: int16(code), MemberID: m.id, Generation: -1})
	t.answerSync(m, code)
	t.members = slices.DeleteFunc(t.members, func(o *member) bool { return o == m })
	if t.leader == m.id {
		t.leader = ""
		if len(t.members) > 0 {
			t.leader = t.members[0].id
		}
	}
}

func (t round) answerJoin(m *member, r *kmsg.JoinGroupResponse) {
	to := m.joining
	m.joining = rsm.NoTicket
	t.reply(to, r)
}
