package group

import (
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Sync handles SyncGroup. The leader's request carries the assignment, which is persisted before
// any member receives its part (G-5). The reply is a *kmsg.SyncGroupResponse and may come from a
// later operation.
func (gs *Groups) Sync(now time.Time, to rsm.Ticket, req *kmsg.SyncGroupRequest) Output {
	return gs.runOp(gs.getOrNew(req.Group), now, func(op *groupOp) {
		// The response waits for the replication of membership changes, but not of offset commits.
		op.out.After = op.lastMembershipRecord
		// The handler is the classic group below, or a consumer group that still has classic
		// members.
		op.classicProtocol().sync(op, to, req)
	})
}

func (c *classicGroup) sync(op *groupOp, to rsm.Ticket, req *kmsg.SyncGroupRequest) {
	if code := op.classicOp().syncMember(to, req); code != errcode.None {
		op.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
	}
}

func (op classicOp) syncMember(to rsm.Ticket, req *kmsg.SyncGroupRequest) errcode.Code {
	m, code := op.validateMember(req.MemberID, req.InstanceID)
	switch {
	case code != errcode.None:
		return code
	case req.Generation != op.generation:
		return errcode.IllegalGeneration
	case req.ProtocolType != nil && *req.ProtocolType != op.protocolType,
		req.Protocol != nil && *req.Protocol != op.protocol:
		return errcode.InconsistentGroupProtocol
	}
	switch op.state {
	case Preparing:
		return errcode.RebalanceInProgress
	case Completing, Stable:
		op.failSync(m, errcode.RebalanceInProgress) // fail an earlier, abandoned request
		m.pendingSync = to
		op.markSynced(m)
		if op.state == Stable {
			op.sendAssignment(m, m.assignment)
		} else if m.id == op.leader {
			op.assignOrDelay(req.GroupAssignment)
		}
		return errcode.None
	}
	return errcode.UnknownMemberID
}

// markSynced records that m has sent SyncGroup in this generation.
func (op classicOp) markSynced(m *member) {
	m.needsSync = false
	if !slices.ContainsFunc(op.members, func(o *member) bool { return o.needsSync }) {
		op.syncDeadline = time.Time{}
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
func (op classicOp) assignOrDelay(list []kmsg.SyncGroupRequestGroupAssignment) {
	if !op.awaitsPendingMember() {
		op.applyAssignment(list)
		return
	}
	op.delayedAssignment = list
	op.delayedUntil = op.now.Add(assignmentDelayMax)
}

// applyAssignment persists the generation with the leader's assignment and responds to the waiting
// SyncGroup requests.
func (op classicOp) applyAssignment(list []kmsg.SyncGroupRequestGroupAssignment) {
	assignments := map[string][]byte{}
	for _, a := range list {
		assignments[a.MemberID] = a.MemberAssignment
	}
	op.delayedAssignment = nil
	op.delayedUntil = time.Time{}
	assignment := func(m *member) []byte { return assignments[m.id] }
	op.finishJournalEntry(assignment) // completes this rebalance in the history that operators read
	op.persistGroup(assignments)
	op.revocation = op.detectRevocation(assignment)
	for _, m := range op.members {
		op.sendAssignment(m, assignment(m))
	}
}

// sendAssignment responds to m's waiting SyncGroup, if it has one. A revocation is the time between
// the two generations of a cooperative rebalance, in which owners revoke partitions for other
// members. A member without partitions then keeps waiting, so that it can be told at once to
// rejoin.
func (op classicOp) sendAssignment(m *member, assignment []byte) {
	if m.pendingSync == rsm.NoTicket || op.revocation.unassigned[m] {
		return
	}
	m.renewSession(op.now)
	protocolType, protocol := op.protocolType, op.protocol // copies, because the group may change before encoding
	op.reply(m.pendingSync, &kmsg.SyncGroupResponse{
		ProtocolType:     &protocolType,
		Protocol:         &protocol,
		MemberAssignment: assignment,
	})
	m.pendingSync = rsm.NoTicket
}

func (op classicOp) failSync(m *member, code errcode.Code) {
	to := m.pendingSync
	m.pendingSync = rsm.NoTicket
	op.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
}

// Heartbeat handles the classic Heartbeat request. It renews the member's session, and replies with
// REBALANCE_IN_PROGRESS if the member must rejoin.
func (gs *Groups) Heartbeat(now time.Time, to rsm.Ticket, req *kmsg.HeartbeatRequest) Output {
	return gs.runOp(gs.getOrNew(req.Group), now, func(op *groupOp) {
		code := op.classicProtocol().heartbeat(op, req)
		// The response waits until the group's last membership record is committed. Two codes need
		// not wait, because they tell the member nothing that a lost record could take back.
		op.out.After = op.lastMembershipRecord
		if code == errcode.None || code == errcode.RebalanceInProgress {
			op.out.After = noOffset
		}
		op.reply(to, &kmsg.HeartbeatResponse{ErrorCode: int16(code)})
	})
}

func (c *classicGroup) heartbeat(op *groupOp, req *kmsg.HeartbeatRequest) errcode.Code {
	m, code := c.validateMember(req.MemberID, req.InstanceID)
	switch {
	case code != errcode.None:
		return code
	case req.Generation != c.generation:
		return errcode.IllegalGeneration
	case c.state == Empty:
		return errcode.UnknownMemberID
	case m.hasReplacedTopic(op.cluster):
		op.classicOp().evict(m)
		return errcode.UnknownMemberID
	}
	m.renewSession(op.now)
	if c.state == Preparing {
		return errcode.RebalanceInProgress
	}
	return errcode.None
}

// Leave handles LeaveGroup. A member is named by its member ID or, if an administrator removes it,
// by its instance ID alone (G-7).
func (gs *Groups) Leave(now time.Time, to rsm.Ticket, req *kmsg.LeaveGroupRequest) Output {
	return gs.runOp(gs.getOrNew(req.Group), now, func(op *groupOp) {
		op.reply(to, op.classicProtocol().leave(op, req))
	})
}

func (c *classicGroup) leave(op *groupOp, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := &kmsg.LeaveGroupResponse{}
	if req.Version < 3 { // version 3 replaces the member ID with a list
		r.ErrorCode = int16(op.classicOp().leaveMember(req.MemberID, nil /* instance */, nil /* reason */))
	}
	if len(req.Members) == 1 { // a client reports only its own stop, so a request cannot flood the journal
		m := req.Members[0]
		if stopped, ok := strings.CutPrefix(m.MemberID, wire.StopNoticePrefix); ok {
			op.classicOp().recordStop(stopped, deref(m.InstanceID), deref(m.Reason))
		}
	}
	for _, m := range req.Members {
		lm := kmsg.NewLeaveGroupResponseMember()
		lm.MemberID, lm.InstanceID = m.MemberID, m.InstanceID
		lm.ErrorCode = int16(op.classicOp().leaveMember(m.MemberID, m.InstanceID, m.Reason))
		r.Members = append(r.Members, lm)
	}
	return r
}

// leaveMember removes one member or pending member ID for LeaveGroup.
func (op classicOp) leaveMember(id string, instance, reason *string) errcode.Code {
	if id != "" && instance == nil && op.removePendingMember(id) {
		op.onPendingMemberGone()
		return errcode.None
	}
	cause := CauseLeave
	if id == "" && instance != nil {
		cause = CauseRemoval
		if m := op.staticMember(*instance); m != nil {
			id = m.id
		}
	}
	m, code := op.validateMember(id, instance)
	if code != errcode.None {
		return code
	}
	op.recordDeparture(m, cause, reason, op.now) // for the history of rebalances
	op.removeAndRebalance(m)
	return errcode.None
}

// removeAndRebalance removes a member that left or timed out, and starts or continues a rebalance
// without it.
func (op classicOp) removeAndRebalance(m *member) {
	op.removeMember(m, errcode.UnknownMemberID)
	op.startOrAdvanceRebalance()
}

// onPendingMemberGone completes a join phase that was waiting only for a pending member. It never
// starts a rebalance, because a pending member is not part of the group (KIP-394).
func (op classicOp) onPendingMemberGone() {
	if op.state == Preparing {
		op.maybeCompleteJoin()
	}
}

// handleTimeouts processes the deadlines that have passed: pending member IDs, sessions, the join
// phase, a delayed assignment, a revocation and the sync phase.
func (op classicOp) handleTimeouts() {
	if op.isLeaderless() { // the group was just converted from the consumer protocol
		op.rebalanceAfterDowngrade()
	}
	// A pending member has been issued a member ID but has not joined with it (KIP-394). The join
	// phase waits for it until awaitedUntil, and the ID stays valid until expires.
	awaited := op.awaitsPendingMember()
	for i := range op.pendingMembers {
		if p := &op.pendingMembers[i]; !op.now.Before(p.awaitedUntil) {
			p.awaitedUntil = time.Time{}
		}
	}
	if awaited && !op.awaitsPendingMember() {
		op.onPendingMemberGone()
	}
	for _, p := range slices.Clone(op.pendingMembers) {
		if !op.now.Before(p.expires) && op.removePendingMember(p.id) {
			op.onPendingMemberGone()
		}
	}
	for _, m := range slices.Clone(op.members) {
		// A member that waits for a response cannot heartbeat, but a new one has a time limit.
		canExpire := !m.isAwaitingResponse() || m.isNew
		if canExpire && !op.now.Before(m.expires) {
			op.recordExpiry(m)
			op.removeAndRebalance(m)
		}
	}
	if !op.joinDeadline.IsZero() && !op.now.Before(op.joinDeadline) {
		op.completeJoin()
	}
	if !op.delayedUntil.IsZero() && !op.now.Before(op.delayedUntil) {
		op.applyAssignment(op.delayedAssignment)
	}
	if !op.revocation.until.IsZero() && !op.now.Before(op.revocation.until) {
		op.revocation = revocation{}
		for _, m := range op.members {
			op.sendAssignment(m, m.assignment)
		}
	}
	if !op.syncDeadline.IsZero() && !op.now.Before(op.syncDeadline) {
		op.syncDeadline = time.Time{}
		for _, m := range slices.Clone(op.members) {
			if m.needsSync {
				op.recordDeparture(m, CauseRebalanceTimeout, nil /* reason */, op.now)
				op.removeMember(m, errcode.UnknownMemberID)
			}
		}
		op.startOrAdvanceRebalance()
	}
}
