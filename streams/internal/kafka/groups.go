package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// protocolType lets the tools for groups read our members' subscriptions and assignments.
const protocolType = "consumer"

// Groups asks all brokers for the names of their groups.
func (c *Cluster) Groups(ctx context.Context) ([]string, error) {
	answer, err := request[*kmsg.ListGroupsResponse](ctx, c, kmsg.NewPtrListGroupsRequest())
	if err != nil {
		return nil, err
	}
	if err := cluster.Refused(moldau.Code(answer.ErrorCode), "ask for the groups"); err != nil {
		return nil, err
	}
	var names []string
	for _, g := range answer.Groups {
		names = append(names, g.Group)
	}
	return names, nil
}

// Offsets asks for stable offsets: those that no open transaction may change (KIP-447).
func (c *Cluster) Offsets(ctx context.Context, group string, partitions []moldau.TopicPartition) ([]cluster.Offset, error) {
	of := kmsg.NewOffsetFetchRequestGroup()
	byTopic(partitions, itself, func(topic string, all []moldau.TopicPartition) {
		t := kmsg.NewOffsetFetchRequestGroupTopic()
		t.Topic = topic
		for _, p := range all {
			t.Partitions = append(t.Partitions, p.Partition)
		}
		of.Topics = append(of.Topics, t)
	})
	return c.offsets(ctx, group, of, true)
}

// AllOffsets does not wait for transactions that are open.
func (c *Cluster) AllOffsets(ctx context.Context, group string) ([]cluster.Offset, error) {
	return c.offsets(ctx, group, kmsg.NewOffsetFetchRequestGroup(), false)
}

func (c *Cluster) offsets(ctx context.Context, group string, of kmsg.OffsetFetchRequestGroup, stable bool) ([]cluster.Offset, error) {
	r := kmsg.NewPtrOffsetFetchRequest()
	r.RequireStable = stable
	of.Group = group
	r.Groups = append(r.Groups, of)
	answer, err := request[*kmsg.OffsetFetchResponse](ctx, c, r)
	if err != nil {
		return nil, err
	}
	var offsets []cluster.Offset
	for _, g := range answer.Groups {
		if err := cluster.Refused(moldau.Code(g.ErrorCode), "ask for the offsets of group %s", group); err != nil {
			return nil, err
		}
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				if err := cluster.Refused(moldau.Code(p.ErrorCode), "ask for the offset of group %s in %s-%d", group, t.Topic, p.Partition); err != nil {
					return nil, err
				}
				at := cluster.Position{TopicPartition: moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}, Offset: moldau.Offset(p.Offset), Epoch: moldau.LeaderEpoch(p.LeaderEpoch)}
				offsets = append(offsets, cluster.Offset{Position: at, Note: text(p.Metadata)})
			}
		}
	}
	return offsets, nil
}

// Join asks to be a member. A new one without an instance is told its id first, and joins again with it (KIP-394).
func (c *Cluster) Join(ctx context.Context, j cluster.JoinRequest) (cluster.Joined, error) {
	for {
		r := kmsg.NewPtrJoinGroupRequest()
		r.Group, r.MemberID, r.InstanceID, r.ProtocolType = j.Group, j.ID, nullable(j.Instance), protocolType
		r.SessionTimeoutMillis, r.RebalanceTimeoutMillis = saturate.Int32Millis(j.Session), saturate.Int32Millis(j.Rebalance)
		protocol := kmsg.NewJoinGroupRequestProtocol()
		protocol.Name, protocol.Metadata = j.Member.Protocol, subscription(j)
		r.Protocols = append(r.Protocols, protocol)
		answer, err := request[*kmsg.JoinGroupResponse](ctx, c, r)
		if err != nil {
			return cluster.Joined{}, err
		}
		if code := moldau.Code(answer.ErrorCode); code == moldau.MemberIDRequired {
			j.ID = answer.MemberID
			continue
		} else if err := cluster.Refused(code, "join group %s", j.Group); err != nil {
			return cluster.Joined{}, err
		}
		joined := cluster.Joined{Member: j.Member, Leader: answer.LeaderID == answer.MemberID}
		joined.ID, joined.Generation = answer.MemberID, answer.Generation
		if answer.SkipAssignment {
			return joined, nil
		}
		for _, m := range answer.Members {
			s, err := parseSubscription(m)
			if err != nil {
				return joined, err
			}
			joined.Members = append(joined.Members, s)
		}
		return joined, nil
	}
}

// subscription is what the consumers of Kafka write, so that its tools can read it.
func subscription(j cluster.JoinRequest) []byte {
	m := kmsg.NewConsumerMemberMetadata()
	m.Version, m.Topics, m.Generation, m.UserData = 3, j.Topics, j.Generation, j.Outline
	byTopic(j.Owned, itself, func(topic string, all []moldau.TopicPartition) {
		owned := kmsg.NewConsumerMemberMetadataOwnedPartition()
		owned.Topic = topic
		for _, p := range all {
			owned.Partitions = append(owned.Partitions, p.Partition)
		}
		m.OwnedPartitions = append(m.OwnedPartitions, owned)
	})
	return m.AppendTo(nil)
}

