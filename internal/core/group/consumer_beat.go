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

// Beat is a ConsumerGroupHeartbeat, with what else is known of its sender.
type Beat struct {
	Request *kmsg.ConsumerGroupHeartbeatRequest
	Client  Client
	May     func(topic string) bool // be told of a topic
	Regex   *RegexResult            // for the request's expression; nil if there is none, or matching it takes long
	Unique  string                  // the id of a member that brings none
}

// The member epochs of a heartbeat that are none, but say what the member is about to do (G-20).
const (
	JoinEpoch      = 0
	LeaveForGood   = -1
	LeaveForAWhile = -2 // a static member, which is going to be back
)

const (
	// A member that waits for something comes again after hurryForEach for each member of the group, hurryMin at least.
	hurryMin     = 100 * time.Millisecond
	hurryForEach = 2 * time.Millisecond
	// seldomAlone is how long after a change the next one is likely.
	seldomAlone = 2 * time.Second
)

// Beat is ConsumerGroupHeartbeat: a consumer joins, says what it has and hears what it is to have, or leaves (G-20 to G-26).
// The reply is a *kmsg.ConsumerGroupHeartbeatResponse.
func (s *Groups) Beat(now time.Time, to rsm.Ticket, b *Beat) Output {
	return s.step(s.find(b.Request.Group), now, func(t *turn) {
		d := t.draft()
		r, no := d.beat(b)
		if no != nil {
			t.out.Records = nil // all or nothing
			r = kmsg.NewPtrConsumerGroupHeartbeatResponse()
			r.ErrorCode, r.ErrorMessage = int16(no.code), &no.text
		}
		t.reply(to, r)
	})
}

func (d *draft) beat(b *Beat) (*kmsg.ConsumerGroupHeartbeatResponse, *refusal) {
	req := b.Request
	if req.MemberEpoch < JoinEpoch {
		return d.leaves(req)
	}
	if no := d.open(req.MemberEpoch == JoinEpoch); no != nil {
		return nil, no
	}
	id := req.MemberID
	if id == "" {
		id = b.Unique
	}
	if most := d.cfg.Consumers.MembersMax; len(d.c.members) >= most && d.c.members[id] == nil {
		return nil, refuse(moldau.GroupMaxSizeReached, "the group has %d members, as many as it may have", most)
	}
	if no := d.admit(id, req); no != nil {
		return nil, no
	}
	changed, no := d.hear(id, b)
	if no != nil {
		return nil, no
	}
	d.renew(changed || !d.c.stored)
	d.assignIfDue()
	before := d.c.members[id].assigned
	d.reconcile(id, saidToHave(req.Topics), changed)
	d.wait(id, func(p *patience) { p.expires = d.now.Add(d.pace().SessionTimeout) })
	d.requestStaleRegexes(d.c.members[id], b.May)
	return d.tell(d.c.members[id], before, b), nil
}

// open sees to it that there is a group of consumers: a member that joins begins one, or makes a classic group one (G-12, G-29).
func (d *draft) open(joins bool) *refusal {
	switch {
	case d.consumers.exists():
		return nil
	case !joins:
		return refuse(moldau.GroupIDNotFound, "there is no group of consumers %s", d.id)
	case len(d.classic.members) > 0:
		return d.fromClassic()
	}
	d.dropClassic()
	return nil
}

// admit finds the member that a request is of, or makes it one, and says why it cannot be.
func (d *draft) admit(id string, req *kmsg.ConsumerGroupHeartbeatRequest) *refusal {
	joins := req.MemberEpoch == JoinEpoch
	m := d.c.members[id]
	if req.InstanceID != nil {
		old := d.c.instance(req.InstanceID)
		switch {
		case old == nil && !joins:
			return refuse(moldau.UnknownMemberID, "there is no member of the instance %s", *req.InstanceID)
		case old != nil && old.id != id && !joins:
			return refuse(moldau.FencedInstanceID, "the instance %s is member %s now", *req.InstanceID, old.id)
		case old != nil && old.id != id:
			if old.epoch != LeaveForAWhile && !old.classic() {
				return refuse(moldau.UnreleasedInstanceID, "the instance %s is still member %s, which has not left", *req.InstanceID, old.id)
			}
			d.replace(old, id)
		}
		m = d.c.members[id]
	}
	switch {
	case joins:
		return nil
	case m == nil:
		return refuse(moldau.UnknownMemberID, "there is no member %s", id)
	case req.MemberEpoch == m.epoch:
		return nil
	case req.MemberEpoch == m.previous && within(saidToHave(req.Topics), m.assigned):
		return nil // the answer that told it of its epoch was lost
	}
	return refuse(moldau.FencedMemberEpoch, "the member is in epoch %d, not %d: it has to give up all partitions and to join again", m.epoch, req.MemberEpoch)
}

