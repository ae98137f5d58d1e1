// Package memory implements a single-broker cluster in memory, for the test driver and for tests of
// the runtime. Like a real broker, it validates producer epochs, sequence numbers and transactions,
// and hides uncommitted records.
package memory

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Cluster holds topics, producers and groups. It does not create topics automatically.
type Cluster struct {
	// Now supplies the timestamps of transaction markers.
	Now func() time.Time
	// Fail, if set, is called with the API name before each request, and again with done set after
	// a successful one. An error replaces the response, so the second call can simulate a lost
	// response.
	Fail func(request string, done bool) error
	// Lag, if set, returns the number of requests by which a transaction marker is delayed for a
	// topic, or for the group's offsets (""). A real coordinator also writes markers after it has
	// responded to the producer.
	Lag func(topic string) int

	mu struct {
		sync.Mutex
		requests      int             // counts the requests served, which is the time by which Lag delays markers
		pending       []pendingMarker // transaction markers that Lag has delayed
		topics        map[string][]*partition
		topicsCreated int // used for topic IDs
		described     map[string]cluster.Description
		configs       map[string]map[string]string // by topic
		producers     map[string]*producer         // by transactional id
		ids           ident.ProducerID             // counts the producer IDs that were assigned
		groups        map[string]*group
	}
}

// New returns an empty cluster.
func New() *Cluster {
	c := &Cluster{Now: time.Now}
	c.mu.topics = make(map[string][]*partition)
	c.mu.producers = make(map[string]*producer)
	c.mu.groups = make(map[string]*group)
	c.mu.described = make(map[string]cluster.Description)
	c.mu.configs = make(map[string]map[string]string)
	return c
}

// serve runs do under the lock as one request, with fault injection.
func (c *Cluster) serve(ctx context.Context, request string, do func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if c.Fail != nil {
		if err := c.Fail(request, false /* done */); err != nil {
			return err
		}
	}
	c.mu.Lock()
	c.mu.requests++
	c.writeDueMarkers()
	err := do()
	c.mu.Unlock()
	if err == nil && c.Fail != nil {
		return c.Fail(request, true /* done */)
	}
	return err
}

// Close does nothing.
func (c *Cluster) Close() {}

// Partitions returns the partition counts of the topics that exist.
func (c *Cluster) Partitions(ctx context.Context, topics []string) (map[string]int32, error) {
	counts := make(map[string]int32)
	return counts, c.serve(ctx, "Metadata", func() error {
		for _, t := range topics {
			if all, ok := c.mu.topics[t]; ok {
				counts[t] = int32(len(all))
			}
		}
		return nil
	})
}

// Leader returns the only broker.
func (c *Cluster) Leader(moldau.TopicPartition) ident.BrokerID { return 0 }

// TopicID returns the ID of the latest topic with that name.
func (c *Cluster) TopicID(topic string) ident.TopicID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.described[topic].ID
}

// Topics lists all topics.
func (c *Cluster) Topics(ctx context.Context) (names []string, err error) {
	err = c.serve(ctx, "Metadata", func() error {
		names = slices.Collect(maps.Keys(c.mu.topics))
		return nil
	})
	return names, err
}

// CreateTopics creates the topics that do not exist yet.
func (c *Cluster) CreateTopics(ctx context.Context, topics []cluster.Topic) error {
	return c.serve(ctx, "CreateTopics", func() error {
		for _, t := range topics {
			if c.mu.topics[t.Name] != nil {
				continue
			}
			c.mu.topicsCreated++
			d := cluster.Description{TombstoneRetention: tombstoneRetention}
			binary.BigEndian.PutUint64(d.ID[:], uint64(c.mu.topicsCreated))
			c.mu.described[t.Name] = d
			c.mu.configs[t.Name] = maps.Clone(t.Config)
			for range t.Partitions {
				c.mu.topics[t.Name] = append(c.mu.topics[t.Name], newPartition())
			}
		}
		return nil
	})
}

// Grow adds n partitions to a topic.
func (c *Cluster) Grow(topic string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range n {
		c.mu.topics[topic] = append(c.mu.topics[topic], newPartition())
	}
}

// Describe returns the topic's ID and its tombstone retention, which is one day at first.
func (c *Cluster) Describe(ctx context.Context, topic string) (d cluster.Description, err error) {
	err = c.serve(ctx, "DescribeConfigs", func() (err error) {
		_, err = c.partition(moldau.TopicPartition{Topic: topic})
		d = c.mu.described[topic]
		return err
	})
	return d, err
}

// SetTombstoneRetention changes what Describe returns.
func (c *Cluster) SetTombstoneRetention(topic string, retention time.Duration, isAssumed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.mu.described[topic]
	d.TombstoneRetention = retention
	d.IsRetentionAssumed = isAssumed
	c.mu.described[topic] = d
}

// tombstoneRetention is the default of delete.retention.ms.
const tombstoneRetention = 24 * time.Hour

// DeleteTopic deletes a topic. A topic that is recreated under the name gets a new ID.
func (c *Cluster) DeleteTopic(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.topics, name)
}

// Truncate removes the records at and after an offset, like an unclean leader election.
func (c *Cluster) Truncate(p moldau.TopicPartition, from moldau.Offset) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	one, err := c.partition(p)
	if err == nil {
		one.truncate(from)
	}
	return err
}

