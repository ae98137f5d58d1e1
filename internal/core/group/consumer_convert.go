package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/schema"
)

// A group changes between the protocols while it is in use (G-29): the first member that speaks the consumer protocol makes a classic
// group one of consumers, where the others are served on in the classic protocol, and the last one to go makes it a classic one.

// upgradeFromClassic makes a classic group that is in use one of consumers, or says why it cannot be one.
func (d *consumerOp) upgradeFromClassic() *rejection {
	before := &d.classicGroup
	members := before.members
	switch {
	case !d.cfg.Consumers.Upgrade:
		return rejectf(moldau.GroupIDNotFound, "%s is a classic group that is in use, and group.consumer.migration.policy lets it be", d.id)
	case before.protocolType != consumerProtocolType:
		return rejectf(moldau.GroupIDNotFound, "%s is a classic group, and not one of consumers: its members are of type %q", d.id, before.protocolType)
	case len(members) > d.cfg.Consumers.MembersMax:
		return rejectf(moldau.GroupIDNotFound, "the classic group %s has %d members; a group of consumers may have %d", d.id, len(members), d.cfg.Consumers.MembersMax)
	}
	d.deleteClassicGroup()
	for _, m := range members {
		info, assigned, err := m.toConsumerMember(before.protocol, d.cluster)
		if err != nil {
			return rejectf(moldau.GroupIDNotFound, "the classic group %s cannot become one of consumers: member %s: %v", d.id, m.id, err)
		}
		d.write(schema.ConsumerMemberKind, m.id, info)
		d.write(schema.TargetAssignmentKind, m.id, assigned.toRecord())
		current := &schema.CurrentAssignment{Epoch: before.generation, Previous: before.generation}
		for _, t := range assigned.toRecord().Topics {
			since := slices.Repeat([]int32{before.generation}, len(t.Partitions))
			current.Assigned = append(current.Assigned, schema.OwnedPartitions{Topic: t.Topic, Partitions: t.Partitions, AssignmentEpochs: since})
		}
		d.write(schema.CurrentAssignmentKind, m.id, current)
		d.updateDeadlines(m.id, func(p *memberDeadlines) { p.session = d.now.Add(m.sessionTimeout) })
	}
	for _, m := range members {
		d.awaitRevocation(d.c.members[m.id])
	}
	d.write(schema.TargetEpochKind, "", &schema.TargetEpoch{Epoch: before.generation})
	d.write(schema.ConsumerGroupKind, "", &schema.ConsumerGroup{Epoch: before.generation})
	return nil
}

// awaitRevocation has a member of a classic group give up what it had when it last joined, and what nobody was assigned. A cooperative
// leader takes a partition from A by assigning it to nobody (KIP-429); A reads on until it hears of that, and says so by joining again. B,
// who makes the group one of consumers meanwhile, must not get the partition before (G1).
func (d *consumerOp) awaitRevocation(m *consumer) {
	_, owned, _ := decodeClassicMember(m.Classic, Client{}) // it was read before
	revoking := partitionEpochs{}
	for _, t := range owned {
		topic := d.cluster.Topic(t.Topic)
		for _, p := range t.Partitions {
			if topic != nil && p >= 0 && int(p) < len(topic.Partitions) && d.c.owners[topic.ID][p] == "" {
				revoking.put(topic.ID, p, m.epoch)
			}
		}
	}
	if len(revoking) > 0 {
		d.write(schema.CurrentAssignmentKind, m.id, &schema.CurrentAssignment{
			Epoch: m.epoch, Previous: m.previousEpoch, State: schema.MemberRevoking, Assigned: m.assigned.toRecord(), Revoking: revoking.toRecord(),
		})
	}
}

// deleteClassicGroup ends the classic group. Who waits for others joins again, and finds one of consumers.
func (d *consumerOp) deleteClassicGroup() {
	r := d.classicOp()
	for _, m := range r.members {
		r.respondToJoin(m, &kmsg.JoinGroupResponse{ErrorCode: int16(moldau.RebalanceInProgress), MemberID: m.id, Generation: -1})
		r.failSync(m, moldau.RebalanceInProgress)
	}
	r.pendingMembers = nil
	if r.exists() || r.state == Preparing { // the initial delay goes on when all have left
		d.appendRecord(&GroupMetadataRecord{ID: d.id})
	}
}

