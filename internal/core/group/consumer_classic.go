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

// decodeClassicMember reads what a member says in the protocol that it likes best: its subscription, and what it has.
func decodeClassicMember(classic *schema.ClassicMember, client Client) (*schema.ConsumerMember, []kmsg.ConsumerMemberMetadataOwnedPartition, error) {
	var s kmsg.ConsumerMemberMetadata
	if len(classic.Protocols) == 0 {
		return nil, nil, errors.New("it offers no protocol")
	}
	if err := s.ReadFrom(classic.Protocols[0].Metadata); err != nil {
		return nil, nil, fmt.Errorf("its subscription cannot be read: %w", err)
	}
	return &schema.ConsumerMember{
		Rack: s.Rack, ClientID: client.ID, ClientHost: client.Host, Topics: slices.Compact(slices.Sorted(slices.Values(s.Topics))),
		Expression: new(string), Classic: classic,
	}, s.OwnedPartitions, nil
}

// decodeClassicAssignment reads an assignment of a classic group. What an assignor of the client's own has written into it would be lost.
func decodeClassicAssignment(bytes []byte, topics *metadata.Image) (assignment, error) {
	assigned := assignment{}
	if len(bytes) == 0 {
		return assigned, nil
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
			assigned[topic.ID] = append(assigned[topic.ID], t.Partitions...)
		}
	}
	for _, partitions := range assigned { // order does not matter: topics do not concern one another
		slices.Sort(partitions)
	}
	return assigned, nil
}

// encodeClassicAssignment is what a member has, as its client reads it.
func encodeClassicAssignment(m *consumer, topics *metadata.Image) []byte {
	var s kmsg.ConsumerMemberMetadata
	a := kmsg.NewConsumerMemberAssignment()
	if s.ReadFrom(m.Classic.Protocols[0].Metadata) == nil {
		a.Version = min(s.Version, 2) // the newest that there is
	}
	assigned := m.assigned.partitions()
	for _, id := range sortedTopics(assigned) {
		if t := topics.TopicByID(id); t != nil {
			a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name, Partitions: assigned[id]})
		}
	}
	return a.AppendTo(nil)
}

func (c *consumerGroup) join(t *groupOp, to rsm.Ticket, client Client, req *kmsg.JoinGroupRequest, idSuffix string) {
	if len(c.members) == 0 {
		c.writeTombstones(t)
		t.classicGroup.join(t, to, client, req, idSuffix)
		return
	}
	r, rej := t.consumerOp().join(client, req, idSuffix)
	if rej != nil {
		t.out.Records = nil
		r = &kmsg.JoinGroupResponse{ErrorCode: int16(rej.code), Generation: -1}
	}
	t.reply(to, r)
}

func (d *consumerOp) join(client Client, req *kmsg.JoinGroupRequest, idSuffix string) (*kmsg.JoinGroupResponse, *rejection) {
	id := req.MemberID
	if id == "" {
		id = client.ID + "-" + idSuffix
	}
	isSupported := func(p kmsg.JoinGroupRequestProtocol) bool { return d.c.supportsProtocol(p.Name) }
	switch {
	case !d.cfg.Consumers.Upgrade && !d.cfg.Consumers.Downgrade:
		return nil, rejectf(moldau.InconsistentGroupProtocol, "group.consumer.migration.policy keeps classic members out")
	case len(d.c.members) >= d.cfg.Consumers.MembersMax && d.c.members[id] == nil:
		return nil, rejectf(moldau.GroupMaxSizeReached, "the group has as many members as it may have")
	case req.ProtocolType != consumerProtocolType || !slices.ContainsFunc(req.Protocols, isSupported):
		return nil, rejectf(moldau.InconsistentGroupProtocol, "the group's members offer other protocols")
	case req.MemberID == "" && req.InstanceID == nil && req.Version >= memberIDRequiredVersion:
		return &kmsg.JoinGroupResponse{ErrorCode: int16(moldau.MemberIDRequired), MemberID: id, Generation: -1}, nil
	}
	if old := d.c.staticMember(req.InstanceID); old != nil && old.id != id {
		if req.MemberID != "" {
			return nil, rejectf(moldau.FencedInstanceID, "the instance is member %s now", old.id)
		}
		d.replaceStaticMember(old, id)
	} else if old == nil && req.InstanceID != nil && req.MemberID != "" {
		return nil, rejectf(moldau.UnknownMemberID, "there is no member of the instance")
	}
	return d.joinClassicMember(id, client, req)
}

