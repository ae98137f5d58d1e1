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

// fromClassic makes a classic group that is in use one of consumers, or says why it cannot be one.
func (d *draft) fromClassic() *refusal {
	before := &d.classic
	members := before.members
	switch {
	case !d.cfg.Consumers.Upgrade:
		return refuse(moldau.GroupIDNotFound, "%s is a classic group that is in use, and group.consumer.migration.policy lets it be", d.id)
	case before.protocolType != consumerType:
		return refuse(moldau.GroupIDNotFound, "%s is a classic group, and not one of consumers: its members are of type %q", d.id, before.protocolType)
	case len(members) > d.cfg.Consumers.MembersMax:
		return refuse(moldau.GroupIDNotFound, "the classic group %s has %d members; a group of consumers may have %d", d.id, len(members), d.cfg.Consumers.MembersMax)
	}
	d.dropClassic()
	for _, m := range members {
		said, has, err := m.consumer(before.protocol, d.cluster)
		if err != nil {
			return refuse(moldau.GroupIDNotFound, "the classic group %s cannot become one of consumers: member %s: %v", d.id, m.id, err)
		}
		d.note(schema.ConsumerMemberKind, m.id, said)
		d.note(schema.TargetAssignmentKind, m.id, has.value())
		current := &schema.CurrentAssignment{Epoch: before.generation, Previous: before.generation}
		for _, t := range has.value().Topics {
			since := slices.Repeat([]int32{before.generation}, len(t.Partitions))
			current.Assigned = append(current.Assigned, schema.HeldPartitions{Topic: t.Topic, Partitions: t.Partitions, Since: since})
		}
		d.note(schema.CurrentAssignmentKind, m.id, current)
		d.wait(m.id, func(p *patience) { p.expires = d.now.Add(m.sessionTimeout) })
	}
	for _, m := range members {
		d.awaitRevocation(d.c.members[m.id])
	}
	d.note(schema.TargetEpochKind, "", &schema.TargetEpoch{Epoch: before.generation})
	d.note(schema.ConsumerGroupKind, "", &schema.ConsumerGroup{Epoch: before.generation})
	return nil
}

// awaitRevocation has a member of a classic group give up what it had when it last joined, and what nobody was assigned. A cooperative
// leader takes a partition from A by assigning it to nobody (KIP-429); A reads on until it hears of that, and says so by joining again. B,
// who makes the group one of consumers meanwhile, must not get the partition before (G1).
func (d *draft) awaitRevocation(m *consumer) {
	_, owned, _ := consumerOf(m.Classic, Client{}) // it was read before
	revoking := held{}
	for _, t := range owned {
		topic := d.cluster.Topic(t.Topic)
		for _, p := range t.Partitions {
			if topic != nil && p >= 0 && int(p) < len(topic.Partitions) && d.c.holders[topic.ID][p] == "" {
				revoking.put(topic.ID, p, m.epoch)
			}
		}
	}
	if len(revoking) > 0 {
		d.note(schema.CurrentAssignmentKind, m.id, &schema.CurrentAssignment{
			Epoch: m.epoch, Previous: m.previous, State: schema.MemberRevoking, Assigned: m.assigned.value(), Revoking: revoking.value(),
		})
	}
}

// dropClassic ends the classic group. Who waits for others joins again, and finds one of consumers.
func (d *draft) dropClassic() {
	r := d.round()
	for _, m := range r.members {
		r.answerJoin(m, &kmsg.JoinGroupResponse{ErrorCode: int16(moldau.RebalanceInProgress), MemberID: m.id, Generation: -1})
		r.answerSync(m, moldau.RebalanceInProgress)
	}
	r.promised = nil
	if r.exists() || r.state == Preparing { // the initial delay goes on when all have left
		d.record(&Stored{ID: d.id})
	}
}

// becomesClassic reports whether only members are left that speak the classic protocol, and the group may follow them.
func (d *draft) becomesClassic() bool {
	n := len(d.c.members)
	return n > 0 && d.c.count((*consumer).classic) == n && d.cfg.Consumers.Downgrade && n <= d.cfg.MembersMax && d.informed()
}

// toClassic makes the group a classic one, of a generation that has no leader yet: a rebalance follows at once, see headless.
func (d *draft) toClassic() {
	members := d.c.sorted()
	protocol := d.c.commonProtocol()
	v := kmsg.NewGroupMetadataValue()
	v.Version, v.ProtocolType, v.Generation, v.Protocol = groupValueVersion, consumerType, d.c.epoch, &protocol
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
		s.Assignment = classicAssignment(m, d.cluster)
		v.Members = append(v.Members, s)
	}
	d.drop()
	d.record(&Stored{ID: d.id, Value: &v})
}

// commonProtocol is one that all classic members offer, the first that the first of them likes; there is one, see joins.
func (c *consumers) commonProtocol() string {
	for _, m := range c.sorted() {
		if !m.classic() {
			continue
		}
		for _, p := range m.Classic.Protocols {
			if c.supports(p.Name) {
				return p.Name
			}
		}
	}
	return ""
}

// supports reports whether all classic members offer a protocol.
func (c *consumers) supports(protocol string) bool {
	return c.count(func(m *consumer) bool {
		return m.classic() && !slices.ContainsFunc(m.Classic.Protocols, func(p schema.ClassicProtocol) bool { return p.Name == protocol })
	}) == 0
}

// headless reports whether the group is of a generation that nobody leads, as it is after toClassic. Its members are to join again.
func (c *classic) headless() bool { return c.state == Stable && c.leader == "" && len(c.members) > 0 }

// lead begins the rebalance of a headless group.
func (t round) lead() {
	for _, m := range t.members {
		m.alive(t.now)
	}
	t.leader = t.members[0].id
	t.upset(CauseProtocol, t.members[0], nil)
	t.rebalanceOrGoOn()
}

// consumer is what a classic member says and has, in the words of a group of consumers.
func (m *member) consumer(protocol string, topics *metadata.Image) (*schema.ConsumerMember, assignment, error) {
	said := &schema.ClassicMember{SessionTimeoutMs: int32(m.sessionTimeout.Milliseconds())}
	for _, p := range m.protocols {
		said.Protocols = append(said.Protocols, schema.ClassicProtocol{Name: p.name, Metadata: p.metadata})
	}
	if i := slices.IndexFunc(said.Protocols, func(p schema.ClassicProtocol) bool { return p.Name == protocol }); i > 0 {
		said.Protocols[0], said.Protocols[i] = said.Protocols[i], said.Protocols[0] // the chosen one is that which it goes on with
	}
	c, _, err := consumerOf(said, m.client)
	if err != nil {
		return nil, nil, err
	}
	c.Instance, c.RebalanceTimeoutMs = m.instance, int32(m.rebalanceTimeout.Milliseconds())
	has, err := assignedTo(m.assignment, topics)
	return c, has, err
}
