package streams

import (
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Filter returns a table with the rows for which f returns true. A row that stops matching is
// deleted from the result (ST-62).
func (t Table[K, V]) Filter(f func(K, V) bool, opts ...DerivedTableOption) Table[K, V] {
	f = isolate2(f) // f receives copies
	return transformTable(t, "KTABLE-FILTER-", *t.values, true /* filter */, func(k K, v V) Opt[V] {
		if !f(k, v) {
			return None[V]()
		}
		return Some(v)
	}, opts)
}

// FilterNot returns a table with the rows for which f returns false.
func (t Table[K, V]) FilterNot(f func(K, V) bool, opts ...DerivedTableOption) Table[K, V] {
	return t.Filter(func(k K, v V) bool { return !f(k, v) }, opts...)
}

// MapTable returns a table with each value replaced by the result of f, like KTable.mapValues
// (ST-63).
func MapTable[K, V, W any](t Table[K, V], f func(V) W, opts ...DerivedTableOption) Table[K, W] {
	return MapTableWithKey(t, func(_ K, v V) W { return f(v) }, opts...)
}

// MapTableWithKey is like MapTable, but f also receives the key.
func MapTableWithKey[K, V, W any](t Table[K, V], f func(K, V) W, opts ...DerivedTableOption) Table[K, W] {
	f = isolate2(f)
	mapRow := func(k K, v V) Opt[W] { return Some(f(k, v)) }
	return transformTable(t, "KTABLE-MAPVALUES-", nil /* values */, false /* filter */, mapRow, opts)
}

// transformTable returns a table whose rows f computes from those of t. It is materialized only if
// its store is named. A filter omits the tombstone for a row that is known to have been absent
// already, unless the result is versioned, where its timestamp matters.
func transformTable[K, V, W any](
	t Table[K, V],
	prefix string,
	values serde.Serde[W],
	filter bool,
	f func(K, V) Opt[W],
	opts []DerivedTableOption,
) Table[K, W] {
	o := parseOptions(opts)
	n := t.b.addNode(processorNode, prefix, o)
	spec := &storeSpec{name: o.store, changelog: !o.loggingDisabled, timestamped: true, isOptional: true}
	spec.timeToLive = t.store.timeToLive // the rows keep their timestamps
	if o.store == "" {
		spec.name = n.name + "-STATE-STORE"
	}
	transform := func(k K, v Opt[V]) Opt[W] {
		if !v.ok {
			return None[W]()
		}
		return f(k, v.value)
	}
	to := newTable(t.b, n, t.keys, values, spec)
	// A supplier computes a row from the parent's on each read. An unnamed table has no store, and
	// all readers use the supplier. That also holds for a windowed table, for which
	// materializeIfNamed rejects a name. If the parent joins or aggregates rows with a time to
	// live, a stored row may include one that has expired. Stream-table joins and processors, which
	// must not see that, then use the supplier instead of the store.
	if parent := t.valueGetterSupplier(); o.store == "" || parent.windowed {
		to.supplier = mappedSupplier(parent, transform)
		// With EmitFinal, readers see windows that have not closed. If the filter rejects the final
		// value of one, no tombstone follows, because nothing was emitted for it.
		to.supplier.deletesWithoutTombstone = parent.deletesWithoutTombstone || (filter && parent.emitFinal)
		// As in Kafka Streams, the result of a versioned table is versioned unless it is
		// materialized.
		to.versions = mappedVersions(t.versions, n, transform)
	} else if parent.combinesExpiringRows {
		to.lookupSupplier = mappedSupplier(parent, transform)
	}
	// With a store, the previous row stays after a failure, so Config.OnFailure may skip the
	// update.
	n.storesMappedRows = to.supplier == nil
	if to.supplier != nil || to.lookupSupplier != nil {
		// This lets a stream-table join compute the row from an earlier state of t.
		to.derivation = mappedDerivation(t, transform)
		n.hasDerivation = true
	}
	// A filter uses old values to omit needless tombstones, but only if t has them without a new
	// store.
	sendOldValues := filter && t.enableOldValues(false /* force */)
	to.materializeIfNamed(o.store)
	// Downstream operators call these hooks if they need old values, or every update.
	to.enableParentOldValues = func(force bool) bool {
		sendOldValues = to.isMaterialized() || t.enableOldValues(force)
		return sendOldValues
	}
	to.enableParentEmitEach = t.enableEmitEach
	t.out.addChild(n, func(task *taskrunner.Task) func(*Record[K, Change[V]]) {
		isVersioned := to.versions != nil
		omitsRepeatedTombstones := filter && !isVersioned && sendOldValues && to.knowsEmittedRows(task)
		// The forwarder also stores the changes if the table is materialized, and then fills in
		// Old.
		next := to.openForwarder(task, omitsRepeatedTombstones)
		out := new(Record[K, Change[W]])
		transformOld := sendOldValues && !to.isMaterialized()
		return func(r *Record[K, Change[V]]) {
			*out = Record[K, Change[W]]{
				Key:       r.Key,
				Value:     Change[W]{New: transform(r.Key, r.Value.New)},
				Timestamp: r.Timestamp,
				Headers:   r.Headers,
			}
			if transformOld {
				out.Value.Old = transform(r.Key, r.Value.Old)
			}
			next(out)
		}
	})
	return to
}
