package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/humanize"
)

// ShareGroupType is the type of a share group (KIP-932) in a GroupDescription or GroupSummary.
const ShareGroupType = "share"

// IsShareGroup reports whether a share group of that name is known to exist.
func (cl *Client) IsShareGroup(ctx context.Context, name string) bool {
	_, err := cl.describeShareMembers(ctx, name)
	return err == nil
}

// describeShareMembers returns a share group's description with the assigned partitions, but
// without their offsets. The error is kerr.GroupIDNotFound if the brokers have no such group, or do
// not serve share groups.
func (cl *Client) describeShareMembers(ctx context.Context, name string) (GroupDescription, error) {
	shard := cl.Kafka.RequestSharded(ctx, &kmsg.ShareGroupDescribeRequest{GroupIDs: []string{name}})[0]
	if shard.Err != nil && cl.LacksRequest(ctx, kmsg.ShareGroupDescribe) {
		return GroupDescription{}, kerr.GroupIDNotFound
	}
	if shard.Err != nil {
		return GroupDescription{}, shard.Err
	}
	groups := shard.Resp.(*kmsg.ShareGroupDescribeResponse).Groups
	if len(groups) == 0 || groups[0].ErrorCode == kerr.UnsupportedVersion.Code {
		return GroupDescription{}, kerr.GroupIDNotFound
	}
	d := groups[0]
	if err := kerr.ErrorForCode(d.ErrorCode); err != nil {
		return GroupDescription{}, err
	}
	g := GroupDescription{
		Name:         name,
		State:        d.GroupState,
		Type:         ShareGroupType,
		ProtocolType: ShareGroupType,
		Protocol:     d.Assignor,
		Coordinator:  shard.Meta.NodeID,
		Members:      []GroupMember{},
		Partitions:   []GroupPartition{},
	}
	for _, m := range d.Members {
		member := GroupMember{ID: m.MemberID, ClientID: m.ClientID, Host: m.ClientHost}
		g.subscribed = append(g.subscribed, m.SubscribedTopicNames...)
		for _, t := range m.Assignment.TopicPartitions {
			for _, index := range t.Partitions {
				p := g.partitionOrNew(t.Topic, index)
				p.Members = append(p.Members, m.MemberID)
				member.Partitions++
			}
		}
		g.Members = append(g.Members, member)
	}
	return g, nil
}

// LacksRequest reports whether a broker is known to run a release without the request.
func (cl *Client) LacksRequest(ctx context.Context, key kmsg.Key) bool {
	brokers, _ := cl.Kadm.ApiVersions(ctx) // after an error, nothing is known
	for _, b := range brokers {
		if b.Err != nil {
			continue
		}
		if _, ok := b.KeyMaxVersion(key.Int16()); !ok {
			return true
		}
	}
	return false
}

func (cl *Client) fetchShareProgress(ctx context.Context, name string) (Progress, error) {
	groups, err := cl.Kadm.DescribeShareGroupOffsets(ctx, name)
	if err := cmp.Or(err, groups[name].Err); err != nil {
		return Progress{}, GroupError(name, err)
	}
	return newShareProgress(name, groups[name].Offsets)
}

func newShareProgress(name string, offsets kadm.ShareOffsets) (Progress, error) {
	progress := Progress{Next: Offsets{}, Unfinished: Offsets{}}
	for _, p := range offsets.Sorted() {
		if p.Err != nil {
			return Progress{}, GroupError(name, TranslateFor(p.Err, p.Topic))
		}
		if p.StartOffset >= 0 {
			progress.Next.Set(p.Topic, p.Partition, p.StartOffset)
		}
		if p.Lag >= 0 {
			progress.Unfinished.Set(p.Topic, p.Partition, p.Lag)
		}
	}
	return progress, nil
}

// alterShareOffsets sets the start offsets of a share group that has no members.
func (cl *Client) alterShareOffsets(ctx context.Context, name string, starts Offsets) error {
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	results, err := cl.Kadm.AlterShareGroupOffsets(limited, name, starts.ToCommitOffsets())
	if err != nil {
		return GroupError(name, err)
	}
	var errs []error
	for _, p := range starts.ToSortedList(name) {
		if err := results[p.Topic][p.Partition]; err != nil {
			place := fmt.Sprintf("partition %d", p.Partition)
			errs = append(errs, GroupError(name, TranslateError(err, p.Topic, place)))
		}
	}
	return errors.Join(errs...)
}

// deleteShareOffsets deletes the start offsets and the delivery state that a share group without
// members has for the given topics. It returns the deleted start offsets, also with an error about
// other topics.
func (cl *Client) deleteShareOffsets(ctx context.Context, name string, topics []string) ([]GroupOffset, error) {
	progress, err := cl.fetchShareProgress(ctx, name)
	if err != nil {
		return nil, err
	}
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	results, err := cl.Kadm.DeleteShareGroupOffsets(limited, name, topics...)
	if err != nil {
		return nil, GroupError(name, err)
	}
	deleted := Offsets{}
	var errs []error
	for _, topic := range slices.Sorted(maps.Keys(results)) {
		err := results[topic]
		switch {
		case err == nil:
			deleted[topic] = progress.Next[topic]
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			errs = append(errs, noOffsetsForTopic(name, topic))
		default:
			errs = append(errs, GroupError(name, TranslateFor(err, topic)))
		}
	}
	return deleted.ToSortedList(name), errors.Join(errs...)
}

// noOffsetsForTopic returns the error for deleting offsets that a group does not have.
func noOffsetsForTopic(group, topic string) error {
	return &Error{
		Message: fmt.Sprintf("group %s has no offsets for topic %s", group, topic),
		Hint:    "list its offsets with: moldau group offsets " + humanize.ShellWord(group),
	}
}
