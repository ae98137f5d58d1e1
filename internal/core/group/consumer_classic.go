package group

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// This file serves classic protocol members of a consumer group (G-29). Such a member's generation
// is its member epoch, and there is no leader. To make the member reconcile, the coordinator
// returns REBALANCE_IN_PROGRESS so that it rejoins.

// decodeClassicMember decodes the subscription and the owned partitions from the metadata of a
// classic member's preferred protocol.
func decodeClassicMember(
	classic *staterecord.ClassicMember, client Client,
) (*staterecord.ConsumerMember, []kmsg.ConsumerMemberMetadataOwnedPartition, error) {
	var subscription kmsg.ConsumerMemberMetadata
	if len(classic.Protocols) == 0 {
		return nil, nil, errors.New("the member has no protocols")
	}
	if err := subscription.ReadFrom(classic.Protocols[0].Metadata); err != nil {
		return nil, nil, fmt.Errorf("decode subscription: %w", err)
	}
	return &staterecord.ConsumerMember{
		Rack:       subscription.Rack,
		ClientID:   client.ID,
		ClientHost: client.Host,
		Topics:     slices.Compact(slices.Sorted(slices.Values(subscription.Topics))),
		Expression: new(string), // no regex subscription
		Classic:    classic,
	}, subscription.OwnedPartitions, nil
}

// decodeClassicAssignment decodes a classic member's assignment, omitting deleted topics. It
// rejects an assignment with user data, which a consumer group cannot preserve.
func decodeClassicAssignment(bytes []byte, topics *metadata.Image) (assignor.Assignment, error) {
	assigned := assignor.Assignment{}
	if len(bytes) == 0 {
		return assigned, nil
	}
	var a kmsg.ConsumerMemberAssignment
	if err := a.ReadFrom(bytes); err != nil {
		return nil, fmt.Errorf("decode assignment: %w", err)
	}
	if len(a.UserData) > 0 {
		return nil, errors.New("the assignment has user data from a custom assignor, which would be lost; " +
			"switch to another assignor first")
	}
	for _, t := range a.Topics {
		if topic := topics.Topic(t.Topic); topic != nil {
			assigned[topic.ID] = append(assigned[topic.ID], t.Partitions...)
		}
	}
	for _, partitions := range assigned { // order does not matter: topics are independent
		slices.Sort(partitions)
	}
	return assigned, nil
}

// encodeClassicAssignment encodes m's current assignment for a classic client.
func encodeClassicAssignment(m *consumer, topics *metadata.Image) []byte {
	var subscription kmsg.ConsumerMemberMetadata
	a := kmsg.NewConsumerMemberAssignment()
	if subscription.ReadFrom(m.Classic.Protocols[0].Metadata) == nil {
		a.Version = min(subscription.Version, 3) // the highest version that is written
	}
	assigned := m.assigned.partitions()
	for _, id := range sortedTopics(assigned) {
		if t := topics.TopicByID(id); t != nil {
			a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name, Partitions: assigned[id]})
		}
	}
	return a.AppendTo(nil)
}

func (c *consumerGroup) join(op *groupOp, to rsm.Ticket, client Client, req *kmsg.JoinGroupRequest, n NewMember) {
	if len(c.members) == 0 { // an empty consumer group becomes a classic one
		c.writeTombstones(op)
		op.classicGroup.join(op, to, client, req, n)
		return
	}
	r, rej := op.consumerOp().join(client, req, n.IDSuffix)
	if rej != nil {
		op.out.Records = nil // a rejected request writes nothing
		r = &kmsg.JoinGroupResponse{ErrorCode: int16(rej.code), Generation: -1}
	}
	op.reply(to, r)
}

