package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// GlobalTable holds the latest value of each key from all partitions of a topic. All tasks of an
// instance share it (ST-66).
//
// The rows are in the engine. Tasks cache their lookups and call Changed to invalidate them.
type GlobalTable struct {
	topic    string
	topicID  ident.TopicID // of the topic that the rows are from
	spec     StoreSpec
	convert  RowConverter // may be nil
	rows     *store.Global
	failed   map[string]*globalRecordError // by key, the records that the initial load could not convert
	mismatch *globalMismatchError          // set once the topic no longer matches the rows
	waits    map[int32]*leaderWait         // by partition
	keyIDs   keySchemaIDs
	count    atomic.Int64 // the number of changes so far
	mu       struct {
		sync.Mutex
		changed []string // the keys of the most recent changes, oldest first
	}
}

// leaderWait is the state of a global partition whose fetch has failed.
type leaderWait struct {
	retryAt      time.Time         // no fetch before this time
	awaitedEpoch ident.LeaderEpoch // keeps a wait for the same leader from being logged twice
}

// maxChangedKeys is the number of changed keys that are guaranteed to be retained for Changed.
const maxChangedKeys = 1 << 16

// Changed calls invalidate for each key that has changed since the change count *seen, and advances
// *seen. It returns false if some of those keys are no longer retained; the caller must then
// invalidate its whole cache.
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

// publishChanges makes keys visible to Changed. The new values must already be in the engine.
func (g *GlobalTable) publishChanges(keys []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.changed = append(g.mu.changed, keys...)
	if len(g.mu.changed) > 2*maxChangedKeys {
		g.mu.changed = slices.Clone(g.mu.changed[len(g.mu.changed)-maxChangedKeys:])
	}
	g.count.Add(int64(len(keys)))
}

// globals maintains the global tables of an instance. They are read to the end of their topics
// before any task starts. After that, the Fetcher updates them in the same requests that serve the
// tasks.
type globals struct {
	instance *Instance
	tables   []*GlobalTable
	loaded   bool // the initial load is complete
}

// load opens the tables and reads their topics to the end.
func (g *globals) load(ctx context.Context, now moldau.Timestamp) error {
	if g.loaded {
		return nil
	}
	g.tables = nil
	for _, spec := range g.instance.plan.Globals {
		t := &GlobalTable{topic: spec.Topic, spec: spec.Store, convert: spec.Convert}
		err := g.open(ctx, t, now)
		if t.mismatch != nil && t.mismatch.mayMissTombstones { // no task has seen the rows yet
			g.instance.log("loading global table again", nil, "topic", t.topic, "reason", t.mismatch.reason)
			t = &GlobalTable{topic: spec.Topic, spec: spec.Store, convert: spec.Convert}
			err = g.open(ctx, t, now)
		}
		if err != nil {
			return fmt.Errorf("global table of topic %s: %w", t.topic, err)
		}
		g.tables = append(g.tables, t)
		g.instance.queries.SetReadable(storeID{Name: spec.Store.Name}, true /* isTaskRunning */)
	}
	g.loaded = true
	return nil
}

func (g *globals) open(ctx context.Context, t *GlobalTable, now moldau.Timestamp) error {
	// A new topic may be unknown to the broker that responds.
	n, err := g.instance.countPartitions(ctx, t.topic, missingTopicWait)
	if err != nil {
		return err
	}
	t.rows = g.instance.stores.Global(t.topic, t.spec)
	bounds, err := t.rows.Open(ctx, n, now)
	if err != nil {
		return err
	}
	t.topicID = t.rows.TopicID()
	if err := g.checkTopicID(ctx, t); err != nil {
		return err
	}
	if err := g.catchUp(ctx, t, bounds, now); err != nil {
		return err
	}
	// A record that could not be converted is an error only now, because a later record with its
	// key might have replaced it.
	return t.firstFailure()
}

// catchUp reads a table's partitions up to the last stable offsets in ends. It fails if the
// topic ceases to match the rows meanwhile.
func (g *globals) catchUp(ctx context.Context, t *GlobalTable, ends []cluster.Bounds, now moldau.Timestamp) error {
	lastLogged := g.instance.now()
	for {
		from, remaining := t.unread(ends)
		if len(from) == 0 {
			return nil
		}
		if g.instance.now().Sub(lastLogged) > progressLogInterval {
			lastLogged = g.instance.now()
			g.instance.log("loading global table", nil, "topic", t.topic, "remaining", remaining)
		}
		if err := g.instance.retry(ctx, func() error { return g.fetchUnread(ctx, t, ends, now) }); err != nil {
			return err
		}
	}
}

