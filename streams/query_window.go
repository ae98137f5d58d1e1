package streams

import (
	"encoding/binary"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// This file reads a cache of fixed windows. c.open has the cached windows, ordered by start.
// c.closeTime is the event time minus the grace period. Windows that end by then are closed, and
// after the next commit they are only in the store. A store key is the record key, followed by a
// suffix with the window's start. The store orders its entries by that suffix first, and the bounds
// of a scan are suffixes.

// prepareWindowReader records that a join or processor reads this windowed store.
func (s *storeSpec) prepareWindowReader(which rowValue) {
	s.hasReaders = true
	s.sendOldValues = s.sendOldValues || which == lastEmittedValue
}

// setRetention records how long windows stay open and how long they are retained, and rejects a
// retention that is too short.
func (s *storeSpec) setRetention(b *Builder, open moldau.Timestamp, o *options) {
	s.openFor = open
	s.retention = milliseconds(o.retention)
	if o.retention != 0 && s.retention < open {
		b.addError("retention of store %s is %v, but must be at least the time that its windows are open, %v",
			s.name, o.retention, duration(open))
	}
}

// retentionAfterClose returns how long the store keeps closed windows. It is valid once the
// topology is built. If joins or processors read the store, the default is the time that a window
// is open (ST-48). They may ask for a window after it has closed, because updates reach them only
// at a commit, and because their other inputs may lag.
func (s *storeSpec) retentionAfterClose() moldau.Timestamp {
	switch {
	case s.retention > 0:
		return s.retention - s.openFor
	case s.hasReaders:
		return s.openFor
	}
	return 0
}

// taskWindowCache returns the task's cache for store s. The aggregation initializes it before the
// first record.
func taskWindowCache[K, V any](task *taskrunner.Task, s *storeSpec) *windowCache[K, V] {
	return taskrunner.Once(task, s, func() *windowCache[K, V] { return new(windowCache[K, V]) })
}

// taskSpanCache is like taskWindowCache for sliding windows and sessions.
func taskSpanCache[K, V any](task *taskrunner.Task, s *storeSpec) *spanCache[K, V] {
	return taskrunner.Once(task, s, func() *spanCache[K, V] { return new(spanCache[K, V]) })
}

// oldestRetained returns the earliest window start that is within retention. That counts from the
// close time, or from an earlier time while joins or processors that read the store are behind it.
func (c *windowCache[K, V]) oldestRetained() moldau.Timestamp {
	return c.firstStartContaining(c.closeTime.Retained() - c.retention)
}

// visibleFrom returns the earliest window start that readers can see. Updates emitted during a
// commit cover the whole commit interval, so their lookups see the windows that were visible at its
// start.
func (c *windowCache[K, V]) visibleFrom() moldau.Timestamp {
	if c.task.EmittingBuffered() { // the task is emitting updates that it has held back
		return c.deletedBefore // the store still has the windows from this start on
	}
	return c.oldestRetained()
}

func (c *windowCache[K, V]) get(key Windowed[K], which rowValue) (value Opt[V], ts moldau.Timestamp, err error) {
	start := key.start()
	if start < c.visibleFrom() {
		return value, 0, nil
	}
	if c.readKey, err = c.keys.Append(c.readKey[:0], key.Key); err != nil {
		return value, 0, err
	}
	if i, found := c.search(start); found {
		w := c.open[i]
		entry, err := c.lookupIn(w, c.readKey, key.Key)
		if err != nil {
			return value, 0, err
		}
		if which == lastEmittedValue {
			return w.emittedValue(entry), entry.time, nil
		}
		return Opt[V]{entry.value, entry.present}, entry.time, nil
	}
	if c.endOf(start) > c.closeTime.Now() {
		return value, 0, nil // an open window that is not cached is empty
	}
	c.readKey = appendWindowSuffix(c.readKey, start)
	var found bool
	c.value, ts, found, err = c.store.Get(c.readKey, c.value[:0])
	if err != nil {
		return value, 0, err
	}
	if !found {
		return value, 0, nil
	}
	v, err := c.values.Decode(c.value)
	if err != nil {
		return value, 0, c.store.DecodeError(err)
	}
	return Some(v), ts, nil
}

func (c *windowCache[K, V]) all(yield func(KeyValue[Windowed[K], V], error) bool) {
	from, more := c.visibleFrom(), true
	var end []byte // upper bound of the windows that are only in the store
	open := slices.Clone(c.open)
	if len(open) > 0 {
		end = appendWindowSuffix(nil, open[0].start)
	}
	yieldRow := func(key K, start moldau.Timestamp, value V) bool {
		more = yield(KeyValue[Windowed[K], V]{newWindowed(key, start, c.endOf(start)), value}, nil)
		return more
	}
	err := c.store.Each(appendWindowSuffix(nil, from), end, func(key, value []byte, _ moldau.Timestamp) (bool, error) {
		inner := len(key) - windowSuffixSize
		k, err := c.keys.Decode(key[:inner])
		if err != nil {
			return false, err
		}
		v, err := c.values.Decode(value)
		if err != nil {
			return false, c.store.DecodeError(err)
		}
		return yieldRow(k, moldau.Timestamp(binary.BigEndian.Uint64(key[inner:])), v), nil
	})
	for _, w := range open {
		if more && err == nil && w.start >= from {
			err = w.forEachEntry(func(entry *cacheEntry[K, V]) bool {
				return !entry.present || yieldRow(entry.key, w.start, entry.value)
			})
		}
	}
	if err != nil && more {
		yield(KeyValue[Windowed[K], V]{}, err)
	}
}

func (c *windowCache[K, V]) fetch(
	key Windowed[K], from, to moldau.Timestamp, yield func(KeyValue[Windowed[K], V], error) bool,
) {
	last := c.firstStartContaining(c.closeTime.Now()) - 1 // an upper bound for the starts of closed windows
	if n := len(c.open); n > 0 {
		last = max(last, c.open[n-1].start)
	}
	// The read time is the timestamp of the reader's record. The reader that wraps this cache hides
	// the windows that have expired by then, from get and all too. Here they are skipped in
	// advance, because each window costs a lookup.
	expiredByReadTime := *taskReadTime(c.task) - c.grace - c.retention
	from = max(from, c.visibleFrom(), c.firstStartContaining(expiredByReadTime))
	last = min(to, last)
	if from > last {
		return
	}
	for start := c.firstStartFrom(from); start <= last; start = c.nextStart(start) {
		key = newWindowed(key.Key, start, c.endOf(start))
		value, _, err := c.get(key, currentValue)
		if !value.ok && err == nil {
			continue
		}
		if !yield(KeyValue[Windowed[K], V]{key, value.value}, err) || err != nil {
			return
		}
	}
}
