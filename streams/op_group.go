package streams

import (
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// GroupedStream is a stream grouped by key for aggregation, like KGroupedStream. It is
// repartitioned if necessary, so that all records of a key reach the same task.
type GroupedStream[K, V any] struct {
	stream Stream[K, V]
	name   string // of the grouping and its repartition topic
	// repartitioned is the stream behind the repartition topic of a named grouping. It is a pointer so
	// that copies of the grouping share it, and points to a zero Stream until the first aggregation.
	repartitioned *Stream[K, V]
	partitions    int32 // of the repartition topic; 0 unless the option Partitions sets it
}

// GroupByKey groups the records by their current key. Named and Partitions apply to the repartition
// topic, if one is needed.
func (s Stream[K, V]) GroupByKey(opts ...GroupOption) GroupedStream[K, V] {
	o := parseOptions(opts)
	return GroupedStream[K, V]{stream: s, name: o.name, partitions: o.partitions, repartitioned: new(Stream[K, V])}
}

// GroupBy groups the records by the key that f returns.
func GroupBy[K, V, L any](s Stream[K, V], f func(K, V) L, opts ...GroupOption) GroupedStream[L, V] {
	o := parseOptions(opts)
	var named []Option
	if o.name != "" {
		named = append(named, Named(o.name))
	}
	return GroupedStream[L, V]{
		stream:        SelectKey(s, f, named...),
		name:          o.name,
		partitions:    o.partitions,
		repartitioned: new(Stream[L, V]),
	}
}

// WithKeySerde sets the serde of the keys in the repartition topic and the state stores.
func (g GroupedStream[K, V]) WithKeySerde(keys serde.Serde[K]) GroupedStream[K, V] {
	g.stream.keys = keys
	return g
}

// WithValueSerde sets the serde of the values in the repartition topic and in the results of Reduce.
func (g GroupedStream[K, V]) WithValueSerde(values serde.Serde[V]) GroupedStream[K, V] {
	g.stream.values = values
	return g
}

// maybeRepartition returns the stream partitioned by key. name names the repartition topic of an
// unnamed grouping, and generated says whether name was generated. All aggregations of a named
// grouping share one topic (ST-29), and so get the serdes that the grouping had at the first of
// them.
func (g GroupedStream[K, V]) maybeRepartition(name string, generated bool) Stream[K, V] {
	if !g.stream.repartitionRequired {
		return g.stream
	}
	if g.name == "" {
		return g.stream.repartition(name, generated, g.partitions)
	}
	if g.repartitioned.b == nil { // this is the first aggregation of the grouping
		*g.repartitioned = g.stream.repartition(g.name, false /* generated */, g.partitions)
	} else {
		g.stream.b.skipRepartitionNames()
	}
	return *g.repartitioned
}

// skipRepartitionNames advances the counter of generated names past those of a sink, a filter and a
// source. Kafka Streams uses up these three even if it reuses a repartition topic, and later names
// must match its names.
func (b *Builder) skipRepartitionNames() { b.nextNameIndex += 3 }

// repartition routes the stream through an internal repartition topic. Records with a null key are
// dropped unless the caller sets keepNullKeys on the resulting node (ST-9, ST-26).
func (s Stream[K, V]) repartition(name string, generated bool, partitions int32) Stream[K, V] {
	b := s.b
	topic := name + "-repartition"
	sinkName := b.generateName("KSTREAM-SINK-")
	filterName := b.generateName("KSTREAM-FILTER-")
	sourceName := b.generateName("KSTREAM-SOURCE-")
	if !generated {
		sinkName = topic + "-sink"
		filterName = topic + "-filter"
		sourceName = topic + "-source"
	}
	s.keys = requireSerde(b, s.keys, "keys") // or the default serde; without one, Build fails
	s.values = requireSerde(b, s.values, "values")
	// The filter reads source only when a task opens it. By then the topology is complete, and a
	// downstream operator may have set keepNullKeys.
	var source *node
	withKey := newStream(b, b.addNamedNode(processorNode, filterName), s.keys, s.values, true /* repartitionRequired */)
	s.out.addChild(withKey.out.node, func(t *taskrunner.Task) func(*Record[K, V]) {
		next := withKey.out.open(t)
		dropped := t.DropCounters(filterName)
		if source.keepNullKeys {
			return next
		}
		return func(r *Record[K, V]) {
			if r.NullKey {
				dropped.NullKey()
				return
			}
			next(r)
		}
	})
	sink := b.addNamedNode(sinkNode, sinkName)
	sink.hasInternalTopic = true // the topic's name gets the application ID as a prefix
	withKey.addSink(sink, topic)
	source = b.addNamedNode(sourceNode, sourceName)
	source.hasInternalTopic = true
	source.partitions = partitions
	return newSourceStream(b, source, topic, s.keys, s.values, &options{})
}
