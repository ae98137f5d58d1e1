package store

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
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
	// epochs has the leader epoch of the batch before each position, or NoEpoch. With it, a leader
	// notices a log that was truncated and has grown again (KIP-320).
	epochs []ident.LeaderEpoch
	// tombstoneRetention is how long the topic is relied on to keep a tombstone.
	tombstoneRetention time.Duration
	batch              state.Batch
	reader             batchReader
}

// Global returns the store of the global table of a topic. It has no partitions before Open.
func (m *Manager) Global(topic string, spec Spec) *Global {
	return &Global{manager: m, topic: topic, spec: spec}
}

// Open loads the positions of the topic's partitions, and clears the rows if they cannot be brought
// up to date from there, for example because the topic was recreated. It returns the bounds of the
// partitions. It must be the first call of a method of g.
func (g *Global) Open(ctx context.Context, count int32, now moldau.Timestamp) ([]cluster.Bounds, error) {
	log, err := g.manager.Describe(ctx, g.topic)
	if err != nil {
		return nil, err
	}
	// A retention above the default may have been set after tombstones were removed. Loading again is safe.
	g.tombstoneRetention = min(log.TombstoneRetention, 24*time.Hour)
	g.Grow(count)
	partitions := make([]moldau.TopicPartition, count)
	for p, s := range g.parts {
		partitions[p] = moldau.TopicPartition{Topic: g.topic, Partition: s.partition}
		if err := s.loadPosition(); err != nil {
			return nil, err
		}
		if err := g.loadEpoch(s); err != nil {
			return nil, err
		}
	}
	bounds, err := g.manager.fetchBounds(ctx, partitions...)
	if err != nil {
		return nil, err
	}
	reason, err := g.staleReason(ctx, bounds, log)
	if err != nil {
		return nil, err
	}
	if reason != "" {
		if err := g.clear(ctx, bounds, reason); err != nil {
			return nil, err
		}
	}
	for p, s := range g.parts {
		s.changelogID = log.ID
		if s.position == 0 {
			s.caughtUpAt = now
		}
		if s.position < bounds[p].LogStart { // a new store starts at the log start offset
			g.SetOffset(s.partition, bounds[p].LogStart)
		}
	}
	return bounds, nil
}

// staleReason returns why the rows cannot be brought up to date from the loaded positions, or "".
func (g *Global) staleReason(ctx context.Context, bounds []cluster.Bounds, log cluster.Description) (string, error) {
	// Without a position, any rows are left from Invalidate, or from partitions of an earlier topic.
	if !slices.ContainsFunc(g.parts, func(s *Store) bool { return s.position > 0 }) {
		return "the rows have no offsets, as after the table has ceased to match its topic", nil
	}
	for p, s := range g.parts {
		// The age of the rows is no reason. Apply finds out whether it has mattered.
		if reason := s.staleReason(bounds[p], log, s.caughtUpAt); reason != "" {
			return fmt.Sprintf("partition %d: %s", p, reason), nil
		}
	}
	var diverged *cluster.Fetched
	err := g.manager.retrier.Retry(ctx, func() (err error) {
		diverged, err = g.findDiverged(ctx, bounds)
		return err
	})
	if diverged == nil {
		return "", err
	}
	return fmt.Sprintf("partition %d: the log was truncated below the table's offset", diverged.Partition), nil
}

// clear deletes the rows and positions of all partitions. It warns if there are rows, because the
// topic may no longer have them.
func (g *Global) clear(ctx context.Context, bounds []cluster.Bounds, reason string) error {
	rows := g.parts[0] // all rows have its key prefix
	isEmpty, err := rows.Empty()
	if err != nil {
		return err
	}
	if !isEmpty {
		var offsets moldau.Offset
		for _, b := range bounds {
			offsets += b.LastStable - b.LogStart
		}
		g.manager.config.Logger.Warn("clearing global table; it will have only the rows that its topic has now",
			"topic", g.topic, "offsets_in_topic", offsets, "reason", reason)
	}
	rows.clear()
	return g.Invalidate(ctx)
}

// findDiverged returns a partition whose log lacks a batch that the table has read, or nil. It
// returns a retriable error if a leader has not responded.
func (g *Global) findDiverged(ctx context.Context, bounds []cluster.Bounds) (*cluster.Fetched, error) {
	from := slices.DeleteFunc(g.Positions(), func(at cluster.Position) bool {
		return at.Epoch == ident.NoEpoch || at.Offset < bounds[at.Partition].LogStart
	})
	if len(from) == 0 {
		return nil, nil
	}
	fetched, err := g.manager.config.Cluster.Fetch(ctx, from, 0 /* wait */)
	if err != nil {
		return nil, err
	}
	hasResponse := make(map[moldau.TopicPartition]bool)
	for _, f := range fetched {
		if f.Diverged != nil || f.Code == errcode.OffsetOutOfRange {
			return &f, nil
		}
		if err := cluster.ErrorFor(f.Code, "read %v", f.TopicPartition); err != nil {
			return nil, err
		}
		hasResponse[f.TopicPartition] = true
	}
	for _, at := range from {
		if !hasResponse[at.TopicPartition] {
			return nil, cluster.ErrorFor(errcode.LeaderNotAvailable, "read %v", at.TopicPartition)
		}
	}
	return nil, nil
}