// joinClassicMember takes a classic member in, or hears it anew, and moves it one step on.
func (d *consumerOp) joinClassicMember(id string, client Client, req *kmsg.JoinGroupRequest) (*kmsg.JoinGroupResponse, *rejection) {
	classic := &schema.ClassicMember{SessionTimeoutMs: req.SessionTimeoutMillis}
	for _, p := range req.Protocols {
		classic.Protocols = append(classic.Protocols, schema.ClassicProtocol{Name: p.Name, Metadata: p.Metadata})
	}
	updated, owned, err := decodeClassicMember(classic, client)
	if err != nil {
		return nil, rejectf(moldau.InconsistentGroupProtocol, "%v", err)
	}
	updated.Instance, updated.RebalanceTimeoutMs = req.InstanceID, req.RebalanceTimeoutMillis
	if req.Version == 0 {
		updated.RebalanceTimeoutMs = req.SessionTimeoutMillis // which has no field for it (G-2)
	}
	before := &schema.ConsumerMember{}
	if m := d.c.members[id]; m != nil {
		before = m.ConsumerMember
	}
	if updated.Instance == nil {
		updated.Instance = before.Instance // what a member leaves out is as it said before
	}
	changed := d.writeMember(id, before, updated)
	d.maybeBumpEpoch(changed || !d.c.persisted)
	if d.c.target.Epoch < d.c.epoch {
		d.updateTarget() // due or not: who is told of an old epoch joins again at once, and again
	}
	reported := assignment{}
	for _, t := range owned {
		if topic := d.cluster.Topic(t.Topic); topic != nil {
			reported[topic.ID] = append(reported[topic.ID], t.Partitions...)
		}
	}
	d.reconcile(id, reported, changed)
	d.updateDeadlines(id, func(p *memberDeadlines) {
		*p = memberDeadlines{session: d.now.Add(millis(req.SessionTimeoutMillis)), sync: d.now.Add(millis(updated.RebalanceTimeoutMs))}
	})
	m, protocolType, protocol := d.c.members[id], consumerProtocolType, classic.Protocols[0].Name
	if d.shouldDowngrade() { // it has taken the place of the last other one
		d.downgradeToClassic()
	}
	return &kmsg.JoinGroupResponse{Generation: m.epoch, ProtocolType: &protocolType, Protocol: &protocol, MemberID: id}, nil
}

// validateClassicMember finds the member that a request of the classic protocol names.
func (c *consumerGroup) validateClassicMember(id string, instance *string, generation int32) (*consumer, moldau.Code) {
	m, rej := c.findMember(id, instance)
	switch {
	case rej != nil:
		return nil, rej.code
	case !m.isClassic():
		return nil, moldau.UnknownMemberID
	case m.epoch != generation:
		return nil, moldau.IllegalGeneration
	}
	return m, moldau.None
}

// needsRejoin reports whether a classic member has to join again: there is a new epoch, or it has to give up partitions, or can get
// those that it waits for.
func (c *consumerGroup) needsRejoin(m *consumer) bool {
	return m.epoch < c.epoch || m.state == schema.MemberRevoking || m.state == schema.MemberAwaiting && !c.hasUnreleasedPartitions(m)
}

// hasUnreleasedPartitions reports whether somebody still has a partition that m is to have.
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

// requestRejoin notes that a member was told to join again, and until when it is to have done so.
func (t *groupOp) requestRejoin(m *consumer) moldau.Code {
	t.updateDeadlines(m.id, func(p *memberDeadlines) {
		if p.join.IsZero() {
			p.join = t.now.Add(millis(m.RebalanceTimeoutMs))
		}
	})
	return moldau.RebalanceInProgress
}

// sync tells the member what it has.
func (c *consumerGroup) sync(t *groupOp, to rsm.Ticket, req *kmsg.SyncGroupRequest) {
	m, code := c.validateClassicMember(req.MemberID, req.InstanceID, req.Generation)
	if code == moldau.None {
		protocol := m.Classic.Protocols[0].Name
		switch {
		case req.ProtocolType != nil && *req.ProtocolType != consumerProtocolType, req.Protocol != nil && *req.Protocol != protocol:
			code = moldau.InconsistentGroupProtocol
		case m.epoch < c.epoch && m.state != schema.MemberRevoking:
			code = t.requestRejoin(m)
		case !t.hasMetadata():
			code = moldau.CoordinatorNotAvailable
		}
	}
	if code != moldau.None {
		t.reply(to, &kmsg.SyncGroupResponse{ErrorCode: int16(code)})
		return
	}
	t.updateDeadlines(m.id, func(p *memberDeadlines) {
		p.sync, p.session = time.Time{}, t.now.Add(millis(m.Classic.SessionTimeoutMs))
	})
	t.reply(to, &kmsg.SyncGroupResponse{ProtocolType: req.ProtocolType, Protocol: req.Protocol, MemberAssignment: encodeClassicAssignment(m, t.cluster)})
}

func (c *consumerGroup) heartbeat(t *groupOp, req *kmsg.HeartbeatRequest) moldau.Code {
	m, code := c.validateClassicMember(req.MemberID, req.InstanceID, req.Generation)
	if code != moldau.None {
		return code
	}
	t.updateDeadlines(m.id, func(p *memberDeadlines) { p.session = t.now.Add(millis(m.Classic.SessionTimeoutMs)) })
	if c.needsRejoin(m) {
		return t.requestRejoin(m)
	}
	return moldau.None
}

// leave takes out members whatever they speak: an administrator may remove them so.
func (c *consumerGroup) leave(t *groupOp, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse {
	r := &kmsg.LeaveGroupResponse{}
	var leaving []*consumer
	leave := func(id string, instance *string) moldau.Code {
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
		t.consumerOp().removeMembers(leaving)
	}
	return r
}
