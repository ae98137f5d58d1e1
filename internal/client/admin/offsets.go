package admin

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Offsets maps topic and partition to an offset.
type Offsets map[string]map[int32]int64

// Set stores the offset of a partition.
func (o Offsets) Set(topic string, partition int32, offset int64) {
	if o[topic] == nil {
		o[topic] = make(map[int32]int64)
	}
	o[topic][partition] = offset
}

// Lookup returns the offset of a partition, or nil if there is none.
func (o Offsets) Lookup(topic string, partition int32) *int64 {
	if offset, ok := o[topic][partition]; ok {
		return &offset
	}
	return nil
}

// Special timestamps in a ListOffsets request.
const (
	TimestampLatest   = -1
	TimestampEarliest = -2
	// TimestampEarliestLocal asks for the local log start offset (KIP-405).
	TimestampEarliestLocal = -4
	// TimestampRecordsEnd asks for LogOffsets.RecordsEnd. It is sent as TimestampLatest with wire.RecordsEndTag, which
	// other brokers ignore.
	TimestampRecordsEnd = math.MinInt64
)

// Isolation levels of ListOffsets and Fetch.
const (
	ReadUncommitted int8 = 0
	ReadCommitted   int8 = 1
)

// ListOffsets returns, for each partition, the first offset whose timestamp is at least timestamp,
// given in Unix milliseconds or as TimestampLatest or TimestampEarliest. Partitions without such an
// offset are omitted.
func (cl *Client) ListOffsets(
	ctx context.Context, partitions map[string][]int32, timestamp int64, isolation int8,
) (Offsets, error) {
	req := newListOffsetsRequest(partitions, timestamp, isolation)
	found := make(Offsets)
	if len(req.Topics) == 0 {
		return found, nil
	}
	var errs []error
	for _, shard := range cl.requestOffsets(ctx, req) {
		if shard.Err != nil {
			errs = append(errs, TranslateFor(shard.Err, firstTopic(shard.Req)))
			continue
		}
		for _, t := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					errs = append(errs, TranslateError(err, t.Topic, fmt.Sprintf("partition %d", p.Partition)))
				} else if p.Offset >= 0 {
					found.Set(t.Topic, p.Partition, p.Offset)
				}
			}
		}
	}
	return found, errors.Join(errs...)
}

func newListOffsetsRequest(partitions map[string][]int32, timestamp int64, isolation int8) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	for topic, numbers := range partitions {
		t := kmsg.NewListOffsetsRequestTopic()
		t.Topic = topic
		for _, n := range numbers {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = n, timestamp
			if timestamp == TimestampRecordsEnd {
				p.Timestamp = TimestampLatest
				p.UnknownTags.Set(wire.RecordsEndTag, []byte{1})
			}
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
	}
	return req
}

// electionRetriesMax limits the retries while a new leader does not know its high watermark yet.
const electionRetriesMax = 40

// requestOffsets sends req to the leaders, and repeats it while one of them responds with
// OFFSET_NOT_AVAILABLE (KIP-207). The Kafka client does not retry that error.
func (cl *Client) requestOffsets(ctx context.Context, req *kmsg.ListOffsetsRequest) []kgo.ResponseShard {
	for retries := 0; ; retries++ {
		shards := cl.Kafka.RequestSharded(ctx, req)
		if retries == electionRetriesMax || !slices.ContainsFunc(shards, offsetNotAvailable) {
			return shards
		}
		if env.Sleep(ctx, env.RealClock{}, RetryBackoff) != nil {
			return shards
		}
	}
}

func offsetNotAvailable(shard kgo.ResponseShard) bool {
	if shard.Err != nil {
		return false
	}
	for _, t := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode == kerr.OffsetNotAvailable.Code {
				return true
			}
		}
	}
	return false
}

func firstTopic(req kmsg.Request) string {
	if r, ok := req.(*kmsg.ListOffsetsRequest); ok && len(r.Topics) > 0 {
		return r.Topics[0].Topic
	}
	return ""
}

// OffsetBounds holds each partition's log start offset and its exclusive end offset at the
// requested isolation level.
type OffsetBounds struct{ Start, End Offsets }

// FetchOffsetBounds returns the start and end offsets of the partitions.
func (cl *Client) FetchOffsetBounds(
	ctx context.Context, partitions map[string][]int32, isolation int8,
) (OffsetBounds, error) {
	start, err := cl.ListOffsets(ctx, partitions, TimestampEarliest, isolation)
	if err != nil {
		return OffsetBounds{}, err
	}
	end, err := cl.ListOffsets(ctx, partitions, TimestampLatest, isolation)
	return OffsetBounds{start, end}, err
}

// CheckInRange returns an error with the given hint if an offset in o is outside the bounds.
func (b OffsetBounds) CheckInRange(o Offsets, hint string) error {
	for topic, partitions := range o {
		for p, offset := range partitions {
			if start, end := b.Start[topic][p], b.End[topic][p]; offset < start || offset > end {
				valid := fmt.Sprintf("valid range: %d to %d", start, end)
				if start == end {
					valid = fmt.Sprintf("the partition is empty, and its next offset is %d", end)
				}
				return &Error{
					Message: fmt.Sprintf("offset %d is out of range for partition %d of %s (%s)",
						offset, p, topic, valid),
					Hint: hint,
				}
			}
		}
	}
	return nil
}

// PartitionsAtEnd returns the partitions whose offset in o equals their end offset.
func (b OffsetBounds) PartitionsAtEnd(o Offsets) map[string][]int32 {
	list := make(map[string][]int32)
	for topic, partitions := range o {
		for p, offset := range partitions {
			if offset == b.End[topic][p] {
				list[topic] = append(list[topic], p)
			}
		}
	}
	return list
}

// ToConsumeOffsets converts o to the type that kgo accepts as start offsets.
func (o Offsets) ToConsumeOffsets() map[string]map[int32]kgo.Offset {
	out := make(map[string]map[int32]kgo.Offset, len(o))
	for topic, partitions := range o {
		out[topic] = make(map[int32]kgo.Offset, len(partitions))
		for p, offset := range partitions {
			out[topic][p] = kgo.NewOffset().At(offset)
		}
	}
	return out
}