func parseSubscription(m kmsg.JoinGroupResponseMember) (cluster.Subscription, error) {
	var read kmsg.ConsumerMemberMetadata
	if err := read.ReadFrom(m.ProtocolMetadata); err != nil {
		return cluster.Subscription{}, fmt.Errorf("read the subscription of member %s: %w", m.MemberID, err)
	}
	s := cluster.Subscription{ID: m.MemberID, Generation: read.Generation}
	for _, t := range read.OwnedPartitions {
		for _, p := range t.Partitions {
			s.Owned = append(s.Owned, moldau.TopicPartition{Topic: t.Topic, Partition: p})
		}
	}
	return s, nil
}

// Sync hands in the leader's assignments, or none, and returns the member's own.
func (c *Cluster) Sync(ctx context.Context, by cluster.Member, assignments map[string][]moldau.TopicPartition) ([]moldau.TopicPartition, error) {
	r := kmsg.NewPtrSyncGroupRequest()
	r.Group, r.Generation, r.MemberID, r.InstanceID = by.Group, by.Generation, by.ID, nullable(by.Instance)
	r.ProtocolType, r.Protocol = nullable(protocolType), nullable(by.Protocol)
	for _, id := range slices.Sorted(maps.Keys(assignments)) {
		a := kmsg.NewSyncGroupRequestGroupAssignment()
		a.MemberID, a.MemberAssignment = id, assignment(assignments[id])
		r.GroupAssignment = append(r.GroupAssignment, a)
	}
	answer, err := request[*kmsg.SyncGroupResponse](ctx, c, r)
	if err == nil {
		err = cluster.Refused(moldau.Code(answer.ErrorCode), "sync with group %s", by.Group)
	}
	if err != nil {
		return nil, err
	}
	return parseAssignment(by.ID, answer.MemberAssignment)
}

// Assigned asks for all members of the group.
func (c *Cluster) Assigned(ctx context.Context, group string) (all []moldau.TopicPartition, err error) {
	r := kmsg.NewPtrDescribeGroupsRequest()
	r.Groups = []string{group}
	answer, err := request[*kmsg.DescribeGroupsResponse](ctx, c, r)
	if err != nil {
		return nil, err
	}
	for _, g := range answer.Groups {
		code := moldau.Code(g.ErrorCode)
		if code == moldau.None && g.State != "Stable" {
			code = moldau.RebalanceInProgress
		}
		if err := cluster.Refused(code, "ask what the members of group %s have", group); err != nil {
			return nil, err
		}
		for _, m := range g.Members {
			own, err := parseAssignment(m.MemberID, m.MemberAssignment)
			if err != nil {
				return nil, err
			}
			all = append(all, own...)
		}
	}
	return all, nil
}

func parseAssignment(member string, b []byte) (all []moldau.TopicPartition, err error) {
	if len(b) == 0 {
		return nil, nil
	}
	var read kmsg.ConsumerMemberAssignment
	if err := read.ReadFrom(b); err != nil {
		return nil, fmt.Errorf("read the assignment of member %s: %w", member, err)
	}
	for _, t := range read.Topics {
		for _, p := range t.Partitions {
			all = append(all, moldau.TopicPartition{Topic: t.Topic, Partition: p})
		}
	}
	return all, nil
}

func assignment(partitions []moldau.TopicPartition) []byte {
	a := kmsg.NewConsumerMemberAssignment()
	byTopic(partitions, itself, func(topic string, all []moldau.TopicPartition) {
		t := kmsg.NewConsumerMemberAssignmentTopic()
		t.Topic = topic
		for _, p := range all {
			t.Partitions = append(t.Partitions, p.Partition)
		}
		a.Topics = append(a.Topics, t)
	})
	return a.AppendTo(nil)
}

// Heartbeat says that the member is there. RebalanceInProgress asks it to join again.
func (c *Cluster) Heartbeat(ctx context.Context, by cluster.Member) error {
	r := kmsg.NewPtrHeartbeatRequest()
	r.Group, r.Generation, r.MemberID, r.InstanceID = by.Group, by.Generation, by.ID, nullable(by.Instance)
	answer, err := request[*kmsg.HeartbeatResponse](ctx, c, r)
	if err != nil {
		return err
	}
	return cluster.Refused(moldau.Code(answer.ErrorCode), "heartbeat to group %s", by.Group)
}

// Leave takes the member out of the group.
func (c *Cluster) Leave(ctx context.Context, by cluster.Member) error {
	r := kmsg.NewPtrLeaveGroupRequest()
	r.Group, r.MemberID = by.Group, by.ID
	m := kmsg.NewLeaveGroupRequestMember()
	m.MemberID, m.InstanceID = by.ID, nullable(by.Instance)
	r.Members = append(r.Members, m)
	answer, err := request[*kmsg.LeaveGroupResponse](ctx, c, r)
	if err != nil {
		return err
	}
	return cluster.Refused(moldau.Code(answer.ErrorCode), "leave group %s", by.Group)
}
