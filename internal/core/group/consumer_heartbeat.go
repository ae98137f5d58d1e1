package group

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Heartbeat is a ConsumerGroupHeartbeat, with what else is known of its sender.
type Heartbeat struct {
	Request     *kmsg.ConsumerGroupHeartbeatRequest
	Client      Client
	CanDescribe func(topic string) bool // be told of a topic
	Regex       *RegexResult            // for the request's expression; nil if there is none, or matching it takes long
	NewMemberID string                  // the id of a member that brings none
}

// The member epochs of a heartbeat that are none, but say what the member is about to do (G-20).
const (
	JoinEpoch        = 0
	LeaveEpoch       = -1
	StaticLeaveEpoch = -2 // a static member, which is going to be back
)

const (
	// A member that waits for something comes again after fastIntervalPerMember for each member of the group, fastIntervalMin at least.
	fastIntervalMin       = 100 * time.Millisecond
	fastIntervalPerMember = 2 * time.Millisecond
	// fastIntervalWindow is how long after a change the next one is likely.
	fastIntervalWindow = 2 * time.Second
)

// ConsumerHeartbeat is ConsumerGroupHeartbeat: a consumer joins, says what it has and hears what it is to have, or leaves (G-20 to G-26).
// The reply is a *kmsg.ConsumerGroupHeartbeatResponse.
func (s *Groups) ConsumerHeartbeat(now time.Time, to rsm.Ticket, b *Heartbeat) Output {
	return s.runOp(s.getOrNew(b.Request.Group), now, func(t *groupOp) {
		d := t.consumerOp()
		r, rej := d.handleHeartbeat(b)
		if rej != nil {
			t.out.Records = nil // all or nothing
			r = kmsg.NewPtrConsumerGroupHeartbeatResponse()
			r.ErrorCode, r.ErrorMessage = int16(rej.code), &rej.message
		}
		t.reply(to, r)
	})
}

func (d *consumerOp) handleHeartbeat(b *Heartbeat) (*kmsg.ConsumerGroupHeartbeatResponse, *rejection) {
	req := b.Request
	if req.MemberEpoch < JoinEpoch {
		return d.handleLeave(req)
	}
	if rej := d.ensureConsumerGroup(req.MemberEpoch == JoinEpoch); rej != nil {
		return nil, rej
	}
	id := req.MemberID
	if id == "" {
		id = b.NewMemberID
	}
	if limit := d.cfg.Consumers.MembersMax; len(d.c.members) >= limit && d.c.members[id] == nil {
		return nil, rejectf(moldau.GroupMaxSizeReached, "the group has %d members, as many as it may have", limit)
	}
	if rej := d.validateMember(id, req); rej != nil {
		return nil, rej
	}
	changed, rej := d.updateMemberFromHeartbeat(id, b)
	if rej != nil {
		return nil, rej
	}
	d.maybeBumpEpoch(changed || !d.c.persisted)
	d.maybeUpdateTarget()
	before := d.c.members[id].assigned
	d.reconcile(id, reportedPartitions(req.Topics), changed)
	d.updateDeadlines(id, func(p *memberDeadlines) { p.session = d.now.Add(d.groupConfig().SessionTimeout) })
	d.requestStaleRegexes(d.c.members[id], b.CanDescribe)
	return d.heartbeatResponse(d.c.members[id], before, b), nil
}

// ensureConsumerGroup sees to it that there is a group of consumers: a member that joins begins one, or makes a classic group one (G-12, G-29).
func (d *consumerOp) ensureConsumerGroup(joins bool) *rejection {
	switch {
	case d.consumerGroup.exists():
		return nil
	case !joins:
		return rejectf(moldau.GroupIDNotFound, "there is no group of consumers %s", d.id)
	case len(d.classicGroup.members) > 0:
		return d.upgradeFromClassic()
	}
	d.deleteClassicGroup()
	return nil
}

// validateMember finds the member that a request is of, or makes it one, and says why it cannot be.
func (d *consumerOp) validateMember(id string, req *kmsg.ConsumerGroupHeartbeatRequest) *rejection {
	joins := req.MemberEpoch == JoinEpoch
	m := d.c.members[id]
	if req.InstanceID != nil {
		old := d.c.staticMember(req.InstanceID)
		switch {
		case old == nil && !joins:
			return rejectf(moldau.UnknownMemberID, "there is no member of the instance %s", *req.InstanceID)
		case old != nil && old.id != id && !joins:
			return rejectf(moldau.FencedInstanceID, "the instance %s is member %s now", *req.InstanceID, old.id)
		case old != nil && old.id != id:
			if old.epoch != StaticLeaveEpoch && !old.isClassic() {
				return rejectf(moldau.UnreleasedInstanceID, "the instance %s is still member %s, which has not left", *req.InstanceID, old.id)
			}
			d.replaceStaticMember(old, id)
		}
		m = d.c.members[id]
	}
	switch {
	case joins:
		return nil
	case m == nil:
		return rejectf(moldau.UnknownMemberID, "there is no member %s", id)
	case req.MemberEpoch == m.epoch:
		return nil
	case req.MemberEpoch == m.previousEpoch && isSubset(reportedPartitions(req.Topics), m.assigned):
		return nil // the answer that told it of its epoch was lost
	}
	return rejectf(moldau.FencedMemberEpoch, "the member is in epoch %d, not %d: it has to give up all partitions and to join again", m.epoch, req.MemberEpoch)
}

