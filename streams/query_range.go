package streams

import (
	"bytes"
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
	if keys.high != nil && bytes.Compare(keys.low, keys.high) >= 0 {
		return
	}
	changed := c.dirtyInRange(string(keys.low), string(keys.high))
	if keys.reverse {
		slices.Reverse(changed)
	}
	readTime := c.currentReadTime() // entries that have expired by this time are skipped
	// Expired entries are deleted by the watermark, the event time that all input has reached. A
	// scan that is behind it may miss some that were alive at readTime, so the metrics count it as
	// late.
	c.deletions.countIfLateRead(readTime)
	more := true // false once yield has stopped the iteration
	yieldSlot := func(slot int32) {
		entry := &c.slots[slot]
		entry.referenced = true // recently used, for eviction
		if entry.present && !c.timeToLive.hasExpired(entry.time, readTime) {
			more = yield(KeyValue[K, V]{entry.key, entry.value}, nil)
		}
	}
	visit := func(key, value []byte, ts moldau.Timestamp) (_ bool, err error) {
		for more && len(changed) > 0 && comesBefore(c.slots[changed[0]].rawKey, string(key), keys.reverse) {
			yieldSlot(changed[0])
			changed = changed[1:]
		}
		if !more {
			return false, nil
		}
		if slot, ok := c.slotOf(key); ok {
			if len(changed) > 0 && changed[0] == slot {
				changed = changed[1:]
			}
			yieldSlot(slot)
			return more, nil
		}
		if c.timeToLive.hasExpired(ts, readTime) {
			return true, nil
		}
		var entry KeyValue[K, V]
		if entry.Key, err = c.keys.Decode(key); err == nil {
			entry.Value, err = c.values.Decode(value)
		}
		if err == nil {
			more = yield(entry, nil)
		}
		return more, err
	}
	err := c.store.EachInDirection(keys.low, keys.high, keys.reverse, visit)
	for ; more && err == nil && len(changed) > 0; changed = changed[1:] {
		yieldSlot(changed[0])
	}
	if err != nil && more {
		yield(KeyValue[K, V]{}, err)
	}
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
