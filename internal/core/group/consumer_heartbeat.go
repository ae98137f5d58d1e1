package group

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Heartbeat is a ConsumerGroupHeartbeat request with the context that the state machine cannot
// compute itself.
type Heartbeat struct {
	Request     *kmsg.ConsumerGroupHeartbeatRequest
	Client      Client
	CanDescribe func(topic string) bool // whether the sender may describe the topic
	Regex       *RegexResult            // for the request's regex; nil if absent or slow to match
	NewMemberID string                  // used if the request has no member ID
}

// ConsumerHeartbeat handles ConsumerGroupHeartbeat, with which a member joins, leaves, or reports
// its owned partitions and receives its assignment (G-20 to G-26). The reply is a
// *kmsg.ConsumerGroupHeartbeatResponse.
func (gs *Groups) ConsumerHeartbeat(now time.Time, to rsm.Ticket, hb *Heartbeat) Output {
	return gs.runOp(gs.getOrNew(hb.Request.Group), now, func(op *groupOp) {
		// The response waits for the replication of membership changes, but not of offset commits.
		op.out.After = op.lastMembershipRecord
		consumers := op.consumerOp()
		r, rej := consumers.handleHeartbeat(hb)
		if rej != nil {
			op.out.Records = nil // a rejected request writes nothing
			r = kmsg.NewPtrConsumerGroupHeartbeatResponse()
			r.ErrorCode = int16(rej.code)
			r.ErrorMessage = &rej.message
		}
		op.reply(to, r)
	})
}

// handleHeartbeat writes the records for one heartbeat. Each takes effect at once in op.working,
// which is a copy of the group.
func (op *consumerOp) handleHeartbeat(hb *Heartbeat) (*kmsg.ConsumerGroupHeartbeatResponse, *rejection) {
	req := hb.Request
	if req.MemberEpoch < JoinEpoch { // -1 leaves, and -2 leaves with the intent to rejoin
		return op.handleLeave(req)
	}
	if rej := op.ensureConsumerGroup(req.MemberEpoch == JoinEpoch); rej != nil {
		return nil, rej
	}
	id := req.MemberID
	if id == "" {
		id = hb.NewMemberID
	}
	if limit := op.cfg.Consumers.MembersMax; !op.hasRoomFor(id, req.InstanceID) {
		return nil, rejectf(errcode.GroupMaxSizeReached, "the group has reached its maximum size of %d members", limit)
	}
	if rej := op.validateMember(id, req); rej != nil {
		return nil, rej
	}
	// A static member that returns with another assignor changes no subscription (KAFKA-20434).
	mayChooseAssignor := req.MemberEpoch == JoinEpoch || req.ServerAssignor != nil
	var oldAssignor string
	if mayChooseAssignor {
		oldAssignor = op.working.preferredAssignor(op.cfg.Consumers.Assignors)
	}
	changed, rej := op.updateMemberFromHeartbeat(id, hb)
	if rej != nil {
		return nil, rej
	}
	// The group itself changes only when the records are replayed. If it is no consumer group yet,
	// this request replaces the classic group.
	if !op.isConsumerGroup() {
		op.dismissClassicRequests()
	}
	hasNewAssignor := mayChooseAssignor && op.working.preferredAssignor(op.cfg.Consumers.Assignors) != oldAssignor
	op.maybeBumpEpoch(changed || hasNewAssignor || !op.working.persisted) // a new group needs its epoch record
	op.maybeUpdateTarget()
	before := op.working.members[id].assigned
	op.reconcile(id, reportedPartitions(req.Topics), changed)
	op.deadlines.update(id, func(d *memberDeadlines) { d.session = op.now.Add(op.groupConfig().SessionTimeout) })
	// Regular expressions are matched against the topics outside the state machine, which this
	// requests.
	op.requestStaleRegexes(op.working.members[id], hb.CanDescribe)
	return op.heartbeatResponse(op.working.members[id], before, hb), nil
}

// hasRoomFor reports whether the limit on the group's size admits a member. A static member that returns
// only replaces its old member ID (KAFKA-20601).
func (op *consumerOp) hasRoomFor(id string, instance *string) bool {
	return op.working.hasRoomFor(id, op.cfg.Consumers.MembersMax) || op.working.staticMember(instance) != nil
}

