package group

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Members that speak the classic protocol in a group of consumers (G-29). A generation is a member's own epoch there, nobody leads, and
// who is to move on hears REBALANCE_IN_PROGRESS and joins again.

// consumerOf reads what a member says in the protocol that it likes best: its subscription, and what it has.
func consumerOf(said *schema.ClassicMember, client Client) (*schema.ConsumerMember, []kmsg.ConsumerMemberMetadataOwnedPartition, error) {
	var s kmsg.ConsumerMemberMetadata
	if len(said.Protocols) == 0 {
		return nil, nil, errors.New("it offers no protocol")
	}
	if err := s.ReadFrom(said.Protocols[0].Metadata); err != nil {
		return nil, nil, fmt.Errorf("its subscription cannot be read: %w", err)
	}
	return &schema.ConsumerMember{
		Rack: s.Rack, ClientID: client.ID, ClientHost: client.Host, Topics: slices.Compact(slices.Sorted(slices.Values(s.Topics))),
		Expression: new(string), Classic: said,
	}, s.OwnedPartitions, nil
}

// assignedTo reads an assignment of a classic group. What an assignor of the client's own has written into it would be lost.
func assignedTo(bytes []byte, topics *metadata.Image) (assignment, error) {
	has := assignment{}
	if len(bytes) == 0 {
		return has, nil
	}
	var a kmsg.ConsumerMemberAssignment
	if err := a.ReadFrom(bytes); err != nil {
		return nil, fmt.Errorf("its assignment cannot be read: %w", err)
	}
	if len(a.UserData) > 0 {
		return nil, errors.New("its assignment has data of an assignor of its own, which would be lost; choose another assignor first")
	}
	for _, t := range a.Topics {
		if topic := topics.Topic(t.Topic); topic != nil {
			has[topic.ID] = append(has[topic.ID], t.Partitions...)
		}
	}
	for _, partitions := range has { // order does not matter: topics do not concern one another
		slices.Sort(partitions)
	}
	return has, nil
}

// classicAssignment is what a member has, as its client reads it.
func classicAssignment(m *consumer, topics *metadata.Image) []byte {
	var s kmsg.ConsumerMemberMetadata
	a := kmsg.NewConsumerMemberAssignment()
	if s.ReadFrom(m.Classic.Protocols[0].Metadata) == nil {
		a.Version = min(s.Version, 2) // the newest that there is
	}
	has := m.assigned.partitions()
	for _, id := range sortedTopics(has) {
		if t := topics.TopicByID(id); t != nil {
			a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name, Partitions: has[id]})
		}
	}
	return a.AppendTo(nil)
}

func (c *consumers) join(t *turn, to rsm.Ticket, client Client, req *kmsg.JoinGroupRequest, unique string) {
	if len(c.members) == 0 {
		c.end(t)
		t.classic.join(t, to, client, req, unique)
		return
	}
	r, no := t.draft().join(client, req, unique)
	if no != nil {
		t.out.Records = nil
		r = &kmsg.JoinGroupResponse{ErrorCode: int16(no.code), Generation: -1}
	}
	t.reply(to, r)
}

func (d *draft) join(client Client, req *kmsg.JoinGroupRequest, unique string) (*kmsg.JoinGroupResponse, *refusal) {
	id := req.MemberID
	if id == "" {
		id = client.ID + "-" + unique
	}
	offers := func(p kmsg.JoinGroupRequestProtocol) bool { return d.c.supports(p.Name) }
	switch {
	case !d.cfg.Consumers.Upgrade && !d.cfg.Consumers.Downgrade:
		return nil, refuse(moldau.InconsistentGroupProtocol, "group.consumer.migration.policy keeps classic members out")
	case len(d.c.members) >= d.cfg.Consumers.MembersMax && d.c.members[id] == nil:
		return nil, refuse(moldau.GroupMaxSizeReached, "the group has as many members as it may have")
	case req.ProtocolType != consumerType || !slices.ContainsFunc(req.Protocols, offers):
		return nil, refuse(moldau.InconsistentGroupProtocol, "the group's members offer other protocols")
	case req.MemberID == "" && req.InstanceID == nil && req.Version >= knownIDVersion:
		return &kmsg.JoinGroupResponse{ErrorCode: int16(moldau.MemberIDRequired), MemberID: id, Generation: -1}, nil
	}
	if old := d.c.instance(req.InstanceID); old != nil && old.id != id {
		if req.MemberID != "" {
			return nil, refuse(moldau.FencedInstanceID, "the instance is member %s now", old.id)
		}
		d.replace(old, id)
	} else if old == nil && req.InstanceID != nil && req.MemberID != "" {
		return nil, refuse(moldau.UnknownMemberID, "there is no member of the instance")
	}
	return d.enter(id, client, req)
}