// replace gives the place of a static member to its next incarnation. If that is a member already, it gives up the place that it had.
func (d *draft) replace(old *consumer, id string) {
	had := d.c.members[id]
	d.removeRecords(old) // the successor inherits the expression, so its result stays
	said := *old.ConsumerMember
	d.note(schema.ConsumerMemberKind, id, &said)
	d.note(schema.TargetAssignmentKind, id, old.wanted.value())
	d.note(schema.CurrentAssignmentKind, id, &schema.CurrentAssignment{State: old.state, Assigned: old.assigned.value()})
	if had != nil {
		d.dropExpression(deref(had.Expression))
		d.renew(true)
		d.looked = noOffset // the request may yet be refused, and this epoch with it
	}
}

// within reports whether what a member says to have is part of what it has; false where it says nothing.
func within(says assignment, has held) bool {
	if says == nil {
		return false
	}
	for topic, partitions := range says { // order does not matter: any will do
		if slices.ContainsFunc(partitions, func(p int32) bool { _, ok := has.since(topic, p); return !ok }) {
			return false
		}
	}
	return true
}

func saidToHave(topics []kmsg.ConsumerGroupHeartbeatRequestTopic) assignment {
	if topics == nil {
		return nil
	}
	a := assignment{}
	for _, t := range topics {
		a[t.TopicID] = append(a[t.TopicID], t.Partitions...)
	}
	return a
}

// hear notes what a member says of itself; what it leaves out stays (G-21). It reports whether the topics are others to which it
// subscribes.
func (d *draft) hear(id string, b *Beat) (changed bool, no *refusal) {
	req := b.Request
	before := &schema.ConsumerMember{RebalanceTimeoutMs: -1, Expression: new(string)}
	if m := d.c.members[id]; m != nil {
		before = m.ConsumerMember
	}
	said := *before
	said.ClientID, said.ClientHost, said.Classic = b.Client.ID, b.Client.Host, nil
	update(&said.Instance, req.InstanceID)
	update(&said.Rack, req.RackID)
	update(&said.Assignor, req.ServerAssignor)
	update(&said.Expression, req.SubscribedTopicRegex)
	if req.RebalanceTimeoutMillis != -1 {
		said.RebalanceTimeoutMs = req.RebalanceTimeoutMillis
	}
	if req.SubscribedTopicNames != nil {
		said.Topics = slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))
	}
	changed = d.take(id, before, &said)
	topicsChanged, no := d.acceptRegex(b.Regex)
	return changed || topicsChanged, no
}

// take notes what a member says where it is news, and looks after expressions.
func (d *draft) take(id string, before, said *schema.ConsumerMember) (changed bool) {
	if d.c.members[id] == nil || !reflect.DeepEqual(before, said) {
		d.note(schema.ConsumerMemberKind, id, said)
	}
	old, now := deref(before.Expression), deref(said.Expression)
	if old != now {
		d.dropExpression(old)
	}
	return old != now || !slices.Equal(before.Topics, said.Topics)
}

func update(into **string, said *string) {
	if said != nil {
		*into = said
	}
}

// assignIfDue reckons what members are to have where an epoch began since, though not more often than the pace allows.
func (d *draft) assignIfDue() {
	last := time.UnixMilli(int64(d.c.target.MadeAt))
	due := d.c.target.MadeAt == 0 || d.now.Before(last) || !d.now.Before(last.Add(d.pace().AssignmentInterval))
	if d.c.target.Epoch < d.c.epoch && due {
		d.assign()
	}
}

