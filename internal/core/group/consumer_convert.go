package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// A group can change protocol while in use (G-29). The first member that joins with the consumer
// protocol upgrades a classic group; the existing members keep using the classic protocol. When the
// last member with the consumer protocol leaves, the group is downgraded again.

// upgradeFromClassic converts a non-empty classic group into a consumer group, or rejects the
// request if that is not possible.
func (op *consumerOp) upgradeFromClassic() *rejection {
	classic := &op.classicGroup
	members := classic.members
	switch {
	case !op.cfg.Consumers.Upgrade:
		return rejectf(errcode.GroupIDNotFound,
			"cannot upgrade classic group %s: it has members and group.consumer.migration.policy disables upgrades",
			op.id)
	case classic.protocolType != consumerProtocolType:
		return rejectf(errcode.GroupIDNotFound,
			"cannot upgrade classic group %s: its protocol type is %q, not consumer", op.id, classic.protocolType)
	case len(members) > op.cfg.Consumers.MembersMax:
		return rejectf(errcode.GroupIDNotFound,
			"cannot upgrade classic group %s: it has %d members and the limit for a consumer group is %d",
			op.id, len(members), op.cfg.Consumers.MembersMax)
	}
	// A rejection below discards the records. Deadlines that were set for them expire without
	// effect.
	op.out.IsLarge = true
	op.writeClassicTombstone() // classic stays unchanged until the records are replayed
	for _, m := range members {
		info, assigned, err := m.toConsumerMember(classic.protocol, op.cluster)
		if err != nil {
			return rejectf(errcode.GroupIDNotFound, "cannot upgrade classic group %s: member %s: %v", op.id, m.id, err)
		}
		info.JoinedMs = m.joinedMs
		op.write(staterecord.ConsumerMemberKind, m.id, info)
		op.write(staterecord.TargetAssignmentKind, m.id, targetRecordOf(assigned))
		current := &staterecord.CurrentAssignment{Epoch: classic.generation, Previous: classic.generation}
		for _, t := range targetRecordOf(assigned).Topics {
			since := slices.Repeat([]int32{classic.generation}, len(t.Partitions))
			current.Assigned = append(current.Assigned, staterecord.OwnedPartitions{
				Topic:            t.Topic,
				Partitions:       t.Partitions,
				AssignmentEpochs: since,
			})
		}
		op.write(staterecord.CurrentAssignmentKind, m.id, current)
		op.deadlines.update(m.id, func(d *memberDeadlines) { d.session = op.now.Add(m.sessionTimeout) })
	}
	for _, m := range members {
		// This needs the owners of all partitions, so it follows the conversion of all members.
		// op.working is the group with the records written so far.
		op.awaitRevocation(op.working.members[m.id])
	}
	// These two records belong to the whole group, so they name no member.
	op.write(staterecord.TargetEpochKind, "", &staterecord.TargetEpoch{Epoch: classic.generation})
	op.write(staterecord.ConsumerGroupKind, "", &staterecord.ConsumerGroup{Epoch: classic.generation})
	return nil
}

// awaitRevocation marks as pending revocation the partitions that a classic member owned at its
// last join and that are now unassigned. This prevents two owners (INV-G1) in the following race:
//  1. A cooperative leader revokes a partition from A by assigning it to no member (KIP-429).
//  2. A keeps consuming until it receives the assignment, and acknowledges it by rejoining.
//  3. Before A rejoins, B upgrades the group. B must not get the partition yet.
func (op *consumerOp) awaitRevocation(m *consumer) {
	_, owned, _ := decodeClassicMember(m.Classic, Client{}) // already decoded successfully by the caller
	revoking := partitionEpochs{}
	for _, t := range owned {
		topic := op.cluster.Topic(t.Topic)
		for _, p := range t.Partitions {
			exists := topic != nil && p >= 0 && int(p) < len(topic.Partitions)
			if exists && op.working.owners[topic.ID][p] == "" {
				revoking.put(topic.ID, p, m.epoch)
			}
		}
	}
	if len(revoking) > 0 {
		op.write(staterecord.CurrentAssignmentKind, m.id, &staterecord.CurrentAssignment{
			Epoch:    m.epoch,
			Previous: m.previousEpoch,
			State:    staterecord.MemberRevoking,
			Assigned: m.assigned.toRecord(),
			Revoking: revoking.toRecord(),
		})
	}
}

// dismissClassicRequests tells the members that are blocked in JoinGroup or SyncGroup to rejoin, so
// that they find the group's new type. It also forgets the pending member IDs. This cannot be
// undone, so the request that replaces the classic group must be past its last check.
func (op *groupOp) dismissClassicRequests() {
	classic := op.classicOp()
	for _, m := range classic.members {
		classic.respondToJoin(m, &kmsg.JoinGroupResponse{
			ErrorCode:  int16(errcode.RebalanceInProgress),
			MemberID:   m.id,
			Generation: -1,
		})
		classic.failSync(m, errcode.RebalanceInProgress)
	}
	classic.pendingMembers = nil
}

