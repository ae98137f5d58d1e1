package streams

import (
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// GlobalTable is a table that each process has as a whole, so that a stream can be joined with it by any key, and whatever the partitions are.
// It is for topics that are small beside the streams, and that change seldom.
type GlobalTable[K, V any] struct {
	store  *storeSpec
	keys   serde.Serde[K]
	values serde.Serde[V]
}

// GlobalTableSource reads a topic as a table that each process has as a whole. What the topic has when a process starts is there before the first
// record is joined; what comes later is there soon after, whatever the times of the records say. The topic is the table's changelog too, and rows
// are found by the bytes of their keys. A key has to stay in its partition: of records in several, the one that is read last counts. (S-66)
func GlobalTableSource[K, V any](b *Builder, topic string, keys serde.Serde[K], values serde.Serde[V], opts ...Option) GlobalTable[K, V] {
	o := b.parseOptions(optNamed|optMaterialized, opts)
	source, table, name := b.addTableSourceNodes(topic, o)
	b.registerSource(source, topic)
	spec := &storeSpec{name: name}
	source.global, table.global = true, true
	connect(source, table)
	b.addStore(table, spec)
	return GlobalTable[K, V]{store: spec, keys: requireSerde(b, keys, "keys"), values: requireSerde(b, values, "values")}
}

// globalTableCache are rows of a global table that a task has looked up. They are forgotten when they change.
type globalTableCache[K, V any] struct {
	entryCache[K, V]
	table       *run.GlobalTable
	seenChanges int64 // of its changes
}

func (t GlobalTable[K, V]) open(task *run.Task) *globalTableCache[K, V] {
	return run.Once(task, t.store, func() *globalTableCache[K, V] {
		table, store := task.Global(t.store.name)
		cache := &globalTableCache[K, V]{entryCache: newEntryCache(store, t.keys, t.values, false), table: table}
		task.RegisterCache(0, store, cache)
		return cache
	})
}

func (c *globalTableCache[K, V]) find(key K) (*cacheEntry[K, V], error) {
	c.invalidateChanged()
	return c.entryCache.find(key)
}

// invalidateChanged forgets what has changed since it was looked up.
func (c *globalTableCache[K, V]) invalidateChanged() {
	if !c.table.Changed(&c.seenChanges, c.invalidate) {
		c.invalidateAll()
	}
}

func (c *globalTableCache[K, V]) invalidate(key string) {
	if slot, ok := c.index[key]; ok {
		c.evict(&c.slots[slot])
	}
}

func (c *globalTableCache[K, V]) invalidateAll() {
	for _, slot := range c.index {
		c.evict(&c.slots[slot])
	}
}
