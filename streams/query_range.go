package streams

import (
	"iter"
	"slices"
	"strings"

	"github.com/moldau/moldau"
)

// This file scans an entryCache together with its store, which has only committed entries. The
// cache holds decoded entries in c.slots, and c.index finds a slot by serialized key. An entry that
// is not present records that its key is absent. c.dirty has the slots that were modified since the
// last commit. c.sorted has the first len(c.sorted) of those, in key order.

// KeyValue is an entry of a state store or table.
type KeyValue[K, V any] struct {
	Key   K
	Value V
}

// All iterates over the task's entries in serialized key order. An entry that is modified during
// the iteration is yielded with its value at that point; one that is added may be missed. Iteration
// stops after the first error.
//
//	for entry, err := range counts.All() {
//		if err != nil {
//			return err
//		}
//		…
//	}
func (h *KeyValueHandle[K, V]) All(opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return h.scan(allKeys[K](opts))
}

// Range is like All for the keys in [low, high). The key serde must preserve order, as
// serde.SortedInt64 does and serde.Int64 does not; otherwise Range yields an error (ST-D5).
func (h *KeyValueHandle[K, V]) Range(low, high K, opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return h.scan(keysBetween(low, high, opts))
}

// Prefix is like Range for the keys whose encoding starts with that of prefix (KIP-614). It suits
// serde.String and serde.Bytes.
func (h *KeyValueHandle[K, V]) Prefix(prefix K, opts ...ScanOption) iter.Seq2[KeyValue[K, V], error] {
	return h.scan(keysWithPrefix(prefix, opts))
}

func (h *KeyValueHandle[K, V]) scan(keys keyRange[K]) iter.Seq2[KeyValue[K, V], error] {
	// The caller receives copies of the entries.
	return isolateRows(func(yield func(KeyValue[K, V], error) bool) {
		h.setReadTime() // with a time to live, the scan skips what has expired by the processor's time
		h.cache.scanRange(keys, yield)
	})
}

func (c *entryCache[K, V]) scanRange(keys keyRange[K], yield func(KeyValue[K, V], error) bool) {
	raw, err := keys.encode(c.keys)
	if err != nil {
		yield(KeyValue[K, V]{}, err)
		return
	}
	c.scan(raw, yield)
}

// scan yields the entries in a range, merging the store's entries with the uncommitted ones.
func (c *entryCache[K, V]) scan(keys rawRange, yield func(KeyValue[K, V], error) bool) {
	if keys.isEmpty() {
		return
	}
	// Expired entries are deleted by the watermark, the event time that all input has reached. A
	// scan that is behind it may miss some that were alive at its time, so the metrics count it as
	// late.
	c.deletions.countIfLateRead(c.currentReadTime())
	c.scanAt(c.currentReadTime(), keys, func(row KeyValue[K, V], _ moldau.Timestamp, err error) bool {
		return yield(row, err)
	})
}

// timedYield receives the entries of a scan with their timestamps.
type timedYield[K, V any] = func(KeyValue[K, V], moldau.Timestamp, error) bool

// scanAt yields the entries that have not expired by the given time.
func (c *entryCache[K, V]) scanAt(at moldau.Timestamp, keys rawRange, yield timedYield[K, V]) {
	if keys.isEmpty() {
		return
	}
	s := &cacheScan[K, V]{
		cache:   c,
		reverse: keys.reverse,
		changed: c.dirtyInRange(string(keys.low), string(keys.high)),
		time:    at,
		yield:   yield,
	}
	isLookup := c.order != nil && c.order.late.scan.reader != nil
	if isLookup {
		s.passed = scannedRange{low: string(keys.low), end: string(keys.high)}
	}
	if err := s.run(keys); err != nil && !s.isStopped {
		yield(KeyValue[K, V]{}, moldau.NoTimestamp, err)
	}
	if isLookup {
		c.order.late.scanned = Some(s.passed)
	}
}

// cacheScan is one iteration over an entryCache and its store. It does not embed the cache, because
// applications would compile a wrapper of each of its methods for each of their record types.
type cacheScan[K, V any] struct {
	cache     *entryCache[K, V]
	reverse   bool
	changed   []int32          // the remaining slots whose keys the store may lack, in the order of the scan
	time      moldau.Timestamp // entries that have expired by this time are skipped
	isDelayed bool             // it yields the rows as they were at that time; see replacedRows
	yield     timedYield[K, V]
	isStopped bool         // by yield
	passed    scannedRange // valid only for a lookup
}

func (s *cacheScan[K, V]) run(keys rawRange) error {
	if s.cache.order != nil && s.cache.replaced.covers(s.cache.order.late.scan) {
		s.isDelayed = true
		s.time = s.cache.order.late.scan.time
		if err := s.addDeletedKeys(keys); err != nil {
			return err
		}
	}
	if s.reverse {
		slices.Reverse(s.changed)
	}
	if err := s.cache.store.EachInDirection(keys.low, keys.high, s.reverse, s.visitStored); err != nil {
		return err
	}
	return s.yieldChangedWhile(func(string) bool { return true })
}

