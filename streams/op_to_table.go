package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// ToTable interprets the records as table updates. A record with a null value deletes its row, and
// one with a null key is dropped. The table is materialized only if its store is named or an
// operator reads it (ST-28).
func (s Stream[K, V]) ToTable(opts ...ToTableOption) Table[K, V] {
	b := s.b
	o := parseOptions(opts)
	name := b.generateName("KSTREAM-TOTABLE-")
	generated := o.name == ""
	if !generated {
		name = o.name
	}
	storeName := o.store
	if storeName == "" {
		storeName = b.generateName("KSTREAM-TOTABLE-STATE-STORE-")
	}
	if s.repartitionRequired {
		s = s.repartition(name, generated, 0 /* partitions */)
	}
	return tableFromStream(s, b.addNamedNode(processorNode, name), &storeSpec{
		name:        storeName,
		changelog:   !o.loggingDisabled,
		timestamped: true,
	}, o)
}

// tableFromStream makes n a table with the latest value of each key in s.
func tableFromStream[K, V any](s Stream[K, V], n *node, spec *storeSpec, o *options) Table[K, V] {
	// s may have the updates of a table with a time to live. This table keeps an expired row of
	// that one until its tombstone arrives, whether or not it has a time to live of its own. Build
	// then rejects lookups in it, unless it can make them skip such rows.
	n.learnsExpiryFromTombstones = true
	spec.isOptional = true
	if o.versioned.ok && o.timeToLive.ok {
		s.b.addError("TimeToLive and Versioned exclude each other")
	}
	if o.versioned.ok {
		return versionedTableFromStream(s, n, spec, o)
	}
	t := newTable(s.b, n, s.keys, s.values, spec)
	n.storesRecords = true
	t.applyTimeToLive(o)
	if o.store != "" || o.timeToLive.ok {
		t.materialize()
	}
	if o.store == "" && o.timeToLive.ok {
		s.b.deferUntilBuild(t.markAuxiliaryIfUnread)
	}
	// The latest value depends on the timestamp order of the task's inputs. To keep that without
	// waiting, Build may send s through a topic named after the store.
	s.addOrderSensitiveChild(n, spec.name, func(task *taskrunner.Task) func(*Record[K, V]) {
		if !t.isMaterialized() {
			return t.openPassThrough(task)
		}
		writer := t.openWriter(task, o)
		writer.cache.enablePrefetch(task, s.out.node) // loads the rows for a batch of records at once
		if n.indexesStragglers {
			writer.cache.enableStragglers(task, s.out.node)
		}
		dropped := task.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullKey {
				dropped.NullKey()
				return
			}
			// beginUpdateAt returns the key's row, after deleting it if its time to live has ended.
			// It returns nil if the task has failed.
			if row := writer.beginUpdateAt(r.Key, r.Timestamp); row != nil {
				writer.cache.checkReplacement(row, r.Timestamp)
				writer.set(row, Opt[V]{r.Value, !r.NullValue}, r.Timestamp, r.Headers)
			}
		}
	})
	return t
}

// markAuxiliaryIfUnread marks the store of t as auxiliary if only the time to live requires it. A
// task empties an auxiliary store that has missed input. That happens if the application is
// deployed without the option, and so without the store, and later with it again. The store's stale
// rows would otherwise expire, and emit tombstones for keys that have been updated since.
func (t Table[K, V]) markAuxiliaryIfUnread() {
	reads := func(n *node) bool { return n != t.out.node && slices.Contains(n.stores, t.store) }
	if !t.store.requiresOldValues && !slices.ContainsFunc(t.b.nodes, reads) {
		t.store.auxiliaryOf = t.out.node
	}
}

// openPassThrough returns the handler of a table that is not materialized. It forwards each record
// as a change.
func (t Table[K, V]) openPassThrough(task *taskrunner.Task) func(*Record[K, V]) {
	next := t.out.open(task)
	out := new(Record[K, Change[V]])
	dropped := task.DropCounters(t.out.node.name)
	return func(r *Record[K, V]) {
		if r.NullKey {
			dropped.NullKey()
			return
		}
		*out = Record[K, Change[V]]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers}
		out.Value.New = Opt[V]{r.Value, !r.NullValue}
		next(out)
	}
}
