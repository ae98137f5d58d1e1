package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

const (
	// memberIDRequiredVersion is the first JoinGroup version in which a new member must obtain an
	// ID and then rejoin with it (KIP-394). A client that times out and retries then leaves no
	// orphaned member.
	memberIDRequiredVersion = 4
	// skipAssignmentVersion is the first JoinGroup version whose response can tell the leader to
	// keep the current assignment (KIP-814).
	skipAssignmentVersion = 9
	// newMemberJoinTimeout is how long a new member may wait for its first JoinGroup response. It
	// may not know its ID yet, and then can neither heartbeat nor leave.
	newMemberJoinTimeout = 5 * time.Minute
	// minJoinExtension is the minimum extension of a join phase in which no member has rejoined. It
	// prevents a busy loop if the rebalance timeout is zero.
	minJoinExtension = time.Second
)

// NewMember has what the coordinator needs if the sender of a JoinGroup request becomes a new member.
type NewMember struct {
	IDSuffix string // unique, and the end of its member ID
	// Waited is how long the client has been connected without joining, or 0. librdkafka connects when it
	// starts, but joins only once one of its topics exists. That topic is newer than the member.
	Waited time.Duration
}

// Join handles JoinGroup (G-1 to G-4). The reply is a *kmsg.JoinGroupResponse and may come from a
// later operation.
func (gs *Groups) Join(now time.Time, to rsm.Ticket, c Client, req *kmsg.JoinGroupRequest, n NewMember) Output {
	session := millis(req.SessionTimeoutMillis)
	reject := func(code errcode.Code) Output {
		return Output{
			After: noOffset, // the reply waits for no record
			Replies: []rsm.Reply{{
				To: to,
				Response: &kmsg.JoinGroupResponse{
					ErrorCode:  int16(code),
					MemberID:   req.MemberID,
					Generation: -1,
				},
			}},
		}
	}
	if session < gs.cfg.SessionTimeoutMin || session > gs.cfg.SessionTimeoutMax {
		return reject(errcode.InvalidSessionTimeout)
	}
	// The generated member id is longer than the string from the request that it starts with.
	if max(len(deref(req.InstanceID)), len(c.ID))+len("-")+len(n.IDSuffix) > StringBytesMax {
		return reject(errcode.InvalidRequest)
	}
	return gs.runOp(gs.getOrNew(req.Group), now, func(op *groupOp) {
		// The response waits for the replication of membership changes, but not of offset commits.
		op.out.After = op.lastMembershipRecord
		// A consumer group also accepts classic members, so the type of the group selects the
		// handler.
		op.classicProtocol().join(op, to, c, req, n)
	})
}

func (c *classicGroup) join(op *groupOp, to rsm.Ticket, client Client, req *kmsg.JoinGroupRequest, n NewMember) {
	j := joinOp{
		classicOp: op.classicOp(),
		to:        to,
		client:    client,
		req:       req,
		protocols: protocolsOf(req),
		startedMs: op.now.Add(-n.Waited).UnixMilli(),
	}
	if code := j.run(n.IDSuffix); code != errcode.None {
		op.out.Records = nil // a rejected request writes nothing
		op.reply(to, &kmsg.JoinGroupResponse{ErrorCode: int16(code), MemberID: req.MemberID, Generation: -1})
	}
}

// joinOp handles one JoinGroup request for a classic group. Its calls of recordTrigger, recordJoin
// and recordDeparture only feed the journal, the history of rebalances that operators read. A
// member's pendingJoin identifies its JoinGroup that awaits a response, and is NoTicket if there is
// none.
type joinOp struct {
	classicOp
	to        rsm.Ticket
	client    Client
	req       *kmsg.JoinGroupRequest
	protocols []protocol
	startedMs int64 // of the client, in Unix milliseconds
}