// ensureConsumerGroup checks that the consumer group exists. A joining member creates it, or
// upgrades a classic group (G-12, G-29).
func (op *consumerOp) ensureConsumerGroup(joins bool) *rejection {
	switch {
	case op.isConsumerGroup():
		return nil
	case op.shareGroup() != nil || op.streamsGroup() != nil:
		return rejectf(errcode.GroupIDNotFound, "group %s is a %s group, not a consumer group",
			op.id, op.membership().groupType())
	case !joins:
		return rejectf(errcode.GroupIDNotFound, "consumer group %s not found", op.id)
	case len(op.classicGroup.members) > 0:
		return op.upgradeFromClassic()
	}
	op.writeClassicTombstone()
	return nil
}

// validateMember checks the member ID, instance ID and epoch of a heartbeat. A joining static
// member replaces the previous member with its instance ID, provided that one has left or is a
// classic member.
func (op *consumerOp) validateMember(id string, req *kmsg.ConsumerGroupHeartbeatRequest) *rejection {
	joins := req.MemberEpoch == JoinEpoch
	m := op.working.members[id]
	if req.InstanceID != nil {
		old := op.working.staticMember(req.InstanceID)
		switch {
		case old == nil && !joins:
			return rejectf(errcode.UnknownMemberID, "instance ID %s is unknown", *req.InstanceID)
		case old != nil && old.id != id && !joins:
			return rejectf(errcode.FencedInstanceID, "instance ID %s now belongs to member %s", *req.InstanceID, old.id)
		case old != nil && old.id != id:
			if old.epoch != StaticLeaveEpoch && !old.isClassic() {
				return rejectf(errcode.UnreleasedInstanceID,
					"instance ID %s is still in use by member %s, which has not left", *req.InstanceID, old.id)
			}
			op.replaceStaticMember(old, id)
		}
		m = op.working.members[id]
	}
	switch {
	case joins:
		return nil
	case m == nil:
		return rejectf(errcode.UnknownMemberID, "member %s is not in the group", id)
	case req.MemberEpoch == m.epoch:
		return nil
	case req.MemberEpoch == m.previousEpoch && isSubset(reportedPartitions(req.Topics), m.assigned):
		return nil // the response that carried the new epoch was lost
	}
	return rejectf(errcode.FencedMemberEpoch,
		"the member epoch is %d, not %d; the member must abandon all its partitions and rejoin",
		m.epoch, req.MemberEpoch)
}

// replaceStaticMember moves the subscription and assignments of old to the member ID id. If id is
// already a member, its previous state is overwritten and the group epoch is bumped.
func (op *consumerOp) replaceStaticMember(old *consumer, id string) {
	overwritten := op.working.members[id]
	op.removeRecords(old) // keeps the topics that its regex matches, because the successor inherits it
	inherited := *old.ConsumerMember
	inherited.JoinedMs = op.now.UnixMilli()
	op.write(staterecord.ConsumerMemberKind, id, &inherited)
	op.write(staterecord.TargetAssignmentKind, id, targetRecordOf(old.target))
	// The epochs stay 0, as for any joining member.
	op.write(staterecord.CurrentAssignmentKind, id, &staterecord.CurrentAssignment{
		State:    old.state,
		Assigned: old.assigned.toRecord(),
	})
	if overwritten != nil {
		op.maybeDeleteRegex(deref(overwritten.Expression))
		op.maybeBumpEpoch(true /* changed */)
		// The request may still be rejected, which discards the new hash of the subscribed topics.
		// The next request must then compute it again.
		op.topicsHashedAt = noOffset
	}
}

// isSubset reports whether all reported partitions are in assigned. It returns false if the member
// reported nothing (nil).
func isSubset(reported assignor.Assignment, assigned partitionEpochs) bool {
	if reported == nil {
		return false
	}
	for topic, partitions := range reported { // order does not matter: any will do
		for _, p := range partitions {
			if _, isAssigned := assigned.epochOf(topic, p); !isAssigned {
				return false
			}
		}
	}
	return true
}

