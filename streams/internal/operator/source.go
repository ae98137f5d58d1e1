package operator

import (
	"fmt"
	"regexp"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/keycheck"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Source implements streams.Source.
func Source(b *plan.Builder, topic string, keys, values data.Serde, o *Options) *Stream {
	n := b.AddNode(plan.SourceNode, "KSTREAM-SOURCE-", o.Name)
	return newSourceStream(b, n, topic, keys, values, o)
}

// SourcePattern implements streams.SourcePattern.
func SourcePattern(b *plan.Builder, pattern string, keys, values data.Serde, o *Options) *Stream {
	n := b.AddNode(plan.SourceNode, "KSTREAM-SOURCE-", o.Name)
	n.Topic = pattern
	s := &Stream{b: b, out: initSource(b, n, keys, values, o), keys: keys, values: values}
	offerRepartition(b, n, o.Name, keys, values)
	var err error
	if n.Source.Pattern, err = regexp.Compile("^(?:" + pattern + ")$"); err != nil {
		b.AddError("%v", err)
	}
	return s
}

// newSourceStream makes n the source node of topic and returns its stream.
func newSourceStream(b *plan.Builder, n *plan.Node, topic string, keys, values data.Serde, o *Options) *Stream {
	out := newSourceOutput(b, n, topic, keys, values, o)
	offerRepartition(b, n, topic, keys, values)
	return &Stream{b: b, out: out, keys: keys, values: values}
}

// newSourceOutput makes n the source node of topic and returns its output. Operators call it
// directly for their internal record types.
func newSourceOutput[V any](
	b *plan.Builder, n *plan.Node, topic string, keys data.Serde, values serde.Serde[V], o *Options,
) *nodeOutput[V] {
	b.RegisterSource(n, topic)
	return initSource(b, n, keys, values, o)
}

// newMessageSource is like newSourceOutput for an internal topic with the messages from one
// operator to another. Those may have headers that the application must not see, and must not be
// skipped.
func newMessageSource[V any](
	b *plan.Builder, n *plan.Node, topic string, keys data.Serde, values serde.Serde[V],
) *nodeOutput[V] {
	out := newSourceOutput(b, n, topic, keys, values, &Options{})
	n.Source.MustNotLoseRecords = true
	n.Source.HasTableChanges = true
	return out
}

// initSource configures n as a source and returns its output.
func initSource[V any](
	b *plan.Builder, n *plan.Node, keys data.Serde, values serde.Serde[V], o *Options,
) *nodeOutput[V] {
	out := &nodeOutput[V]{node: n}
	b.ApplyHashPartitioner(n, o.Hash)
	n.Source = &plan.Source{
		Keys:           keys,
		Values:         values,
		Latest:         o.Latest,
		NewFieldFinder: func() taskrunner.FieldFinder { return newFieldFinder(n.Topic, values) },
		Open: func(t *taskrunner.Task) func(topic string) taskrunner.SourceHandler {
			next := out.open(t)
			extract, _ := n.Source.ExtractTime.(TimestampExtractor[V])
			if extract != nil && t.VerifiesUserCode() {
				extract = checkedExtractor(t, n, extract)
			}
			if n.Source.DrainFirst {
				process := next
				next = func(r *data.Message[V]) {
					if t.Drain() == nil {
						process(r)
					}
				}
			}
			prefetcher := *taskPrefetcher(t, n) // a downstream store may have set it during out.open
			return func(topic string) taskrunner.SourceHandler {
				in := &sourceDecoder[V]{task: t, extractTime: extract, next: next}
				in.keys, in.values = data.TopicSerdes(topic, n.HasInternalTopic, &in.record.Headers, keys, values)
				in.keySchemas = keycheck.NewSchemaCheck(t, n, topic, in.keys)
				in.keyHashes = keycheck.NewHashCheck(t, n, topic)
				// Prefetching needs equal key bytes in the topic and in the store.
				if !data.DependsOnTopic(keys) {
					in.prefetcher = prefetcher
				}
				return in
			}
		},
	}
	n.Source.SkipKeyCheck = o.SkipKeyCheck
	return out
}

// sourceDecoder deserializes the records of a partition and passes them downstream.
type sourceDecoder[V any] struct {
	task        *taskrunner.Task
	extractTime TimestampExtractor[V] // nil to use the record's timestamp
	keys        data.Serde
	keySchemas  *keycheck.SchemaCheck // may be nil
	keyHashes   *keycheck.HashCheck   // may be nil
	values      serde.Serde[V]
	next        func(*data.Message[V])
	prefetcher  taskrunner.Prefetcher
	record      data.Message[V]
}

func (d *sourceDecoder[V]) Decode(raw *record.Record) (moldau.Timestamp, error) {
	if err := d.deserialize(raw); err != nil {
		return 0, err
	}
	r := &d.record
	if at, isSorted := d.task.In.SortedTime(); isSorted { // it was decoded before, in the order of its topic
		r.Timestamp = at
		return at, nil
	}
	if d.keySchemas != nil && !r.NullKey {
		d.keySchemas.Check(raw.Key)
	}
	if d.keyHashes != nil {
		d.keyHashes.Check(raw.Key)
	}
	if d.extractTime != nil {
		r.Timestamp = d.extractTime(r, d.task.In)
	}
	return r.Timestamp, nil
}

// deserialize sets d.record.
func (d *sourceDecoder[V]) deserialize(raw *record.Record) (err error) {
	r := &d.record
	r.Timestamp = raw.Timestamp
	r.Headers = raw.Headers
	r.NullKey, r.NullValue = raw.Key == nil, raw.Value == nil
	if r.NullKey {
		r.Key = data.Value{}
	} else if r.Key, err = d.keys.Decode(raw.Key); err != nil {
		return fmt.Errorf("deserialize key: %w", err)
	}
	if r.NullValue {
		var none V
		r.Value = none
	} else if r.Value, err = d.values.Decode(raw.Value); err != nil {
		return fmt.Errorf("deserialize value: %w", err)
	}
	return nil
}

func (d *sourceDecoder[V]) Process() { d.next(&d.record) }

func (d *sourceDecoder[V]) Prefetcher() taskrunner.Prefetcher { return d.prefetcher }

// prefetchKey is the key under which a task holds the prefetcher of a source.
type prefetchKey struct{ source *plan.Node }

// taskPrefetcher returns the task's variable for the prefetcher of source.
func taskPrefetcher(t *taskrunner.Task, source *plan.Node) *taskrunner.Prefetcher {
	return taskrunner.Once(t, prefetchKey{source}, func() *taskrunner.Prefetcher { return new(taskrunner.Prefetcher) })
}

// enablePrefetch arranges for the keys of source's records to be loaded into rows in batches before the
// records are processed. It does nothing unless source is a source node (ST-P1).
func enablePrefetch(task *taskrunner.Task, source *plan.Node, rows taskrunner.Prefetcher) {
	if source.Kind != plan.SourceNode {
		return
	}
	prefetcher := taskPrefetcher(task, source)
	if *prefetcher == nil { // a source prefetches for only one cache
		*prefetcher = rows
	}
}

// offerRepartition lets RepartitionInputs put a topic between the input topic of n and its operators.
func offerRepartition(b *plan.Builder, n *plan.Node, name string, keys, values data.Serde) {
	n.Source.Repartition = func() {
		if name == "" {
			b.AddError("RepartitionInputs needs a name for the pattern %s: add the option Named", n.Topic)
			return
		}
		input, sink := b.SplitSource(n, name+"-input-repartition")
		out := initSource(b, input, keys, values, &Options{})
		// The settings follow the input topic, but each node still opens its own output.
		n.Source, input.Source = input.Source, n.Source
		n.Source.Open, input.Source.Open = input.Source.Open, n.Source.Open
		addSink(b, out, sink, n.Topic, keys, values)
	}
}
