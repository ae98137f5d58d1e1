package streams

import "github.com/moldau/moldau/streams/serde"

// Stream is an unbounded sequence of records, like KStream. It is a small value that may be copied
// and reused; every operator applied to it receives all of its records.
type Stream[K, V any] struct {
	b                   *Builder
	out                 *nodeOutput[K, V]
	keys                serde.Serde[K] // nil if not yet known
	values              serde.Serde[V]
	repartitionRequired bool // an upstream operator may have changed the keys
}

// WithKeySerde returns the stream with the serde that downstream operators use for its keys, in
// topics and state stores.
func (s Stream[K, V]) WithKeySerde(keys serde.Serde[K]) Stream[K, V] {
	s.keys = keys
	return s
}

// WithValueSerde is like WithKeySerde for the values.
func (s Stream[K, V]) WithValueSerde(values serde.Serde[V]) Stream[K, V] {
	s.values = values
	return s
}

// newStream returns the output stream of node n.
func newStream[K, V any](
	b *Builder, n *node, keys serde.Serde[K], values serde.Serde[V], repartitionRequired bool,
) Stream[K, V] {
	addRecordTypes[K, V](b)
	n.rekeyed = repartitionRequired // its keys then need not match the partitions of its input
	return Stream[K, V]{
		b:                   b,
		out:                 &nodeOutput[K, V]{node: n},
		keys:                keys,
		values:              values,
		repartitionRequired: repartitionRequired,
	}
}

// newRekeyedStream returns the output stream of a node that changes the keys.
func newRekeyedStream[K, V any](b *Builder, n *node, values serde.Serde[V]) Stream[K, V] {
	n.displacesKeys = true
	return newStream[K, V](b, n, nil /* keys */, values, true /* repartitionRequired */)
}

// requireSerde is like serdeOrDefault, but records a build error if there is no serde. role is
// "keys" or "values".
func requireSerde[T any](b *Builder, s serde.Serde[T], role string) serde.Serde[T] {
	s = serdeOrDefault(b, s)
	if s == nil {
		var v T
		b.addError("no serde for %s of type %T: set one with WithKeySerde or WithValueSerde, or default to JSON "+
			"with Builder.UseJSON", role, v)
	} else if err := checkSerdeType(s, role == "keys"); err != nil {
		b.addError("%v", err) // the serde would lose data of T, as JSON does with unexported fields
	}
	return s
}

// serdeOrDefault returns s if it is not nil, and otherwise the default serde for T, or nil if there
// is none.
func serdeOrDefault[T any](b *Builder, s serde.Serde[T]) serde.Serde[T] {
	if s != nil {
		return s
	}
	s, _ = serde.For[T]()
	// With UseJSON, int is JSON although it has a built-in serde, because the existing topics and
	// stores of such applications hold their ints as JSON.
	_, isInt := any(s).(serde.Serde[int])
	if b.defaultJSON && (s == nil || isInt) {
		return serde.JSON[T]()
	}
	return s
}
