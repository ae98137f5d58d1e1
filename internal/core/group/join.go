package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

const (
	// memberIDRequiredVersion is the JoinGroup version from which a new member is first given an id and has to come back with it
	// (KIP-394), so that a client which gives up waiting leaves no member behind.
	memberIDRequiredVersion = 4
	// skipAssignmentVersion is the version from which a leader can be told that the assignment stands (KIP-814).
	skipAssignmentVersion = 9
	// newMemberJoinTimeout is how long a member that joined for the first time is kept while it waits. It does not know its id
	// yet, and so can neither send a heartbeat nor leave.
	newMemberJoinTimeout = 5 * time.Minute
	// minJoinExtension is the least time between two looks at a group of which nobody has joined: a rebalance time-out may be zero.
	minJoinExtension = time.Second
)

// Join is JoinGroup (G-1 to G-4). unique makes the id of a new member one that no other has.
func (s *Groups) Join(now time.Time, to rsm.Ticket, c Client, req *kmsg.JoinGroupRequest, idSuffix string) Output {
	session := millis(req.SessionTimeoutMillis)
	reject := func(code moldau.Code) Output {
		return Output{After: noOffset, Replies: []rsm.Reply{{To: to, Response: &kmsg.JoinGroupResponse{
			ErrorCode: int16(code), MemberID: req.MemberID, Generation: -1}}}}
	}
	if session < s.cfg.SessionTimeoutMin || session > s.cfg.SessionTimeoutMax {
		return reject(moldau.InvalidSessionTimeout)
	}
	// The generated member id is longer than the string from the request that it starts with.
	if max(len(deref(req.InstanceID)), len(c.ID))+len("-")+len(idSuffix) > StringBytesMax {
		return reject(moldau.InvalidRequest)
	}
	return s.runOp(s.getOrNew(req.Group), now, func(t *groupOp) { t.membership().join(t, to, c, req, idSuffix) })
}

func (c *classicGroup) join(t *groupOp, to rsm.Ticket, client Client, req *kmsg.JoinGroupRequest, idSuffix string) {
	j := joinOp{classicOp: t.classicOp(), to: to, client: client, req: req, protocols: protocolsOf(req)}
	if code := j.run(idSuffix); code != moldau.None {
		t.out.Records = nil
		t.reply(to, &kmsg.JoinGroupResponse{ErrorCode: int16(code), MemberID: req.MemberID, Generation: -1})
	}
}

// joinOp is a JoinGroup on its way.
type joinOp struct {
	classicOp
	to        rsm.Ticket
	client    Client
	req       *kmsg.JoinGroupRequest
	protocols []protocol
}

func (j *joinOp) run(idSuffix string) moldau.Code {
	if j.req.MemberID != "" && !j.group.exists() {
		return moldau.UnknownMemberID
	}
	if !j.hasRoom() {
		j.removePendingMember(j.req.MemberID)
		if m := j.member(j.req.MemberID); m != nil {
			j.recordDeparture(m, CauseRemoval, nil, j.now)
			j.removeMember(m, moldau.GroupMaxSizeReached)
			j.startOrAdvanceRebalance()
		}
		return moldau.GroupMaxSizeReached
	}
	if !j.supportsProtocols(j.req.ProtocolType, j.protocols) {
		return moldau.InconsistentGroupProtocol
	}
	if j.req.MemberID != "" {
		return j.joinWithMemberID()
	}
	j.lookups.arrive(j.now, j.id)
	prefix := j.client.ID
	if j.req.InstanceID != nil {
		prefix = *j.req.InstanceID
		if old := j.staticMember(prefix); old != nil {
			j.replaceStaticMember(old, prefix+"-"+idSuffix)
			return moldau.None
		}
	} else if j.req.Version >= memberIDRequiredVersion {
		id := prefix + "-" + idSuffix
		j.pendingMembers = append(j.pendingMembers, pendingMember{id, j.now.Add(pendingMemberWait), j.now.Add(millis(j.req.SessionTimeoutMillis))})
		j.reply(j.to, &kmsg.JoinGroupResponse{ErrorCode: int16(moldau.MemberIDRequired), MemberID: id, Generation: -1})
		return moldau.None
	}
	j.addMember(prefix + "-" + idSuffix)
	return moldau.None
}

