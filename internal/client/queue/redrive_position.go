package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/ident"
)

// RedriveGroup returns the consumer group whose committed offsets in the dead-letter topic say how far
// the dead letters of a queue have been redriven, that is, offered to the queue again. A redrive
// deletes none of them.
func RedriveGroup(queue string) string { return queue + redriveGroupSuffix }

const redriveGroupSuffix = ".moldau-redrive"

// IsRedriveGroup reports whether a group is the RedriveGroup of a queue.
func IsRedriveGroup(name string) bool { return strings.HasSuffix(name, redriveGroupSuffix) }

// OfGroup returns the queue whose share group or RedriveGroup g is, and false for any other group.
func OfGroup(g admin.GroupSummary) (queue string, ok bool) {
	if g.Type == admin.ShareGroupType {
		return g.Name, true
	}
	return strings.CutSuffix(g.Name, redriveGroupSuffix)
}

// redrivePosition is a place in a partition of the dead-letter topic. An offset alone does not name
// one, because a log that has lost records reuses their offsets. The metadata of its commit is therefore
// the topic ID and the epoch, separated by a slash.
type redrivePosition struct {
	offset int64
	epoch  ident.LeaderEpoch // of the record before offset, or NoEpoch
}

func positionAfter(r admin.Record) redrivePosition {
	return redrivePosition{offset: int64(r.Offset) + 1, epoch: r.LeaderEpoch}
}

// redrivePositions returns the offsets below which the current log has been redriven.
func redrivePositions(ctx context.Context, cl *admin.Client, d DeadLetterRanges) (map[int32]int64, error) {
	group := RedriveGroup(d.Queue)
	committed, err := cl.Kadm.FetchOffsets(ctx, group)
	err = cmp.Or(err, committed.Error())
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, admin.GroupError(group, err)
	}
	stored := map[int32]redrivePosition{}
	for partition, c := range committed[d.Topic.Topic] {
		// A position with another topic ID belongs to a deleted topic of the same name.
		topicID, epoch, _ := strings.Cut(c.Metadata, "/")
		if topicID != "" && topicID != d.topicID() { // `moldau group seek` commits no metadata
			continue
		}
		position := redrivePosition{offset: c.At, epoch: ident.NoEpoch}
		if n, err := strconv.ParseInt(epoch, 10, 32); err == nil {
			position.epoch = ident.LeaderEpoch(n)
		}
		stored[partition] = position
	}
	var positions map[int32]int64
	err = cl.RetryUnlessPermanent(ctx, func() (err error) {
		positions, err = survivingOffsets(ctx, cl, d.Topic.Topic, stored)
		return err
	})
	return positions, admin.TranslateFor(err, d.Topic.Topic)
}

// survivingOffsets lowers each position to where the log has been truncated since (KIP-320). If the log
// has lost the whole epoch, that place is unknown, and the result is 0: to repeat is safer than to skip.
func survivingOffsets(
	ctx context.Context, cl *admin.Client, topic string, positions map[int32]redrivePosition,
) (map[int32]int64, error) {
	offsets := map[int32]int64{}
	var req kadm.OffsetForLeaderEpochRequest
	for partition, p := range positions {
		offsets[partition] = p.offset
		if p.epoch != ident.NoEpoch {
			req.Add(topic, partition, int32(p.epoch))
		}
	}
	if len(req) == 0 {
		return offsets, nil
	}
	ends, err := cl.Kadm.OffsetForLeaderEpoch(ctx, req)
	if err != nil {
		return nil, err
	}
	for partition, end := range ends[topic] {
		switch {
		case end.Err != nil:
			return nil, end.Err
		case end.LeaderEpoch == int32(positions[partition].epoch):
			offsets[partition] = min(offsets[partition], end.EndOffset)
		default:
			offsets[partition] = 0
		}
	}
	return offsets, nil
}

func (d DeadLetterRanges) topicID() string { return ident.TopicID(d.Topic.ID).String() }

// positionRetention keeps a position from expiring after offsets.retention.minutes. The records before
// it would count as dead again, and the next redrive would deliver them once more.
const positionRetention = 100 * 365 * 24 * time.Hour

// retainedCommit is an OffsetCommit in the last version that has a retention time.
type retainedCommit struct{ *kmsg.OffsetCommitRequest }

func (retainedCommit) MaxVersion() int16 { return 4 }

// commitRedrivePosition records that the dead letters of a partition are redriven up to a position.
func commitRedrivePosition(
	ctx context.Context, cl *admin.Client, d DeadLetterRanges, partition int32, to redrivePosition,
) error {
	position := kmsg.NewOffsetCommitRequestTopicPartition()
	position.Partition = partition
	position.Offset = to.offset
	position.Metadata = new(fmt.Sprintf("%s/%d", d.topicID(), to.epoch))
	topic := kmsg.NewOffsetCommitRequestTopic()
	topic.Topic = d.Topic.Topic
	topic.Partitions = append(topic.Partitions, position)
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = RedriveGroup(d.Queue)
	req.RetentionTimeMillis = positionRetention.Milliseconds()
	req.Topics = append(req.Topics, topic)
	err := cl.RetryUnlessPermanent(ctx, func() error {
		coordinator := cl.Kadm.FindGroupCoordinators(ctx, req.Group)[req.Group]
		if coordinator.Err != nil {
			return coordinator.Err
		}
		resp, err := cl.Kafka.Broker(int(coordinator.NodeID)).Request(ctx, retainedCommit{req})
		if err != nil {
			return err
		}
		for _, t := range resp.(*kmsg.OffsetCommitResponse).Topics {
			for _, p := range t.Partitions {
				err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
			}
		}
		return err
	})
	if err != nil {
		return admin.GroupError(req.Group, admin.TranslateFor(err, topic.Topic))
	}
	return nil
}

// skipDeadLetters moves the position to the end of the ranges, so that their dead letters count as
// redriven. A dead letter names only its group, so this is what keeps those of a deleted queue from
// a later queue of the same name.
func skipDeadLetters(ctx context.Context, cl *admin.Client, d DeadLetterRanges) error {
	for partition, r := range d.Offsets {
		if r.Start >= r.End {
			continue
		}
		end := redrivePosition{offset: r.End, epoch: ident.NoEpoch}
		// The last record is read for its leader epoch. The decoder lastHeaders skips its key and
		// value, so it can have any size.
		last := admin.OffsetRange{Start: r.End - 1, End: r.End}
		err := cl.ReadRange(ctx, d.Topic.Topic, partition, &last, lastHeaders, func(found admin.Record) bool {
			end = positionAfter(found)
			return true
		})
		if err != nil {
			return err
		}
		if err := commitRedrivePosition(ctx, cl, d, partition, end); err != nil {
			return err
		}
	}
	return nil
}
