package streams

import (
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// GlobalTable is a table that is fully replicated to every instance, like GlobalKTable. A stream
// can be joined with it on any key, without co-partitioning. It suits small topics that rarely
// change.
type GlobalTable[K, V any] struct {
	store  *storeSpec
	keys   serde.Serde[K]
	values serde.Serde[V]
}

// GlobalTableSource reads a topic as a GlobalTable. An instance loads the topic's existing records
// before it joins the first record, and applies later updates as they arrive, regardless of
// timestamps. The topic also serves as the table's changelog, and rows are looked up by serialized
// key. Each key must stay in one partition; otherwise the record that is read last wins (ST-66).
// Equal keys with different schema IDs are one row, but may be in different partitions.
//
// A record that cannot be deserialized is passed to Config.OnFailure by every instance that reads
// it. If it is skipped, its key keeps the previous row.
func GlobalTableSource[K, V any](
	b *Builder, topic string, keys serde.Serde[K], values serde.Serde[V], opts ...GlobalTableOption,
) GlobalTable[K, V] {
	o := parseOptions(opts)
	source, table, name := b.addTableSourceNodes(topic, o)
	b.registerSource(source, topic)
	keys = requireSerde(b, keys, "keys")
	values = requireSerde(b, values, "values")
	// convertRow checks that a record can be decoded, and turns it into the stored row.
	spec := &storeSpec{name: name, convertRow: globalRowConverter(topic, keys, values)}
	source.global, table.global = true, true
	connect(source, table)
	b.addStore(table, spec)
	keys, values = globalSerdes(topic, keys, values) // the serdes for those rows
	spec.query = keyValueFormat(keys, values)        // lets interactive queries read the store
	return GlobalTable[K, V]{store: spec, keys: keys, values: values}
}

// globalTableCache holds the rows of a global table that a task has looked up. An entry is
// invalidated when its row changes.
type globalTableCache[K, V any] struct {
	entryCache[K, V]
	table       *taskrunner.GlobalTable
	seenChanges int64 // how many changes of the table have been applied to the cache
}

func (t GlobalTable[K, V]) open(task *taskrunner.Task) *globalTableCache[K, V] {
	// All operators of the task that read the table share one cache.
	return taskrunner.Once(task, t.store, func() *globalTableCache[K, V] {
		table, store := task.Global(t.store.name)
		cache := &globalTableCache[K, V]{
			entryCache: newEntryCache(store, t.keys, t.values, false /* trackOldValues */),
			table:      table,
		}
		task.RegisterCache(0 /* order */, store, cache) // it emits nothing, so its order is irrelevant
		return cache
	})
}

func (c *globalTableCache[K, V]) find(key K) (*cacheEntry[K, V], error) {
	c.invalidateChanged()
	return c.entryCache.find(key)
}

// invalidateChanged evicts the entries whose rows have changed since the previous call.
func (c *globalTableCache[K, V]) invalidateChanged() {
	// Changed calls invalidate for each changed key. It returns false if it no longer knows them
	// all.
	if !c.table.Changed(&c.seenChanges, c.invalidate) {
		c.invalidateAll()
	}
}

func (c *globalTableCache[K, V]) invalidate(key string) {
	if slot, ok := c.slotOf([]byte(key)); ok {
		c.evict(&c.slots[slot])
	}
}

func (c *globalTableCache[K, V]) invalidateAll() {
	for entry := range c.cachedEntries {
		c.evict(entry)
	}
}