// writeClassicTombstone deletes the classic group, unless it has nothing but pending member IDs.
func (op *groupOp) writeClassicTombstone() {
	classic := &op.classicGroup
	isRebalancing := classic.state == Preparing // the initial delay can outlast the last member
	if classic.persisted || len(classic.members) > 0 || isRebalancing {
		op.appendRecord(&GroupMetadataRecord{ID: op.id})
	}
}

// shouldDowngrade reports whether all remaining members are classic and a downgrade is allowed and
// possible.
func (op *consumerOp) shouldDowngrade() bool {
	n := len(op.working.members)
	allClassic := n > 0 && op.working.countMembers((*consumer).isClassic) == n
	isAllowed := op.cfg.Consumers.Downgrade && n <= op.cfg.MembersMax
	// Classic assignments name their topics, and the names are unknown just after a load.
	return allClassic && isAllowed && op.hasMetadata()
}

// downgradeToClassic converts the group into a classic group without a leader. The missing leader
// triggers an immediate rebalance. op.working is the group with the changes of this request so far.
func (op *consumerOp) downgradeToClassic() {
	members := op.working.sortedMembers()
	protocol := op.working.commonProtocol()
	v := kmsg.NewGroupMetadataValue()
	v.Version = groupValueVersion
	v.ProtocolType = consumerProtocolType
	v.Generation = op.working.epoch
	v.Protocol = &protocol
	v.CurrentStateTimestamp = op.now.UnixMilli()
	for _, m := range members {
		stored := kmsg.NewGroupMetadataValueMember()
		stored.MemberID = m.id
		stored.InstanceID = m.Instance
		stored.ClientID = m.ClientID
		stored.ClientHost = m.ClientHost
		stored.RebalanceTimeoutMillis = m.RebalanceTimeoutMs
		stored.SessionTimeoutMillis = m.Classic.SessionTimeoutMs
		for _, p := range m.Classic.Protocols {
			if p.Name == protocol {
				stored.Subscription = p.Metadata
			}
		}
		stored.Assignment = encodeClassicAssignment(m, op.cluster)
		v.Members = append(v.Members, stored)
	}
	op.out.IsLarge = true
	op.deleteGroup()
	op.appendRecord(&GroupMetadataRecord{ID: op.id, Value: &v})
}

// commonProtocol returns the first protocol of the first classic member that all classic members
// support. consumerOp.join ensures that one exists.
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

// supportsProtocol reports whether all classic members support the protocol.
func (c *consumerGroup) supportsProtocol(protocol string) bool {
	return c.countMembers(func(m *consumer) bool {
		return m.isClassic() && !slices.ContainsFunc(m.Classic.Protocols, func(p staterecord.ClassicProtocol) bool {
			return p.Name == protocol
		})
	}) == 0
}

// isLeaderless reports whether the group is stable but has no leader, as after downgradeToClassic.
// Its members must rejoin.
func (c *classicGroup) isLeaderless() bool {
	return c.state == Stable && c.leader == "" && len(c.members) > 0
}

// rebalanceAfterDowngrade picks a leader for a leaderless group and starts a rebalance.
func (op classicOp) rebalanceAfterDowngrade() {
	for _, m := range op.members {
		m.renewSession(op.now)
	}
	op.leader = op.members[0].id
	op.recordTrigger(CauseProtocol, op.members[0], nil /* reason */) // for the history of rebalances
	op.startOrAdvanceRebalance()
}

// toConsumerMember converts a classic member's metadata and assignment to their consumer group
// form.
func (m *member) toConsumerMember(
	protocol string, topics *metadata.Image,
) (*staterecord.ConsumerMember, assignor.Assignment, error) {
	classic := &staterecord.ClassicMember{SessionTimeoutMs: int32(m.sessionTimeout.Milliseconds())}
	for _, p := range m.protocols {
		classic.Protocols = append(classic.Protocols, staterecord.ClassicProtocol{Name: p.name, Metadata: p.metadata})
	}
	i := slices.IndexFunc(classic.Protocols, func(p staterecord.ClassicProtocol) bool { return p.Name == protocol })
	if i > 0 {
		// A consumer group reads the subscription of a classic member from its first protocol, and
		// expects that protocol in its SyncGroup. So the group's selected protocol must come first.
		classic.Protocols[0], classic.Protocols[i] = classic.Protocols[i], classic.Protocols[0]
	}
	c, _, err := decodeClassicMember(classic, m.client)
	if err != nil {
		return nil, nil, err
	}
	c.Instance = m.instance
	c.RebalanceTimeoutMs = int32(m.rebalanceTimeout.Milliseconds())
	assigned, err := decodeClassicAssignment(m.assignment, topics)
	return c, assigned, err
}
