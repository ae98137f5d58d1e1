package streams

import (
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// Count counts the records of each key. Records without a value do not count.
func (g GroupedStream[K, V]) Count(opts ...Option) Table[K, int64] {
	return aggregate(g, "KSTREAM-AGGREGATE-", serde.Int64, counter[K, V], opts)
}

// Reduce makes one value of those of each key: the first stands alone, and f gets what there is with each that follows.
func (g GroupedStream[K, V]) Reduce(f func(sum, next V) V, opts ...Option) Table[K, V] {
	return aggregate(g, "KSTREAM-REDUCE-", g.stream.values, reducer[K](serdeOrDefault(g.stream.b, g.stream.values), f), opts)
}

// Aggregate makes a value of those of each key, beginning with first().
func Aggregate[K, V, A any](g GroupedStream[K, V], values serde.Serde[A], initializer func() A, f func(K, V, A) A, opts ...Option) Table[K, A] {
	return aggregate(g, "KSTREAM-AGGREGATE-", values, aggregator(initializer, f), opts)
}

// AggregateOpt is Aggregate for a table whose rows may go, such as one of orders that are open: where f returns None the row is deleted, and what
// comes next for its key begins anew. (S-11)
func AggregateOpt[K, V, A any](g GroupedStream[K, V], values serde.Serde[A], initializer func() A, f func(K, V, A) Opt[A], opts ...Option) Table[K, A] {
	return aggregate(g, "KSTREAM-AGGREGATE-", values, optAggregator(initializer, f), opts)
}

func counter[K, V any](_ K, _ V, n Opt[int64]) Opt[int64] { return Some(n.value + 1) }

// reducer begins with a copy of the first value: f may change it in place, and others have the record too.
func reducer[K, V any](values serde.Serde[V], f func(sum, next V) V) func(K, V, Opt[V]) Opt[V] {
	return func(_ K, v V, sum Opt[V]) Opt[V] {
		if !sum.ok {
			return deepCopy(values, v)
		}
		return Some(f(sum.value, v))
	}
}

func aggregator[K, V, A any](initializer func() A, f func(K, V, A) A) func(K, V, Opt[A]) Opt[A] {
	return optAggregator(initializer, func(k K, v V, a A) Opt[A] { return Some(f(k, v, a)) })
}

func optAggregator[K, V, A any](initializer func() A, f func(K, V, A) Opt[A]) func(K, V, Opt[A]) Opt[A] {
	return func(k K, v V, a Opt[A]) Opt[A] {
		if !a.ok {
			a.value = initializer()
		}
		return f(k, v, a.value)
	}
}

// aggregate makes a table of grouped streams. f gets what the key has so far; a result of none removes the row. Records without a key or
// value are left out (S-10, S-33). The time of a row is the highest of its records (S-13).
func aggregate[K, V, A any](g aggregable[K, V], prefix string, values serde.Serde[A], f func(K, V, Opt[A]) Opt[A], opts []Option) Table[K, A] {
	b := g.builder()
	o := b.parseOptions(optNamed|optMaterialized|optEmitEach|optLogging, opts)
	a := g.addAggregation(prefix, o)
	spec := &storeSpec{name: a.store, changelog: !o.loggingDisabled, timestamped: true}
	t := newTable(b, a.node, a.keys, values, spec)
	requireSerde(b, t.keys, "keys")
	requireSerde(b, t.values, "values")
	a.connectInputs(spec, func(task *run.Task) func(*Record[K, V]) {
		u := t.openWriter(task, o)
		for _, in := range a.inputs {
			u.cache.enablePrefetch(task, in.stream.out.node)
		}
		dropped := task.DropCounters(t.out.node.name)
		return func(r *Record[K, V]) {
			if r.NullKey || r.NullValue {
				dropped.Null(r.NullKey)
				return
			}
			row := u.beginUpdate(r.Key)
			if row == nil {
				return
			}
			ts := r.Timestamp
			if row.present {
				ts = max(ts, row.time)
			}
			u.set(row, f(r.Key, r.Value, Opt[A]{row.value, row.present}), ts)
		}
	})
	return t
}

// aggregable is what can be aggregated: a grouped stream, or several.
type aggregable[K, V any] interface {
	builder() *Builder
	// addAggregation puts an operator into the plan that aggregates.
	addAggregation(prefix string, o *options) aggregatePlan[K, V]
}

// aggregatePlan is an operator that aggregates, as the plan has it.
type aggregatePlan[K, V any] struct {
	inputs []aggregateInput[K, V]
	keys   serde.Serde[K]
	node   *node  // behind which the table is
	store  string // its name
}

// aggregateInput is a stream with each key in one task, and the node that takes it.
type aggregateInput[K, V any] struct {
	stream Stream[K, V]
	node   *node
}

// connectInputs has each task of the operator begin with open, and keep a store.
func (a aggregatePlan[K, V]) connectInputs(spec *storeSpec, open func(*run.Task) func(*Record[K, V])) {
	if len(a.inputs) > 1 {
		open = oncePerTask(a.node, open)
	}
	for _, in := range a.inputs {
		in.stream.b.addStore(in.node, spec)
		in.stream.out.addChild(in.node, open)
	}
}

func (g GroupedStream[K, V]) builder() *Builder { return g.stream.b }

func (g GroupedStream[K, V]) addAggregation(prefix string, o *options) aggregatePlan[K, V] {
	b := g.stream.b
	store := o.store
	if store == "" {
		store = b.generateName(prefix + "STATE-STORE-")
	}
	name := b.generateName(prefix)
	if o.name != "" {
		name = o.name
	}
	s := g.maybeRepartition(store, o.store == "")
	n := b.addNamedNode(processorNode, name)
	return aggregatePlan[K, V]{inputs: []aggregateInput[K, V]{{s, n}}, keys: s.keys, node: n, store: store}
}
