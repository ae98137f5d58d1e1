package streams

import "github.com/moldau/moldau/streams/serde"

// Stream is a stream of records. It is a small value that may be copied, and used as often as one likes: every operator on it gets all
// of its records.
type Stream[K, V any] struct {
	b                   *Builder
	out                 *nodeOutput[K, V]
	keys                serde.Serde[K] // nil where none is known yet
	values              serde.Serde[V]
	repartitionRequired bool // keys may have changed since the records were partitioned by them
}

// WithSerdes says how keys and values are written from here on: to topics and stores.
func (s Stream[K, V]) WithSerdes(keys serde.Serde[K], values serde.Serde[V]) Stream[K, V] {
	s.keys, s.values = keys, values
	return s
}

// newStream is the stream behind a new node.
func newStream[K, V any](b *Builder, n *node, keys serde.Serde[K], values serde.Serde[V], repartitionRequired bool) Stream[K, V] {
	return Stream[K, V]{b: b, out: &nodeOutput[K, V]{node: n}, keys: keys, values: values, repartitionRequired: repartitionRequired}
}

// requireSerde is s, or the serde that stands for the type. Where there is none it is a mistake of the topology.
func requireSerde[T any](b *Builder, s serde.Serde[T], role string) serde.Serde[T] {
	if s = serdeOrDefault(b, s); s == nil {
		var v T
		b.addError("there is no serde for %s of type %T: name one by WithSerdes, or have all such types written as JSON by Builder.UseJSON", role, v)
	}
	return s
}

// serdeOrDefault is s, or the serde that stands for the type, or nil.
func serdeOrDefault[T any](b *Builder, s serde.Serde[T]) serde.Serde[T] {
	if s == nil {
		s, _ = serde.For[T]()
	}
	if s == nil && b.defaultJSON {
		s = serde.JSON[T]()
	}
	return s
}
