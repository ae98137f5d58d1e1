package streams

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// VersionedStore declares a state store for processors that keeps the versions of each key by
// timestamp (KIP-889). A version is valid from its timestamp until that of the next one. Declare it
// once, connect it with WithStores, and call Open in the processor's Init.
type VersionedStore[K, V any] struct {
	spec   versionedSpec
	keys   serde.Serde[K]
	values serde.Serde[V]
}

// NewVersionedStore declares a versioned store. It accepts writes, and answers lookups, for times
// up to historyRetention before the highest timestamp written. The latest version of a key never
// expires. The earlier ones are in a second store, whose name ends in "-history" (ST-61).
func NewVersionedStore[K, V any](
	name string, keys serde.Serde[K], values serde.Serde[V], historyRetention time.Duration,
) VersionedStore[K, V] {
	latest := &storeSpec{name: name, changelog: true, timestamped: true, query: keyValueFormat(keys, values)}
	setStoreFormat(latest, keyValueLayoutName, keys, values)
	return VersionedStore[K, V]{newVersionedSpec(latest, historyRetention), keys, values}
}

func (s VersionedStore[K, V]) connectTo(b *Builder, n *node) {
	b.addStore(n, s.spec.latest)
	b.addStore(n, s.spec.history)
	// The processor may call Open later, but the cache must exist when the task opens. Only then is
	// it connected to the watermark of the store's readers, for which its deletions wait.
	n.onOpen = append(n.onOpen, func(t *taskrunner.Task) { openVersionCache(t, n, s.spec, s.keys, s.values) })
}

// Open returns the store's handle for the processor's task. If the store was not connected with
// WithStores, Open fails the task and returns nil.
func (s VersionedStore[K, V]) Open(c AnyContext) *VersionedHandle[K, V] {
	t, n, ok := s.spec.latest.resolve(c)
	if !ok {
		return nil
	}
	return &VersionedHandle[K, V]{
		task:      t,
		node:      n,
		context:   c,
		retention: s.spec.retention,
		cache:     openVersionCache(t, n, s.spec, s.keys, s.values),
		check:     openWriteCheck[K](t, n, s.spec.latest),
		copyKey:   copier[K](),
		copyValue: copier[V](),
	}
}

// Version is a value of a key in a VersionedStore or a Versioned table.
type Version[V any] struct {
	Value     V
	ValidFrom time.Time
	ValidTo   time.Time // exclusive; the zero Time for the latest version
}

// VersionedHandle accesses one task's partition of a VersionedStore. Writes are committed together
// with the task's other effects.
type VersionedHandle[K, V any] struct {
	task      *taskrunner.Task
	node      *node
	context   AnyContext
	retention moldau.Timestamp
	cache     *versionCache[K, V]
	check     *writeCheck[K] // may be nil
	copyKey   func(K) K
	copyValue func(V) V
}

// Get returns the latest version of key. ok is false if the key is absent or was deleted last.
func (h *VersionedHandle[K, V]) Get(key K) (v Version[V], ok bool, err error) {
	return h.GetAsOf(key, timeOf(maxEventTime))
}

// GetAsOf returns the version of key that was valid at the given time. For a time that is older
// than the history retention, it finds only the latest version.
func (h *VersionedHandle[K, V]) GetAsOf(key K, at time.Time) (v Version[V], ok bool, err error) {
	found, err := h.cache.getAsOf(h.copyKey(key), timestamp(at))
	if found.expired {
		countExpiredVersion(h.context, timestamp(at), h.retention)
	}
	return found.export(h.copyValue), found.value.ok, err
}

// Put adds a version of key that is valid from the given time, or replaces the one with that time.
// ok is false if the time is older than the history retention; the version is then dropped as late.
func (h *VersionedHandle[K, V]) Put(key K, at time.Time, value V) (ok bool, err error) {
	return h.put(key, Some(h.copyValue(value)), timestamp(at))
}

// Delete is like Put for a version in which the key is absent.
func (h *VersionedHandle[K, V]) Delete(key K, at time.Time) (ok bool, err error) {
	return h.put(key, None[V](), timestamp(at))
}

func (h *VersionedHandle[K, V]) put(key K, value Opt[V], ts moldau.Timestamp) (ok bool, err error) {
	h.task.AssertOpen() // panics after the task has closed, as in a processor's Close
	if ok, err = h.cache.admit(ts); err != nil {
		return false, err
	}
	if !ok {
		h.task.DropCounters(h.node.name).Late()
		return false, nil
	}
	row, err := h.cache.latest.find(h.copyKey(key))
	if err != nil {
		return false, err
	}
	if value.ok && !row.present {
		h.check.checkKey(key)
	}
	isLatest, err := h.cache.updateHistory(row, value, ts)
	if isLatest {
		h.cache.latest.markDirty(row)
		row.value = value.value
		row.present = value.ok
		row.time = ts
	}
	return err == nil, err
}