// hasRoom reports whether the group may take who asks. While members join, those who came first have the places; else the
// members that are there have them.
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
		return m != nil && m.pendingJoin != rsm.NoTicket || joined < j.cfg.MembersMax
	case Empty:
		return true
	}
	return m != nil || len(j.members) < j.cfg.MembersMax
}

// joinWithMemberID is a JoinGroup with the id of a member.
func (j *joinOp) joinWithMemberID() moldau.Code {
	id := j.req.MemberID
	if j.req.InstanceID == nil && j.removePendingMember(id) { // static members are promised none
		j.addMember(id)
		return moldau.None
	}
	m, code := j.validateMember(id, j.req.InstanceID)
	if code != moldau.None {
		return code
	}
	same := equalProtocols(m.protocols, j.protocols)
	switch {
	case j.state == Empty:
		return moldau.UnknownMemberID
	case j.state == Completing && same, j.state == Stable && same && m.id != j.leader:
		// Its answer was lost, or it asks for no reason: it hears once more of the generation that is (G-4).
		m.renewSession(j.now)
		j.reply(j.to, j.joinResponse(m, j.state == Completing && m.id == j.leader))
		return moldau.None
	}
	if j.state != Preparing { // then it was asked to join
		j.recordTrigger(j.rejoinCause(m.protocols, j.protocols), m, j.req.Reason)
	}
	m.updateFromJoin(j.client, j.req)
	j.deferResponse(m)
	j.startOrAdvanceRebalance()
	return moldau.None
}

// addMember makes a new member.
func (j *joinOp) addMember(id string) {
	m := &member{id: id, instance: j.req.InstanceID, isNew: true}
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
	if j.initialRebalance { // perhaps more come
		j.extendInitialDelay()
	}
	j.deferResponse(m)
	j.startOrAdvanceRebalance()
}

// deferResponse keeps the answer back until all have joined. A client that asks again does so since it gave up the request before.
func (j *joinOp) deferResponse(m *member) {
	j.respondToJoin(m, &kmsg.JoinGroupResponse{ErrorCode: int16(moldau.RebalanceInProgress), MemberID: m.id, Generation: -1})
	m.pendingJoin, m.joinVersion = j.to, j.req.Version
	j.recordJoin(m)
}