// addDeletedKeys adds the keys to s.changed that were deleted after the time of the scan.
func (s *cacheScan[K, V]) addDeletedKeys(keys rawRange) error {
	for _, rawKey := range s.cache.replaced.deletedAfter(s.time, keys) {
		entry, err := s.cache.lookupBytes([]byte(rawKey))
		if err != nil {
			return err
		}
		s.changed = append(s.changed, entry.slot)
	}
	slices.SortFunc(s.changed, s.cache.compareKeys)
	s.changed = slices.Compact(s.changed)
	return nil
}

// visitStored yields the entries up to and including one of the store.
func (s *cacheScan[K, V]) visitStored(key, value []byte, ts moldau.Timestamp) (more bool, err error) {
	err = s.yieldChangedWhile(func(rawKey string) bool { return comesBefore(rawKey, string(key), s.reverse) })
	if err != nil || s.isStopped {
		return false, err
	}
	slot, isCached := s.cache.slotOf(key)
	switch {
	case isCached:
		if len(s.changed) > 0 && s.changed[0] == slot {
			s.changed = s.changed[1:]
		}
		err = s.yieldEntry(&s.cache.slots[slot])
	case !s.cache.timeToLive.hasExpired(ts, s.time):
		err = s.yieldStored(key, value, ts)
	}
	return !s.isStopped, err
}

func (s *cacheScan[K, V]) yieldChangedWhile(isNext func(rawKey string) bool) error {
	for !s.isStopped && len(s.changed) > 0 && isNext(s.cache.slots[s.changed[0]].rawKey) {
		if err := s.yieldEntry(&s.cache.slots[s.changed[0]]); err != nil {
			return err
		}
		s.changed = s.changed[1:]
	}
	return nil
}

func (s *cacheScan[K, V]) yieldStored(key, value []byte, ts moldau.Timestamp) (err error) {
	entry := cacheEntry[K, V]{time: ts, present: true}
	if s.cache.order != nil {
		entry.rawKey = string(key)
	}
	if entry.key, err = s.cache.keys.Decode(key); err != nil {
		return err
	}
	if entry.value, err = s.cache.values.Decode(value); err != nil {
		return err
	}
	return s.yieldEntry(&entry)
}

func (s *cacheScan[K, V]) yieldEntry(entry *cacheEntry[K, V]) (err error) {
	entry.referenced = true // recently used, for eviction
	row := Opt[V]{entry.value, entry.present}
	ts := entry.time
	rawKey := entry.rawKey // yield may move the entry
	s.passed.lastChange = max(s.passed.lastChange, ts)
	if s.isDelayed && entry.mayHaveHadOtherRowAt(s.time) {
		row, ts, err = s.cache.replacedRow(entry.rawKey, s.time)
	}
	if row.ok && !s.cache.timeToLive.hasExpired(ts, s.time) {
		s.isStopped = !s.yield(KeyValue[K, V]{entry.key, row.value}, ts, nil)
	}
	if s.isStopped && s.cache.order != nil {
		s.passed.stopAt(rawKey, s.reverse)
	}
	return err
}

// dirtyInRange returns a new slice with the slots of the dirty entries in [low, high), in key
// order. The sorted list is maintained incrementally, so a call sorts only the entries that became
// dirty since the previous call.
func (c *entryCache[K, V]) dirtyInRange(low, high string) []int32 {
	find := func(key string) int {
		n, _ := slices.BinarySearchFunc(c.sorted, key, func(at int32, key string) int {
			return strings.Compare(c.slots[at].rawKey, key)
		})
		return n
	}
	if added := slices.Clone(c.dirty[len(c.sorted):]); len(added) > 0 {
		slices.SortFunc(added, c.compareKeys)
		unmoved := len(c.sorted)
		c.sorted = append(c.sorted, added...)
		for i, slot := range slices.Backward(added) { // merge from the back, moving each slot once
			at, _ := slices.BinarySearchFunc(c.sorted[:unmoved], slot, c.compareKeys)
			copy(c.sorted[at+i+1:], c.sorted[at:unmoved])
			c.sorted[at+i] = slot
			unmoved = at
		}
	}
	from, to := find(low), len(c.sorted)
	if high != "" {
		to = find(high)
	}
	return slices.Clone(c.sorted[from:to])
}

// compareKeys orders two slots by their serialized keys.
func (c *entryCache[K, V]) compareKeys(a, b int32) int {
	x, y := &c.slots[a], &c.slots[b]
	if x.keyPrefix != y.keyPrefix {
		return x.keyPrefix.Compare(y.keyPrefix)
	}
	return strings.Compare(x.rawKey, y.rawKey)
}