// replaceStaticMember gives the place of a static member to its next incarnation. If that is a member already, it gives up the place that it had.
func (d *consumerOp) replaceStaticMember(old *consumer, id string) {
	overwritten := d.c.members[id]
	d.removeRecords(old) // the successor inherits the expression, so its result stays
	inherited := *old.ConsumerMember
	d.write(schema.ConsumerMemberKind, id, &inherited)
	d.write(schema.TargetAssignmentKind, id, old.target.toRecord())
	d.write(schema.CurrentAssignmentKind, id, &schema.CurrentAssignment{State: old.state, Assigned: old.assigned.toRecord()})
	if overwritten != nil {
		d.maybeDeleteRegex(deref(overwritten.Expression))
		d.maybeBumpEpoch(true)
		d.topicsHashedAt = noOffset // the request may yet be refused, and this epoch with it
	}
}

// isSubset reports whether what a member says to have is part of what it has; false where it says nothing.
func isSubset(reported assignment, assigned partitionEpochs) bool {
	if reported == nil {
		return false
	}
	for topic, partitions := range reported { // order does not matter: any will do
		if slices.ContainsFunc(partitions, func(p int32) bool { _, ok := assigned.epochOf(topic, p); return !ok }) {
			return false
		}
	}
	return true
}

func reportedPartitions(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) assignment {
	if topics == nil {
		return nil
	}
	a := assignment{}
	for _, t := range topics {
		a[t.TopicID] = append(a[t.TopicID], t.Partitions...)
	}
	return a
}

// updateMemberFromHeartbeat notes what a member says of itself; what it leaves out stays (G-21). It reports whether the topics are others to which it
// subscribes.
func (d *consumerOp) updateMemberFromHeartbeat(id string, b *Heartbeat) (changed bool, rej *rejection) {
	req := b.Request
	before := &schema.ConsumerMember{RebalanceTimeoutMs: -1, Expression: new(string)}
	if m := d.c.members[id]; m != nil {
		before = m.ConsumerMember
	}
	updated := *before
	updated.ClientID, updated.ClientHost, updated.Classic = b.Client.ID, b.Client.Host, nil
	setIfPresent(&updated.Instance, req.InstanceID)
	setIfPresent(&updated.Rack, req.RackID)
	setIfPresent(&updated.Assignor, req.ServerAssignor)
	setIfPresent(&updated.Expression, req.SubscribedTopicRegex)
	if req.RebalanceTimeoutMillis != -1 {
		updated.RebalanceTimeoutMs = req.RebalanceTimeoutMillis
	}
	if req.SubscribedTopicNames != nil {
		updated.Topics = slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))
	}
	changed = d.writeMember(id, before, &updated)
	topicsChanged, rej := d.acceptRegex(b.Regex)
	return changed || topicsChanged, rej
}

// writeMember notes what a member says where it is news, and looks after expressions.
func (d *consumerOp) writeMember(id string, before, updated *schema.ConsumerMember) (changed bool) {
	if d.c.members[id] == nil || !reflect.DeepEqual(before, updated) {
		d.write(schema.ConsumerMemberKind, id, updated)
	}
	old, current := deref(before.Expression), deref(updated.Expression)
	if old != current {
		d.maybeDeleteRegex(old)
	}
	return old != current || !slices.Equal(before.Topics, updated.Topics)
}

func setIfPresent(into **string, value *string) {
	if value != nil {
		*into = value
	}
}

// maybeUpdateTarget reckons what members are to have where an epoch began since, though not more often than the pace allows.
func (d *consumerOp) maybeUpdateTarget() {
	last := time.UnixMilli(int64(d.c.target.ComputedAt))
	due := d.c.target.ComputedAt == 0 || d.now.Before(last) || !d.now.Before(last.Add(d.groupConfig().AssignmentInterval))
	if d.c.target.Epoch < d.c.epoch && due {
		d.updateTarget()
	}
}

