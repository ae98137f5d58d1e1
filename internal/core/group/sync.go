package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// Sync handles SyncGroup. The leader's request carries the assignment, which is persisted before
// any member receives its part (G-5). The reply is a *kmsg.SyncGroupResponse and may come from a
// later operation.
func (s *Groups) Sync(now time.Time, to rsm.Ticket, req *kmsg.SyncGroupRequest) Output {
	return s.runOp(s.getOrNew(req.Group), now, func(t *groupOp) {
		t.out.After = t.lastMembershipRecord // the response does not depend on offsets
		t.membership().sync(t, to, req)
	})
}

func (c *classicGroup) sync(t *groupOp, to rsm.Ticket, req *kmsg.SyncGroupRequest) {
	if code := t.classicOp().syncMember(to, req); code != errcode.None {
		t.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
	}
}

func (t classicOp) syncMember(to rsm.Ticket, req *kmsg.SyncGroupRequest) errcode.Code {
	m, code := t.validateMember(req.MemberID, req.InstanceID)
	switch {
	case code != errcode.None:
		return code
	case req.Generation != t.generation:
		return errcode.IllegalGeneration
	case req.ProtocolType != nil && *req.ProtocolType != t.protocolType, req.Protocol != nil && *req.Protocol != t.protocol:
		return errcode.InconsistentGroupProtocol
	}
	switch t.state {
	case Preparing:
		return errcode.RebalanceInProgress
	case Completing, Stable:
		t.failSync(m, errcode.RebalanceInProgress) // fail an earlier, abandoned request
		m.pendingSync = to
		t.markSynced(m)
		if t.state == Stable {
			t.sendAssignment(m, m.assignment)
		} else if m.id == t.leader {
			t.assignOrDelay(req.GroupAssignment)
		}
		return errcode.None
	}
	return errcode.UnknownMemberID
}

// markSynced records that m has sent SyncGroup in this generation.
func (t classicOp) markSynced(m *member) {
	m.needsSync = false
	if !slices.ContainsFunc(t.members, func(o *member) bool { return o.needsSync }) {
		t.syncDeadline = time.Time{}
	}
}

// assignmentDelayMax is how long an assignment is withheld for clients that are about to join.
const assignmentDelayMax = 100 * time.Millisecond

// assignOrDelay applies the leader's assignment, or delays it by up to assignmentDelayMax if a
// client was just issued a member ID and is therefore about to join (KIP-394).
//
// Members that already had their assignment would learn of the next rebalance only from a
// heartbeat, seconds later, and the whole group would wait for them. Members that are still blocked
// in SyncGroup can be told to rejoin immediately.
func (t classicOp) assignOrDelay(list []kmsg.SyncGroupRequestGroupAssignment) {
	if !t.awaitsPendingMember() {
		t.applyAssignment(list)
		return
	}
	t.delayedAssignment, t.delayedUntil = list, t.now.Add(assignmentDelayMax)
}

// applyAssignment persists the generation with the leader's assignment and responds to the waiting
// SyncGroup requests.
func (t classicOp) applyAssignment(list []kmsg.SyncGroupRequestGroupAssignment) {
	assignments := map[string][]byte{}
	for _, a := range list {
		assignments[a.MemberID] = a.MemberAssignment
	}
	t.delayedAssignment, t.delayedUntil = nil, time.Time{}
	assignment := func(m *member) []byte { return assignments[m.id] }
	t.finishJournalEntry(assignment)
	t.persistGroup(assignments)
	t.handover = t.detectHandover(assignment)
	for _, m := range t.members {
		t.sendAssignment(m, assignment(m))
	}
}

// sendAssignment responds to m's waiting SyncGroup, if it has one and no handover delays it.
func (t classicOp) sendAssignment(m *member, assignment []byte) {
	if m.pendingSync == rsm.NoTicket || t.handover.unassigned[m] {
		return
	}
	m.renewSession(t.now)
	protocolType, protocol := t.protocolType, t.protocol // copies; see joinResponse
	t.reply(m.pendingSync, &kmsg.SyncGroupResponse{ProtocolType: &protocolType, Protocol: &protocol, MemberAssignment: assignment})
	m.pendingSync = rsm.NoTicket
}

func (t classicOp) failSync(m *member, code errcode.Code) {
	to := m.pendingSync
	m.pendingSync = rsm.NoTicket
	t.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
}

// Heartbeat handles the classic Heartbeat request. It renews the member's session, and replies with
// REBALANCE_IN_PROGRESS if the member must rejoin.
func (s *Groups) Heartbeat(now time.Time, to rsm.Ticket, req *kmsg.HeartbeatRequest) Output {
	return s.runOp(s.getOrNew(req.Group), now, func(t *groupOp) {
		code := t.membership().heartbeat(t, req)
		t.out.After = t.lastMembershipRecord
		if code == errcode.None || code == errcode.RebalanceInProgress {
			t.out.After = noOffset // these tell the member nothing that a lost record could take back
		}
		t.reply(to, &kmsg.HeartbeatResponse{ErrorCode: int16(code)})
	})
}