// enter takes a classic member in, or hears it anew, and moves it one step on.
func (d *draft) enter(id string, client Client, req *kmsg.JoinGroupRequest) (*kmsg.JoinGroupResponse, *refusal) {
	classic := &schema.ClassicMember{SessionTimeoutMs: req.SessionTimeoutMillis}
	for _, p := range req.Protocols {
		classic.Protocols = append(classic.Protocols, schema.ClassicProtocol{Name: p.Name, Metadata: p.Metadata})
	}
	said, owned, err := consumerOf(classic, client)
	if err != nil {
		return nil, refuse(moldau.InconsistentGroupProtocol, "%v", err)
	}
	said.Instance, said.RebalanceTimeoutMs = req.InstanceID, req.RebalanceTimeoutMillis
	if req.Version == 0 {
		said.RebalanceTimeoutMs = req.SessionTimeoutMillis // which has no field for it (G-2)
	}
	before := &schema.ConsumerMember{}
	if m := d.c.members[id]; m != nil {
		before = m.ConsumerMember
	}
	if said.Instance == nil {
		said.Instance = before.Instance // what a member leaves out is as it said before
	}
	changed := d.take(id, before, said)
	d.renew(changed || !d.c.stored)
	if d.c.target.Epoch < d.c.epoch {
		d.assign() // due or not: who is told of an old epoch joins again at once, and again
	}
	says := assignment{}
	for _, t := range owned {
		if topic := d.cluster.Topic(t.Topic); topic != nil {
			says[topic.ID] = append(says[topic.ID], t.Partitions...)
		}
	}
	d.reconcile(id, says, changed)
	d.wait(id, func(p *patience) {
		*p = patience{expires: d.now.Add(millis(req.SessionTimeoutMillis)), syncs: d.now.Add(millis(said.RebalanceTimeoutMs))}
	})
	m, kind, protocol := d.c.members[id], consumerType, classic.Protocols[0].Name
	if d.becomesClassic() { // it has taken the place of the last other one
		d.toClassic()
	}
	return &kmsg.JoinGroupResponse{Generation: m.epoch, ProtocolType: &kind, Protocol: &protocol, MemberID: id}, nil
}

// classicMember finds the member that a request of the classic protocol names.
func (c *consumers) classicMember(id string, instance *string, generation int32) (*consumer, moldau.Code) {
	m, no := c.find(id, instance)
	switch {
	case no != nil:
		return nil, no.code
	case !m.classic():
		return nil, moldau.UnknownMemberID
	case m.epoch != generation:
		return nil, moldau.IllegalGeneration
	}
	return m, moldau.None
}

// behind reports whether a classic member has to join again: there is a new epoch, or it has to give up partitions, or can get
// those that it waits for.
func (c *consumers) behind(m *consumer) bool {
	return m.epoch < c.epoch || m.state == schema.MemberRevoking || m.state == schema.MemberAwaiting && !c.waits(m)
}

// waits reports whether somebody still has a partition that m is to have.
func (c *consumers) waits(m *consumer) bool {
	for topic, partitions := range m.wanted { // order does not matter: any will do
		for _, p := range partitions {
			if c.taken(topic, p, m.id) {
				return true
			}
		}
	}
	return false
}

// calls notes that a member was told to join again, and until when it is to have done so.
func (t *turn) calls(m *consumer) moldau.Code {
	t.wait(m.id, func(p *patience) {
		if p.joins.IsZero() {
			p.joins = t.now.Add(millis(m.RebalanceTimeoutMs))
		}
	})
	return moldau.RebalanceInProgress
}

// sync tells the member what it has.
func (c *consumers) sync(t *turn, to rsm.Ticket, req *kmsg.SyncGroupRequest) {
	m, code := c.classicMember(req.MemberID, req.InstanceID, req.Generation)
	if code == moldau.None {
		protocol := m.Classic.Protocols[0].Name
		switch {
		case req.ProtocolType != nil && *req.ProtocolType != consumerType, req.Protocol != nil && *req.Protocol != protocol:
			code = moldau.InconsistentGroupProtocol
		case m.epoch < c.epoch && m.state != schema.MemberRevoking:
			code = t.calls(m)
		case !t.informed():
			code = moldau.CoordinatorNotAvailable
		}
	}
	if code != moldau.None {
		t.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
		return
	}
	t.wait(m.id, func(p *patience) { p.syncs, p.expires = time.Time{}, t.now.Add(millis(m.Classic.SessionTimeoutMs)) })
	t.reply(to, &kmsg.SyncGroupResponse{ProtocolType: req.ProtocolType, Protocol: req.Protocol, MemberAssignment: classicAssignment(m, t.cluster)})
}

func (c *consumers) heartbeat(t *turn, req *kmsg.HeartbeatRequest) moldau.Code {
	m, code := c.classicMember(req.MemberID, req.InstanceID, req.Generation)
	if code != moldau.None {
		return code
	}
	t.wait(m.id, func(p *patience) { p.expires = t.now.Add(millis(m.Classic.SessionTimeoutMs)) })
	if c.behind(m) {
		return t.calls(m)
	}
	return moldau.None
}

// leave takes out members whatever they speak: an administrator may remove them so.
func (c *consumers) leave(t *turn, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := &kmsg.LeaveGroupResponse{}
	var leaving []*consumer
	leave := func(id string, instance *string) moldau.Code {
		if m := c.instance(instance); m != nil && id == "" {
			id = m.id
		}
		m, no := c.find(id, instance)
		if no != nil {
			return no.code
		}
		if !slices.Contains(leaving, m) {
			leaving = append(leaving, m)
		}
		return moldau.None
	}
	if req.Version < 3 {
		r.ErrorCode = int16(leave(req.MemberID, nil))
	}
	for _, m := range req.Members {
		lm := kmsg.NewLeaveGroupResponseMember()
		lm.MemberID, lm.InstanceID, lm.ErrorCode = m.MemberID, m.InstanceID, int16(leave(m.MemberID, m.InstanceID))
		r.Members = append(r.Members, lm)
	}
	if len(leaving) > 0 {
		t.draft().part(leaving)
	}
	return r
}
