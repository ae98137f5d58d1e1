package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// To writes the records to a topic, which must be there. The key says which partition.
func (s Stream[K, V]) To(topic string, opts ...Option) {
	n := s.b.addNode(sinkNode, "KSTREAM-SINK-", s.b.parseOptions(optNamed, opts))
	if err := moldau.CheckTopicName(topic); err != nil {
		s.b.addError("%v", err)
	}
	s.addSink(n, topic)
}

// ToFunc writes each record to the topic that f names, which must be there. The record may lack a key or a value, and is borrowed. (S-27)
func (s Stream[K, V]) ToFunc(f func(*Record[K, V]) (topic string), opts ...Option) {
	n := s.b.addNode(sinkNode, "KSTREAM-SINK-", s.b.parseOptions(optNamed, opts))
	keys, values := requireSerde(s.b, s.keys, "keys"), requireSerde(s.b, s.values, "values")
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		topics := make(map[string]*run.Topic)
		w := &sinkWriter[K, V]{keys: keys, values: values}
		return func(r *Record[K, V]) {
			name := f(r)
			to, err := topics[name], error(nil)
			if to == nil {
				if err = moldau.CheckTopicName(name); err == nil {
					to = t.Topic(name, false)
				}
			}
			if err == nil && !t.Failed() {
				topics[name] = to
				err = w.write(to, r)
			}
			if err != nil {
				t.Fail(n.name, err)
			}
		}
	})
}

// addSink makes n write the stream to a topic.
func (s Stream[K, V]) addSink(n *node, topic string) {
	n.topic = topic
	keys, values := requireSerde(s.b, s.keys, "keys"), requireSerde(s.b, s.values, "values")
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		to := t.Topic(n.topic, n.internal)
		w := &sinkWriter[K, V]{keys: keys, values: values}
		return func(r *Record[K, V]) {
			if err := w.write(to, r); err != nil {
				t.Fail(n.name, err)
			}
		}
	})
}

// sinkWriter encodes records into memory that it uses again.
type sinkWriter[K, V any] struct {
	keys       serde.Serde[K]
	values     serde.Serde[V]
	key, value []byte
	raw        record.Record
}

// keyPartitioner are serdes of keys whose partition follows from a part of them.
type keyPartitioner interface {
	partitionKey(key []byte) []byte
}

func (w *sinkWriter[K, V]) write(to *run.Topic, r *Record[K, V]) (err error) {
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
	if partitioner, ok := w.keys.(keyPartitioner); ok && !r.NullKey {
		to.SendBy(partitioner.partitionKey(w.key), &w.raw)
		return nil
	}
	to.Send(&w.raw)
	return nil
}

// notNull keeps nothing at all from being taken for null.
func notNull(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}