// join handles the JoinGroup of a classic member. op.working is the group with the changes of this
// request so far. idSuffix makes the ID of a new member unique.
func (op *consumerOp) join(
	client Client, req *kmsg.JoinGroupRequest, idSuffix string,
) (*kmsg.JoinGroupResponse, *rejection) {
	id := req.MemberID
	if id == "" {
		id = client.ID + "-" + idSuffix
	}
	isSupported := func(p kmsg.JoinGroupRequestProtocol) bool { return op.working.supportsProtocol(p.Name) }
	switch {
	case !op.cfg.Consumers.Upgrade && !op.cfg.Consumers.Downgrade:
		return nil, rejectf(errcode.InconsistentGroupProtocol,
			"group.consumer.migration.policy does not allow classic members")
	case !op.hasRoomFor(id, req.InstanceID):
		return nil, rejectf(errcode.GroupMaxSizeReached, "the group has reached its maximum size")
	case req.ProtocolType != consumerProtocolType || !slices.ContainsFunc(req.Protocols, isSupported):
		return nil, rejectf(errcode.InconsistentGroupProtocol,
			"the member's protocols are incompatible with the group's")
	case req.MemberID == "" && req.InstanceID == nil && req.Version >= memberIDRequiredVersion:
		return &kmsg.JoinGroupResponse{ErrorCode: int16(errcode.MemberIDRequired), MemberID: id, Generation: -1}, nil
	}
	if old := op.working.staticMember(req.InstanceID); old != nil && old.id != id {
		if req.MemberID != "" {
			return nil, rejectf(errcode.FencedInstanceID, "the instance ID now belongs to member %s", old.id)
		}
		op.replaceStaticMember(old, id)
	} else if old == nil && req.InstanceID != nil && req.MemberID != "" {
		return nil, rejectf(errcode.UnknownMemberID, "the instance ID is unknown")
	}
	return op.joinClassicMember(id, client, req)
}

// joinClassicMember adds or updates a classic member, and reconciles it by one step.
func (op *consumerOp) joinClassicMember(
	id string, client Client, req *kmsg.JoinGroupRequest,
) (*kmsg.JoinGroupResponse, *rejection) {
	classic := &staterecord.ClassicMember{SessionTimeoutMs: req.SessionTimeoutMillis}
	for _, p := range req.Protocols {
		classic.Protocols = append(classic.Protocols, staterecord.ClassicProtocol{Name: p.Name, Metadata: p.Metadata})
	}
	updated, owned, err := decodeClassicMember(classic, client)
	if err != nil {
		return nil, rejectf(errcode.InconsistentGroupProtocol, "%v", err)
	}
	updated.Instance = req.InstanceID
	updated.RebalanceTimeoutMs = req.RebalanceTimeoutMillis
	if req.Version == 0 {
		updated.RebalanceTimeoutMs = req.SessionTimeoutMillis // version 0 has no rebalance timeout (G-2)
	}
	before := &staterecord.ConsumerMember{}
	if m := op.working.members[id]; m != nil {
		before = m.ConsumerMember
	}
	if updated.Instance == nil {
		updated.Instance = before.Instance // an omitted instance ID keeps its value
	}
	changed := op.writeMember(id, before, updated)
	op.maybeBumpEpoch(changed || !op.working.persisted) // a new group needs its epoch record
	if op.working.isTargetStale() {
		// The assignment interval is ignored. With a stale epoch the client would rejoin in a loop.
		op.updateTarget()
	}
	reported := assignor.Assignment{}
	for _, t := range owned {
		if topic := op.cluster.Topic(t.Topic); topic != nil {
			reported[topic.ID] = append(reported[topic.ID], t.Partitions...)
		}
	}
	// This moves the member towards its target: it first revokes partitions, and then acquires free
	// ones.
	op.reconcile(id, reported, changed)
	op.deadlines.update(id, func(d *memberDeadlines) {
		*d = memberDeadlines{
			session: op.now.Add(millis(req.SessionTimeoutMillis)),
			sync:    op.now.Add(millis(updated.RebalanceTimeoutMs)),
		}
	})
	m := op.working.members[id]
	protocolType := consumerProtocolType
	protocol := classic.Protocols[0].Name
	if op.shouldDowngrade() { // m replaced the last consumer protocol member
		op.downgradeToClassic()
	}
	return &kmsg.JoinGroupResponse{
		Generation:   m.epoch,
		ProtocolType: &protocolType,
		Protocol:     &protocol,
		MemberID:     id,
	}, nil
}

// validateClassicMember returns the classic member that a request names, after checking its
// generation.
func (c *consumerGroup) validateClassicMember(id string, instance *string, generation int32) (*consumer, errcode.Code) {
	m, rej := c.findMember(id, instance)
	switch {
	case rej != nil:
		return nil, rej.code
	case !m.isClassic():
		return nil, errcode.UnknownMemberID
	case m.epoch != generation:
		return nil, errcode.IllegalGeneration
	}
	return m, errcode.None
}