// Invalidate forgets all positions, so that the next Open clears the rows. They stay until then,
// because tasks may still be reading them.
func (g *Global) Invalidate(ctx context.Context) error {
	for _, s := range g.parts {
		s.setPosition(0)
		g.setEpoch(s, ident.NoEpoch)
	}
	return g.parts[0].flush(ctx) // all partitions share the batch
}

// epochRowBytes is the size of a leader epoch in the engine. The row takes the
// place of the anchor, which a global table lacks.
const epochRowBytes = 4

func (g *Global) loadEpoch(s *Store) error {
	row, _, err := s.engine.Get(s.anchorKey(), nil /* dst */)
	if len(row) == epochRowBytes {
		g.epochs[s.partition] = ident.LeaderEpoch(binary.BigEndian.Uint32(row))
	}
	return err
}

// setEpoch adds the leader epoch of the position of s to the pending batch.
func (g *Global) setEpoch(s *Store, epoch ident.LeaderEpoch) {
	g.epochs[s.partition] = epoch
	g.batch.Set(s.anchorKey(), binary.BigEndian.AppendUint32(nil, uint32(epoch)))
}

// Grow adds partitions, which start at offset 0, until there are count.
func (g *Global) Grow(count int32) {
	for p := int32(len(g.parts)); p < count; p++ {
		s := g.manager.Store(g.spec, p)
		s.batch = &g.batch
		g.parts = append(g.parts, s)
		g.epochs = append(g.epochs, ident.NoEpoch)
		s.prefix = g.parts[0].prefix
		s.changelogID = g.parts[0].changelogID
	}
}

// Positions returns the next fetch position of each partition, in order.
func (g *Global) Positions() (from []cluster.Position) {
	for _, s := range g.parts {
		from = append(from, g.Position(s.partition))
	}
	return from
}

// Position returns the next fetch position of a partition.
func (g *Global) Position(partition int32) cluster.Position {
	return cluster.Position{
		TopicPartition: moldau.TopicPartition{Topic: g.topic, Partition: partition},
		Offset:         g.parts[partition].position,
		Epoch:          g.epochs[partition],
	}
}

// SetOffset sets the next fetch position of a partition.
func (g *Global) SetOffset(partition int32, offset moldau.Offset) {
	g.parts[partition].position = offset
	g.epochs[partition] = ident.NoEpoch
}

// TopicID returns the ID of the topic that the rows are from. It is zero if the brokers have none.
func (g *Global) TopicID() ident.TopicID { return g.parts[0].changelogID }

// Converter turns the records of a global table's topic into rows.
type Converter struct {
	// Convert modifies r, and reports whether it is to be stored.
	Convert func(r *record.Record) (bool, error)
	// ResumeOffset returns where the next run must start to read, if this one has read up to next.
	// That is an earlier offset if the next run must find a record again that could not be
	// converted.
	ResumeOffset func(next moldau.Offset) moldau.Offset
}

// ErrMissedTombstones means that a global table may have rows that were deleted, and must be loaded again.
var ErrMissedTombstones = errors.New("compaction has removed unread records, and the table was last up to date " +
	"more than a day or delete.retention.ms ago, so it may have missed deletions")

// Apply writes fetched records and the new position to the engine. It may return ErrMissedTombstones instead.
func (g *Global) Apply(ctx context.Context, f *cluster.Fetched, c Converter, now moldau.Timestamp) error {
	if err := cluster.ErrorFor(f.Code, "read %v", f.TopicPartition); err != nil {
		return err
	}
	s := g.parts[f.Partition]
	batches, next, err := f.CommittedBatches(g.Position(f.Partition))
	if err != nil {
		return err
	}
	if s.position == 0 {
		s.caughtUpAt = now
	}
	age := saturate.Millis(now - s.caughtUpAt)
	if age > g.tombstoneRetention && f.IsCompacted(s.position, next.Offset) {
		return ErrMissedTombstones
	}
	// A quiet table stores from time to time that it is still up to date.
	isRefreshDue := next.Offset >= f.LastStable && age > max(g.tombstoneRetention/10, time.Second)
	if next.Offset == s.position && !isRefreshDue {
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
	g.setEpoch(s, next.Epoch)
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
