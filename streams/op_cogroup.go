package streams

import (
	"strconv"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// CogroupedStream aggregates several grouped streams into one table. Each stream has its own
// aggregator, and all of them update the same aggregate per key.
//
//	activity := streams.Cogroup(clicks, addClick).And(streams.Cogroup(orders, addOrder))
//	users := activity.Aggregate(newUser, streams.Materialized("users"))
type CogroupedStream[K, A any] struct {
	b      *Builder
	inputs []func(name string) aggregateInput[K, boundAggregator[K, A]] // name is used for a repartition topic
}

// boundAggregator is an aggregator bound to one record's value. It hides the value type, so that
// streams of different types can feed one aggregation.
type boundAggregator[K, A any] func(K, A) A

// Cogroup returns a CogroupedStream in which f adds the records of g to the aggregate.
func Cogroup[K, V, A any](g GroupedStream[K, V], f func(K, V, A) A) CogroupedStream[K, A] {
	return CogroupedStream[K, A]{
		b: g.stream.b,
		inputs: []func(string) aggregateInput[K, boundAggregator[K, A]]{
			func(name string) aggregateInput[K, boundAggregator[K, A]] {
				// The topic's nodes are always named after the topic, even if name is that of a
				// generated store.
				s := g.maybeRepartition(name, false /* generated */)
				bound := bindAggregator(s, f)
				// Another input may be repartitioned from s. To keep timestamp order, each record
				// of s would then wait a commit for it. Build can avoid that with a detour: a topic
				// before the handler that bindAggregator has just added, which the task writes
				// without waiting.
				detour := s.detourOfLastChild()
				return aggregateInput[K, boundAggregator[K, A]]{stream: bound, detour: detour}
			},
		},
	}
}

// And returns a CogroupedStream with the inputs of c and of others.
func (c CogroupedStream[K, A]) And(others ...CogroupedStream[K, A]) CogroupedStream[K, A] {
	all := c.inputs[:len(c.inputs):len(c.inputs)] // the append must not modify c.inputs
	for _, other := range others {
		all = append(all, other.inputs...)
	}
	c.inputs = all
	return c
}

// Aggregate folds the records of each key into an aggregate that starts as initializer(). Records
// with a null value are dropped (ST-34).
func (c CogroupedStream[K, A]) Aggregate(initializer func() A, opts ...AggregateOption) Table[K, A] {
	return aggregate(c, cogroupPrefix, nil /* values */, aggregator(initializer, applyAggregator[K, A]), opts)
}

// AggregateWindows is like Aggregate, per key and window. All inputs share one stream time.
func (c CogroupedStream[K, A]) AggregateWindows(
	w Windows, initializer func() A, opts ...WindowCogroupOption,
) Table[Windowed[K], A] {
	f := aggregator(initializer, applyAggregator[K, A])
	return aggregateWindows(c, w, cogroupPrefix, nil /* values */, false /* countNulls */, f, parseOptions(opts))
}

// AggregateSessions is like Aggregate, per key and session. Records of all inputs form the sessions
// together. See the function [AggregateSessions] for merge.
func (c CogroupedStream[K, A]) AggregateSessions(
	w SessionWindows, initializer func() A, merge func(K, A, A) A, opts ...WindowCogroupOption,
) Table[Windowed[K], A] {
	return aggregateSessions(c, w, cogroupPrefix, nil /* values */, false, /* countNulls */
		aggregator(initializer, applyAggregator[K, A]), sessionMerger(initializer, merge), parseOptions(opts))
}

const cogroupPrefix = "COGROUPKSTREAM-AGGREGATE-"

func applyAggregator[K, A any](k K, f boundAggregator[K, A], a A) A { return f(k, a) }

// bindAggregator returns a stream whose values are f bound to the values of s. It adds no node.
func bindAggregator[K, V, A any](s Stream[K, V], f func(K, V, A) A) Stream[K, boundAggregator[K, A]] {
	to := &nodeOutput[K, boundAggregator[K, A]]{node: s.out.node}
	s.out.children = append(s.out.children, func(t *taskrunner.Task) func(*Record[K, V]) {
		var value V // of the current record
		// to and s.out belong to one node. Opening to itself, and not only its children, would
		// repeat what is done once per node: tracing each record and checking its partition.
		next := to.openChildren(t)
		out := new(Record[K, boundAggregator[K, A]])
		copyValue := copier[V]()
		bound := func(k K, a A) A { return f(k, copyValue(value), a) }
		return func(r *Record[K, V]) {
			value = r.Value
			*out = Record[K, boundAggregator[K, A]]{
				Key:       r.Key,
				Value:     bound,
				Timestamp: r.Timestamp,
				Headers:   r.Headers,
				NullKey:   r.NullKey,
				NullValue: r.NullValue,
			}
			next(out)
		}
	})
	return Stream[K, boundAggregator[K, A]]{b: s.b, out: to, keys: s.keys}
}

func (c CogroupedStream[K, A]) builder() *Builder { return c.b }

// addAggregation adds one node per input, all sharing the state store, and a merge node. An
// aggregatePlan lists these nodes for the functions that build aggregations.
func (c CogroupedStream[K, A]) addAggregation(prefix string, o *options) aggregatePlan[K, boundAggregator[K, A]] {
	store := o.store
	if store == "" {
		store = c.b.generateName(prefix + "STATE-STORE-")
	}
	p := aggregatePlan[K, boundAggregator[K, A]]{store: store}
	for i, repartition := range c.inputs {
		name := store
		// An earlier input may have taken the name of the repartition topic. Kafka Streams rejects
		// such a topology, so there is no name to be compatible with.
		if i > 0 && c.b.topics[store+"-repartition"] != nil {
			name += "-" + strconv.Itoa(i)
		}
		in := repartition(name)
		p.inputs = append(p.inputs, in)
		if p.keys == nil {
			p.keys = in.stream.keys
		}
	}
	addProcessor := func(prefix, suffix string) *node {
		// A named cogroup consumes the name index too, as in Kafka Streams.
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
		in.node.cogroup = p.node
		if i > 0 {
			// The inputs must be co-partitioned, like those of a join.
			in.node.joinedWith = []*node{p.inputs[0].node}
		}
	}
	return p
}