// unread returns the positions that are below the last stable offsets in ends, and their total
// distance from those.
func (g *GlobalTable) unread(ends []cluster.Bounds) (from []cluster.Position, remaining moldau.Offset) {
	for p, at := range g.rows.Positions() {
		if at.Offset < ends[p].LastStable {
			from = append(from, at)
			remaining += ends[p].LastStable - at.Offset
		}
	}
	return from, remaining
}

// fetchUnread fetches once for the partitions that have not reached ends, and applies the responses.
// It looks up the positions itself, because a failed attempt may have moved some of them.
func (g *globals) fetchUnread(ctx context.Context, t *GlobalTable, ends []cluster.Bounds, now moldau.Timestamp) error {
	from, _ := t.unread(ends)
	if len(from) == 0 {
		return nil
	}
	fetched, err := g.instance.cluster.Fetch(ctx, from, fetchWait)
	if err != nil {
		return err
	}
	for i := range fetched {
		if err := g.update(ctx, t, &fetched[i], now); err != nil {
			return err
		}
	}
	return nil
}

// positions returns the next fetch position of every global partition that is not backing off.
// Newly added partitions start at offset 0.
func (g *globals) positions(now time.Time) (from []cluster.Position) {
	for _, t := range g.tables {
		n, _ := g.instance.cachedPartitionCount(t.topic)
		t.rows.Grow(n)
		for _, at := range t.rows.Positions() {
			if wait := t.waits[at.Partition]; wait == nil || !now.Before(wait.retryAt) {
				from = append(from, at)
			}
		}
	}
	return from
}

// handleFetch applies a fetch response for a global partition. After a retriable error code only
// that partition backs off, so that it does not slow the others of its broker.
func (g *globals) handleFetch(ctx context.Context, f *cluster.Fetched) error {
	at := slices.IndexFunc(g.tables, func(t *GlobalTable) bool { return t.topic == f.Topic })
	t := g.tables[at]
	now := g.instance.now()
	err := g.update(ctx, t, f, moldau.Timestamp(now.UnixMilli()))
	if f.Code != errcode.None && cluster.IsRetriable(err) {
		getOrCreate(&t.waits, f.Partition).retryAt = now.Add(retryDelay)
		return nil
	}
	return err
}

// update applies a fetch response, unless the partition cannot be read at the table's position.
func (g *globals) update(ctx context.Context, t *GlobalTable, f *cluster.Fetched, now moldau.Timestamp) error {
	if t.mismatch != nil { // the response for another partition has ended the updates
		return t.mismatch
	}
	isRecreated := isOfOtherTopic(f, t.rows.TopicID())
	if isRecreated || f.Diverged != nil || f.Code == errcode.OffsetOutOfRange {
		return g.handleInvalidPosition(ctx, t, f, isRecreated)
	}
	err := g.apply(ctx, t, f, now)
	if errors.Is(err, store.ErrMissedTombstones) {
		return g.endUpdates(ctx, t, &globalMismatchError{
			at:                t.rows.Position(f.Partition),
			reason:            err.Error(),
			mayMissTombstones: true,
		})
	}
	return err
}

// apply writes fetched records and the new position to the engine.
func (g *globals) apply(ctx context.Context, t *GlobalTable, f *cluster.Fetched, now moldau.Timestamp) error {
	var changed []string
	converter := store.Converter{
		Convert: func(r *record.Record) (bool, error) {
			ok, err := g.convert(ctx, t, f.TopicPartition, r)
			if ok && g.loaded { // no task has cached anything before the initial load
				changed = append(changed, string(r.Key))
			}
			return ok, err
		},
		// The next run must read the records in t.failed again, so it may have to start earlier.
		ResumeOffset: func(next moldau.Offset) moldau.Offset { return t.resumeOffset(f.TopicPartition, next) },
	}
	if err := t.rows.Apply(ctx, f, converter, now); err != nil {
		return err
	}
	if len(changed) > 0 {
		t.publishChanges(changed)
	}
	return nil
}

// Global returns the named global table and a read-only store for this task's lookups.
func (t *Task) Global(name string) (*GlobalTable, *Store) {
	i := t.worker.instance
	at := slices.IndexFunc(i.globals.tables, func(g *GlobalTable) bool { return g.spec.Name == name })
	g := i.globals.tables[at]
	// Like any open store, it refers to the worker's uncommitted writes, although it adds none.
	s := g.rows.OpenReader(&t.worker.pending)
	t.stores = append(t.stores, s)
	return g, s
}