func (c *classicGroup) heartbeat(t *groupOp, req *kmsg.HeartbeatRequest) errcode.Code {
	m, code := c.validateMember(req.MemberID, req.InstanceID)
	switch {
	case code != errcode.None:
		return code
	case req.Generation != c.generation:
		return errcode.IllegalGeneration
	case c.state == Empty:
		return errcode.UnknownMemberID
	}
	m.renewSession(t.now)
	if c.state == Preparing {
		return errcode.RebalanceInProgress
	}
	return errcode.None
}

// Leave handles LeaveGroup. A member is named by its member ID or, if an administrator removes it,
// by its instance ID alone (G-7).
func (s *Groups) Leave(now time.Time, to rsm.Ticket, req *kmsg.LeaveGroupRequest) Output {
	return s.runOp(s.getOrNew(req.Group), now, func(t *groupOp) { t.reply(to, t.membership().leave(t, req)) })
}

func (c *classicGroup) leave(t *groupOp, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := &kmsg.LeaveGroupResponse{}
	if req.Version < 3 {
		r.ErrorCode = int16(t.classicOp().leaveMember(req.MemberID, nil, nil))
	}
	for _, m := range req.Members {
		lm := kmsg.NewLeaveGroupResponseMember()
		lm.MemberID, lm.InstanceID = m.MemberID, m.InstanceID
		lm.ErrorCode = int16(t.classicOp().leaveMember(m.MemberID, m.InstanceID, m.Reason))
		r.Members = append(r.Members, lm)
	}
	return r
}

// leaveMember removes one member or pending member ID for LeaveGroup.
func (t classicOp) leaveMember(id string, instance, reason *string) errcode.Code {
	if id != "" && instance == nil && t.removePendingMember(id) {
		t.onPendingMemberGone()
		return errcode.None
	}
	cause := CauseLeave
	if id == "" && instance != nil {
		cause = CauseRemoval
		if m := t.staticMember(*instance); m != nil {
			id = m.id
		}
	}
	m, code := t.validateMember(id, instance)
	if code != errcode.None {
		return code
	}
	t.recordDeparture(m, cause, reason, t.now)
	t.removeAndRebalance(m)
	return errcode.None
}

// removeAndRebalance removes a member that left or timed out, and starts or continues a rebalance
// without it.
func (t classicOp) removeAndRebalance(m *member) {
	t.removeMember(m, errcode.UnknownMemberID)
	t.startOrAdvanceRebalance()
}

// onPendingMemberGone completes a join phase that was waiting only for a pending member. It never
// starts a rebalance, because a pending member is not part of the group (KIP-394).
func (t classicOp) onPendingMemberGone() {
	if t.state == Preparing {
		t.maybeCompleteJoin()
	}
}

// handleTimeouts processes the deadlines that have passed: pending member IDs, sessions, the join
// phase, a delayed assignment, a handover and the sync phase.
func (t classicOp) handleTimeouts() {
	if t.isLeaderless() {
		t.rebalanceAfterDowngrade()
	}
	awaited := t.awaitsPendingMember()
	for i := range t.pendingMembers {
		if p := &t.pendingMembers[i]; !t.now.Before(p.awaitedUntil) {
			p.awaitedUntil = time.Time{}
		}
	}
	if awaited && !t.awaitsPendingMember() {
		t.onPendingMemberGone()
	}
	for _, p := range slices.Clone(t.pendingMembers) {
		if !t.now.Before(p.expires) && t.removePendingMember(p.id) {
			t.onPendingMemberGone()
		}
	}
	for _, m := range slices.Clone(t.members) {
		if (!m.isAwaitingResponse() || m.isNew) && !t.now.Before(m.expires) {
			t.recordExpiry(m)
			t.removeAndRebalance(m)
		}
	}
	if !t.joinDeadline.IsZero() && !t.now.Before(t.joinDeadline) {
		t.completeJoin()
	}
	if !t.delayedUntil.IsZero() && !t.now.Before(t.delayedUntil) {
		t.applyAssignment(t.delayedAssignment)
	}
	if !t.handover.until.IsZero() && !t.now.Before(t.handover.until) {
		t.handover = handover{}
		for _, m := range t.members {
			t.sendAssignment(m, m.assignment)
		}
	}
	if !t.syncDeadline.IsZero() && !t.now.Before(t.syncDeadline) {
		t.syncDeadline = time.Time{}
		for _, m := range slices.Clone(t.members) {
			if m.needsSync && m.pendingSync == rsm.NoTicket {
				t.recordDeparture(m, CauseRebalanceTimeout, nil, t.now)
				t.removeMember(m, errcode.UnknownMemberID)
			}
		}
		t.startOrAdvanceRebalance()
	}
}