// DeleteAllRecords advances the log start offset of every partition to its end.
func (c *Cluster) DeleteAllRecords() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, topic := range c.mu.topics {
		for _, p := range topic {
			p.start = p.end
			p.batches = nil
			p.aborted = nil
		}
	}
}

// Compact keeps only the last record of each key and removes tombstones, as the log cleaner
// eventually does. The topic must have no open transactions.
func (c *Cluster) Compact(topic string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.mu.topics[topic] {
		if err := p.compact(); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) partition(p moldau.TopicPartition) (*partition, error) {
	all := c.mu.topics[p.Topic]
	if int(p.Partition) >= len(all) {
		return nil, cluster.ErrorFor(errcode.UnknownTopicOrPartition, "find %v", p)
	}
	return all[p.Partition], nil
}

// DeleteRecords advances the log start offsets and frees the batches that are entirely below them.
func (c *Cluster) DeleteRecords(ctx context.Context, before []cluster.Position) error {
	return c.serve(ctx, "DeleteRecords", func() error {
		for _, at := range before {
			p, err := c.partition(at.TopicPartition)
			if err != nil {
				return err
			}
			p.start = max(p.start, at.Offset)
			p.batches = slices.DeleteFunc(p.batches, func(b record.Batch) bool { return b.LastOffset() < at.Offset })
		}
		return nil
	})
}

// Fetch never waits.
func (c *Cluster) Fetch(
	ctx context.Context, from []cluster.Position, _ time.Duration,
) (all []cluster.Fetched, err error) {
	err = c.serve(ctx, "Fetch", func() error {
		for _, at := range from {
			f := cluster.Fetched{TopicPartition: at.TopicPartition, ID: c.mu.described[at.Topic].ID}
			if p, err := c.partition(at.TopicPartition); err != nil {
				f.Code = cluster.CodeOf(err)
			} else {
				p.read(at, &f)
			}
			all = append(all, f)
		}
		return nil
	})
	return all, err
}

// Bounds returns the start and end offsets of partitions.
func (c *Cluster) Bounds(ctx context.Context, partitions []moldau.TopicPartition) (all []cluster.Bounds, err error) {
	err = c.serve(ctx, "ListOffsets", func() error {
		for _, one := range partitions {
			p, err := c.partition(one)
			if err != nil {
				return err
			}
			all = append(all, cluster.Bounds{
				TopicPartition: one,
				ID:             c.mu.described[one.Topic].ID,
				LogStart:       p.start,
				LastStable:     p.lastStableOffset(),
				HighWatermark:  p.end,
				LeaderEpoch:    p.epoch(),
			})
		}
		return nil
	})
	return all, err
}

// RemovedTombstones answers like Apache Kafka.
func (c *Cluster) RemovedTombstones(context.Context, moldau.TopicPartition) (tombstone.Removed, error) {
	return tombstone.Unknown(), nil
}

// LogStarts returns the log start offsets of partitions.
func (c *Cluster) LogStarts(
	ctx context.Context, partitions []moldau.TopicPartition,
) (map[moldau.TopicPartition]moldau.Offset, error) {
	bounds, err := c.Bounds(ctx, partitions)
	starts := make(map[moldau.TopicPartition]moldau.Offset)
	for _, b := range bounds {
		starts[b.TopicPartition] = b.LogStart
	}
	return starts, err
}

// UpdateBounds is like Bounds.
func (c *Cluster) UpdateBounds(ctx context.Context, known []cluster.Bounds) ([]cluster.Bounds, error) {
	return c.Bounds(ctx, cluster.PartitionsOf(known))
}

// Produce appends the batches whose producer epoch and sequence are valid, and rejects the others.
func (c *Cluster) Produce(
	ctx context.Context, transactionalID string, batches []cluster.Batch,
) ([]cluster.Appended, error) {
	results := make([]cluster.Appended, len(batches))
	for i := range results {
		// This code remains if an injected failure keeps the request from being served.
		results[i].Code = errcode.LeaderNotAvailable
	}
	return results, c.serve(ctx, "Produce", func() error {
		for i, b := range batches {
			p, err := c.partition(b.TopicPartition)
			if err == nil {
				err = c.addToTransaction(transactionalID, b)
			}
			if err != nil {
				results[i].Code = cluster.CodeOf(err)
				continue
			}
			results[i].Base, results[i].Code = p.append(b.Records)
		}
		return nil
	})
}

// addToTransaction adds the partition of b to its producer's transaction.
func (c *Cluster) addToTransaction(transactionalID string, b cluster.Batch) error {
	if transactionalID == "" {
		return nil
	}
	p, err := c.validateProducer(cluster.Transaction{
		ID:       transactionalID,
		Identity: cluster.Identity{ID: b.Records.ProducerID(), Epoch: b.Records.ProducerEpoch()},
	})
	if err != nil {
		return err
	}
	if !b.Records.IsTransactional() {
		return cluster.ErrorFor(errcode.InvalidTxnState, "append a batch outside of the transaction of %s",
			transactionalID)
	}
	if !slices.Contains(p.partitions, b.TopicPartition) {
		p.partitions = append(p.partitions, b.TopicPartition)
	}
	return nil
}
