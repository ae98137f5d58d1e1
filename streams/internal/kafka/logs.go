package kafka

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// produceTimeout is the time that a produce request may wait for replication.
const produceTimeout = 30 * time.Second

// Isolation levels. Fetches always use readCommitted.
const (
	readUncommitted = 0
	readCommitted   = 1
)

// Fetch fetches from all leaders concurrently. If only some of them fail, their partitions are
// omitted and the error is dropped.
func (c *Cluster) Fetch(ctx context.Context, from []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	var mu sync.Mutex
	var all []cluster.Fetched
	err := fanOut(ctx, c, from, positionPartition, func(to route, led []cluster.Position) error {
		got, err := c.fetch(ctx, to, led, wait)
		mu.Lock()
		defer mu.Unlock()
		all = append(all, got...)
		return err
	})
	if len(all) > 0 {
		return all, nil
	}
	return nil, err
}

func (c *Cluster) fetch(
	ctx context.Context, to route, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	r := kmsg.NewPtrFetchRequest()
	r.MaxWaitMillis = int32(wait.Milliseconds())
	r.MinBytes = 1
	r.MaxBytes = fetchBytesMax
	r.IsolationLevel = readCommitted
	r.SessionEpoch = -1 // no fetch session, because the set of partitions keeps changing
	names := make(map[ident.TopicID]string)
	byTopic(from, positionPartition, func(topic string, all []cluster.Position) {
		t := kmsg.NewFetchRequestTopic()
		c.mu.Lock()
		t.Topic, t.TopicID = topic, c.mu.ids[topic]
		c.mu.Unlock()
		names[t.TopicID] = topic
		partitionMaxBytes := c.partitionFetchBytes(topic, len(from))
		for _, at := range all {
			p := kmsg.NewFetchRequestTopicPartition()
			p.Partition = at.Partition
			p.FetchOffset = int64(at.Offset)
			p.LastFetchedEpoch = int32(at.Epoch)
			p.PartitionMaxBytes = partitionMaxBytes
			t.Partitions = append(t.Partitions, p)
		}
		r.Topics = append(r.Topics, t)
	})
	client := c.client
	if wait > 0 {
		client = c.pollClient // a long poll would block other requests on a shared connection
	}
	resp, err := requestBroker[*kmsg.FetchResponse](ctx, client, to, r)
	if err != nil {
		if ctx.Err() == nil && client == c.pollClient {
			client.ForceMetadataRefresh() // the broker may have a new address
		}
		return nil, err
	}
	if err := cluster.ErrorFor(errcode.Code(resp.ErrorCode), "fetch from broker %d", to.broker); err != nil {
		return nil, err
	}
	var all []cluster.Fetched
	for _, t := range resp.Topics {
		// From version 13 on, the response has topic IDs instead of names.
		if t.TopicID != (ident.TopicID{}) {
			t.Topic = names[t.TopicID]
		}
		c.noteBatchSizes(t)
		for _, p := range t.Partitions {
			f := cluster.Fetched{
				TopicPartition: moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition},
				ID:             t.TopicID,
				Code:           errcode.Code(p.ErrorCode),
				Records:        p.RecordBatches,
				LastStable:     moldau.Offset(p.LastStableOffset),
			}
			if d := p.DivergingEpoch; d.EndOffset >= 0 {
				f.Diverged = &cluster.Position{
					TopicPartition: f.TopicPartition,
					Offset:         moldau.Offset(d.EndOffset),
					Epoch:          ident.LeaderEpoch(d.Epoch),
				}
			}
			for _, a := range p.AbortedTransactions {
				f.Aborted = append(f.Aborted, cluster.Aborted{
					Producer: ident.ProducerID(a.ProducerID),
					First:    moldau.Offset(a.FirstOffset),
				})
			}
			c.checkLeader(f.TopicPartition, f.Code) // forgets the cached leader if the code calls for it
			all = append(all, f)
		}
	}
	return all, nil
}

