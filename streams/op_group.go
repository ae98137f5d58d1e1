package streams

import (
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// GroupedStream is a stream whose records go together by their key: each key is in one task, whatever the partitions were before.
type GroupedStream[K, V any] struct {
	stream        Stream[K, V]
	name          string // given to the grouping, and so to the topic behind it
	repartitioned *Stream[K, V]
	partitions    int32
}

// GroupByKey groups the records as they are. A name goes to the topic by which they come together, where that takes one.
func (s Stream[K, V]) GroupByKey(opts ...Option) GroupedStream[K, V] {
	o := s.b.parseOptions(optNamed|optPartitions, opts)
	return GroupedStream[K, V]{stream: s, name: o.name, partitions: o.partitions, repartitioned: new(Stream[K, V])}
}

// GroupBy groups the records by a key that is made of each.
func GroupBy[K, V, L any](s Stream[K, V], f func(K, V) L, opts ...Option) GroupedStream[L, V] {
	o := s.b.parseOptions(optNamed|optPartitions, opts)
	var named []Option
	if o.name != "" {
		named = append(named, Named(o.name))
	}
	return GroupedStream[L, V]{stream: SelectKey(s, f, named...), name: o.name, partitions: o.partitions, repartitioned: new(Stream[L, V])}
}

// WithSerdes says how keys and values are written on their way together, and in stores.
func (g GroupedStream[K, V]) WithSerdes(keys serde.Serde[K], values serde.Serde[V]) GroupedStream[K, V] {
	g.stream = g.stream.WithSerdes(keys, values)
	return g
}

// maybeRepartition is the stream with each key in one task. name is what the topic is named after where the grouping has no name. Operators on
// a grouping with a name share its topic. (S-29)
func (g GroupedStream[K, V]) maybeRepartition(name string, generated bool) Stream[K, V] {
	if !g.stream.repartitionRequired {
		return g.stream
	}
	if g.name == "" {
		return g.stream.repartition(name, generated, g.partitions)
	}
	if g.repartitioned.b == nil {
		*g.repartitioned = g.stream.repartition(g.name, false, g.partitions)
	} else {
		g.stream.b.skipRepartitionNames()
	}
	return *g.repartitioned
}

// skipRepartitionNames leaves out those that Kafka Streams takes before it finds that there is a topic already.
func (b *Builder) skipRepartitionNames() { b.nextNameIndex += 3 }

// repartition sends the records through a topic of the topology's own, where each key has its partition. Records without a key have
// none and stay behind, unless somebody wants them. (S-9, S-26)
func (s Stream[K, V]) repartition(name string, generated bool, partitions int32) Stream[K, V] {
	b := s.b
	topic := name + "-repartition"
	names := [3]string{b.generateName("KSTREAM-SINK-"), b.generateName("KSTREAM-FILTER-"), b.generateName("KSTREAM-SOURCE-")}
	if !generated {
		names = [3]string{topic + "-sink", topic + "-filter", topic + "-source"}
	}
	s.keys, s.values = requireSerde(b, s.keys, "keys"), requireSerde(b, s.values, "values")
	var source *node
	withKey := newStream(b, b.addNamedNode(processorNode, names[1]), s.keys, s.values, true)
	s.out.addChild(withKey.out.node, func(t *run.Task) func(*Record[K, V]) {
		next, dropped := withKey.out.open(t), t.DropCounters(names[1])
		if source.keepNullKeys {
			return next
		}
		return func(r *Record[K, V]) {
			if r.NullKey {
				dropped.NullKey.Add(1)
				return
			}
			next(r)
		}
	})
	sink := b.addNamedNode(sinkNode, names[0])
	sink.internal = true
	withKey.addSink(sink, topic)
	source = b.addNamedNode(sourceNode, names[2])
	source.internal, source.partitions = true, partitions
	return newSourceStream(b, source, topic, s.keys, s.values, &options{})
}
