package streams

import (
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// Filter is a table of the rows for which f is true. A row for which it no longer is goes. (S-62)
func (t Table[K, V]) Filter(f func(K, V) bool, opts ...Option) Table[K, V] {
	return transformTable(t, "KTABLE-FILTER-", t.values, true, func(k K, v V) Opt[V] {
		if !f(k, v) {
			return None[V]()
		}
		return Some(v)
	}, opts)
}

// FilterNot is a table of the rows for which f is false.
func (t Table[K, V]) FilterNot(f func(K, V) bool, opts ...Option) Table[K, V] {
	return t.Filter(func(k K, v V) bool { return !f(k, v) }, opts...)
}

// MapTable makes another value of each row's. (S-63)
func MapTable[K, V, W any](t Table[K, V], f func(V) W, opts ...Option) Table[K, W] {
	return MapTableWithKey(t, func(_ K, v V) W { return f(v) }, opts...)
}

// MapTableWithKey is MapTable for a function that looks at the key too.
func MapTableWithKey[K, V, W any](t Table[K, V], f func(K, V) W, opts ...Option) Table[K, W] {
	return transformTable(t, "KTABLE-MAPVALUES-", nil, false, func(k K, v V) Opt[W] { return Some(f(k, v)) }, opts)
}

// transformTable is a table whose rows f makes of those of another. They are kept where they have a store that is named. A filter does not tell of a row that was not there before either, where that can be known.
func transformTable[K, V, W any](t Table[K, V], prefix string, values serde.Serde[W], filter bool, f func(K, V) Opt[W], opts []Option) Table[K, W] {
	o := t.b.parseOptions(optNamed|optMaterialized|optLogging, opts)
	n := t.b.addNode(processorNode, prefix, o)
	spec := &storeSpec{name: o.store, changelog: !o.loggingDisabled, timestamped: true}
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
	if parent := t.supplierForChild(); o.store == "" || parent.windowed {
		to.supplier = mappedSupplier(parent, transform)
		to.supplier.mayVanish = parent.mayVanish || filter && parent.emitFinal
	}
	sendOldValues := filter && t.enableOldValues(false) // for what a change replaces
	to.materializeIfNamed(o.store)
	to.enableParentOldValues = func(force bool) bool {
		sendOldValues = sendOldValues || to.isMaterialized() || t.enableOldValues(force)
		return sendOldValues
	}
	to.enableParentEmitEach = t.enableEmitEach
	t.out.addChild(n, func(task *run.Task) func(*Record[K, Change[V]]) {
		next, out := to.openForwarder(task, filter && sendOldValues && (to.isMaterialized() || t.hasExactOldValues())), new(Record[K, Change[W]])
		transformOld := sendOldValues && !to.isMaterialized()
		return func(r *Record[K, Change[V]]) {
			*out = Record[K, Change[W]]{Key: r.Key, Value: Change[W]{New: transform(r.Key, r.Value.New)}, Timestamp: r.Timestamp, Headers: r.Headers}
			if transformOld {
				out.Value.Old = transform(r.Key, r.Value.Old)
			}
			next(out)
		}
	})
	return to
}