// Produce sends each leader its batches.
func (c *Cluster) Produce(
	ctx context.Context, transactionalID string, batches []cluster.Batch,
) ([]cluster.Appended, error) {
	partitionOf := func(b cluster.Batch) moldau.TopicPartition { return b.TopicPartition }
	index := make(map[moldau.TopicPartition]int, len(batches))
	appended := make([]cluster.Appended, len(batches))
	for i, b := range batches {
		index[b.TopicPartition] = i
		appended[i].Code = errcode.LeaderNotAvailable // kept for partitions that get no response
	}
	err := fanOut(ctx, c, batches, partitionOf, func(to route, led []cluster.Batch) error {
		r := kmsg.NewPtrProduceRequest()
		r.TransactionID = nullable(transactionalID)
		r.Acks = -1 // all in-sync replicas
		r.TimeoutMillis = int32(produceTimeout.Milliseconds())
		byTopic(led, partitionOf, func(topic string, all []cluster.Batch) {
			t := kmsg.NewProduceRequestTopic()
			t.Topic = topic
			for _, b := range all {
				p := kmsg.NewProduceRequestTopicPartition()
				p.Partition, p.Records = b.Partition, b.Records
				t.Partitions = append(t.Partitions, p)
			}
			r.Topics = append(r.Topics, t)
		})
		resp, err := requestBroker[*kmsg.ProduceResponse](ctx, c.client, to, r)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				at := moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}
				code := errcode.Code(p.ErrorCode)
				c.checkLeader(at, code)
				result := cluster.Appended{Code: code, Base: moldau.Offset(p.BaseOffset)}
				for _, r := range p.ErrorRecords {
					result.RecordErrors = append(result.RecordErrors, cluster.RecordError{
						Index:   r.RelativeOffset,
						Message: stringOrEmpty(r.ErrorMessage),
					})
				}
				// The response has only the requested partitions. It names their topics, because
				// the client does not use versions above 12, which have topic IDs instead.
				appended[index[at]] = result
			}
		}
		return nil
	})
	return appended, err
}

// offsetKind is an offset of a partition that ListOffsets can return.
type offsetKind int

const (
	logStart offsetKind = iota
	lastStable
	highWatermark
	logEnd
)

// Special ListOffsets timestamps.
const (
	latest   = -1
	earliest = -2
)

// Special replica IDs. For debuggingReplica, the latest offset is the log end offset.
const (
	consumerReplica  = -1
	debuggingReplica = -2
)

// Bounds sends three ListOffsets requests in sequence, so the offsets are not an atomic snapshot.
func (c *Cluster) Bounds(ctx context.Context, partitions []moldau.TopicPartition) ([]cluster.Bounds, error) {
	starts, err := c.listOffsets(ctx, partitions, logStart)
	if err != nil {
		return nil, err
	}
	highs, err := c.listOffsets(ctx, partitions, highWatermark)
	if err != nil {
		return nil, err
	}
	ends, err := c.listOffsets(ctx, partitions, lastStable)
	if err != nil {
		return nil, err
	}
	bounds := make([]cluster.Bounds, len(partitions))
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, p := range partitions {
		bounds[i] = cluster.Bounds{
			TopicPartition: p,
			ID:             c.mu.ids[p.Topic],
			LogStart:       starts[p].offset,
			LastStable:     ends[p].offset,
			HighWatermark:  highs[p].offset,
			LeaderEpoch:    highs[p].epoch,
		}
	}
	return bounds, nil
}

