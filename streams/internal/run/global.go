package run

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// GlobalTable is a topic of which the process keeps the last value of each key, from all partitions and for all tasks. (S-66)
//
// Its rows are in the engine, where tasks look them up; what they have looked up they keep, and ask what has changed since.
type GlobalTable struct {
	topic string
	spec  StoreSpec
	parts []*Store // a position for each partition; the rows are together
	count atomic.Int64
	mu    struct {
		sync.Mutex
		changed []string // the last keys that have changed, of count in all
	}
}

// maxChangedKeys is how many keys are remembered for tasks that have not asked yet.
const maxChangedKeys = 1 << 16

// Changed calls forget for each key that has changed since the count was seen, and moves it on. It returns false where there are more than are
// remembered: then everything may have.
func (g *GlobalTable) Changed(seen *int64, invalidate func(key string)) bool {
	if g.count.Load() == *seen {
		return true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	unseen := g.count.Load() - *seen
	*seen += unseen
	if unseen > int64(len(g.mu.changed)) {
		return false
	}
	for _, key := range g.mu.changed[len(g.mu.changed)-int(unseen):] {
		invalidate(key)
	}
	return true
}

// publishChanges lets tasks know of keys that have changed in the engine.
func (g *GlobalTable) publishChanges(keys []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.changed = append(g.mu.changed, keys...); len(g.mu.changed) > 2*maxChangedKeys {
		g.mu.changed = slices.Clone(g.mu.changed[len(g.mu.changed)-maxChangedKeys:])
	}
	g.count.Add(int64(len(keys)))
}

// globals are the global tables of an instance. They are read to where their topics end before the first task begins, and from there on by
// the reader, together with what tasks read.
type globals struct {
	instance *Instance
	tables   []*GlobalTable
	loaded   bool
	batch    state.Batch
	cursor   record.Cursor
	codecs   record.Codecs
}

// load opens the tables and reads what there is.
func (g *globals) load(ctx context.Context, now moldau.Timestamp) error {
	if g.loaded {
		return nil
	}
	g.tables = nil
	for _, spec := range g.instance.plan.Globals {
		t := &GlobalTable{topic: spec.Topic, spec: spec.Store}
		if err := g.open(ctx, t, now); err != nil {
			return fmt.Errorf("global table of topic %s: %w", t.topic, err)
		}
		g.tables = append(g.tables, t)
	}
	g.loaded = true
	return nil
}

func (g *globals) open(ctx context.Context, t *GlobalTable, now moldau.Timestamp) error {
	n, err := g.instance.countPartitions(ctx, t.topic)
	if err != nil {
		return err
	}
	log, err := g.instance.describe(ctx, t.topic)
	if err != nil {
		return err
	}
	partitions := make([]moldau.TopicPartition, n)
	for p := range n {
		partitions[p] = moldau.TopicPartition{Topic: t.topic, Partition: p}
		if err := g.addPartition(t).loadPosition(); err != nil {
			return err
		}
	}
	var bounds []cluster.Bounds
	err = g.instance.retry(ctx, func() (err error) {
		bounds, err = g.instance.cluster.Bounds(ctx, partitions)
		return err
	})
	if err != nil {
		return err
	}
	for p, s := range t.parts {
		if why := s.staleReason(bounds[p], log, now); why != "" {
			g.instance.log(fmt.Sprintf("the global table of topic %s is read anew, because of partition %d: %s", t.topic, p, why), nil)
			s.clear()
			for _, other := range t.parts {
				other.setPosition(0)
			}
			if err := s.flush(ctx); err != nil {
				return err
			}
			break
		}
	}
	for p, s := range t.parts {
		s.changelogID = log.ID
		s.position = max(s.position, bounds[p].LogStart)
	}
	return g.catchUp(ctx, t, bounds, now)
}

// addPartition adds the next partition to a table.
func (g *globals) addPartition(t *GlobalTable) *Store {
	s := newStore(g.instance, t.spec, int32(len(t.parts)))
	s.batch = &g.batch
	t.parts = append(t.parts, s)
	s.prefix = t.parts[0].prefix
	return s
}

// catchUp reads a table to the ends of its partitions.
func (g *globals) catchUp(ctx context.Context, t *GlobalTable, ends []cluster.Bounds, now moldau.Timestamp) error {
	lastLogged := time.Now()
	for {
		var from []cluster.Position
		var remaining moldau.Offset
		for p, s := range t.parts {
			if s.position < ends[p].LastStable {
				from = append(from, cluster.At(ends[p].TopicPartition, s.position))
				remaining += ends[p].LastStable - s.position
			}
		}
		if len(from) == 0 {
			return nil
		}
		if time.Since(lastLogged) > progressLogInterval {
			lastLogged = time.Now()
			g.instance.log(fmt.Sprintf("the global table of topic %s is read: %d records are left", t.topic, remaining), nil)
		}
		err := g.instance.retry(ctx, func() error {
			fetched, err := g.instance.cluster.Fetch(ctx, from, fetchWait)
			for i := range fetched {
				if err = g.apply(ctx, t, &fetched[i], now); err != nil {
					return err
				}
			}
			return err
		})
		if err != nil {
			return err
		}
	}
}

// positions are where the reader goes on. Partitions that were added to a topic are read from their start.
func (g *globals) positions() (from []cluster.Position) {
	for _, t := range g.tables {
		for n, _ := g.instance.cachedPartitionCount(t.topic); len(t.parts) < int(n); {
			g.addPartition(t).changelogID = t.parts[0].changelogID
		}
		for p, s := range t.parts {
			from = append(from, cluster.At(moldau.TopicPartition{Topic: t.topic, Partition: int32(p)}, s.position))
		}
	}
	return from
}

// handleFetch takes what the reader has fetched.
func (g *globals) handleFetch(ctx context.Context, f *cluster.Fetched) error {
	at := slices.IndexFunc(g.tables, func(t *GlobalTable) bool { return t.topic == f.Topic })
	t := g.tables[at]
	if f.Code == moldau.OffsetOutOfRange {
		bounds, err := g.instance.cluster.Bounds(ctx, []moldau.TopicPartition{f.TopicPartition})
		if err == nil {
			t.parts[f.Partition].position = bounds[0].LogStart
			g.instance.log(fmt.Sprintf("records of the global table of topic %s were deleted before they were read", t.topic), nil)
		}
		return err
	}
	return g.apply(ctx, t, f, moldau.Timestamp(time.Now().UnixMilli()))
}

// apply writes what was fetched into the engine.
func (g *globals) apply(ctx context.Context, t *GlobalTable, f *cluster.Fetched, now moldau.Timestamp) error {
	if err := cluster.ErrorFor(f.Code, "read %v", f.TopicPartition); err != nil {
		return err
	}
	s := t.parts[f.Partition]
	batches, next, err := committedBatches(cluster.At(f.TopicPartition, s.position), f)
	if err != nil || next.Offset == s.position {
		return err
	}
	var changed []string
	for _, b := range batches {
		err := readBatch(&g.cursor, &g.codecs, b, s.position, func(r *record.Record) error {
			if g.loaded && r.Key != nil { // before that nobody has looked anything up
				changed = append(changed, string(r.Key))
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
	s.setPosition(next.Offset)
	if err := s.flush(ctx); err != nil {
		return err
	}
	if len(changed) > 0 {
		t.publishChanges(changed)
	}
	return nil
}

// Global is the table of a topic with what this task sees of it: a store that it can only read.
func (t *Task) Global(name string) (*GlobalTable, *Store) {
	i := t.worker.instance
	at := slices.IndexFunc(i.globals.tables, func(g *GlobalTable) bool { return g.spec.Name == name })
	g := i.globals.tables[at]
	s := newStore(i, g.spec, 0)
	s.worker = t.worker
	t.stores = append(t.stores, s)
	i.caches.openStores.Add(1)
	return g, s
}
