package streams

import (
	"bytes"
	"fmt"
	"slices"
	"unsafe"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/slotindex"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// entryCache is a task's write-back cache of deserialized entries over a key-value store. A value
// is decoded when its key is first used and encoded once per commit, however often it changes.
// Uncommitted writes exist only here, so an abort just discards the cache. Clean entries are
// evicted when the cache is full and reloaded on demand (ST-P2).
type entryCache[K, V any] struct {
	store  *taskrunner.Store
	keys   serde.Serde[K]
	values serde.Serde[V]
	emit   func(*cacheEntry[K, V]) // called at commit; nil if updates are emitted immediately

	copyKey   func(K) K
	copyValue func(V) V

	timeToLive timeToLive
	readTime   *moldau.Timestamp // reads skip what has expired by this time; nil without a time to live
	deletions  *rowDeletions     // how far expired rows are deleted; nil without a time to live

	order      *lookupOrder          // nil unless lookups read the store
	stragglers *stragglerIndex[K, V] // nil unless they also read unprocessed updates
	replaced   *replacedRows         // nil unless some of them are delayed

	replacedTime *moldau.Timestamp // see taskReplacedTime; may be nil

	keySuffix []byte // appended to each store key if the cache belongs to a window
	complete  bool   // the store has no entries besides the cached ones

	oldValues map[int32]Opt[V]     // last emitted value by slot; nil if old values are not needed
	headers   updateHeaders[int32] // by slot

	index slotindex.Index // of slots, by serialized key
	slots []cacheEntry[K, V]
	free  []int32 // unused slots
	dirty []int32 // modified slots, in order of first modification
	// sorted holds the first len(sorted) slots of dirty in key order, for range scans.
	sorted        []int32
	clockHand     int    // the slot that eviction has examined last
	size          int    // estimated bytes of all entries, their headers, and any rankingHeads or groupRemainders
	entryOverhead int    // fixed bytes per entry
	maxSize       int    // limit on size, enforced after a commit
	key           []byte // scratch
	value         []byte // scratch
}

// cacheEntry is a cached key and its value. It can also record that the key is absent.
type cacheEntry[K, V any] struct {
	rawKey     string           // serialized key
	keyPrefix  slotindex.Prefix // of rawKey
	key        K
	value      V
	time       moldau.Timestamp
	lookedUpAt moldau.Timestamp // no lookup of the key has had a higher timestamp; see lookupOrder
	slot       int32            // index in entryCache.slots
	size       int32            // contribution to entryCache.size; 0 for an unused slot
	present    bool             // the key has a value
	stored     bool             // the underlying store has the key
	dirty      bool
	referenced bool // it was used since eviction last examined it
}

// openCache returns the cache of the table's store in task. The operator that writes the table and
// all readers share it.
func (t Table[K, V]) openCache(task *taskrunner.Task) *entryCache[K, V] {
	return openEntryCache(task, t.store, t.keys, *t.values, t.out.node /* owner */)
}

// openEntryCache returns the task's cache for store s, creating it on first use. owner is the node
// that the store belongs to. The owners determine the order in which the caches emit.
func openEntryCache[K, V any](
	task *taskrunner.Task, s *storeSpec, keys serde.Serde[K], values serde.Serde[V], owner *node,
) *entryCache[K, V] {
	return taskrunner.Once(task, s, func() *entryCache[K, V] {
		cache := newEntryCache(task.Store(s.name), keys, values, s.sendOldValues)
		cache.replacedTime = taskReplacedTime(task, s)
		cache.order = taskLookupOrder(task, s)
		cache.replaced = openReplacedRows(task, s, &cache, values)
		if cache.order != nil {
			cache.order.replaced = cache.replaced
		}
		if s.timeToLive.length > 0 {
			cache.timeToLive = s.timeToLive
			// All caches of the task share this time. Before it reads, a join or a processor sets
			// it to the timestamp of its record.
			cache.readTime = taskReadTime(task)
			cache.deletions = taskRowDeletions(task, s.timeToLive)
		}
		var err error
		if cache.complete, err = cache.store.Empty(); err != nil {
			task.Fail("store "+s.name, err)
		}
		task.RegisterCache(owner.index, cache.store, &cache)
		return &cache
	})
}

func newEntryCache[K, V any](
	store *taskrunner.Store, keys serde.Serde[K], values serde.Serde[V], trackOldValues bool,
) entryCache[K, V] {
	// Binding tells a serde the store's changelog topic, for example to choose a schema subject.
	cache := entryCache[K, V]{
		store:     store,
		keys:      bindForStoreKeys(store, keys),
		values:    bindForStoreValues(store, values),
		copyKey:   copier[K](),
		copyValue: copier[V](),
		index:     slotindex.New(),
	}
	cache.maxSize = store.CacheBytes()
	cache.entryOverhead = int(unsafe.Sizeof(cacheEntry[K, V]{})) + indexOverhead
	if trackOldValues {
		cache.oldValues = make(map[int32]Opt[V])
	}
	return cache
}

// find returns the entry for key, with present unset if the key is absent. The pointer is valid
// until the next lookup.
func (c *entryCache[K, V]) find(key K) (*cacheEntry[K, V], error) {
	var err error
	if c.key, err = c.keys.Append(c.key[:0], key); err != nil {
		return nil, err
	}
	return c.lookup(key)
}

// currentReadTime returns the time by which readers decide whether an entry has expired.
func (c *entryCache[K, V]) currentReadTime() moldau.Timestamp {
	if c.readTime == nil {
		return moldau.NoTimestamp
	}
	return *c.readTime
}

// slotOf returns the slot of a serialized key, if that is cached.
func (c *entryCache[K, V]) slotOf(key []byte) (slot int32, ok bool) {
	prefix := slotindex.PrefixOf(key)
	return c.index.Find(key, func(slot int32) bool {
		entry := &c.slots[slot]
		if len(key) <= slotindex.PrefixBytes {
			return entry.keyPrefix == prefix && len(entry.rawKey) == len(key)
		}
		return entry.rawKey == string(key)
	})
}

// cachedEntries yields the entries in no particular order. The caller may evict them.
func (c *entryCache[K, V]) cachedEntries(yield func(*cacheEntry[K, V]) bool) {
	for slot := range c.slots {
		entry := &c.slots[slot]
		if entry.size != 0 && !yield(entry) {
			return
		}
	}
}

// lookup is like find, but c.key must already hold the serialized key.
func (c *entryCache[K, V]) lookup(key K) (*cacheEntry[K, V], error) {
	if slot, ok := c.slotOf(c.key); ok {
		entry := &c.slots[slot]
		entry.referenced = true
		return entry, nil
	}
	return c.load(key)
}

// lookupBytes is like find for a serialized key.
func (c *entryCache[K, V]) lookupBytes(b []byte) (*cacheEntry[K, V], error) {
	c.key = append(c.key[:0], b...)
	if _, ok := c.slotOf(c.key); ok {
		var none K
		return c.lookup(none) // a hit does not need the decoded key
	}
	key, err := c.keys.Decode(b)
	if err != nil {
		return nil, err
	}
	return c.load(key)
}

// load adds the entry of a key that is not cached. c.key must hold the serialized key.
func (c *entryCache[K, V]) load(key K) (*cacheEntry[K, V], error) {
	entry := cacheEntry[K, V]{rawKey: string(c.key), key: key}
	if c.complete {
		c.value = c.value[:0]
		return c.add(entry), nil
	}
	var err error
	c.key = append(c.key, c.keySuffix...)
	if c.value, entry.time, entry.present, err = c.store.Get(c.key, c.value[:0]); err != nil {
		return nil, err
	}
	entry.stored = entry.present
	if entry.present {
		if entry.value, err = c.values.Decode(c.value); err != nil {
			return nil, c.store.DecodeError(fmt.Errorf("key %.100q: %w", entry.rawKey, err))
		}
	}
	return c.add(entry), nil
}

// prefetchingReader is a tableReader that takes its rows directly from an entryCache.
type prefetchingReader interface {
	enablePrefetch(task *taskrunner.Task, source *node)
}

// enablePrefetch arranges for the keys of source's records to be loaded in batches before the
// records are processed. It does nothing unless source is a source node (ST-P1).
func (c *entryCache[K, V]) enablePrefetch(task *taskrunner.Task, source *node) {
	if source.kind != sourceNode {
		return
	}
	prefetcher := taskPrefetcher(task, source)
	if *prefetcher == nil { // a source prefetches for only one cache
		*prefetcher = c
	}
}

// HasUncachedState implements taskrunner.Prefetcher.
func (c *entryCache[K, V]) HasUncachedState() bool { return !c.complete }

// Prefetch loads those of the serialized keys that are not cached, with one store lookup. Keys that
// the store lacks are cached as absent. It modifies keys.
func (c *entryCache[K, V]) Prefetch(keys [][]byte) error {
	keys = slices.DeleteFunc(keys, func(key []byte) bool {
		_, ok := c.slotOf(key)
		return ok || key == nil
	})
	slices.SortFunc(keys, bytes.Compare)
	keys = slices.CompactFunc(keys, bytes.Equal)
	loaded := 0 // keys[:loaded] have been handled
	insert := func(n int, value []byte, ts moldau.Timestamp, present bool) {
		entry := cacheEntry[K, V]{rawKey: string(keys[n]), time: ts, present: present, stored: present}
		var err error
		entry.key, err = c.keys.Decode(keys[n])
		if err == nil && present {
			entry.value, err = c.values.Decode(value)
		}
		if err == nil { // otherwise the error is reported when the record is processed
			c.value = append(c.value[:0], value...)
			c.add(entry)
		}
		loaded = n + 1
	}
	insertAbsent := func() { insert(loaded, nil /* value */, 0 /* ts */, false /* present */) }
	err := c.store.GetMany(keys, func(n int, value []byte, ts moldau.Timestamp) {
		for loaded < n {
			insertAbsent()
		}
		insert(n, value, ts, true /* present */)
	})
	for err == nil && loaded < len(keys) {
		insertAbsent()
	}
	return err
}

// preload loads entries until half of the cache is used. If the whole store fits, the cache is
// complete and misses need no store lookup. After an error the cache must not be used, so callers
// fail the task as it opens.
func (c *entryCache[K, V]) preload() error {
	c.complete = true
	var low, high []byte // no bounds
	return c.store.Each(low, high, func(key, value []byte, ts moldau.Timestamp) (_ bool, err error) {
		c.complete = c.size <= c.maxSize/2
		if !c.complete {
			return false, nil
		}
		entry := cacheEntry[K, V]{rawKey: string(key), time: ts, present: true, stored: true}
		if entry.key, err = c.keys.Decode(key); err == nil {
			entry.value, err = c.values.Decode(value)
		}
		if err != nil {
			return false, c.store.DecodeError(fmt.Errorf("key %.100q: %w", key, err))
		}
		c.value = append(c.value[:0], value...)
		c.add(entry)
		return true, nil
	})
}

// add inserts an entry whose key is not cached. c.value must hold its serialized value.
func (c *entryCache[K, V]) add(entry cacheEntry[K, V]) *cacheEntry[K, V] {
	if n := len(c.free); n > 0 {
		entry.slot = c.free[n-1]
		c.free = c.free[:n-1]
	} else {
		entry.slot = int32(len(c.slots))
		c.slots = append(c.slots, entry)
	}
	if c.order != nil {
		entry.lookedUpAt = c.order.evictedLookup
	}
	entry.keyPrefix = slotindex.PrefixOf(entry.rawKey)
	c.index.Add(entry.rawKey, entry.slot)
	c.slots[entry.slot] = entry
	c.updateSize(&c.slots[entry.slot])
	if c.size > overshootFactor*c.maxSize {
		c.store.RequestCommit() // dirty entries can be evicted only after a commit
	}
	return &c.slots[entry.slot]
}

// overshootFactor is how many times its limit a cache may grow before it requests an early commit.
const overshootFactor = 2

// indexOverhead estimates the bytes per entry for its index slot and allocation headers.
const indexOverhead = 48

// updateSize recomputes the size of entry. c.value must hold its serialized value.
func (c *entryCache[K, V]) updateSize(entry *cacheEntry[K, V]) {
	keyBytes := 2 * len(entry.rawKey) // the key is held both serialized and decoded
	size := int32(c.entryOverhead + keyBytes + len(c.value))
	c.size += int(size - entry.size)
	entry.size = size
}

// evictToSize evicts clean entries with the CLOCK algorithm until the cache fits in maxSize or only
// dirty entries remain. The hand goes around the slots at most twice: an entry that was used
// recently only loses its reference bit in the first round.
func (c *entryCache[K, V]) evictToSize(maxSize int) {
	c.maxSize = maxSize
	for n := 2 * len(c.slots); c.size > c.maxSize && n > 0; n-- {
		c.clockHand = (c.clockHand + 1) % len(c.slots)
		entry := &c.slots[c.clockHand]
		if entry.size == 0 || entry.dirty || entry.referenced {
			entry.referenced = false
			continue
		}
		c.evict(entry)
	}
}

// evict removes a clean entry from the cache.
func (c *entryCache[K, V]) evict(entry *cacheEntry[K, V]) {
	c.complete = c.complete && !entry.present // a miss may now be an entry that only the store has
	c.freeSlot(entry)
}

func (c *entryCache[K, V]) freeSlot(entry *cacheEntry[K, V]) {
	if c.order != nil {
		c.forgetOrder(entry)
	}
	c.index.Remove(entry.rawKey, entry.slot)
	delete(c.oldValues, entry.slot)
	c.size -= int(entry.size)
	c.free = append(c.free, entry.slot)
	*entry = cacheEntry[K, V]{}
}

// replace sets the value of key and returns the previous one. It stores a copy, because value
// may be an aggregate that another table updates InPlace.
func (c *entryCache[K, V]) replace(key K, value Opt[V], ts moldau.Timestamp) (previous Opt[V], err error) {
	entry, err := c.find(key)
	if err != nil {
		return previous, err
	}
	previous = Opt[V]{entry.value, entry.present}
	if value.ok {
		value.value = c.copyValue(value.value)
	}
	c.checkReplacement(entry, ts)
	c.checkUpdateOrder(entry, ts)
	if err := c.keepReplacedRow(entry, entry.value, !value.ok, ts); err != nil {
		return previous, err
	}
	c.markDirty(entry)
	entry.value = value.value
	entry.present = value.ok
	entry.time = ts
	return previous, nil
}

// markDirty must be called before entry is modified.
func (c *entryCache[K, V]) markDirty(entry *cacheEntry[K, V]) {
	c.saveOldValue(entry)
	if c.replacedTime != nil {
		*c.replacedTime = entry.time
	}
	if !entry.dirty {
		entry.dirty = true
		c.dirty = append(c.dirty, entry.slot)
	}
}

// saveOldValue copies entry's value for the next emitted change, if old values are needed. It must
// run before user functions, which may modify the value in place. It does not mark entry dirty, so
// a panic in such a function leaves entry clean.
func (c *entryCache[K, V]) saveOldValue(entry *cacheEntry[K, V]) {
	if c.oldValues == nil {
		return
	}
	if _, ok := c.oldValues[entry.slot]; ok {
		return
	}
	c.oldValues[entry.slot] = None[V]()
	if entry.present {
		c.oldValues[entry.slot] = Some(c.copyValue(entry.value))
	}
}

// setHeaders sets the headers of the update that the commit emits for entry, which must be dirty.
func (c *entryCache[K, V]) setHeaders(entry *cacheEntry[K, V], headers []Header) {
	if c.headers.isUnaffectedBy(headers) {
		return
	}
	c.size += c.headers.set(entry.slot, headers)
	if c.size > overshootFactor*c.maxSize {
		c.store.RequestCommit()
	}
}

// emittedValue returns the value of entry that downstream operators last received. Tables emit one
// after another during a commit, so a join must use the other side's emitted value. Otherwise it
// would report an old result that it never emitted (KAFKA-4609).
func (c *entryCache[K, V]) emittedValue(entry *cacheEntry[K, V]) Opt[V] {
	if old, ok := c.oldValues[entry.slot]; ok {
		return old
	}
	return Opt[V]{entry.value, entry.present}
}

// popOldValue returns and clears the saved old value of entry. It returns None if old values are
// not tracked.
func (c *entryCache[K, V]) popOldValue(entry *cacheEntry[K, V]) Opt[V] {
	if c.oldValues == nil {
		return None[V]()
	}
	old := c.oldValues[entry.slot]
	delete(c.oldValues, entry.slot)
	return old
}

// Emit is the first step of a commit. It forwards the modified entries downstream.
func (c *entryCache[K, V]) Emit() {
	if c.emit == nil {
		return
	}
	for _, slot := range c.dirty {
		c.store.NameRow(c.slots[slot].rawKey) // so that a downstream failure can name the key
		c.emit(&c.slots[slot])
	}
}

// Save is the second step of a commit. It writes the modified entries to the store, in key order.
func (c *entryCache[K, V]) Save() error {
	c.sortByKey(c.dirty)
	for _, slot := range c.dirty {
		entry := &c.slots[slot]
		c.setStoreKey(entry)
		if !entry.present {
			if c.order != nil {
				c.order.late.raiseBound(c.order.highestDeletion, entry.time)
			}
			if entry.stored { // otherwise the changelog needs no tombstone
				c.store.Delete(c.key, entry.time)
			}
			c.value = c.value[:0]
			c.updateSize(entry)
			continue
		}
		var err error
		if c.value, err = c.values.Append(c.value[:0], entry.value); err != nil {
			return serializeError(entry.rawKey, err)
		}
		c.store.Set(c.key, c.value, entry.time)
		c.updateSize(entry)
	}
	return nil
}

// setStoreKey sets c.key to the key that entry has in the store.
func (c *entryCache[K, V]) setStoreKey(entry *cacheEntry[K, V]) {
	c.key = append(c.key[:0], entry.rawKey...)
	c.key = append(c.key, c.keySuffix...)
}

// sortByKey sorts slots by their serialized keys. It sorts copies of their prefixes, which are
// adjacent in memory, unlike the entries.
func (c *entryCache[K, V]) sortByKey(slots []int32) {
	type prefixedSlot struct {
		prefix slotindex.Prefix
		slot   int32
	}
	prefixed := make([]prefixedSlot, len(slots))
	for i, slot := range slots {
		prefixed[i] = prefixedSlot{prefix: c.slots[slot].keyPrefix, slot: slot}
	}
	slices.SortFunc(prefixed, func(a, b prefixedSlot) int {
		if a.prefix != b.prefix {
			return a.prefix.Compare(b.prefix)
		}
		return c.compareKeys(a.slot, b.slot)
	})
	for i, p := range prefixed {
		slots[i] = p.slot
	}
}

// serializeError wraps a serde's failure to encode the value of key.
func serializeError(key string, err error) error {
	return fmt.Errorf("serialize value of key %.100q: %w", key, err)
}

// Committed is the last step of a commit. The saved entries are now clean, and can be evicted.
func (c *entryCache[K, V]) Committed() {
	c.markClean()
	// The limit is the store's share of the memory, plus a part of what other caches leave unused.
	c.evictToSize(c.store.CacheLimit(c.size))
}

// CachedBytes implements taskrunner.StoreCache.
func (c *entryCache[K, V]) CachedBytes() int { return c.size }

// markClean records that the store has the modified entries, and drops the deleted ones that no
// lookupOrder needs.
func (c *entryCache[K, V]) markClean() {
	// A lookupOrder needs the time of a deletion, but a store whose rows expire must free its memory.
	keepsTombstones := c.order != nil && c.timeToLive.length == 0
	for _, slot := range c.dirty {
		entry := &c.slots[slot]
		entry.dirty = false
		entry.stored = entry.present
		switch {
		case entry.present:
		case keepsTombstones:
			delete(c.oldValues, entry.slot)
		default:
			c.freeSlot(entry)
		}
	}
	c.dirty, c.sorted = c.dirty[:0], c.sorted[:0]
	c.size -= c.headers.reset()
}