// reconcile moves a member one step towards what it is to have. says is what it has, as far as it says.
func (d *draft) reconcile(id string, says assignment, changed bool) {
	m := d.c.members[id]
	r := &reconciling{wanted: m.wanted, epoch: d.c.target.Epoch, says: says, changed: changed}
	r.subscribed = func() topicSet {
		set := topicSet{}
		for _, topic := range topicIDs(d.cluster, d.c.subscription(m)) {
			set[topic] = true
		}
		return set
	}
	r.taken = func(topic moldau.TopicID, p int32) bool { return d.c.taken(topic, p, id) }
	next := r.step(*m)
	if m.assigned != nil && reflect.DeepEqual(&next, m) {
		return
	}
	d.note(schema.CurrentAssignmentKind, id, &schema.CurrentAssignment{
		Epoch: next.epoch, Previous: next.previous, State: next.state, Assigned: next.assigned.value(), Revoking: next.revoking.value(),
	})
	d.wait(id, func(p *patience) {
		if p.revokes = (time.Time{}); next.state == schema.MemberRevoking && !m.classic() {
			p.revokes = d.now.Add(millis(m.RebalanceTimeoutMs))
		}
	})
}

// tell is what a member hears of its epoch. The assignment is told where it is another one, and to who joins or tells all of
// itself (G-21).
func (d *draft) tell(m *consumer, before held, b *Beat) *kmsg.ConsumerGroupHeartbeatResponse {
	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.MemberID, r.MemberEpoch = &m.id, m.epoch
	r.HeartbeatIntervalMillis = int32(d.interval(m).Milliseconds())
	req := b.Request
	full := req.RebalanceTimeoutMillis != -1 && (req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil) && req.Topics != nil
	has := m.assigned.partitions()
	if req.MemberEpoch != JoinEpoch && !full && maps.EqualFunc(has, before.partitions(), slices.Equal) {
		return r
	}
	r.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for _, topic := range sortedTopics(has) {
		r.Assignment.Topics = append(r.Assignment.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: topic, Partitions: has[topic]})
	}
	return r
}

// interval is when the member is to come again. Who waits for something comes soon, so that a rebalance does not take several
// intervals: the larger the group the later, for it asks for 500 heartbeats a second at most. So do all for a moment after a change, as
// members seldom come alone, and the next one needs what the others have.
func (d *draft) interval(m *consumer) time.Duration {
	pace := d.pace()
	made := time.UnixMilli(int64(d.c.target.MadeAt))
	if m.settled(d.c.epoch) && !d.isRegexStale(deref(m.Expression)) && !d.now.Before(made.Add(seldomAlone)) {
		return pace.HeartbeatInterval
	}
	return min(pace.HeartbeatInterval, max(hurryMin, time.Duration(len(d.c.members))*hurryForEach))
}

// leaves is a member that goes, for good or for a while (G-24).
func (d *draft) leaves(req *kmsg.ConsumerGroupHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, *refusal) {
	if !d.consumers.exists() {
		return nil, refuse(moldau.GroupIDNotFound, "there is no group of consumers %s", d.id)
	}
	m, no := d.c.find(req.MemberID, req.InstanceID)
	if no != nil {
		return nil, no
	}
	if req.MemberEpoch == LeaveForAWhile {
		kept := m.assigned.value()
		for _, t := range kept {
			clear(t.Since) // so that nobody commits any more as who has left
		}
		d.note(schema.CurrentAssignmentKind, m.id, &schema.CurrentAssignment{Epoch: LeaveForAWhile, Previous: m.previous, Assigned: kept})
		d.wait(m.id, func(p *patience) { p.revokes = time.Time{} })
	} else {
		d.part([]*consumer{m})
	}
	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.MemberID, r.MemberEpoch = &req.MemberID, req.MemberEpoch
	return r, nil
}

// find finds the member that a request names.
func (c *consumers) find(id string, instance *string) (*consumer, *refusal) {
	if instance != nil {
		switch m := c.instance(instance); {
		case m == nil:
			return nil, refuse(moldau.UnknownMemberID, "there is no member of the instance %s", *instance)
		case m.id != id:
			return nil, refuse(moldau.FencedInstanceID, "the instance %s is member %s now", *instance, m.id)
		default:
			return m, nil
		}
	}
	if m := c.member(id); m != nil {
		return m, nil
	}
	return nil, refuse(moldau.UnknownMemberID, "there is no member %s", id)
}