func (j *joinOp) run(idSuffix string) errcode.Code {
	if j.req.MemberID != "" && !j.isVisible() { // the group does not exist
		return errcode.UnknownMemberID
	}
	// If the group is full, even a sender that is already a member is removed.
	if !j.hasRoom() {
		j.removePendingMember(j.req.MemberID)
		if m := j.member(j.req.MemberID); m != nil {
			j.recordDeparture(m, CauseRemoval, nil /* reason */, j.now)
			j.removeMember(m, errcode.GroupMaxSizeReached)
			j.startOrAdvanceRebalance()
		}
		return errcode.GroupMaxSizeReached
	}
	if !j.supportsProtocols(j.req.ProtocolType, j.protocols) {
		return errcode.InconsistentGroupProtocol
	}
	if j.req.MemberID != "" {
		return j.joinWithMemberID()
	}
	prefix := j.client.ID
	if j.req.InstanceID != nil {
		prefix = *j.req.InstanceID
		if old := j.staticMember(prefix); old != nil {
			j.replaceStaticMember(old, prefix+"-"+idSuffix)
			return errcode.None
		}
	} else if j.req.Version >= memberIDRequiredVersion {
		id := prefix + "-" + idSuffix
		// A live client rejoins at once, so unlike in Kafka a rebalance awaits it only briefly. The
		// ID stays valid for the whole session timeout.
		j.pendingMembers = append(j.pendingMembers, pendingMember{
			id:           id,
			awaitedUntil: j.now.Add(pendingMemberWait),
			expires:      j.now.Add(millis(j.req.SessionTimeoutMillis)),
		})
		j.reply(j.to, &kmsg.JoinGroupResponse{ErrorCode: int16(errcode.MemberIDRequired), MemberID: id, Generation: -1})
		return errcode.None
	}
	j.addMember(prefix + "-" + idSuffix)
	return errcode.None
}

// hasRoom reports whether the group's size limit admits the sender. During the join phase only
// members that have rejoined count, so the first to rejoin stay. Otherwise all current members
// count.
func (j *joinOp) hasRoom() bool {
	m := j.member(j.req.MemberID)
	switch j.state {
	case Preparing:
		joined := 0
		for _, o := range j.members {
			if o.pendingJoin != rsm.NoTicket {
				joined++
			}
		}
		return (m != nil && m.pendingJoin != rsm.NoTicket) || joined < j.cfg.MembersMax
	case Empty:
		return true
	}
	return m != nil || len(j.members) < j.cfg.MembersMax
}

// joinWithMemberID handles a request that carries the ID of a current or pending member.
func (j *joinOp) joinWithMemberID() errcode.Code {
	id := j.req.MemberID
	if j.req.InstanceID == nil && j.removePendingMember(id) { // static members are never pending
		j.addMember(id)
		return errcode.None
	}
	m, code := j.validateMember(id, j.req.InstanceID)
	if code != errcode.None {
		return code
	}
	isUnchanged := equalProtocols(m.protocols, j.protocols)
	switch {
	case j.state == Empty:
		return errcode.UnknownMemberID
	case m.hasReplacedTopic(j.cluster):
		j.evict(m) // returning an error would discard its records
		j.reply(j.to, &kmsg.JoinGroupResponse{ErrorCode: int16(errcode.UnknownMemberID), MemberID: id, Generation: -1})
		return errcode.None
	// The leader of a stable group is excluded, because it rejoins in order to request a rebalance.
	case j.state == Completing && isUnchanged, j.state == Stable && isUnchanged && m.id != j.leader:
		// The member lost its response, or rejoined without a change. Return the current generation
		// without a rebalance (G-4).
		m.renewSession(j.now)
		asLeader := j.state == Completing && m.id == j.leader
		j.reply(j.to, j.joinResponse(m, asLeader))
		return errcode.None
	}
	if j.state != Preparing { // in Preparing, the rejoin is not a new trigger
		j.recordTrigger(j.rejoinCause(m.protocols, j.protocols), m, j.req.Reason)
	}
	m.updateFromJoin(j.client, j.req)
	j.deferResponse(m)
	j.startOrAdvanceRebalance()
	return errcode.None
}