// shouldDowngrade reports whether only members are left that speak the classic protocol, and the group may follow them.
func (d *consumerOp) shouldDowngrade() bool {
	n := len(d.c.members)
	return n > 0 && d.c.countMembers((*consumer).isClassic) == n && d.cfg.Consumers.Downgrade && n <= d.cfg.MembersMax && d.hasMetadata()
}

// downgradeToClassic makes the group a classic one, of a generation that has no leader yet: a rebalance follows at once, see headless.
func (d *consumerOp) downgradeToClassic() {
	members := d.c.sortedMembers()
	protocol := d.c.commonProtocol()
	v := kmsg.NewGroupMetadataValue()
	v.Version, v.ProtocolType, v.Generation, v.Protocol = groupValueVersion, consumerProtocolType, d.c.epoch, &protocol
	v.CurrentStateTimestamp = d.now.UnixMilli()
	for _, m := range members {
		s := kmsg.NewGroupMetadataValueMember()
		s.MemberID, s.InstanceID, s.ClientID, s.ClientHost = m.id, m.Instance, m.ClientID, m.ClientHost
		s.RebalanceTimeoutMillis, s.SessionTimeoutMillis = m.RebalanceTimeoutMs, m.Classic.SessionTimeoutMs
		for _, p := range m.Classic.Protocols {
			if p.Name == protocol {
				s.Subscription = p.Metadata
			}
		}
		s.Assignment = encodeClassicAssignment(m, d.cluster)
		v.Members = append(v.Members, s)
	}
	d.deleteGroup()
	d.appendRecord(&GroupMetadataRecord{ID: d.id, Value: &v})
}

// commonProtocol is one that all classic members offer, the first that the first of them likes; there is one, see joins.
func (c *consumerGroup) commonProtocol() string {
	for _, m := range c.sortedMembers() {
		if !m.isClassic() {
			continue
		}
		for _, p := range m.Classic.Protocols {
			if c.supportsProtocol(p.Name) {
				return p.Name
			}
		}
	}
	return ""
}

// supportsProtocol reports whether all classic members offer a protocol.
func (c *consumerGroup) supportsProtocol(protocol string) bool {
	return c.countMembers(func(m *consumer) bool {
		return m.isClassic() && !slices.ContainsFunc(m.Classic.Protocols, func(p schema.ClassicProtocol) bool { return p.Name == protocol })
	}) == 0
}

// isLeaderless reports whether the group is of a generation that nobody leads, as it is after downgradeToClassic. Its members are to join again.
func (c *classicGroup) isLeaderless() bool {
	return c.state == Stable && c.leader == "" && len(c.members) > 0
}

// rebalanceAfterDowngrade begins the rebalance of a headless group.
func (t classicOp) rebalanceAfterDowngrade() {
	for _, m := range t.members {
		m.renewSession(t.now)
	}
	t.leader = t.members[0].id
	t.recordTrigger(CauseProtocol, t.members[0], nil)
	t.startOrAdvanceRebalance()
}

// toConsumerMember is what a classic member says and has, in the words of a group of consumers.
func (m *member) toConsumerMember(protocol string, topics *metadata.Image) (*schema.ConsumerMember, assignment, error) {
	classic := &schema.ClassicMember{SessionTimeoutMs: int32(m.sessionTimeout.Milliseconds())}
	for _, p := range m.protocols {
		classic.Protocols = append(classic.Protocols, schema.ClassicProtocol{Name: p.name, Metadata: p.metadata})
	}
	if i := slices.IndexFunc(classic.Protocols, func(p schema.ClassicProtocol) bool { return p.Name == protocol }); i > 0 {
		classic.Protocols[0], classic.Protocols[i] = classic.Protocols[i], classic.Protocols[0] // the chosen one is that which it goes on with
	}
	c, _, err := decodeClassicMember(classic, m.client)
	if err != nil {
		return nil, nil, err
	}
	c.Instance, c.RebalanceTimeoutMs = m.instance, int32(m.rebalanceTimeout.Milliseconds())
	assigned, err := decodeClassicAssignment(m.assignment, topics)
	return c, assigned, err
}
