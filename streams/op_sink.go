package streams

import (
	"fmt"
	"strings"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/partitioning"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Sink is the end of a stream in an output topic. Most callers ignore it. Its methods choose the
// partitions of the records:
//
//	orders.To("orders-by-tenant").WithPartitioner(byTenant)
type Sink[K, V any] struct {
	b    *Builder
	node *node
}

// To writes the records to topic, partitioned by key unless an option or a method of the result
// chooses the partitions. The topic must exist.
func (s Stream[K, V]) To(topic string, opts ...SinkOption) Sink[K, V] {
	n := s.addSinkNode(opts)
	if err := ident.CheckTopicName(topic); err != nil {
		s.b.addError("%v", err)
	}
	s.addSink(n, topic)
	return Sink[K, V]{b: s.b, node: n}
}

// DynamicSink is the Sink of ToFunc.
type DynamicSink[K, V any] struct{ Sink[K, V] }

// WithTopicPrefix declares that the function of ToFunc returns only topics that start with prefix. Any
// other topic fails its record. The sink then has no effect on the watermarks of the other topics that
// To writes.
func (s DynamicSink[K, V]) WithTopicPrefix(prefix string) Sink[K, V] {
	s.node.topicPrefix = prefix
	return s.Sink
}

// ToFunc writes each record to the topic that f returns, like a TopicNameExtractor. The topic must
// exist. The record passed to f is borrowed and may have a null key or value (ST-27).
//
// Because f may return any topic, the watermark of every output topic waits for this stream, and an idle
// input of one output follows the inputs of the others. DynamicSink.WithTopicPrefix avoids that.
func (s Stream[K, V]) ToFunc(f func(*Record[K, V]) (topic string), opts ...SinkOption) DynamicSink[K, V] {
	n := s.addSinkNode(opts)
	keys := requireSerde(s.b, s.keys, "keys")
	values := requireSerde(s.b, s.values, "values")
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		copyRecord := recordCopier[K, V]()
		copied := new(Record[K, V])
		writers := make(map[string]*sinkWriter[K, V])
		return func(r *Record[K, V]) {
			*copied = copyRecord(r) // f may modify it, which must affect neither the output nor other nodes
			name := f(copied)
			var err error
			w := writers[name]
			if w == nil {
				err = n.checkDynamicTopic(name)
				if err == nil {
					w = newSinkWriter(t, name, false /* internal */, keys, values)
					// This sets w.route or w.hash from the sink's partitioner.
					w.setPartitioner(t, s.b, n)
				}
			}
			if err == nil && !t.Failed() {
				writers[name] = w
				w.writeOrFail(t, n, r)
			}
			if err != nil {
				t.Fail(n.name, err)
			}
		}
	})
	return DynamicSink[K, V]{Sink[K, V]{b: s.b, node: n}}
}

func (n *node) checkDynamicTopic(topic string) error {
	if !strings.HasPrefix(topic, n.topicPrefix) {
		return fmt.Errorf("the topic %q lacks the prefix %q that WithTopicPrefix has declared", topic, n.topicPrefix)
	}
	return ident.CheckTopicName(topic)
}

// addSinkNode adds the node of To or ToFunc.
func (s Stream[K, V]) addSinkNode(opts []SinkOption) *node {
	o := parseOptions(opts)
	n := s.b.addNode(sinkNode, "KSTREAM-SINK-", o)
	s.b.applyHashPartitioner(n, o)
	return n
}

// addSink makes n a sink that writes the stream to topic.
func (s Stream[K, V]) addSink(n *node, topic string) {
	addSink(s.b, s.out, n, topic, requireSerde(s.b, s.keys, "keys"), requireSerde(s.b, s.values, "values"))
}

// addSink makes n a sink that writes the records of from to topic.
func addSink[K, V any](
	b *Builder,
	from *nodeOutput[K, V],
	n *node,
	topic string,
	keys serde.Serde[K],
	values serde.Serde[V],
) {
	n.topic = topic
	from.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		w := newSinkWriter(t, n.topic, n.hasInternalTopic, keys, values)
		w.setPartitioner(t, b, n)
		return func(r *Record[K, V]) {
			w.writeOrFail(t, n, r)
		}
	})
}

// sinkWriter serializes records into reusable buffers and sends them.
type sinkWriter[K, V any] struct {
	to         *taskrunner.Topic
	route      router[K, V] // picks the partitions; nil to use the hash of the key
	hash       partitioning.Hash
	keys       serde.Serde[K]
	values     serde.Serde[V]
	key, value []byte
	raw        record.Record
}

// newSinkWriter returns a writer for topic. If the topic does not exist, it fails the task.
func newSinkWriter[K, V any](
	t *taskrunner.Task, topic string, internal bool, keys serde.Serde[K], values serde.Serde[V],
) *sinkWriter[K, V] {
	w := &sinkWriter[K, V]{to: t.Topic(topic, internal)}
	// The serdes are told their topic, and may add headers to the record in w.raw.
	w.keys, w.values = topicSerdes(t.TopicName(topic, internal), internal, &w.raw.Headers, keys, values)
	return w
}

// keyPartitioner is implemented by key serdes whose records are partitioned by only a part of the
// serialized key: windowed keys are hashed without their window.
type keyPartitioner interface {
	partitionKey(key []byte) []byte // key must have at least windowBytes
	windowBytes() int
}

// writeOrFail writes r for the sink n. A failed write has no effect, so it may be retried in place.
func (w *sinkWriter[K, V]) writeOrFail(t *taskrunner.Task, n *node, r *Record[K, V]) {
	if err := w.write(r); err != nil && !t.Failed() {
		// With 0 retries, Config.OnFailure is asked at once whether to try again.
		if err = t.Retrier(n.name, 0 /* retries */).Retry(err, func() error { return w.write(r) }); err != nil {
			t.Fail(n.name, err)
		}
	}
}

func (w *sinkWriter[K, V]) write(r *Record[K, V]) (err error) {
	w.raw = record.Record{Timestamp: r.Timestamp, Headers: r.Headers}
	if !r.NullKey {
		if w.key, err = w.keys.Append(w.key[:0], r.Key); err != nil {
			return err
		}
		w.raw.Key = notNull(w.key)
	}
	if !r.NullValue {
		if w.value, err = w.values.Append(w.value[:0], r.Value); err != nil {
			return err
		}
		w.raw.Value = notNull(w.value)
	}
	if w.route != nil {
		return w.route(r, w.to, &w.raw)
	}
	if r.NullKey {
		w.to.Send(&w.raw) // sticky partitioning
		return nil
	}
	hashed := w.key
	if windowed, ok := w.keys.(keyPartitioner); ok {
		hashed = windowed.partitionKey(hashed)
	}
	w.to.SendBy(w.hash, hashed, &w.raw)
	return nil
}

// notNull turns a nil slice into an empty one, so that an empty encoding is not mistaken for null.
func notNull(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}
