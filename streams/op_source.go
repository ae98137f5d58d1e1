package streams

import (
	"fmt"
	"regexp"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// sourceSettings holds the settings of a source node.
type sourceSettings struct {
	keys         boxedSerde   // the key serde, for values of type any
	encoding     *keyEncoding // says which bytes of a key are hashed; nil if keys do not choose the partition
	group        *keyGroup    // the sources whose records meet its own by key
	skipKeyCheck bool         // do not verify that keys are in the partitions that they map to
	latest       bool         // without a committed offset, it starts at the end of the topic
	extractTime  any          // a timestampExtractor, or nil
	// feedsStateByKey is set if an operator keeps or reads state by the keys of its records.
	feedsStateByKey bool
	// drainFirst keeps its records from overtaking those that AsyncMapValues still works on.
	drainFirst bool
	// mustNotLoseRecords keeps Config.OnFailure from skipping a record that a broker rejects or
	// that cannot be decoded. It is set for every internal topic but that of a repartitioned
	// stream.
	mustNotLoseRecords bool
	hasTableChanges    bool // it is the topic of a GroupTable, a TopN or a join of tables
	// userHeaders is set if operators add headers of their own to the topic's records. It returns a
	// record's headers without those, for Config.OnFailure.
	userHeaders func([]Header) []Header
	// sort is nil without Builder.SortInputs.
	sort *taskrunner.InputSort
	// pattern is nil if the node reads a single topic.
	pattern *regexp.Regexp
	// open opens the downstream handlers in a task. Its result creates one decoder per topic.
	open func(*taskrunner.Task) func(topic string) taskrunner.SourceHandler
}

// Source returns the stream of records in topic, deserialized with keys and values. A topology can
// read each topic only once.
func Source[K, V any](
	b *Builder, topic string, keys serde.Serde[K], values serde.Serde[V], opts ...SourceOption,
) Stream[K, V] {
	o := parseOptions(opts)
	n := b.addNode(sourceNode, "KSTREAM-SOURCE-", o)
	return newSourceStream(b, n, topic, keys, values, o)
}

// SourcePattern reads all topics whose entire name matches the regular expression pattern. At least
// one must exist at startup; topics created later are discovered within 30 seconds, and the watermark
// waits for them. Topics that other sources read by name, and topics that the topology writes, are
// excluded (ST-20).
func SourcePattern[K, V any](
	b *Builder, pattern string, keys serde.Serde[K], values serde.Serde[V], opts ...SourceOption,
) Stream[K, V] {
	o := parseOptions(opts)
	n := b.addNode(sourceNode, "KSTREAM-SOURCE-", o)
	n.topic = pattern
	s := Stream[K, V]{b: b, out: initSource(b, n, keys, values, o), keys: keys, values: values}
	var err error
	if n.sourceSettings.pattern, err = regexp.Compile("^(?:" + pattern + ")$"); err != nil {
		b.addError("%v", err)
	}
	return s
}

// newSourceStream makes n the source node of topic and returns its stream.
func newSourceStream[K, V any](
	b *Builder, n *node, topic string, keys serde.Serde[K], values serde.Serde[V], o *options,
) Stream[K, V] {
	return Stream[K, V]{b: b, out: newSourceOutput(b, n, topic, keys, values, o), keys: keys, values: values}
}

// newSourceOutput makes n the source node of topic and returns its output. Operators call it
// directly for their internal record types, because a Stream of those would make the compiler
// instantiate all its methods.
func newSourceOutput[K, V any](
	b *Builder, n *node, topic string, keys serde.Serde[K], values serde.Serde[V], o *options,
) *nodeOutput[K, V] {
	b.registerSource(n, topic)
	return initSource(b, n, keys, values, o)
}

// newMessageSource is like newSourceOutput for an internal topic with the messages from one
// operator to another. Those may have headers that the application must not see, and must not be
// skipped.
func newMessageSource[K, V any](
	b *Builder, n *node, topic string, keys serde.Serde[K], values serde.Serde[V],
) *nodeOutput[K, V] {
	out := newSourceOutput(b, n, topic, keys, values, &options{})
	n.sourceSettings.mustNotLoseRecords = true
	n.sourceSettings.userHeaders = userHeaders
	n.sourceSettings.hasTableChanges = true
	return out
}

// initSource configures n as a source and returns its output.
func initSource[K, V any](
	b *Builder, n *node, keys serde.Serde[K], values serde.Serde[V], o *options,
) *nodeOutput[K, V] {
	out := &nodeOutput[K, V]{node: n}
	b.applyHashPartitioner(n, o)
	n.sourceSettings = &sourceSettings{
		keys:   boxSerde(keys),
		latest: o.latest,
		open: func(t *taskrunner.Task) func(topic string) taskrunner.SourceHandler {
			next := out.open(t)
			extract, _ := n.sourceSettings.extractTime.(timestampExtractor[K, V])
			if n.sourceSettings.drainFirst {
				process := next
				next = func(r *Record[K, V]) {
					// Drain completes the asynchronous calls, and returns the task's fatal error,
					// if any.
					if t.Drain() == nil {
						process(r)
					}
				}
			}
			prefetcher := *taskPrefetcher(t, n) // a downstream store may have set it during out.open
			var stragglers *stragglerIndex[K, V]
			if !n.hasInternalTopic {
				stragglers = taskStragglerIndex[K, V](t, n)
			}
			return func(topic string) taskrunner.SourceHandler {
				in := &sourceDecoder[K, V]{task: t, extractTime: extract, next: next}
				in.keys, in.values = topicSerdes(topic, n.hasInternalTopic, &in.record.Headers, keys, values)
				in.keySchemas = newKeySchemaCheck(t, n, topic, in.keys)
				if n.isDetour() {
					in.keys = restoreLocations(in.keys, func() []byte { return t.In.Locations().Key })
					in.values = restoreLocations(in.values, func() []byte { return t.In.Locations().Value })
				}
				in.stragglers = stragglers
				in.keyHashes = newKeyHashCheck(t, n, topic)
				// Prefetching needs equal key bytes in the topic and in the store.
				if !dependsOnTopic(keys) {
					in.prefetcher = prefetcher
				}
				return in
			}
		},
	}
	n.sourceSettings.skipKeyCheck = o.skipKeyCheck
	return out
}

// registerSource records that n reads topic. No other source may read it.
func (b *Builder) registerSource(n *node, topic string) {
	if err := ident.CheckTopicName(topic); err != nil {
		b.addError("%v", err)
	}
	if b.topics[topic] != nil {
		b.addError("topic %s already has a source: reuse the Stream that Source returned", topic)
	}
	b.topics[topic] = n
	n.topic = topic
}

// sourceDecoder deserializes the records of a partition and passes them downstream.
type sourceDecoder[K, V any] struct {
	task        *taskrunner.Task
	extractTime timestampExtractor[K, V] // nil to use the record's timestamp
	keys        serde.Serde[K]
	keySchemas  *keySchemaCheck // may be nil
	keyHashes   *keyHashCheck   // may be nil
	values      serde.Serde[V]
	next        func(*Record[K, V])
	prefetcher  taskrunner.Prefetcher
	stragglers  *stragglerIndex[K, V] // nil for an internal topic
	record      Record[K, V]
}

func (d *sourceDecoder[K, V]) Decode(raw *record.Record) (moldau.Timestamp, error) {
	if err := d.deserialize(raw); err != nil {
		return 0, err
	}
	r := &d.record
	if at, isSorted := d.task.In.SortedTime(); isSorted { // it was decoded before, in the order of its topic
		r.Timestamp = at
		return at, nil
	}
	if d.keySchemas != nil && !r.NullKey {
		d.keySchemas.check(raw.Key)
	}
	if d.keyHashes != nil {
		d.keyHashes.check(raw.Key)
	}
	if d.extractTime != nil {
		r.Timestamp = d.extractTime(r, d.task.In)
	}
	return r.Timestamp, nil
}

// deserialize sets d.record.
func (d *sourceDecoder[K, V]) deserialize(raw *record.Record) (err error) {
	r := &d.record
	r.Timestamp = raw.Timestamp
	r.Headers = raw.Headers
	r.NullKey, r.NullValue = raw.Key == nil, raw.Value == nil
	if r.NullKey {
		var none K
		r.Key = none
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

func (d *sourceDecoder[K, V]) Process() { d.next(&d.record) }

func (d *sourceDecoder[K, V]) Prefetcher() taskrunner.Prefetcher { return d.prefetcher }

// prefetchKey is the key under which a task holds the prefetcher of a source.
type prefetchKey struct{ source *node }

// taskPrefetcher returns the task's variable for the prefetcher of source.
func taskPrefetcher(t *taskrunner.Task, source *node) *taskrunner.Prefetcher {
	return taskrunner.Once(t, prefetchKey{source}, func() *taskrunner.Prefetcher { return new(taskrunner.Prefetcher) })
}
