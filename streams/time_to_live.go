package streams

import (
	"errors"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// TimeToLive makes each row of a table, or each entry of a KeyValueStore, expire d after its
// timestamp, in event time. The timestamp of a row is that of its last update. That of an aggregate
// or a store entry is the highest timestamp of the records that wrote it. Reading does not extend it.
//
// A record whose timestamp is at or after the expiry does not see the row: a stream-table join or a
// processor finds nothing, and an aggregation starts again from its initial value. That holds
// however long ago the row was written, so a replay gives the same result as a live run. It also
// holds for lookups through Filter, MapTable, table joins, GroupTable and TopN. Build rejects the
// topologies in which it would not hold; docs/develop/streams/time-to-live.md lists them.
//
// The row is deleted from the store and its changelog when the watermark, the event time that all
// input has reached, passes the expiry by the Grace period in opts. A record that is further out of
// order may find it deleted too early, and is then counted as late. A table emits the deletion as a
// tombstone with the time of the expiry. Table joins and aggregations of the table apply that
// tombstone, and interactive queries see the row until then.
//
// Wrong timestamps can move the watermark into the future, so a deletion also waits until the wall
// clock is within a minute of the time at which it is due. A row whose own timestamp is more than a
// day ahead of the wall clock does not wait, because such input has its own time, as in a
// simulation.
//
// The option can be added, changed and removed for an existing store. It then applies to the
// existing rows by their timestamps. Lookups behind GroupTable or a foreign-key join may find rows
// from before it was added until those are deleted, and tasks warn of that. It cannot be combined
// with Versioned.
func TimeToLive(d time.Duration, opts ...WindowOption) interface {
	TableSourceOption
	ToTableOption
	AggregateOption
	StoreOption
} {
	ttl := timeToLive{length: milliseconds(d)}
	ttl.grace, ttl.err = parseOptions(opts).windowGrace()
	if ttl.length <= 0 {
		ttl.err = "a time to live of " + d.String() + ": it must be at least 1ms"
	}
	return optionFunc(func(o *options) { o.timeToLive = Some(ttl) })
}

// timeToLive says when the rows of a store expire. The zero value means never.
type timeToLive struct {
	length moldau.Timestamp
	grace  moldau.Timestamp // from the expiry until the deletion
	store  *storeSpec       // that has the option; derived tables have a copy of its timeToLive
	err    string
}

// expiryOf returns when a row with the given timestamp expires.
func (t timeToLive) expiryOf(rowTime moldau.Timestamp) moldau.Timestamp {
	return saturate.Add(rowTime, t.length)
}

// hasExpired reports whether a reader at time now must ignore a row. A row that a processor wrote
// before there was any event time has no age until the next record; see rowExpiry.dateRows.
func (t timeToLive) hasExpired(rowTime, now moldau.Timestamp) bool {
	return t.length > 0 && rowTime >= 0 && t.expiryOf(rowTime) <= now
}

// applyTimeToLive applies the TimeToLive option, if it was given, to a new store, which has no
// declErr yet.
func (s *storeSpec) applyTimeToLive(o *options) {
	if ttl, ok := o.timeToLive.Get(); ok {
		s.timeToLive = ttl
		s.timeToLive.store = s
		s.timestamped = true
		s.indexesTimestamps = true
		s.declErr = ttl.err // Build reports it
	}
}

// applyTimeToLive applies the TimeToLive option, if it was given, to the table. It must be called
// before the table's store is added.
func (t Table[K, V]) applyTimeToLive(o *options) {
	if ttl, ok := o.timeToLive.Get(); ok {
		t.store.applyTimeToLive(o)
		t.out.node.deletesExpiredRows = true
		// The tombstones trail the input. 0 would tell Build that the node emits nothing by its
		// clock.
		t.out.node.maxOutputDelay = max(ttl.grace, 1)
	}
}

// expires reports whether t has the TimeToLive option, or results from such a table by Filter and
// MapTable. Each of its changes has the timestamp from which the new row expires.
func (t Table[K, V]) expires() bool { return t.store.timeToLive.length > 0 }

// openExpiry makes the writer delete the rows of a table with a time to live.
func (w *tableWriter[K, V]) openExpiry(spec *storeSpec) {
	ttl := spec.timeToLive
	clock := w.task.Clock(w.node.name, spec.name, ttl.grace) // the watermark minus the grace period
	w.expiry = openRowExpiry(w.task, w.node, w.cache, ttl, clock, w.expire)
	clock.OnAdvance(w.expiry.removeDue)
}

// expire deletes a row whose grace period has ended, and emits its tombstone.
func (w *tableWriter[K, V]) expire(entry *cacheEntry[K, V]) { w.expireBy(entry, math.MaxInt64) }

// expireBy is like expire, for a row that an update with the timestamp nextUpdate is about to
// replace. The deletion then takes effect at that time, if the grace period has not ended by then.
func (w *tableWriter[K, V]) expireBy(entry *cacheEntry[K, V], nextUpdate moldau.Timestamp) {
	w.cache.store.NameRow(entry.rawKey) // so that a downstream failure can name the key
	expiry := w.expiry.ttl.expiryOf(entry.time)
	w.expiry.deletions.record(expiry)
	// While the tombstone is emitted, this tells downstream operators from when lookups may see it.
	deletion := taskDeletionTime(w.task)
	outer := *deletion // a tombstone can make a downstream table expire a row
	defer func() { *deletion = outer }()
	*deletion = Some(min(saturate.Add(expiry, w.expiry.ttl.grace), nextUpdate))
	// A failure here must not fail the current record, which only advanced the clock.
	w.task.RunIsolated(w.node.name, func() { w.set(entry, None[V](), expiry, nil /* headers */) })
}

// mayHaveMissedRow reports whether a record with timestamp ts is so late that the row it belongs to
// may have been deleted already. The key's entry is then absent, or holds a new row that is younger
// than the record.
func (w *tableWriter[K, V]) mayHaveMissedRow(entry *cacheEntry[K, V], ts moldau.Timestamp) bool {
	return w.expiry != nil && w.expiry.deletions.mayAffect(ts) && entry.mayHaveHadOtherRowAt(ts)
}

// beginUpdateAt is like beginUpdate for a record with timestamp ts. If the row has expired by then,
// it is deleted first, even if the watermark has not got that far.
func (w *tableWriter[K, V]) beginUpdateAt(key K, ts moldau.Timestamp) *cacheEntry[K, V] {
	if w.expiry == nil {
		return w.beginUpdate(key)
	}
	w.expiry.clock.Observe(ts)
	w.removeDueRows()
	entry := w.beginUpdate(key)
	if entry == nil || !entry.present || !w.expiry.ttl.hasExpired(entry.time, ts) {
		return entry
	}
	if w.node.restartsAggregates { // an earlier record could have kept the row alive
		w.cache.recordDecision(entry, ts)
	}
	w.expireBy(entry, ts)
	return w.beginUpdate(key)
}

func (w *tableWriter[K, V]) removeDueRows() {
	if err := w.expiry.removeDue(); err != nil {
		w.task.Fail(w.node.name, err)
	}
}

// readTime returns the time by which the processor decides what has expired. Init and wall-clock
// timers have no event time of their own. They use the watermark, because a single outlier can put
// stream time so far ahead that everything would seem expired.
func (c *ProcessorContext[K, V]) readTime() moldau.Timestamp {
	hasInputRecord := c.task.In != nil
	switch {
	case c.task.InWallClockTimer():
		return min(c.timestamp, c.clock.Now())
	case !hasInputRecord && c.timestamp == 0: // as in Init
		return c.clock.Now()
	}
	return c.writeTime()
}

// writeTime returns the time at which the processor writes rows that expire. That is the timestamp of
// the current record or timer. Except in a stream-time timer, it is at most stream time, because the
// time of a wall-clock timer may be far ahead of the input.
func (c *ProcessorContext[K, V]) writeTime() moldau.Timestamp {
	hasInputRecord := c.task.In != nil
	if hasInputRecord && c.timestamp <= c.task.In.Time {
		return c.timestamp
	}
	if c.task.InStreamTimeTimer() && c.timestamp != 0 { // App.RunToEnd fires timers beyond stream time
		return c.timestamp
	}
	streamTime := c.task.StreamTimeOf(c.node.name)
	if c.timestamp == 0 { // no timer is being processed either, as in Init
		return max(streamTime, c.clock.Now()) // a task that is opening has not restored its stream time yet
	}
	return min(c.timestamp, streamTime)
}

// storeExpiryKey is the key under which a task holds the rowExpiry of a KeyValueStore.
type storeExpiryKey struct{ *storeSpec }

// openStoreExpiry returns the rowExpiry of a KeyValueStore, or nil if it has no time to live. Its
// clock has the watermark of the processors that use the store.
func openStoreExpiry[K, V any](t *taskrunner.Task, n *node, spec *storeSpec, cache *entryCache[K, V]) *rowExpiry[K, V] {
	return taskrunner.Once(t, storeExpiryKey{spec}, func() *rowExpiry[K, V] {
		if spec.timeToLive.length == 0 {
			t.DropUnusedClock(spec.name) // so that a time to live which is added again counts as new
			return nil
		}
		clock := t.Clock(t.StoreClock(spec.name).Node(), spec.name, spec.timeToLive.grace)
		if clock.IsNew() && !cache.complete { // a cache starts complete if its store is empty
			cache.store.Warn("rows may outlive their time to live in store "+spec.name, errors.New("if the time to "+
				"live was just added, a row that was written out of order or refilled into the changelog counts from "+
				"the stream time of that moment; for exact results, reset the application"))
		}
		expiry := openRowExpiry(t, n, cache, spec.timeToLive, clock, cache.remove)
		clock.OnAdvance(expiry.removeDue)
		return expiry
	})
}
