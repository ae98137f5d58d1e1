package admin

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/proto/partitioning"
)

// The limits of DetectPartitioner, for which a user waits.
const (
	sampleTimeout       = 3 * time.Second
	samplePartitionsMax = 16
	sampleOffsets       = 100 // at the end of each partition
	sampleKeysEnough    = 100
)

// DetectPartitioner returns the hash that the latest keys of a topic fit, so that a new record can join the
// earlier ones of its key. It returns Murmur2 if the keys are not conclusive or cannot be read.
func (cl *Client) DetectPartitioner(ctx context.Context, topic string) partitioning.Hash {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	details, err := cl.Kadm.ListTopicsWithInternal(kadm.WithAuthorizedOps(ctx), topic)
	partitions := int32(len(details[topic].Partitions))
	// A denied Fetch would appear in the broker's audit log.
	mayRead := slices.Contains(details[topic].AuthorizedOperations, kadm.OpRead)
	if err != nil || partitions < 2 || !mayRead {
		return partitioning.Murmur2
	}
	sample := partitioning.NewSample(partitions)
	for _, q := range cl.planSample(ctx, details, topic) {
		end := q.offset + sampleOffsets
		// A partition that fails only makes the sample smaller.
		_, _ = cl.visitRecords(ctx, q, func(r Record) bool {
			sample.Add(r.Key, r.Partition)
			return int64(r.Offset) < end
		})
		if sample.Len() >= sampleKeysEnough {
			break
		}
	}
	hash, _ := sample.Best()
	return hash
}

// planSample returns requests for the last records of some partitions that are not empty.
func (cl *Client) planSample(ctx context.Context, details kadm.TopicDetails, topic string) (queries []fetchQuery) {
	starts := cl.leaderOffsets(ctx, details, TimestampEarliest)[topic]
	ends := cl.leaderOffsets(ctx, details, TimestampLatest)[topic]
	for p := range int32(len(details[topic].Partitions)) {
		if starts[p] < ends[p] && len(queries) < samplePartitionsMax {
			queries = append(queries, fetchQuery{
				topic:     topic,
				partition: p,
				offset:    max(starts[p], ends[p]-sampleOffsets),
				isolation: ReadUncommitted,
				bytesMax:  fetchBytesMax,
				metadata:  details,
			})
		}
	}
	return queries
}
