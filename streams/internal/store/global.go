package store

import (
	"context"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// Global is the store of a global table. It has the rows of all partitions of a topic, and a
// position in each. One goroutine at a time may use it.
type Global struct {
	manager *Manager
	topic   string
	spec    Spec
	parts   []*Store // one per partition, for its position; all share one key prefix
	batch   state.Batch
	reader  batchReader
}

// Global returns the store of the global table of a topic. It has no partitions before Open.
func (m *Manager) Global(topic string, spec Spec) *Global {
	return &Global{manager: m, topic: topic, spec: spec}
}

// Open loads the positions of the topic's partitions, and clears the rows if they cannot be brought
// up to date from there, for example because tombstones may have been removed since. It returns the
// bounds of the partitions. It must be the first call of a method of g.
func (g *Global) Open(ctx context.Context, count int32, now moldau.Timestamp) ([]cluster.Bounds, error) {
	log, err := g.manager.describe(ctx, g.topic)
	if err != nil {
		return nil, err
	}
	g.Grow(count)
	partitions := make([]moldau.TopicPartition, count)
	for p, s := range g.parts {
		partitions[p] = moldau.TopicPartition{Topic: g.topic, Partition: s.partition}
		if err := s.loadPosition(); err != nil {
			return nil, err
		}
	}
	bounds, err := g.manager.fetchBounds(ctx, partitions...)
	if err != nil {
		return nil, err
	}
	for p, s := range g.parts {
		reason := s.staleReason(bounds[p], log, now)
		if reason == "" {
			continue
		}
		g.manager.config.Logger.Info("rebuilding global table", "topic", g.topic, "partition", p, "reason", reason)
		s.clear()
		for _, other := range g.parts {
			other.setPosition(0)
		}
		if err := s.flush(ctx); err != nil {
			return nil, err
		}
		break
	}
	for p, s := range g.parts {
		s.changelogID = log.ID
		s.position = max(s.position, bounds[p].LogStart) // a new store starts at the log start offset
	}
	return bounds, nil
}

// Grow adds partitions, which start at offset 0, until there are count.
func (g *Global) Grow(count int32) {
	for p := int32(len(g.parts)); p < count; p++ {
		s := g.manager.Store(g.spec, p)
		s.batch = &g.batch
		g.parts = append(g.parts, s)
		s.prefix = g.parts[0].prefix
		s.changelogID = g.parts[0].changelogID
	}
}

// Positions returns the next fetch position of each partition, in order.
func (g *Global) Positions() (from []cluster.Position) {
	for _, s := range g.parts {
		from = append(from, cluster.At(moldau.TopicPartition{Topic: g.topic, Partition: s.partition}, s.position))
	}
	return from
}

// SetOffset sets the next fetch position of a partition.
func (g *Global) SetOffset(partition int32, offset moldau.Offset) {
	g.parts[partition].position = offset
}

// Converter turns the records of a global table's topic into rows.
type Converter struct {
	// Convert modifies r, and reports whether it is to be stored.
	Convert func(r *record.Record) (bool, error)
	// ResumeOffset returns where the next run must start to read, if this one has read up to next.
	// That is an earlier offset if the next run must find a record again that could not be
	// converted.
	ResumeOffset func(next moldau.Offset) moldau.Offset
}

// Apply writes fetched records and the new position to the engine.
func (g *Global) Apply(ctx context.Context, f *cluster.Fetched, c Converter, now moldau.Timestamp) error {
	if err := cluster.ErrorFor(f.Code, "read %v", f.TopicPartition); err != nil {
		return err
	}
	s := g.parts[f.Partition]
	batches, next, err := f.CommittedBatches(cluster.At(f.TopicPartition, s.position))
	if err != nil {
		return err
	}
	if next.Offset == s.position {
		return nil
	}
	for _, b := range batches {
		err := g.reader.read(b, s.position, func(r *record.Record) error {
			if ok, err := c.Convert(r); !ok {
				return err
			}
			return s.restoreRecord(r)
		})
		if err != nil {
			return err
		}
	}
	if next.Offset >= f.LastStable {
		s.caughtUpAt = now
	}
	// The stored position is where the next run starts. It may be lower than next, from which this
	// run reads on.
	s.setPosition(c.ResumeOffset(next.Offset))
	s.position = next.Offset
	return s.flush(ctx)
}

// OpenReader returns an open store for the lookups of one task. It is safe for concurrent use.
// pending has the uncommitted writes of the task's worker. The store adds none, but operators also
// leave notes for the worker there, such as a request to commit.
func (g *Global) OpenReader(pending *Pending) *Store {
	s := g.manager.Store(g.spec, 0 /* partition */) // all rows have the key prefix of partition 0
	s.pending = pending
	s.globalTopic = g.topic
	g.manager.caches.openStores.Add(1) // gives it a share of the cache memory, until Store.Close
	return s
}