// addMember adds the sender as a new member and starts or continues a rebalance.
func (j *joinOp) addMember(id string) {
	m := &member{id: id, instance: j.req.InstanceID, isNew: true, joinedMs: min(j.startedMs, j.evicted.joinTime(j.now))}
	m.updateFromJoin(j.client, j.req)
	m.expires = j.now.Add(newMemberJoinTimeout)
	if len(j.members) == 0 {
		j.protocolType = j.req.ProtocolType
	}
	j.recordTrigger(CauseJoin, m, j.req.Reason)
	j.members = append(j.members, m)
	if j.leader == "" {
		j.leader = id
	}
	if j.initialRebalance { // more members may be starting
		j.extendInitialDelay()
	}
	j.deferResponse(m)
	j.startOrAdvanceRebalance()
}

// deferResponse holds the response until the join phase ends. An earlier JoinGroup from the same
// member is failed, because the client has abandoned it.
func (j *joinOp) deferResponse(m *member) {
	j.respondToJoin(m, &kmsg.JoinGroupResponse{
		ErrorCode:  int16(errcode.RebalanceInProgress),
		MemberID:   m.id,
		Generation: -1,
	})
	m.pendingJoin = j.to
	j.recordJoin(m)
}

// replaceStaticMember gives the restarted static member m a new member ID, which fences the old ID.
// A stable group does not rebalance unless the selected protocol changes (KIP-345).
func (j *joinOp) replaceStaticMember(m *member, id string) {
	old := m.id
	wasLeader := j.leader == m.id
	j.respondToJoin(m, &kmsg.JoinGroupResponse{
		ErrorCode:  int16(errcode.FencedInstanceID),
		MemberID:   old,
		Generation: -1,
	})
	j.failSync(m, errcode.FencedInstanceID)
	m.id = id
	m.joinedMs = j.startedMs
	m.topics = nil // the new process has no positions
	if wasLeader {
		j.leader = id
	}
	m.updateFromJoin(j.client, j.req)
	m.renewSession(j.now)
	sameProtocol := j.selectProtocol() == j.protocol
	if j.state != Stable || !sameProtocol {
		if j.state == Stable {
			j.recordTrigger(CauseAssignor, m, j.req.Reason)
		} else if j.state == Completing {
			j.recordTrigger(CauseJoin, m, j.req.Reason)
		}
		j.deferResponse(m)
		j.startOrAdvanceRebalance()
		return
	}
	assignments := map[string][]byte{}
	for _, o := range j.members {
		assignments[o.id] = o.assignment
	}
	j.persistGroup(assignments)
	asLeader := wasLeader && j.req.Version >= skipAssignmentVersion
	r := j.joinResponse(m, asLeader)
	if asLeader {
		r.SkipAssignment = true
	} else if wasLeader {
		r.LeaderID = old // keeps the client from acting as leader and reassigning
	}
	j.reply(j.to, r)
}

// joinResponse builds m's response for the current generation. The leader's response also lists the
// members and their metadata.
func (op classicOp) joinResponse(m *member, asLeader bool) *kmsg.JoinGroupResponse {
	// The response points to copies, because the group may change before it is encoded.
	protocolType, protocol := op.protocolType, op.protocol
	r := &kmsg.JoinGroupResponse{
		Generation:   op.generation,
		ProtocolType: &protocolType,
		Protocol:     &protocol,
		LeaderID:     op.leader,
		MemberID:     m.id,
	}
	if asLeader {
		for _, o := range op.members {
			r.Members = append(r.Members, kmsg.JoinGroupResponseMember{
				MemberID:         o.id,
				InstanceID:       o.instance,
				ProtocolMetadata: o.metadata(op.protocol),
			})
		}
	}
	return r
}

// removePendingMember removes a pending member ID and reports whether it existed.
func (op classicOp) removePendingMember(id string) bool {
	n := len(op.pendingMembers)
	op.pendingMembers = slices.DeleteFunc(op.pendingMembers, func(p pendingMember) bool { return p.id == id })
	return len(op.pendingMembers) < n
}