// UpdateBounds lists the high watermarks, and then only the offsets that may have changed with them.
func (c *Cluster) UpdateBounds(ctx context.Context, known []cluster.Bounds) ([]cluster.Bounds, error) {
	partitions := cluster.PartitionsOf(known)
	highs, err := c.listOffsets(ctx, partitions, highWatermark)
	if err != nil {
		return nil, err
	}
	bounds := slices.Clone(known)
	isStable := true
	for i, b := range known {
		high := highs[b.TopicPartition]
		if high.offset < b.HighWatermark || high.epoch != b.LeaderEpoch || c.topicID(b.Topic) != b.ID {
			return c.Bounds(ctx, partitions) // it may be another log
		}
		bounds[i].HighWatermark = high.offset
		isStable = isStable && b.LastStable == high.offset
	}
	if isStable { // nothing was appended, and no transaction is open
		return bounds, nil
	}
	// List the last stable offsets of all partitions, including those that seemed unchanged. They
	// must be listed after all the high watermarks. Suppose that a committed record A was appended
	// before a record B of any partition, and B is below its high watermark. A is then below its
	// last stable offset, unless an open transaction precedes it.
	ends, err := c.listOffsets(ctx, partitions, lastStable)
	if err != nil {
		return nil, err
	}
	for i, p := range partitions {
		bounds[i].LastStable = ends[p].offset
	}
	return bounds, nil
}

// LogStarts sends one ListOffsets request to each leader.
func (c *Cluster) LogStarts(
	ctx context.Context, partitions []moldau.TopicPartition,
) (map[moldau.TopicPartition]moldau.Offset, error) {
	listed, err := c.listOffsets(ctx, partitions, logStart)
	starts := make(map[moldau.TopicPartition]moldau.Offset, len(listed))
	for p, start := range listed {
		starts[p] = start.offset
	}
	return starts, err
}

// RemovedTombstones sends a ListOffsets request to the leader.
func (c *Cluster) RemovedTombstones(ctx context.Context, p moldau.TopicPartition) (tombstone.Removed, error) {
	listed, err := c.listOffsets(ctx, []moldau.TopicPartition{p}, logStart)
	if answer, ok := listed[p]; ok {
		return answer.tombstones, nil
	}
	return tombstone.Unknown(), err
}

// topicID returns the ID of a topic according to the last metadata.
func (c *Cluster) topicID(topic string) ident.TopicID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.ids[topic]
}

// listedOffset is the ListOffsets result for a partition. The latest offset has the leader's own
// epoch.
type listedOffset struct {
	offset     moldau.Offset
	epoch      ident.LeaderEpoch
	tombstones tombstone.Removed // only with the log start offset
}

func (c *Cluster) listOffsets(
	ctx context.Context, partitions []moldau.TopicPartition, kind offsetKind,
) (map[moldau.TopicPartition]listedOffset, error) {
	var mu sync.Mutex
	offsets := make(map[moldau.TopicPartition]listedOffset, len(partitions))
	return offsets, fanOut(ctx, c, partitions, itself, func(to route, led []moldau.TopicPartition) error {
		resp, err := requestBroker[*kmsg.ListOffsetsResponse](ctx, c.client, to, newListOffsetsRequest(led, kind))
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		var failed error
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				err := cluster.ErrorFor(errcode.Code(p.ErrorCode), "list offsets of %s-%d", t.Topic, p.Partition)
				if err != nil {
					failed = cmp.Or(failed, err)
					continue
				}
				partition := moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}
				offsets[partition] = listedOffset{
					offset:     moldau.Offset(p.Offset),
					epoch:      ident.LeaderEpoch(p.LeaderEpoch),
					tombstones: wire.RemovedTombstones(&p),
				}
			}
		}
		return failed
	})
}

func newListOffsetsRequest(partitions []moldau.TopicPartition, kind offsetKind) *kmsg.ListOffsetsRequest {
	r := kmsg.NewPtrListOffsetsRequest()
	r.ReplicaID = consumerReplica
	r.IsolationLevel = readUncommitted
	at := int64(latest)
	switch kind {
	case logStart:
		at = earliest
	case lastStable:
		r.IsolationLevel = readCommitted
	case logEnd:
		r.ReplicaID = debuggingReplica
	case highWatermark:
	}
	partitionsByTopic(partitions, func(topic string, all []moldau.TopicPartition) {
		t := kmsg.NewListOffsetsRequestTopic()
		t.Topic = topic
		for _, one := range all {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = one.Partition, at
			if kind == logStart {
				wire.AskForTombstones(&p)
			}
			t.Partitions = append(t.Partitions, p)
		}
		r.Topics = append(r.Topics, t)
	})
	return r
}
