package streams

import (
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// Filter is a table of the rows for which f is true. A row for which it no longer is goes. (S-62)
func (t Table[K, V]) Filter(f func(K, V) bool, opts ...Option) Table[K, V] {
	return remap(t, "KTABLE-FILTER-", t.values, true, func(k K, v V) Opt[V] {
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
	return remap(t, "KTABLE-MAPVALUES-", nil, false, func(k K, v V) Opt[W] { return Some(f(k, v)) }, opts)
}

// remap is a table whose rows f makes of those of another. They are kept where they have a store that is named. A filter does not tell of a row that was not there before either, where that can be known.
func remap[K, V, W any](t Table[K, V], prefix string, values serde.Serde[W], filter bool, f func(K, V) Opt[W], opts []Option) Table[K, W] {
	o := t.b.read(naming|storing|logging, opts)
	n := t.b.add(processorNode, prefix, o)
	kept := &store{name: o.store, changelog: !o.noLog, timed: true}
	if o.store == "" {
		kept.name = n.name + "-STATE-STORE"
	}
	through := func(k K, v Opt[V]) Opt[W] {
		if !v.ok {
			return None[W]()
		}
		return f(k, v.value)
	}
	to := newTable(t.b, n, t.keys, values, kept)
	if of := t.derive(); o.store == "" || of.windows {
		to.derivation = mapped(of, through)
		to.derivation.fleeting = of.fleeting || filter && of.final
	}
	asked := filter && t.askOlds(false) // for what a change replaces
	to.named(o.store)
	to.olds = func(force bool) bool {
		asked = asked || to.kept() || t.askOlds(force)
		return asked
	}
	to.prompt = t.askPrompt
	t.out.to(n, func(task *run.Task) func(*Record[K, Change[V]]) {
		next, out := to.relay(task, filter && asked && (to.kept() || t.exactOlds())), new(Record[K, Change[W]])
		olds := asked && !to.kept()
		return func(r *Record[K, Change[V]]) {
			*out = Record[K, Change[W]]{Key: r.Key, Value: Change[W]{New: through(r.Key, r.Value.New)}, Timestamp: r.Timestamp, Headers: r.Headers}
			if olds {
				out.Value.Old = through(r.Key, r.Value.Old)
			}
			next(out)
		}
	})
	return to
}
