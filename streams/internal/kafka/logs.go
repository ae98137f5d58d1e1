package kafka

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Fetch size limits, and the time that a produce request may wait for replication. The partitions
// of a fetch share fetchBytesMax, within the per-partition limits.
const (
	fetchBytesMax          = 2 << 20
	fetchPartitionBytesMax = 1 << 20
	fetchPartitionBytesMin = 128 << 10
	produceTimeout         = 30 * time.Second
)

// Isolation levels. Fetches always use readCommitted.
const (
	readUncommitted = 0
	readCommitted   = 1
)

// fanOut groups partitions by leader and calls send concurrently for each leader, with the indexes
// of its partitions. It returns one of the errors, if any. Partitions without a leader are skipped,
// unless none has one.
func (c *Cluster) fanOut(ctx context.Context, partitions []moldau.TopicPartition, send func(broker int32, indexes []int) error) error {
	leaders, err := c.leadersOf(ctx, partitions)
	if err != nil {
		return err
	}
	byLeader := make(map[int32][]int)
	for i, leader := range leaders {
		if leader >= 0 {
			byLeader[leader] = append(byLeader[leader], i)
		}
	}
	if len(byLeader) == 0 {
		return cluster.ErrorFor(moldau.LeaderNotAvailable, "find the leader of %v", partitions[0])
	}
	var wg sync.WaitGroup
	errs := make(chan error, len(byLeader))
	for broker, indexes := range byLeader {
		wg.Go(func() {
			err := send(broker, indexes)
			if err != nil { // leadership may have moved
				for _, i := range indexes {
					c.invalidateLeader(partitions[i])
				}
			}
			errs <- err
		})
	}
	wg.Wait()
	close(errs)
	for one := range errs {
		if one != nil {
			err = one
		}
	}
	return err
}

// isStaleMetadata reports whether code means that the cached leader or topic ID may be out of date.
func isStaleMetadata(code moldau.Code) bool {
	return code == moldau.NotLeaderOrFollower || code == moldau.UnknownTopicOrPartition || code == moldau.FencedLeaderEpoch ||
		code == moldau.LeaderNotAvailable || code == moldau.KafkaStorageError || code == moldau.UnknownTopicID || code == moldau.InconsistentTopicID
}