// replaceStaticMember gives the place of a static member to its next incarnation, which gets another id. Who still uses the old one
// is fenced. In a stable group whose protocol stays nothing else changes (KIP-345).
func (j *joinOp) replaceStaticMember(m *member, id string) {
	old, wasLeader := m.id, j.leader == m.id
	j.respondToJoin(m, &kmsg.JoinGroupResponse{ErrorCode: int16(moldau.FencedInstanceID), MemberID: old, Generation: -1})
	j.failSync(m, moldau.FencedInstanceID)
	m.id = id
	if wasLeader {
		j.leader = id
	}
	m.updateFromJoin(j.client, j.req)
	m.renewSession(j.now)
	if sameProtocol := j.selectProtocol() == j.protocol; j.state != Stable || !sameProtocol {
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
	r := j.joinResponse(m, wasLeader && j.req.Version >= skipAssignmentVersion)
	if wasLeader && j.req.Version >= skipAssignmentVersion {
		r.SkipAssignment = true
	} else if wasLeader {
		r.LeaderID = old // so that it does not take itself for the leader and assign anew
	}
	j.reply(j.to, r)
}

// joinResponse is what a member is told of the generation that is; asLeader adds who the others are.
func (t classicOp) joinResponse(m *member, asLeader bool) *kmsg.JoinGroupResponse {
	protocolType, protocol := t.protocolType, t.protocol // which the group changes while the answer is on its way
	r := &kmsg.JoinGroupResponse{Generation: t.generation, ProtocolType: &protocolType, Protocol: &protocol, LeaderID: t.leader, MemberID: m.id}
	if asLeader {
		for _, o := range t.members {
			r.Members = append(r.Members, kmsg.JoinGroupResponseMember{MemberID: o.id, InstanceID: o.instance, ProtocolMetadata: o.metadata(t.protocol)})
		}
	}
	return r
}

// removePendingMember forgets an id that was given out and reports whether there was one.
func (t classicOp) removePendingMember(id string) bool {
	n := len(t.pendingMembers)
	t.pendingMembers = slices.DeleteFunc(t.pendingMembers, func(p pendingMember) bool { return p.id == id })
	return len(t.pendingMembers) < n
}

// startOrAdvanceRebalance begins a rebalance, or sees whether the one under way has everybody.
func (t classicOp) startOrAdvanceRebalance() {
	if t.state == Preparing {
		t.maybeCompleteJoin()
		return
	}
	for _, m := range t.members {
		if m.pendingSync != rsm.NoTicket {
			m.renewSession(t.now) // it could not speak while it waited
		}
		t.failSync(m, moldau.RebalanceInProgress)
		m.needsSync = false
	}
	t.syncDeadline, t.delayedAssignment, t.delayedUntil, t.handover = time.Time{}, nil, time.Time{}, handover{}
	t.initialRebalance = t.state == Empty
	t.state = Preparing
	t.joinDeadline = t.now.Add(t.rebalanceTimeout())
	if t.initialRebalance {
		t.maxJoinDeadline = t.joinDeadline
		t.extendInitialDelay()
	}
	t.maybeCompleteJoin()
}

// extendInitialDelay has an initial rebalance wait for members that may be about to come: the initial delay from the last one that came on, where
// Kafka waits it out and then once more if anybody came (G-2).
func (t classicOp) extendInitialDelay() {
	if t.joinDeadline = t.now.Add(t.cfg.InitialDelay); t.joinDeadline.After(t.maxJoinDeadline) {
		t.joinDeadline = t.maxJoinDeadline
	}
}

// maybeCompleteJoin ends the joining if everybody is there. An initial rebalance waits out its delay, for there is no telling who else
// is to come.
func (t classicOp) maybeCompleteJoin() {
	if t.initialRebalance && t.now.Before(t.joinDeadline) || t.awaitsPendingMember() {
		return
	}
	for _, m := range t.members {
		if m.pendingJoin == rsm.NoTicket {
			return
		}
	}
	t.completeJoin()
}

// completeJoin begins the next generation with those who have joined. Dynamic members that have not are out; static ones stay.
func (t classicOp) completeJoin() {
	for _, m := range slices.Clone(t.members) {
		if m.pendingJoin == rsm.NoTicket && !m.isStatic() {
			t.recordDeparture(m, CauseRebalanceTimeout, nil, t.now)
			t.removeMember(m, moldau.UnknownMemberID)
		}
	}
	if !t.ensureLeaderJoined() {
		t.joinDeadline = t.now.Add(max(t.rebalanceTimeout(), minJoinExtension)) // only static members, and none is back yet
		t.initialRebalance = false
		return
	}
	t.joinDeadline, t.initialRebalance, t.maxJoinDeadline = time.Time{}, false, time.Time{}
	t.generation++
	if len(t.members) == 0 {
		t.state, t.protocol, t.leader, t.emptySince = Empty, "", "", t.now
		t.finishJournalEntry((*member).currentAssignment)
		t.persistGroup(nil)
		return
	}
	t.state, t.protocol = Completing, t.selectProtocol()
	t.syncDeadline = t.now.Add(t.rebalanceTimeout())
	for _, m := range t.members {
		m.needsSync = true
		m.isNew = false
		m.renewSession(t.now)
		t.respondToJoin(m, t.joinResponse(m, m.id == t.leader))
	}
}

// ensureLeaderJoined sees to it that the leader is one who has joined; false where nobody has and members are left.
func (t classicOp) ensureLeaderJoined() bool {
	if m := t.member(t.leader); len(t.members) == 0 || m != nil && m.pendingJoin != rsm.NoTicket {
		return true
	}
	for _, m := range t.members {
		if m.pendingJoin != rsm.NoTicket {
			t.leader = m.id
			return true
		}
	}
	return false
}