// versionedSpec describes the two stores of a versioned store.
type versionedSpec struct {
	latest, history *storeSpec
	retention       moldau.Timestamp
}

func newVersionedSpec(latest *storeSpec, historyRetention time.Duration) versionedSpec {
	s := versionedSpec{latest: latest, retention: milliseconds(historyRetention)}
	// The history has the layout of a session store: the end and the start follow each key.
	s.history = &storeSpec{
		name:            latest.name + "-history",
		changelog:       latest.changelog,
		timeSuffixSize:  sessionLayout.suffixSize,
		segmentInterval: max(s.retention, 1),
	}
	latest.history = s.history
	if historyRetention < 0 {
		s.history.declErr = fmt.Sprintf("history retention of store %s must not be negative, got %v",
			latest.name, historyRetention)
	}
	return s
}

// versionCache is a task's cache of a versioned store.
//
// The latest values are in an ordinary key-value store, which everything that reads a table can
// use. Each earlier version is a span, a time interval with a value, from its timestamp to that of
// the next version, and expires by that end. A deletion is an empty span at its timestamp, which
// ends the validity of an older version that arrives later.
//
// Kafka Streams logs all versions under the record key, and relies on min.compaction.lag.ms to keep
// them. That would lose the history of an application that processes old data, because the broker
// compares the timestamps with the wall clock.
type versionCache[K, V any] struct {
	latest  *entryCache[K, V]
	history *spanCache[string, Opt[any]] // by the encoded keys of latest; untyped, to compile it once
	// due is the highest timestamp minus the retention. The history's clock follows it, but only
	// after beforeExpiry has run. That clock is history.closeTime, and writes before its time are
	// rejected. Reads go back to its Retained time, which is earlier while the joins and processors
	// that read the versions are behind.
	due          *taskrunner.Clock
	beforeExpiry []func(until moldau.Timestamp) error
}

// version is a value with the range of timestamps in which it is valid.
type version[V any] struct {
	value      Opt[V]
	start, end moldau.Timestamp // end is latestEnd for the latest version
	expired    bool             // the value is unknown, because the history does not reach back that far
}

func (v version[V]) export(copyValue func(V) V) (exported Version[V]) {
	if !v.value.ok {
		return exported
	}
	exported = Version[V]{Value: copyValue(v.value.value), ValidFrom: timeOf(v.start)}
	if v.end != latestEnd {
		exported.ValidTo = timeOf(v.end)
	}
	return exported
}

// openVersionCache returns the task's cache for the stores of s, creating it on first use.
func openVersionCache[K, V any](
	t *taskrunner.Task, n *node, s versionedSpec, keys serde.Serde[K], values serde.Serde[V],
) *versionCache[K, V] {
	return taskrunner.Once(t, s.history, func() *versionCache[K, V] {
		store := t.Store(s.history.name)
		c := &versionCache[K, V]{
			latest: openEntryCache(t, s.latest, keys, values, n /* owner */),
			// A local clock advances only with the store's own writes, not with the watermark.
			due: t.LocalClock(n.name, s.latest.name, s.retention),
			history: &spanCache[string, Opt[any]]{
				task:      t,
				store:     store,
				keys:      serde.String,
				values:    optSerde{boxSerde(bindForStoreValues(store, values))},
				layout:    sessionLayout,
				closeTime: t.LocalClock(n.name, s.history.name, 0 /* lag */),
			},
		}
		// The history's clock has no lag, because admit gives it times from which the retention has
		// been subtracted. The readers' watermark still needs that, because they may read that far
		// back.
		c.history.closeTime.SetReaderLag(s.retention)
		c.history.register(t, n)
		return c
	})
}

// onExpiry registers f, which is called just before the versions older than its argument are
// dropped. A join can thus process its buffered records while their versions exist.
func (c *versionCache[K, V]) onExpiry(f func(until moldau.Timestamp) error) {
	c.beforeExpiry = append(c.beforeExpiry, f)
}

// isPastRetention reports whether the versions at ts can no longer change, and are kept only until
// the input of their readers has passed them.
func (c *versionCache[K, V]) isPastRetention(ts moldau.Timestamp) bool {
	return ts < c.history.closeTime.Now()
}