// reportedPartitions converts a heartbeat's owned partitions. It returns nil if the heartbeat omits
// them.
func reportedPartitions(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) assignor.Assignment {
	if topics == nil {
		return nil
	}
	a := assignor.Assignment{}
	for _, t := range topics {
		a[t.TopicID] = append(a[t.TopicID], t.Partitions...)
	}
	return a
}

// omittedTimeout is the rebalance timeout of a heartbeat that does not set one.
const omittedTimeout = -1

// updateMemberFromHeartbeat merges a heartbeat into the member's metadata; omitted fields keep
// their values (G-21). It reports whether the subscription changed.
func (op *consumerOp) updateMemberFromHeartbeat(id string, hb *Heartbeat) (changed bool, rej *rejection) {
	req := hb.Request
	before := &staterecord.ConsumerMember{RebalanceTimeoutMs: omittedTimeout, Expression: new(string)}
	if m := op.working.members[id]; m != nil {
		before = m.ConsumerMember
	}
	updated := *before
	updated.ClientID = hb.Client.ID
	updated.ClientHost = hb.Client.Host
	updated.Classic = nil
	setIfPresent(&updated.Instance, req.InstanceID)
	setIfPresent(&updated.Rack, req.RackID)
	if req.MemberEpoch == JoinEpoch { // a static member may return without its former choice
		updated.Assignor = nil
	}
	setIfPresent(&updated.Assignor, req.ServerAssignor)
	setIfPresent(&updated.Expression, req.SubscribedTopicRegex)
	if req.RebalanceTimeoutMillis != omittedTimeout {
		updated.RebalanceTimeoutMs = req.RebalanceTimeoutMillis
	}
	if req.SubscribedTopicNames != nil {
		updated.Topics = slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))
	}
	changed = op.writeMember(id, before, &updated)
	// This stores the topics that the request's expression matches, unless the group has a current
	// result.
	topicsChanged, rej := op.acceptRegex(hb.Regex)
	return changed || topicsChanged, rej
}

// writeMember writes the member's record if it is new or modified, and deletes a regex that has
// lost its last subscriber. It reports whether the subscription changed.
func (op *consumerOp) writeMember(id string, before, updated *staterecord.ConsumerMember) (changed bool) {
	updated.JoinedMs = cmp.Or(before.JoinedMs, op.now.UnixMilli())
	if op.working.members[id] == nil || !reflect.DeepEqual(before, updated) {
		op.write(staterecord.ConsumerMemberKind, id, updated)
	}
	old := deref(before.Expression)
	current := deref(updated.Expression)
	if old != current {
		op.maybeDeleteRegex(old)
	}
	return old != current || !slices.Equal(before.Topics, updated.Topics)
}

func setIfPresent(into **string, value *string) {
	if value != nil {
		*into = value
	}
}

// maybeUpdateTarget recomputes the target assignment if it is older than the group epoch, at most
// once per assignment interval.
func (op *consumerOp) maybeUpdateTarget() {
	if op.working.isTargetStale() && op.working.mayRunAssignor(op.now, op.groupConfig().AssignmentInterval) {
		op.updateTarget()
	}
}

// reconcile moves a member one step towards its target assignment and writes a record if its state
// changed. reported holds the partitions that the member claims to own, or is nil.
func (op *consumerOp) reconcile(id string, reported assignor.Assignment, subscriptionChanged bool) {
	m := op.working.members[id]
	// The reconciler first revokes the partitions that are not in the target, and then acquires
	// those of the target that no other member owns.
	r := &reconciler{
		target:              m.target,
		epoch:               op.working.target.Epoch,
		reported:            reported,
		subscriptionChanged: subscriptionChanged,
	}
	r.subscribed = func() topicSet {
		set := topicSet{}
		for _, topic := range topicIDs(op.cluster, op.working.subscription(m)) {
			set[topic] = true
		}
		return set
	}
	r.isOwnedByOther = func(topic ident.TopicID, p int32) bool { return op.working.isOwnedByOther(topic, p, id) }
	next := r.step(*m)
	if m.assigned != nil && reflect.DeepEqual(&next, m) { // nil: the member has no such record yet
		return
	}
	op.write(staterecord.CurrentAssignmentKind, id, &staterecord.CurrentAssignment{
		Epoch:    next.epoch,
		Previous: next.previousEpoch,
		State:    next.state,
		Assigned: next.assigned.toRecord(),
		Revoking: next.revoking.toRecord(),
	})
	op.deadlines.update(id, func(d *memberDeadlines) {
		d.revoke = time.Time{}
		if next.state == staterecord.MemberRevoking && !m.isClassic() {
			d.revoke = op.now.Add(millis(m.RebalanceTimeoutMs))
		}
	})
}

