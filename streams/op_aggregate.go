package streams

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Count returns a table with the number of records per key. Records with a null value are not
// counted.
func (g GroupedStream[K, V]) Count(opts ...AggregateOption) Table[K, int64] {
	t := aggregate(g, "KSTREAM-AGGREGATE-", serde.Int64, counter[K, V], opts)
	// A count does not depend on the order of its records, so the task need not merge those of
	// different upstream tasks by timestamp.
	t.out.node.ignoresOrder = true
	return t
}

// Reduce combines the values of each key. The first value becomes the aggregate; for each later
// value, f receives the current aggregate and that value and returns the new aggregate.
func (g GroupedStream[K, V]) Reduce(f func(sum, next V) V, opts ...AggregateOption) Table[K, V] {
	return aggregate(g, "KSTREAM-REDUCE-", g.stream.values, reducer[K](f), opts)
}

// Aggregate folds the values of each key into an aggregate that starts as initializer(). f returns
// the new aggregate. Records with a null key or value are dropped. If A has no default serde, call
// WithValueSerde on the result.
func Aggregate[K, V, A any](
	g GroupedStream[K, V], initializer func() A, f func(K, V, A) A, opts ...AggregateOption,
) Table[K, A] {
	return aggregate(g, "KSTREAM-AGGREGATE-", nil /* values */, aggregator(initializer, f), opts)
}

// AggregateOpt is like Aggregate, but f may return None to delete the row, as when an open order is
// closed. The next record for that key starts again from initializer() (ST-11). A record that is
// out of order across such a deletion is still aggregated, and is counted as late.
func AggregateOpt[K, V, A any](
	g GroupedStream[K, V], initializer func() A, f func(K, V, A) Opt[A], opts ...AggregateOption,
) Table[K, A] {
	t := aggregate(g, "KSTREAM-AGGREGATE-", nil /* values */, optAggregator(initializer, f), opts)
	t.out.node.deletesAggregates = true
	return t
}

func counter[K, V any](_ K, _ V, n Opt[int64]) Opt[int64] { return Some(n.value + 1) }

// reducer adapts a reduce function to an aggregator.
func reducer[K, V any](f func(sum, next V) V) func(K, V, Opt[V]) Opt[V] {
	return func(_ K, v V, sum Opt[V]) Opt[V] {
		if !sum.ok {
			return Some(v)
		}
		return Some(f(sum.value, v))
	}
}

func aggregator[K, V, A any](initializer func() A, f func(K, V, A) A) func(K, V, Opt[A]) Opt[A] {
	return optAggregator(initializer, func(k K, v V, a A) Opt[A] { return Some(f(k, v, a)) })
}

func optAggregator[K, V, A any](initializer func() A, f func(K, V, A) Opt[A]) func(K, V, Opt[A]) Opt[A] {
	copyInitial := copier[A]()
	return func(k K, v V, a Opt[A]) Opt[A] {
		if !a.ok {
			a.value = copyInitial(initializer())
		}
		return f(k, v, a.value)
	}
}