// reconcile moves a member one step towards what it is to have. says is what it has, as far as it says.
func (d *consumerOp) reconcile(id string, reported assignment, subscriptionChanged bool) {
	m := d.c.members[id]
	r := &reconciler{target: m.target, epoch: d.c.target.Epoch, reported: reported, subscriptionChanged: subscriptionChanged}
	r.subscribed = func() topicSet {
		set := topicSet{}
		for _, topic := range topicIDs(d.cluster, d.c.subscription(m)) {
			set[topic] = true
		}
		return set
	}
	r.isOwnedByOther = func(topic moldau.TopicID, p int32) bool { return d.c.isOwnedByOther(topic, p, id) }
	next := r.step(*m)
	if m.assigned != nil && reflect.DeepEqual(&next, m) {
		return
	}
	d.write(schema.CurrentAssignmentKind, id, &schema.CurrentAssignment{
		Epoch: next.epoch, Previous: next.previousEpoch, State: next.state, Assigned: next.assigned.toRecord(), Revoking: next.revoking.toRecord(),
	})
	d.updateDeadlines(id, func(p *memberDeadlines) {
		if p.revoke = (time.Time{}); next.state == schema.MemberRevoking && !m.isClassic() {
			p.revoke = d.now.Add(millis(m.RebalanceTimeoutMs))
		}
	})
}

// heartbeatResponse is what a member hears of its epoch. The assignment is told where it is another one, and to who joins or tells all of
// itself (G-21).
func (d *consumerOp) heartbeatResponse(m *consumer, before partitionEpochs, b *Heartbeat) *kmsg.ConsumerGroupHeartbeatResponse {
	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.MemberID, r.MemberEpoch = &m.id, m.epoch
	r.HeartbeatIntervalMillis = int32(d.heartbeatInterval(m).Milliseconds())
	req := b.Request
	full := req.RebalanceTimeoutMillis != -1 && (req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil) && req.Topics != nil
	assigned := m.assigned.partitions()
	if req.MemberEpoch != JoinEpoch && !full && maps.EqualFunc(assigned, before.partitions(), slices.Equal) {
		return r
	}
	r.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for _, topic := range sortedTopics(assigned) {
		r.Assignment.Topics = append(r.Assignment.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: topic, Partitions: assigned[topic]})
	}
	return r
}

// heartbeatInterval is when the member is to come again. Who waits for something comes soon, so that a rebalance does not take several
// intervals: the larger the group the later, for it asks for 500 heartbeats a second at most. So do all for a moment after a change, as
// members seldom come alone, and the next one needs what the others have.
func (d *consumerOp) heartbeatInterval(m *consumer) time.Duration {
	cfg := d.groupConfig()
	computedAt := time.UnixMilli(int64(d.c.target.ComputedAt))
	if m.isReconciledTo(d.c.epoch) && !d.isRegexStale(deref(m.Expression)) && !d.now.Before(computedAt.Add(fastIntervalWindow)) {
		return cfg.HeartbeatInterval
	}
	return min(cfg.HeartbeatInterval, max(fastIntervalMin, time.Duration(len(d.c.members))*fastIntervalPerMember))
}

// handleLeave is a member that goes, for good or for a while (G-24).
func (d *consumerOp) handleLeave(req *kmsg.ConsumerGroupHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, *rejection) {
	if !d.consumerGroup.exists() {
		return nil, rejectf(moldau.GroupIDNotFound, "there is no group of consumers %s", d.id)
	}
	m, rej := d.c.findMember(req.MemberID, req.InstanceID)
	if rej != nil {
		return nil, rej
	}
	if req.MemberEpoch == StaticLeaveEpoch {
		kept := m.assigned.toRecord()
		for _, t := range kept {
			clear(t.AssignmentEpochs) // so that nobody commits any more as who has left
		}
		d.write(schema.CurrentAssignmentKind, m.id, &schema.CurrentAssignment{Epoch: StaticLeaveEpoch, Previous: m.previousEpoch, Assigned: kept})
		d.updateDeadlines(m.id, func(p *memberDeadlines) { p.revoke = time.Time{} })
	} else {
		d.removeMembers([]*consumer{m})
	}
	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.MemberID, r.MemberEpoch = &req.MemberID, req.MemberEpoch
	return r, nil
}

// findMember finds the member that a request names.
func (c *consumerGroup) findMember(id string, instance *string) (*consumer, *rejection) {
	if instance != nil {
		switch m := c.staticMember(instance); {
		case m == nil:
			return nil, rejectf(moldau.UnknownMemberID, "there is no member of the instance %s", *instance)
		case m.id != id:
			return nil, rejectf(moldau.FencedInstanceID, "the instance %s is member %s now", *instance, m.id)
		default:
			return m, nil
		}
	}
	if m := c.member(id); m != nil {
		return m, nil
	}
	return nil, rejectf(moldau.UnknownMemberID, "there is no member %s", id)
}