// startOrAdvanceRebalance starts a rebalance unless the group is already in the join phase, and
// completes the join phase if it can.
func (op classicOp) startOrAdvanceRebalance() {
	if op.state == Preparing {
		op.maybeCompleteJoin()
		return
	}
	for _, m := range op.members {
		if m.pendingSync != rsm.NoTicket {
			m.renewSession(op.now) // it could not heartbeat while blocked
		}
		op.failSync(m, errcode.RebalanceInProgress)
		m.needsSync = false
	}
	op.syncDeadline = time.Time{}
	// Unlike Kafka, the coordinator holds back SyncGroup responses when it expects another
	// rebalance: for a client that is about to join, or for members to revoke partitions.
	// That rebalance has now come, and the held requests have failed above.
	op.delayedAssignment = nil
	op.delayedUntil = time.Time{}
	op.revocation = revocation{}
	op.initialRebalance = op.state == Empty
	op.state = Preparing
	op.joinDeadline = op.now.Add(op.rebalanceTimeout())
	if op.initialRebalance {
		op.maxJoinDeadline = op.joinDeadline
		op.extendInitialDelay()
	}
	op.maybeCompleteJoin()
}

// extendInitialDelay moves the end of an initial rebalance to the initial delay after the latest
// join, up to maxJoinDeadline. Kafka instead waits out the delay and repeats it if any member
// joined meanwhile (G-2).
func (op classicOp) extendInitialDelay() {
	op.joinDeadline = op.now.Add(op.cfg.InitialDelay)
	if op.joinDeadline.After(op.maxJoinDeadline) {
		op.joinDeadline = op.maxJoinDeadline
	}
}

// maybeCompleteJoin ends the join phase if all members have rejoined and no pending member is
// awaited. An initial rebalance always waits for its deadline, because the number of members to
// expect is unknown.
func (op classicOp) maybeCompleteJoin() {
	inInitialDelay := op.initialRebalance && op.now.Before(op.joinDeadline)
	if inInitialDelay || op.awaitsPendingMember() {
		return
	}
	for _, m := range op.members {
		if m.pendingJoin == rsm.NoTicket {
			return
		}
	}
	op.completeJoin()
}

// completeJoin starts the next generation and sends the JoinGroup responses. Dynamic members that
// have not rejoined are removed; static members stay.
func (op classicOp) completeJoin() {
	for _, m := range slices.Clone(op.members) {
		if m.pendingJoin == rsm.NoTicket && !m.isStatic() {
			op.recordDeparture(m, CauseRebalanceTimeout, nil /* reason */, op.now)
			op.removeMember(m, errcode.UnknownMemberID)
		}
	}
	if !op.ensureLeaderJoined() {
		op.joinDeadline = op.now.Add(max(op.rebalanceTimeout(), minJoinExtension)) // only absent static members remain
		op.initialRebalance = false
		return
	}
	op.joinDeadline = time.Time{}
	op.initialRebalance = false
	op.maxJoinDeadline = time.Time{}
	op.generation++
	if len(op.members) == 0 {
		op.state = Empty
		op.protocol = ""
		op.leader = ""
		op.emptySince = op.now
		op.finishJournalEntryWithoutAssignment()
		op.persistGroup(nil /* assignments */)
		return
	}
	op.state = Completing
	op.protocol = op.selectProtocol()
	op.syncDeadline = op.now.Add(op.rebalanceTimeout())
	for _, m := range op.members {
		m.needsSync = true
		m.isNew = false
		m.renewSession(op.now)
		op.respondToJoin(m, op.joinResponse(m, m.id == op.leader))
	}
}

// ensureLeaderJoined makes a member that has rejoined the leader, if the current leader has not. It
// returns false if the group has members but none has rejoined.
func (op classicOp) ensureLeaderJoined() bool {
	leader := op.member(op.leader)
	hasRejoined := leader != nil && leader.pendingJoin != rsm.NoTicket
	if len(op.members) == 0 || hasRejoined {
		return true
	}
	for _, m := range op.members {
		if m.pendingJoin != rsm.NoTicket {
			op.leader = m.id
			return true
		}
	}
	return false
}