// aggregate builds a non-windowed aggregation. f receives the key's current aggregate, and a result
// of None deletes the row. Records with a null key or value are dropped (ST-10, ST-33). A row's
// timestamp is the highest timestamp of its records (ST-13).
func aggregate[K, V, A any](
	g aggregable[K, V],
	prefix string,
	values serde.Serde[A],
	f func(K, V, Opt[A]) Opt[A],
	opts []AggregateOption,
) Table[K, A] {
	b := g.builder()
	o := parseOptions(opts)
	// f gets copies, so that it cannot modify stored values. InPlace exempts the aggregate.
	f = isolateAggregator(f, o)
	a := g.addAggregation(prefix, o)
	spec := &storeSpec{name: a.store, changelog: !o.loggingDisabled, timestamped: true}
	t := newTable(b, a.node, a.keys, values, spec)
	t.applyTimeToLive(o)
	a.node.restartsAggregates = t.expires()
	requireSerde(b, t.keys, "keys")
	// Build checks that the values have a serde by then, and records the store's format with it.
	t.requireValueSerde(t.describeKeyValueStore)
	a.connectInputs(spec, func(task *taskrunner.Task) func(*Record[K, V]) {
		writer := t.openWriter(task, o)
		for _, in := range a.inputs {
			// If the input is a source, the rows of its keys are loaded from the store in batches.
			writer.cache.enablePrefetch(task, in.stream.out.node)
		}
		dropped := task.DropCounters(t.out.node.name)
		return func(r *Record[K, V]) {
			if r.NullKey || r.NullValue {
				dropped.Null(r.NullKey) // counts the record under its reason
				return
			}
			// beginUpdateAt returns the key's row, after deleting it if its time to live has ended.
			// It returns nil if the task has failed.
			row := writer.beginUpdateAt(r.Key, r.Timestamp)
			if row == nil {
				return
			}
			// The record is so late that the row it belongs to may have expired. It is still
			// aggregated, and only counted as late.
			if writer.mayHaveMissedRow(row, r.Timestamp) {
				taskLateReads(task).count(t.out.node.name, moldau.NoTimestamp)
			}
			ts := writer.aggregateTime(row, r.Timestamp)
			updated := f(r.Key, r.Value, Opt[A]{row.value, row.present})
			if !updated.ok {
				writer.checkDeletion(row, r.Timestamp)
			}
			writer.set(row, updated, ts, r.Headers)
		}
	})
	return t
}

// aggregable is the input of an aggregation: a GroupedStream or a CogroupedStream.
type aggregable[K, V any] interface {
	builder() *Builder
	// addAggregation adds the nodes of an aggregation to the topology.
	addAggregation(prefix string, o *options) aggregatePlan[K, V]
}

// aggregatePlan describes the nodes and the state store of an aggregation.
type aggregatePlan[K, V any] struct {
	grouped *nodeOutput[K, V] // the input before its repartition topic; nil for a cogroup
	inputs  []aggregateInput[K, V]
	keys    serde.Serde[K]
	node    *node  // emits the result table
	store   string // state store name
}

// aggregateInput is a stream that is partitioned by key, and the node that aggregates it.
type aggregateInput[K, V any] struct {
	stream Stream[K, V]
	node   *node
	// detour lets Build send an input of a cogroup through a topic, so that its source need not
	// wait for another input that is repartitioned from it. A cogroup's stream has its aggregator
	// as the value, which cannot be serialized, so the detour carries the user's original values.
	// It is nil, and offerToBuild does nothing, if this is no cogroup.
	detour *detour
}

// connectInputs attaches the state store to each input node and routes all inputs to the record
// handler that open creates, once per task.
func (a aggregatePlan[K, V]) connectInputs(spec *storeSpec, open func(*taskrunner.Task) func(*Record[K, V])) {
	if spec.timeSuffixSize > 0 {
		open = withWindowOrderCheck(spec, open)
	}
	if len(a.inputs) > 1 {
		open = oncePerTask(a.node, open) // all inputs share one handler
	}
	for i, in := range a.inputs {
		in.stream.b.addStore(in.node, spec)
		if in.node.cogroup == nil {
			in.stream.addOrderSensitiveChild(in.node, spec.name, open)
			continue
		}
		in.stream.out.addChild(in.node, open)
		in.detour.offerToBuild(in.node, fmt.Sprintf("%s-%d", spec.name, i+1))
	}
}

// offerLateOutput lets GroupedStream.Late find the late records of the aggregation.
func (a aggregatePlan[K, V]) offerLateOutput() *lateOutput[K, V] {
	in := a.inputs[0]
	return offerLateOutput(a.node, in.node, a.grouped, in.stream)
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
	// The repartition topic, if the keys have changed, is named after the store.
	s := g.maybeRepartition(store, o.store == "" /* generated */)
	n := b.addNamedNode(processorNode, name)
	return aggregatePlan[K, V]{
		grouped: g.stream.out,
		inputs:  []aggregateInput[K, V]{{stream: s, node: n}},
		keys:    s.keys,
		node:    n,
		store:   store,
	}
}
