package streams

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// KeyValueStore declares a key-value state store for processors. Declare it once, connect it with
// WithStores, and call Open in the processor's Init:
//
//	var lastSeen = streams.NewKeyValueStore("last-seen", serde.String, serde.Int64)
type KeyValueStore[K, V any] struct {
	store  *storeSpec
	keys   serde.Serde[K]
	values serde.Serde[V]
}

// NewKeyValueStore declares a key-value store that is backed by a changelog topic.
func NewKeyValueStore[K, V any](
	name string, keys serde.Serde[K], values serde.Serde[V], opts ...StoreOption,
) KeyValueStore[K, V] {
	spec := &storeSpec{name: name, changelog: true, query: keyValueFormat(keys, values)}
	spec.applyTimeToLive(parseOptions(opts))
	return KeyValueStore[K, V]{
		store:  setStoreFormat(spec, keyValueLayoutName, keys, values),
		keys:   keys,
		values: values,
	}
}

func (s KeyValueStore[K, V]) connectTo(b *Builder, n *node) {
	b.addStore(n, s.store)
	// A store with a time to live has this index. Its entries must expire even if no processor
	// opens it.
	if s.store.indexesTimestamps {
		n.onOpen = append(n.onOpen, func(t *taskrunner.Task) { s.open(t, n) })
	}
}

// Open returns the store's handle for the processor's task. If the store was not connected with
// WithStores, Open fails the task and returns nil.
func (s KeyValueStore[K, V]) Open(c AnyContext) *KeyValueHandle[K, V] {
	t, n, ok := s.store.resolve(c)
	if !ok {
		return nil
	}
	handle := s.open(t, n)
	handle.context = c
	handle.check = openWriteCheck[K](t, n, s.store)
	return handle
}

func (s KeyValueStore[K, V]) open(t *taskrunner.Task, n *node) *KeyValueHandle[K, V] {
	cache := openEntryCache(t, s.store, s.keys, s.values, n /* owner */)
	return &KeyValueHandle[K, V]{task: t, cache: cache, expiry: openStoreExpiry(t, n, s.store, cache)}
}

// resolve returns the task and the node of the processor that opens the store. It fails the task if
// the task has no such store.
func (s *storeSpec) resolve(c AnyContext) (t *taskrunner.Task, n *node, ok bool) {
	t, n = c.taskAndNode()
	// Build must know each user of a store, so that no entry is deleted while a processor may still
	// get records from before its expiry.
	ok = slices.Contains(n.stores, s)
	if !ok {
		t.Fail(n.name, fmt.Errorf("state store %s is not connected to this processor: pass it to WithStores", s.name))
	}
	return t, n, ok
}

// KeyValueHandle accesses one task's partition of a KeyValueStore. Writes are committed together
// with the task's other effects.
type KeyValueHandle[K, V any] struct {
	task    *taskrunner.Task
	context AnyContext // nil for the deadlines of timers
	cache   *entryCache[K, V]
	expiry  *rowExpiry[K, V] // nil without a time to live
	check   *writeCheck[K]   // may be nil
}

// setReadTime makes the next read skip the entries that have expired by the timestamp of the
// processor's record or timer. Init and wall-clock timers go by the watermark.
func (h *KeyValueHandle[K, V]) setReadTime() {
	if h.expiry != nil {
		*h.cache.readTime = h.context.readTime()
	}
}

// Get returns a copy of the value of key. ok is false if the key is absent.
func (h *KeyValueHandle[K, V]) Get(key K) (value V, ok bool, err error) {
	h.setReadTime()
	found, _, err := h.cache.get(h.cache.copyKey(key), currentValue)
	if err != nil {
		return value, false, err
	}
	if !found.ok {
		return value, false, nil
	}
	return h.cache.copyValue(found.value), true, nil
}

// Put sets the value of key to a copy of value.
func (h *KeyValueHandle[K, V]) Put(key K, value V) error {
	return h.set(key, h.cache.copyValue(value), true /* present */)
}

// Delete removes a key.
func (h *KeyValueHandle[K, V]) Delete(key K) error {
	var none V
	return h.set(key, none, false /* present */)
}

func (h *KeyValueHandle[K, V]) set(key K, value V, present bool) error {
	entry, err := h.cache.find(h.cache.copyKey(key))
	if err != nil {
		return err
	}
	if present && !entry.present {
		h.check.checkKey(key)
	}
	ts := changelogTimestamp(h.task)
	if present && h.context != nil {
		ts = h.rowTime(entry)
	}
	expires := h.expiry != nil && present
	if expires {
		if entry.present && h.expiry.ttl.hasExpired(entry.time, ts) {
			// The write deletes the expired value. A read for a time before its expiry may now miss
			// it, and this lets the metrics count that read as late.
			h.expiry.deletions.record(h.expiry.ttl.expiryOf(entry.time))
		}
		h.expiry.beforeWrite(entry, ts) // schedules the entry's removal
	}
	h.cache.markDirty(entry)
	entry.value = value
	entry.present = present
	entry.time = ts
	if !expires {
		return nil
	}
	// The write advances the store's event time, which may make other entries due for removal.
	h.expiry.clock.Observe(h.context.writeTime())
	return h.expiry.removeDue()
}

// rowTime returns the timestamp that entry gets from a write, at which its time to live starts. That
// is the highest timestamp of the records and timers that have written it, but not after stream time.
//
// A store without a time to live keeps it only in the cache and the changelog, from where it is
// loaded if one is added. For a row that has left the cache, stream time is the closest value with
// which the row cannot expire too early. Another record must not date such a write in the future,
// because the broker would reject it.
func (h *KeyValueHandle[K, V]) rowTime(entry *cacheEntry[K, V]) moldau.Timestamp {
	ts := h.context.writeTime()
	if entry.present {
		ts = max(ts, entry.time)
	}
	if h.expiry != nil {
		return ts
	}
	if entry.present && entry.time == 0 {
		ts = max(ts, h.task.StreamTime)
	}
	limit := max(h.task.Present(), changelogTimestamp(h.task))
	return min(ts, limit)
}

// changelogTimestamp returns the timestamp for a processor's store write: that of the current
// record, or else stream time, unless that is in the future.
func changelogTimestamp(t *taskrunner.Task) moldau.Timestamp {
	t.AssertOpen() // panics on a write after the task has closed, as from a processor's Close
	if t.In != nil {
		return t.In.Time
	}
	return min(t.StreamTime, t.Present())
}
