// Package memory is a cluster of one broker without disks or sockets, for the test driver and for tests of the runtime. It is strict
// where a real one is: epochs, sequences and transactions are checked, and what is not committed is not read.
package memory

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Cluster holds topics, producers and groups. Topics are made by CreateTopics alone.
type Cluster struct {
	// Now gives the time of markers.
	Now func() time.Time
	// Fail, if set, is asked before each request with its name, and after it with done; an error takes the place of the answer. So the
	// outcome of a request can be kept from whoever asked.
	Fail func(request string, done bool) error
	// Lag, if set, says how many requests later the end of a transaction is known in a partition of a topic, or in the group whose offsets
	// it has (""). Brokers learn it one by one, after the producer has been told.
	Lag func(topic string) int

	mu struct {
		sync.Mutex
		requests      int
		pending       []pendingMarker
		topics        map[string][]*partition
		topicsCreated int // topics, ever
		described     map[string]cluster.Description
		producers     map[string]*producer // by transactional id
		ids           moldau.ProducerID
		groups        map[string]*group
	}
}

// New makes a cluster without topics.
func New() *Cluster {
	c := &Cluster{Now: time.Now}
	c.mu.topics, c.mu.producers, c.mu.groups = make(map[string][]*partition), make(map[string]*producer), make(map[string]*group)
	c.mu.described = make(map[string]cluster.Description)
	return c
}

// serve runs do as a request would be, under the lock.
func (c *Cluster) serve(ctx context.Context, request string, do func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if c.Fail != nil {
		if err := c.Fail(request, false); err != nil {
			return err
		}
	}
	c.mu.Lock()
	c.mu.requests++
	c.writeDueMarkers()
	err := do()
	c.mu.Unlock()
	if err == nil && c.Fail != nil {
		return c.Fail(request, true)
	}
	return err
}

// Close does nothing.
func (c *Cluster) Close() {}

// Partitions tells how many partitions the topics have.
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

// Topics are the names of all.
func (c *Cluster) Topics(ctx context.Context) (names []string, err error) {
	err = c.serve(ctx, "Metadata", func() error {
		names = slices.Collect(maps.Keys(c.mu.topics))
		return nil
	})
	return names, err
}

// CreateTopics makes those that are not there.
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
			for range t.Partitions {
				c.mu.topics[t.Name] = append(c.mu.topics[t.Name], newPartition())
			}
		}
		return nil
	})
}

// Grow gives a topic so many partitions more.
func (c *Cluster) Grow(topic string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range n {
		c.mu.topics[topic] = append(c.mu.topics[topic], newPartition())
	}
}

// Describe tells the topic's id, and that tombstones stay for a day.
func (c *Cluster) Describe(ctx context.Context, topic string) (d cluster.Description, err error) {
	err = c.serve(ctx, "DescribeConfigs", func() (err error) {
		_, err = c.partition(moldau.TopicPartition{Topic: topic})
		d = c.mu.described[topic]
		return err
	})
	return d, err
}

// tombstoneRetention is how long they stay in a topic that is compacted.
const tombstoneRetention = 24 * time.Hour

// DeleteTopic does so; one that is made later with the same name is another.
func (c *Cluster) DeleteTopic(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.topics, name)
}

// Truncate takes all that lies behind an offset from a partition, as when a replica becomes the leader that was not in sync.
func (c *Cluster) Truncate(p moldau.TopicPartition, from moldau.Offset) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	one, err := c.partition(p)
	if err == nil {
		one.truncate(from)
	}
	return err
}

// DeleteAllRecords drops all records that are committed.
func (c *Cluster) DeleteAllRecords() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, topic := range c.mu.topics {
		for _, p := range topic {
			p.start, p.batches, p.aborted = p.end, nil, nil
		}
	}
}

// Compact leaves the last record of each key in the partitions of a topic, and no tombstone, as brokers do in the end. No transaction may be
// open there.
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
		return nil, cluster.ErrorFor(moldau.UnknownTopicOrPartition, "find %v", p)
	}
	return all[p.Partition], nil
}

// DeleteRecords drops the batches that lie before the positions as a whole.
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
func (c *Cluster) Fetch(ctx context.Context, from []cluster.Position, _ time.Duration) (all []cluster.Fetched, err error) {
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

// Bounds tells the ends of partitions.
func (c *Cluster) Bounds(ctx context.Context, partitions []moldau.TopicPartition) (all []cluster.Bounds, err error) {
	err = c.serve(ctx, "ListOffsets", func() error {
		for _, one := range partitions {
			p, err := c.partition(one)
			if err != nil {
				return err
			}
			all = append(all, cluster.Bounds{TopicPartition: one, LogStart: p.start, LastStable: p.lastStableOffset(), HighWatermark: p.end})
		}
		return nil
	})
	return all, err
}

// Produce appends batches of producers whose numbers are in order, and refuses others.
func (c *Cluster) Produce(ctx context.Context, transactionalID string, batches []cluster.Batch) ([]cluster.Appended, error) {
	results := make([]cluster.Appended, len(batches))
	for i := range results {
		results[i].Code = moldau.LeaderNotAvailable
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

// addToTransaction lets the partition of a batch join the transaction of its producer.
func (c *Cluster) addToTransaction(transactionalID string, b cluster.Batch) error {
	if transactionalID == "" {
		return nil
	}
	p, err := c.validateProducer(cluster.Transaction{ID: transactionalID, Identity: cluster.Identity{ID: b.Records.ProducerID(), Epoch: b.Records.ProducerEpoch()}})
	if err != nil {
		return err
	}
	if !b.Records.IsTransactional() {
		return cluster.ErrorFor(moldau.InvalidTxnState, "append a batch outside of the transaction of %s", transactionalID)
	}
	if !slices.Contains(p.partitions, b.TopicPartition) {
		p.partitions = append(p.partitions, b.TopicPartition)
	}
	return nil
}