// needsRejoin reports whether a classic member must rejoin: the group has a new epoch, the member
// must revoke partitions, or the partitions it awaits have been released.
func (c *consumerGroup) needsRejoin(m *consumer) bool {
	if m.epoch < c.epoch || m.state == staterecord.MemberRevoking {
		return true
	}
	return m.state == staterecord.MemberAwaiting && !c.hasUnreleasedPartitions(m)
}

// hasUnreleasedPartitions reports whether another member still owns a partition of m's target.
func (c *consumerGroup) hasUnreleasedPartitions(m *consumer) bool {
	for topic, partitions := range m.target { // order does not matter: any will do
		for _, p := range partitions {
			if c.isOwnedByOther(topic, p, m.id) {
				return true
			}
		}
	}
	return false
}

// requestRejoin starts m's rejoin deadline, unless it is already running, and returns
// REBALANCE_IN_PROGRESS.
func (op *groupOp) requestRejoin(m *consumer) errcode.Code {
	op.deadlines.update(m.id, func(d *memberDeadlines) {
		if d.join.IsZero() {
			d.join = op.now.Add(millis(m.RebalanceTimeoutMs))
		}
	})
	return errcode.RebalanceInProgress
}

// sync handles SyncGroup by returning the member's current assignment.
func (c *consumerGroup) sync(op *groupOp, to rsm.Ticket, req *kmsg.SyncGroupRequest) {
	m, code := c.validateClassicMember(req.MemberID, req.InstanceID, req.Generation)
	if code == errcode.None {
		wrongType := req.ProtocolType != nil && *req.ProtocolType != consumerProtocolType
		wrongProtocol := req.Protocol != nil && *req.Protocol != m.Classic.Protocols[0].Name
		switch {
		case wrongType || wrongProtocol:
			code = errcode.InconsistentGroupProtocol
		// The group has moved on. A member that is revoking keeps its old epoch, and needs this
		// response to learn what to give up.
		case m.epoch < c.epoch && m.state != staterecord.MemberRevoking:
			code = op.requestRejoin(m)
		case !op.hasMetadata(): // the topic names are unknown just after a load
			code = errcode.CoordinatorNotAvailable
		}
	}
	if code != errcode.None {
		op.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
		return
	}
	op.deadlines.update(m.id, func(d *memberDeadlines) {
		d.sync = time.Time{}
		d.session = op.now.Add(millis(m.Classic.SessionTimeoutMs))
	})
	op.reply(to, &kmsg.SyncGroupResponse{
		ProtocolType:     req.ProtocolType,
		Protocol:         req.Protocol,
		MemberAssignment: encodeClassicAssignment(m, op.cluster),
	})
}

func (c *consumerGroup) heartbeat(op *groupOp, req *kmsg.HeartbeatRequest) errcode.Code {
	m, code := c.validateClassicMember(req.MemberID, req.InstanceID, req.Generation)
	if code != errcode.None {
		return code
	}
	op.deadlines.update(m.id, func(d *memberDeadlines) { d.session = op.now.Add(millis(m.Classic.SessionTimeoutMs)) })
	if c.needsRejoin(m) {
		return op.requestRejoin(m)
	}
	return errcode.None
}

// leave handles LeaveGroup. It accepts members of either protocol, because administrators use it to
// remove members.
func (c *consumerGroup) leave(op *groupOp, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := &kmsg.LeaveGroupResponse{}
	var leaving []*consumer
	leave := func(id string, instance *string) errcode.Code {
		// An administrator may name a static member by its instance ID alone.
		if m := c.staticMember(instance); m != nil && id == "" {
			id = m.id
		}
		m, rej := c.findMember(id, instance)
		if rej != nil {
			return rej.code
		}
		if !slices.Contains(leaving, m) {
			leaving = append(leaving, m)
		}
		return errcode.None
	}
	if req.Version < 3 { // version 3 replaces the member ID with a list
		r.ErrorCode = int16(leave(req.MemberID, nil /* instance */))
	}
	for _, m := range req.Members {
		lm := kmsg.NewLeaveGroupResponseMember()
		lm.MemberID = m.MemberID
		lm.InstanceID = m.InstanceID
		lm.ErrorCode = int16(leave(m.MemberID, m.InstanceID))
		r.Members = append(r.Members, lm)
	}
	if len(leaving) > 0 {
		op.consumerOp().removeMembers(leaving)
	}
	return r
}