// heartbeatResponse builds the response for m. It includes the assignment only if that differs from
// before, the member is joining, or the request is a full heartbeat with all fields set (G-21).
func (op *consumerOp) heartbeatResponse(
	m *consumer, before partitionEpochs, hb *Heartbeat,
) *kmsg.ConsumerGroupHeartbeatResponse {
	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.MemberID, r.MemberEpoch = &m.id, m.epoch
	// A member whose assignment is about to change gets a shorter heartbeat interval.
	expectsChange := !m.isReconciledTo(op.working.epoch) || op.isRegexStale(deref(m.Expression))
	interval := op.working.heartbeatInterval(op.now, op.groupConfig().HeartbeatInterval, expectsChange)
	r.HeartbeatIntervalMillis = int32(interval.Milliseconds())
	req := hb.Request
	hasSubscription := req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil
	isFullRequest := req.RebalanceTimeoutMillis != omittedTimeout && hasSubscription && req.Topics != nil
	wantsAssignment := req.MemberEpoch == JoinEpoch || isFullRequest
	assigned := m.assigned.partitions()
	if !wantsAssignment && maps.EqualFunc(assigned, before.partitions(), slices.Equal) {
		return r
	}
	r.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for _, topic := range sortedTopics(assigned) {
		r.Assignment.Topics = append(r.Assignment.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{
			TopicID:    topic,
			Partitions: assigned[topic],
		})
	}
	return r
}

// handleLeave removes a member. A static member that leaves with StaticLeaveEpoch instead keeps its
// assignment until its session expires (G-24).
func (op *consumerOp) handleLeave(
	req *kmsg.ConsumerGroupHeartbeatRequest,
) (*kmsg.ConsumerGroupHeartbeatResponse, *rejection) {
	if !op.isConsumerGroup() {
		return nil, rejectf(errcode.GroupIDNotFound, "consumer group %s not found", op.id)
	}
	m, rej := op.working.findMember(req.MemberID, req.InstanceID)
	if rej != nil {
		return nil, rej
	}
	if req.MemberEpoch == StaticLeaveEpoch {
		kept := m.assigned.toRecord()
		for _, t := range kept {
			clear(t.AssignmentEpochs) // its successor owns the partitions from the join epoch, 0, on
		}
		op.write(staterecord.CurrentAssignmentKind, m.id, &staterecord.CurrentAssignment{
			Epoch:    StaticLeaveEpoch,
			Previous: m.previousEpoch,
			Assigned: kept,
		})
		op.deadlines.update(m.id, func(d *memberDeadlines) { d.revoke = time.Time{} })
	} else {
		op.removeMembers([]*consumer{m})
	}
	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.MemberID, r.MemberEpoch = &req.MemberID, req.MemberEpoch
	return r, nil
}

// findMember returns the member that a request names, or rejects an unknown or fenced one.
func (c *consumerGroup) findMember(id string, instance *string) (*consumer, *rejection) {
	if instance != nil {
		switch m := c.staticMember(instance); {
		case m == nil:
			return nil, rejectf(errcode.UnknownMemberID, "instance ID %s is unknown", *instance)
		case m.id != id:
			return nil, rejectf(errcode.FencedInstanceID, "instance ID %s now belongs to member %s", *instance, m.id)
		default:
			return m, nil
		}
	}
	if m := c.members[id]; m != nil {
		return m, nil
	}
	return nil, rejectf(errcode.UnknownMemberID, "member %s is not in the group", id)
}