// admit advances the store's time for a version at ts, and reports whether ts is within retention.
func (c *versionCache[K, V]) admit(ts moldau.Timestamp) (bool, error) {
	if ts < 0 {
		return false, fmt.Errorf("invalid version timestamp %d: it must not be before 1970", ts)
	}
	if err := checkEventTime(ts); err != nil {
		return false, err
	}
	until := c.due.Observe(ts)
	for _, f := range c.beforeExpiry {
		if err := f(until); err != nil {
			return false, err
		}
	}
	return ts >= c.history.closeTime.Observe(until), nil
}

// spansAround returns the spans of an encoded key and the index of the first one that ends after ts.
func (c *versionCache[K, V]) spansAround(key string, ts moldau.Timestamp) (*keySpans[string, Opt[any]], int, error) {
	ks, err := c.history.spansFor(key, ts, ts)
	if err == nil {
		err = c.history.loadFirstEndingAfter(ks, ts)
	}
	if err != nil {
		return nil, 0, err
	}
	return ks, ks.searchEnd(ts + 1), nil
}

// updateHistory prepares the history for a version at ts of the key of row. If it is the latest
// version, the caller must then store it in row.
func (c *versionCache[K, V]) updateHistory(
	row *cacheEntry[K, V], value Opt[V], ts moldau.Timestamp,
) (isLatest bool, err error) {
	ks, i, err := c.spansAround(row.rawKey, ts)
	if err != nil {
		return false, err
	}
	end := latestEnd // of the new version
	switch {
	case i < len(ks.list) && ks.list[i].start <= ts: // the version shortens or replaces an earlier one
		sp := ks.list[i]
		c.history.markDirty(sp)
		end, sp.end = sp.end, ts
		if sp.start == ts {
			sp.removed = true
			c.history.releaseSize(sp)
			ks.remove(i, i+1)
		}
	case i < len(ks.list): // it lasts until the next version in the history
		end = ks.list[i].start
	case row.present && ts < row.time: // it lasts until the latest version
		end = row.time
	case i > 0 && ks.list[i-1].end == ts:
		// The history already leads up to it, as after a partial commit of an earlier build.
	case row.present && row.time < ts: // it moves the latest version to the history
		c.addSpan(ks, row.time, ts, Some(row.value))
	}
	if value.ok && end != latestEnd {
		c.addSpan(ks, ts, end, value)
	} else if !value.ok && !ks.hasStart(ts) {
		c.addSpan(ks, ts, ts, value)
	}
	return end == latestEnd, nil
}

func (c *versionCache[K, V]) addSpan(ks *keySpans[string, Opt[any]], start, end moldau.Timestamp, value Opt[V]) {
	sp := &span[string, Opt[any]]{start: start, end: end, time: start, value: Opt[any]{value.value, value.ok}}
	c.history.insert(ks, sp)
	c.history.markDirty(sp)
}

// getAsOf returns the version of key that is valid at ts.
func (c *versionCache[K, V]) getAsOf(key K, ts moldau.Timestamp) (v version[V], err error) {
	row, err := c.latest.find(key)
	if err != nil {
		return v, err
	}
	if order := c.latest.order; order != nil && order.late.isLookingUp() {
		order.recordLookup(&row.lookedUpAt, min(ts, order.late.lookup.time))
	}
	switch {
	case row.present && row.time <= ts:
		return version[V]{value: Some(row.value), start: row.time, end: latestEnd}, nil
	case ts < c.history.closeTime.Retained():
		return version[V]{expired: true}, nil
	case ts >= maxEventTime: // Get asks for the latest version, and there is none
		return v, nil
	}
	ks, i, err := c.spansAround(row.rawKey, ts)
	if err != nil {
		return v, err
	}
	if i == len(ks.list) || ks.list[i].start > ts {
		return v, nil
	}
	sp := ks.list[i]
	return version[V]{value: Opt[V]{unbox[V](sp.value.value), sp.value.ok}, start: sp.start, end: sp.end}, nil
}

// optSerde encodes an optional value as a byte that says whether it is present, and the value.
type optSerde struct{ values boxedSerde }

func (s optSerde) Append(dst []byte, v Opt[any]) ([]byte, error) {
	if !v.ok {
		return append(dst, 0), nil
	}
	return s.values.Append(append(dst, 1), v.value)
}

func (s optSerde) Decode(b []byte) (v Opt[any], err error) {
	if len(b) == 0 || b[0] > 1 {
		return v, errors.New("invalid encoding of a version")
	}
	v.ok = b[0] == 1
	if v.ok {
		v.value, err = s.values.Decode(b[1:])
	}
	return v, err
}
