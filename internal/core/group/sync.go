package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// Sync is SyncGroup: the leader brings the assignment, which is written down before anybody is told his part (G-5).
func (s *Groups) Sync(now time.Time, to rsm.Ticket, req *kmsg.SyncGroupRequest) Output {
	return s.step(s.find(req.Group), now, func(t *turn) {
		t.membership().sync(t, to, req)
	})
}

func (c *classic) sync(t *turn, to rsm.Ticket, req *kmsg.SyncGroupRequest) {
	if code := t.round().syncMember(to, req); code != moldau.None {
		t.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
	}
}

func (t round) syncMember(to rsm.Ticket, req *kmsg.SyncGroupRequest) moldau.Code {
	m, code := t.check(req.MemberID, req.InstanceID)
	switch {
	case code != moldau.None:
		return code
	case req.Generation != t.generation:
		return moldau.IllegalGeneration
	case req.ProtocolType != nil && *req.ProtocolType != t.protocolType, req.Protocol != nil && *req.Protocol != t.protocol:
		return moldau.InconsistentGroupProtocol
	}
	switch t.state {
	case Preparing:
		return moldau.RebalanceInProgress
	case Completing, Stable:
		t.answerSync(m, moldau.RebalanceInProgress) // a request that the client has given up
		m.syncing = to
		t.synced(m)
		if t.state == Stable {
			t.tellAssignment(m, m.assignment)
		} else if m.id == t.leader {
			t.holdOrAssign(req.GroupAssignment)
		}
		return moldau.None
	}
	return moldau.UnknownMemberID
}

// synced notes that a member has sent its SyncGroup of this generation.
func (t round) synced(m *member) {
	m.owing = false
	if !slices.ContainsFunc(t.members, func(o *member) bool { return o.owing }) {
		t.syncBy = time.Time{}
	}
}

// holdMax is how long an assignment waits for clients that are about to join.
const holdMax = 100 * time.Millisecond

// holdOrAssign takes the leader's assignment. A client that has just asked for the coordinator, or was given an id since the generation began
// (KIP-394), is about to join: members that had their assignment by then would hear of the next rebalance from a heartbeat, seconds later, and all
// others would wait for them. So they wait for the client, and once it joins are told at once to do so again. One that does not come holds up
// nobody for long.
func (t round) holdOrAssign(list []kmsg.SyncGroupRequestGroupAssignment) {
	if !t.awaits() && t.lookups.find(t.now, t.id) < 0 {
		t.assign(list)
		return
	}
	t.held, t.heldUntil = list, t.now.Add(holdMax)
}

// assign records the generation with the leader's assignment, and answers those who wait for it.
func (t round) assign(list []kmsg.SyncGroupRequestGroupAssignment) {
	assignments := map[string][]byte{}
	for _, a := range list {
		assignments[a.MemberID] = a.MemberAssignment
	}
	t.held, t.heldUntil = nil, time.Time{}
	assignment := func(m *member) []byte { return assignments[m.id] }
	t.settle(assignment)
	t.store(assignments)
	t.handover = t.handoverOf(assignment)
	for _, m := range t.members {
		t.tellAssignment(m, assignment(m))
	}
}

// tellAssignment answers the SyncGroup of m that waits, unless a handover holds it back.
func (t round) tellAssignment(m *member, assignment []byte) {
	if m.syncing == rsm.NoTicket || t.handover.unassigned[m] {
		return
	}
	m.alive(t.now)
	kind, protocol := t.protocolType, t.protocol // see joined
	t.reply(m.syncing, &kmsg.SyncGroupResponse{ProtocolType: &kind, Protocol: &protocol, MemberAssignment: assignment})
	m.syncing = rsm.NoTicket
}

func (t round) answerSync(m *member, code moldau.Code) {
	to := m.syncing
	m.syncing = rsm.NoTicket
	t.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
}

// Heartbeat is Heartbeat: a member says that it lives, and hears whether it has to join again.
func (s *Groups) Heartbeat(now time.Time, to rsm.Ticket, req *kmsg.HeartbeatRequest) Output {
	return s.step(s.find(req.Group), now, func(t *turn) {
		t.reply(to, &kmsg.HeartbeatResponse{ErrorCode: int16(t.membership().heartbeat(t, req))})
	})
}

