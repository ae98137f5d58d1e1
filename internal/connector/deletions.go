package connector

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Unread is the part of a partition that the reader of a table has yet to apply.
type Unread struct {
	Topic      string
	Partition  int32
	Start, End int64 // End is exclusive, and a committed offset
	// Since is when the reader began to load the table, or a later time at which it was up to date.
	Since time.Time
	// IsOverdue reports that it has been behind for longer than delete.retention.ms.
	IsOverdue bool
}

// HasMissedDeletion reports whether compaction has removed a tombstone that a reader needs. If the broker does
// not know, any gap counts for an overdue reader.
func (r *Runner) HasMissedDeletion(ctx context.Context, client *kgo.Client, u Unread) (bool, error) {
	if u.Start >= u.End {
		return false, nil
	}
	removed, err := removedTombstones(ctx, client, u.Topic, u.Partition)
	if err != nil {
		return false, fmt.Errorf("ask for the removed tombstones of %s-%d: %w", u.Topic, u.Partition, err)
	}
	verdict := removed.Check(moldau.Offset(u.Start), u.Since)
	if verdict != tombstone.Uncertain || !u.IsOverdue {
		return verdict == tombstone.Missed, nil
	}
	isComplete, err := r.hasEveryOffset(ctx, u.Topic, u.Partition, u.Start, min(u.End, int64(removed.KnownFrom)))
	if err != nil {
		return false, fmt.Errorf("examine the gaps in the offsets of %s-%d: %w", u.Topic, u.Partition, err)
	}
	return !isComplete, nil
}

func removedTombstones(ctx context.Context, client *kgo.Client, topic string, index int32) (tombstone.Removed, error) {
	const earliest = -2
	partition := kmsg.NewListOffsetsRequestTopicPartition()
	partition.Partition = index
	partition.Timestamp = earliest
	wire.AskForTombstones(&partition)
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{partition}},
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return tombstone.Removed{}, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return tombstone.Removed{}, kerr.UnknownTopicOrPartition
	}
	answer := &resp.Topics[0].Partitions[0]
	return wire.RemovedTombstones(answer), kerr.ErrorForCode(answer.ErrorCode)
}
