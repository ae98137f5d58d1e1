package streams

import (
	"strconv"

	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// CogroupedStream are grouped streams of which one table is made: each adds its records to the same value of a key, in a way of its own.
//
//	activity := streams.Cogroup(clicks, addClick).And(streams.Cogroup(orders, addOrder))
//	users := activity.Aggregate(serde.JSON[User](), func() User { return User{} }, streams.Materialized("users"))
type CogroupedStream[K, A any] struct {
	b      *Builder
	inputs []func(name string) Stream[K, boundAggregator[K, A]] // each with its keys in one task, by a topic of that name
}

// boundAggregator is what a record does to the value of its key.
type boundAggregator[K, A any] func(K, A) A

// Cogroup says how the records of a grouped stream are added to a value.
func Cogroup[K, V, A any](g GroupedStream[K, V], f func(K, V, A) A) CogroupedStream[K, A] {
	return CogroupedStream[K, A]{b: g.stream.b, inputs: []func(string) Stream[K, boundAggregator[K, A]]{
		func(name string) Stream[K, boundAggregator[K, A]] {
			return bindAggregator(g.maybeRepartition(name, false), f)
		},
	}}
}

// And has the records of others added as well.
func (c CogroupedStream[K, A]) And(others ...CogroupedStream[K, A]) CogroupedStream[K, A] {
	all := c.inputs[:len(c.inputs):len(c.inputs)]
	for _, other := range others {
		all = append(all, other.inputs...)
	}
	c.inputs = all
	return c
}

// Aggregate makes a value of the records of each key, beginning with first(). Records without a value are left out. (S-34)
func (c CogroupedStream[K, A]) Aggregate(values serde.Serde[A], initializer func() A, opts ...Option) Table[K, A] {
	return aggregate(c, cogroupPrefix, values, aggregator(initializer, applyAggregator[K, A]), opts)
}

// AggregateWindows makes a value of the records of each key in each window. Time is that of all streams together.
func (c CogroupedStream[K, A]) AggregateWindows(w Windows, values serde.Serde[A], initializer func() A, opts ...Option) Table[Windowed[K], A] {
	return aggregateWindows(c, w, cogroupPrefix, values, false, aggregator(initializer, applyAggregator[K, A]), opts)
}

// AggregateSessions makes a value of the records of each key in each session, which those of all streams make together. merge is as for the
// function AggregateSessions.
func (c CogroupedStream[K, A]) AggregateSessions(w SessionWindows, values serde.Serde[A], initializer func() A, merge func(K, A, A) A, opts ...Option) Table[Windowed[K], A] {
	return aggregateSessions(c, w, cogroupPrefix, values, false, aggregator(initializer, applyAggregator[K, A]), sessionMerger(initializer, merge), opts)
}

const cogroupPrefix = "COGROUPKSTREAM-AGGREGATE-"

func applyAggregator[K, A any](k K, f boundAggregator[K, A], a A) A { return f(k, a) }

// bindAggregator is a stream as what its records do to a value. It has no node of its own.
func bindAggregator[K, V, A any](s Stream[K, V], f func(K, V, A) A) Stream[K, boundAggregator[K, A]] {
	to := &nodeOutput[K, boundAggregator[K, A]]{node: s.out.node}
	s.out.children = append(s.out.children, func(t *run.Task) func(*Record[K, V]) {
		var value V // of the record that is being added
		next, out := to.openChildren(t), new(Record[K, boundAggregator[K, A]])
		bound := func(k K, a A) A { return f(k, value, a) }
		return func(r *Record[K, V]) {
			value = r.Value
			*out = Record[K, boundAggregator[K, A]]{Key: r.Key, Value: bound, Timestamp: r.Timestamp, Headers: r.Headers, NullKey: r.NullKey, NullValue: r.NullValue}
			next(out)
		}
	})
	return Stream[K, boundAggregator[K, A]]{b: s.b, out: to, keys: s.keys}
}

func (c CogroupedStream[K, A]) builder() *Builder { return c.b }

// addAggregation has a node for each stream, which share the store, and one where they come together.
func (c CogroupedStream[K, A]) addAggregation(prefix string, o *options) aggregatePlan[K, boundAggregator[K, A]] {
	store := o.store
	if store == "" {
		store = c.b.generateName(prefix + "STATE-STORE-")
	}
	p := aggregatePlan[K, boundAggregator[K, A]]{store: store}
	for i, repartition := range c.inputs {
		name := store
		if i > 0 && c.b.topics[store+"-repartition"] != nil {
			name += "-" + strconv.Itoa(i) // Kafka Streams refuses two groupings without a name
		}
		s := repartition(name)
		p.inputs = append(p.inputs, aggregateInput[K, boundAggregator[K, A]]{stream: s})
		if p.keys == nil {
			p.keys = s.keys
		}
	}
	addProcessor := func(prefix, suffix string) *node {
		if name := c.b.generateName(prefix); o.name == "" {
			return c.b.addNamedNode(processorNode, name)
		}
		return c.b.addNamedNode(processorNode, o.name+suffix)
	}
	for i := range p.inputs {
		p.inputs[i].node = addProcessor(prefix, "-cogroup-agg-"+strconv.Itoa(i))
	}
	p.node = addProcessor("COGROUPKSTREAM-MERGE-", "-cogroup-merge")
	for i, in := range p.inputs {
		connect(in.node, p.node)
		if i > 0 {
			in.node.joinedWith = []*node{p.inputs[0].node}
		}
	}
	return p
}