func (c *classic) heartbeat(t *turn, req *kmsg.HeartbeatRequest) moldau.Code {
	m, code := c.check(req.MemberID, req.InstanceID)
	switch {
	case code != moldau.None:
		return code
	case req.Generation != c.generation:
		return moldau.IllegalGeneration
	case c.state == Empty:
		return moldau.UnknownMemberID
	}
	m.alive(t.now)
	if c.state == Preparing {
		return moldau.RebalanceInProgress
	}
	return moldau.None
}

// Leave is LeaveGroup: members go, each by its id or, where an administrator says so, by its instance id alone (G-7).
func (s *Groups) Leave(now time.Time, to rsm.Ticket, req *kmsg.LeaveGroupRequest) Output {
	return s.step(s.find(req.Group), now, func(t *turn) { t.reply(to, t.membership().leave(t, req)) })
}

func (c *classic) leave(t *turn, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := &kmsg.LeaveGroupResponse{}
	if req.Version < 3 {
		r.ErrorCode = int16(t.round().part(req.MemberID, nil, nil))
	}
	for _, m := range req.Members {
		lm := kmsg.NewLeaveGroupResponseMember()
		lm.MemberID, lm.InstanceID = m.MemberID, m.InstanceID
		lm.ErrorCode = int16(t.round().part(m.MemberID, m.InstanceID, m.Reason))
		r.Members = append(r.Members, lm)
	}
	return r
}

// part is a member that leaves, or an id that nobody will come with.
func (t round) part(id string, instance, reason *string) moldau.Code {
	if id != "" && instance == nil && t.breakPromise(id) {
		t.awaitOneLess()
		return moldau.None
	}
	cause := CauseLeave
	if id == "" && instance != nil {
		cause = CauseRemoval
		if m := t.instance(*instance); m != nil {
			id = m.id
		}
	}
	m, code := t.check(id, instance)
	if code != moldau.None {
		return code
	}
	t.loses(m, cause, reason, t.now)
	t.drop(m)
	return moldau.None
}

// drop takes out a member that has left or is given up, and begins a rebalance, or lets the one under way go on without it.
func (t round) drop(m *member) {
	t.remove(m, moldau.UnknownMemberID)
	t.rebalanceOrGoOn()
}

// awaitOneLess goes on where the members that joined waited for one that has an id and will not come with it. Members that have
// their assignment are not disturbed: it never was one of them (KIP-394).
func (t round) awaitOneLess() {
	if t.state == Preparing {
		t.goOn()
	}
}

// expire does what is due: members that were not heard of, ids that nobody came back with, the ends of joining, of holding an
// assignment, of a handover and of waiting for SyncGroup.
func (t round) expire() {
	if t.headless() {
		t.lead()
	}
	awaited := t.awaits()
	for i := range t.promised {
		if p := &t.promised[i]; !t.now.Before(p.awaited) {
			p.awaited = time.Time{}
		}
	}
	if awaited && !t.awaits() {
		t.awaitOneLess()
	}
	for _, p := range slices.Clone(t.promised) {
		if !t.now.Before(p.expires) && t.breakPromise(p.id) {
			t.awaitOneLess()
		}
	}
	for _, m := range slices.Clone(t.members) {
		if (!m.waits() || m.fresh) && !t.now.Before(m.expires) {
			t.loses(m, CauseSessionTimeout, nil, m.expires.Add(-m.sessionTimeout))
			t.drop(m)
		}
	}
	if !t.joinBy.IsZero() && !t.now.Before(t.joinBy) {
		t.complete()
	}
	if !t.heldUntil.IsZero() && !t.now.Before(t.heldUntil) {
		t.assign(t.held)
	}
	if !t.handover.until.IsZero() && !t.now.Before(t.handover.until) {
		t.handover = handover{}
		for _, m := range t.members {
			t.tellAssignment(m, m.assignment)
		}
	}
	if !t.syncBy.IsZero() && !t.now.Before(t.syncBy) {
		t.syncBy = time.Time{}
		for _, m := range slices.Clone(t.members) {
			if m.owing && m.syncing == rsm.NoTicket {
				t.loses(m, CauseRebalanceTimeout, nil, t.now)
				t.remove(m, moldau.UnknownMemberID)
			}
		}
		t.rebalanceOrGoOn()
	}
}
