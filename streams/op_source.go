package streams

import (
	"fmt"
	"regexp"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// source is what makes a node one: how a task takes the records of its topic.
type source struct {
	latest  bool
	pattern *regexp.Regexp                           // of the topics; nil for the one that the node has
	open    func(*run.Task) func() run.SourceHandler // makes the chain, and then a head of it for each topic
}

// Source reads a topic.
func Source[K, V any](b *Builder, topic string, keys serde.Serde[K], values serde.Serde[V], opts ...Option) Stream[K, V] {
	o := b.parseOptions(optNamed|optFromLatest|optTimestamp, opts)
	n := b.addNode(sourceNode, "KSTREAM-SOURCE-", o)
	return newSourceStream(b, n, topic, keys, values, o)
}

// SourcePattern reads all topics whose whole names match a regular expression. At least one must exist when the application starts; one that is made
// later is read within half a minute. It leaves out what other sources read by name, and what the topology writes. (S-20)
func SourcePattern[K, V any](b *Builder, pattern string, keys serde.Serde[K], values serde.Serde[V], opts ...Option) Stream[K, V] {
	o := b.parseOptions(optNamed|optFromLatest|optTimestamp, opts)
	n := b.addNode(sourceNode, "KSTREAM-SOURCE-", o)
	n.topic = pattern
	s := newStream(b, n, keys, values, false)
	s.initSource(o)
	var err error
	if n.source.pattern, err = regexp.Compile("^(?:" + pattern + ")$"); err != nil {
		b.addError("%v", err)
	}
	return s
}

// newSourceStream makes n the source of a topic.
func newSourceStream[K, V any](b *Builder, n *node, topic string, keys serde.Serde[K], values serde.Serde[V], o *options) Stream[K, V] {
	b.registerSource(n, topic)
	s := newStream(b, n, keys, values, false)
	s.initSource(o)
	return s
}

// initSource makes the stream that of a source.
func (s Stream[K, V]) initSource(o *options) {
	extract, ok := o.timestampExtractor.(func(K, V) time.Time)
	if o.timestampExtractor != nil && !ok {
		s.b.addError("TimestampFrom has a %T, and the source takes a %T", o.timestampExtractor, extract)
	}
	s.out.node.source = &source{latest: o.latest, open: func(t *run.Task) func() run.SourceHandler {
		next := s.out.open(t)
		prefetch := run.Once(t, prefetchKey{s.out.node}, func() func([][]byte) error { return nil })
		return func() run.SourceHandler {
			return &sourceDecoder[K, V]{extractTime: extract, keys: s.keys, values: s.values, next: next, prefetch: prefetch}
		}
	}}
}

// registerSource has a source read a topic, which no other does.
func (b *Builder) registerSource(n *node, topic string) {
	if err := moldau.CheckTopicName(topic); err != nil {
		b.addError("%v", err)
	}
	if b.topics[topic] != nil {
		b.addError("topic %s is read twice: use the Stream of its Source again", topic)
	}
	b.topics[topic], n.topic = n, topic
}

// sourceDecoder decodes the records of a partition.
type sourceDecoder[K, V any] struct {
	extractTime func(K, V) time.Time // nil for that of the record
	keys        serde.Serde[K]
	values      serde.Serde[V]
	next        func(*Record[K, V])
	prefetch    func([][]byte) error
	record      Record[K, V]
}

func (in *sourceDecoder[K, V]) Decode(raw *record.Record) (moldau.Timestamp, error) {
	r := &in.record
	r.Timestamp, r.Headers = raw.Timestamp, raw.Headers
	r.NullKey, r.NullValue = raw.Key == nil, raw.Value == nil
	var err error
	if r.NullKey {
		var none K
		r.Key = none
	} else if r.Key, err = in.keys.Decode(raw.Key); err != nil {
		return 0, fmt.Errorf("the key is not what its serde reads: %w", err)
	}
	if r.NullValue {
		var none V
		r.Value = none
	} else if r.Value, err = in.values.Decode(raw.Value); err != nil {
		return 0, fmt.Errorf("the value is not what its serde reads: %w", err)
	}
	if in.extractTime != nil && !r.NullValue {
		r.Timestamp = moldau.Timestamp(in.extractTime(r.Key, r.Value).UnixMilli())
	}
	return r.Timestamp, nil
}

func (in *sourceDecoder[K, V]) Process() { in.next(&in.record) }

func (in *sourceDecoder[K, V]) Prefetcher() func([][]byte) error { return in.prefetch }

// prefetchKey is what a task knows the function by that wants the keys of a source before its records come.
type prefetchKey struct{ source *node }