// Fetch fetches from all leaders concurrently. If only some of them fail, their partitions are
// omitted and the error is dropped.
func (c *Cluster) Fetch(ctx context.Context, from []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	partitions := make([]moldau.TopicPartition, len(from))
	for i, p := range from {
		partitions[i] = p.TopicPartition
	}
	var mu sync.Mutex
	var all []cluster.Fetched
	err := c.fanOut(ctx, partitions, func(broker int32, indexes []int) error {
		positions := make([]cluster.Position, len(indexes))
		for i, at := range indexes {
			positions[i] = from[at]
		}
		got, err := c.fetch(ctx, broker, positions, wait)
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

func (c *Cluster) fetch(ctx context.Context, broker int32, from []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	r := kmsg.NewPtrFetchRequest()
	r.MaxWaitMillis, r.MinBytes, r.MaxBytes, r.IsolationLevel = int32(wait.Milliseconds()), 1, fetchBytesMax, readCommitted
	r.SessionEpoch = -1 // no fetch session, because the set of partitions keeps changing
	names := make(map[moldau.TopicID]string)
	partitionMaxBytes := int32(min(max(fetchBytesMax/len(from), fetchPartitionBytesMin), fetchPartitionBytesMax))
	byTopic(from, func(p cluster.Position) moldau.TopicPartition { return p.TopicPartition }, func(topic string, all []cluster.Position) {
		t := kmsg.NewFetchRequestTopic()
		c.mu.Lock()
		t.Topic, t.TopicID = topic, c.mu.ids[topic]
		c.mu.Unlock()
		names[t.TopicID] = topic
		for _, at := range all {
			p := kmsg.NewFetchRequestTopicPartition()
			p.Partition, p.FetchOffset, p.LastFetchedEpoch, p.PartitionMaxBytes = at.Partition, int64(at.Offset), int32(at.Epoch), partitionMaxBytes
			t.Partitions = append(t.Partitions, p)
		}
		r.Topics = append(r.Topics, t)
	})
	client := c.client
	if wait > 0 {
		client = c.pollClient
	}
	resp, err := requestBroker[*kmsg.FetchResponse](ctx, client, broker, r)
	if err != nil {
		return nil, err
	}
	if err := cluster.ErrorFor(moldau.Code(resp.ErrorCode), "fetch from broker %d", broker); err != nil {
		return nil, err
	}
	var all []cluster.Fetched
	for _, t := range resp.Topics {
		if t.TopicID != (moldau.TopicID{}) {
			t.Topic = names[t.TopicID]
		}
		for _, p := range t.Partitions {
			f := cluster.Fetched{TopicPartition: moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}, ID: t.TopicID, Code: moldau.Code(p.ErrorCode),
				Records: p.RecordBatches, LastStable: moldau.Offset(p.LastStableOffset)}
			if d := p.DivergingEpoch; d.EndOffset >= 0 {
				f.Diverged = &cluster.Position{TopicPartition: f.TopicPartition, Offset: moldau.Offset(d.EndOffset), Epoch: moldau.LeaderEpoch(d.Epoch)}
			}
			for _, a := range p.AbortedTransactions {
				f.Aborted = append(f.Aborted, cluster.Aborted{Producer: moldau.ProducerID(a.ProducerID), First: moldau.Offset(a.FirstOffset)})
			}
			if isStaleMetadata(f.Code) {
				c.invalidateLeader(f.TopicPartition)
			}
			all = append(all, f)
		}
	}
	return all, nil
}

// Produce sends each leader its batches.
func (c *Cluster) Produce(ctx context.Context, transactionalID string, batches []cluster.Batch) ([]cluster.Appended, error) {
	partitions := make([]moldau.TopicPartition, len(batches))
	index := make(map[moldau.TopicPartition]int, len(batches))
	appended := make([]cluster.Appended, len(batches))
	for i, b := range batches {
		partitions[i], index[b.TopicPartition] = b.TopicPartition, i
		appended[i].Code = moldau.LeaderNotAvailable // kept for partitions that get no response
	}
	err := c.fanOut(ctx, partitions, func(broker int32, indexes []int) error {
		r := kmsg.NewPtrProduceRequest()
		r.TransactionID, r.Acks, r.TimeoutMillis = nullable(transactionalID), -1, int32(produceTimeout.Milliseconds())
		brokerBatches := make([]cluster.Batch, len(indexes))
		for i, at := range indexes {
			brokerBatches[i] = batches[at]
		}
		byTopic(brokerBatches, func(b cluster.Batch) moldau.TopicPartition { return b.TopicPartition }, func(topic string, all []cluster.Batch) {
			t := kmsg.NewProduceRequestTopic()
			t.Topic = topic
			for _, b := range all {
				p := kmsg.NewProduceRequestTopicPartition()
				p.Partition, p.Records = b.Partition, b.Records
				t.Partitions = append(t.Partitions, p)
			}
			r.Topics = append(r.Topics, t)
		})
		resp, err := requestBroker[*kmsg.ProduceResponse](ctx, c.client, broker, r)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				at := moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}
				code := moldau.Code(p.ErrorCode)
				if isStaleMetadata(code) {
					c.invalidateLeader(at)
				}
				result := cluster.Appended{Code: code, Base: moldau.Offset(p.BaseOffset)}
				for _, r := range p.ErrorRecords {
					result.RecordErrors = append(result.RecordErrors, cluster.RecordError{Index: r.RelativeOffset, Message: stringOrEmpty(r.ErrorMessage)})
				}
				appended[index[at]] = result
			}
		}
		return nil
	})
	return appended, err
}

// Special ListOffsets timestamps.
const (
	latest   = -1
	earliest = -2
)

// Bounds sends three ListOffsets requests in sequence, so the offsets are not an atomic snapshot.
func (c *Cluster) Bounds(ctx context.Context, partitions []moldau.TopicPartition) ([]cluster.Bounds, error) {
	starts, err := c.listOffsets(ctx, partitions, earliest, readCommitted)
	if err != nil {
		return nil, err
	}
	highs, err := c.listOffsets(ctx, partitions, latest, readUncommitted)
	if err != nil {
		return nil, err
	}
	ends, err := c.listOffsets(ctx, partitions, latest, readCommitted)
	if err != nil {
		return nil, err
	}
	bounds := make([]cluster.Bounds, len(partitions))
	for i, p := range partitions {
		bounds[i] = cluster.Bounds{TopicPartition: p, LogStart: starts[p], LastStable: ends[p], HighWatermark: highs[p]}
	}
	return bounds, nil
}

func (c *Cluster) listOffsets(ctx context.Context, partitions []moldau.TopicPartition, at int64, isolation int8) (map[moldau.TopicPartition]moldau.Offset, error) {
	r := kmsg.NewPtrListOffsetsRequest()
	r.ReplicaID, r.IsolationLevel = -1, isolation
	byTopic(partitions, identity, func(topic string, all []moldau.TopicPartition) {
		t := kmsg.NewListOffsetsRequestTopic()
		t.Topic = topic
		for _, one := range all {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = one.Partition, at
			t.Partitions = append(t.Partitions, p)
		}
		r.Topics = append(r.Topics, t)
	})
	resp, err := request[*kmsg.ListOffsetsResponse](ctx, c, r)
	if err != nil {
		return nil, err
	}
	offsets := make(map[moldau.TopicPartition]moldau.Offset, len(partitions))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := cluster.ErrorFor(moldau.Code(p.ErrorCode), "list offsets of %s-%d", t.Topic, p.Partition); err != nil {
				return nil, err
			}
			offsets[moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = moldau.Offset(p.Offset)
		}
	}
	return offsets, nil
}
