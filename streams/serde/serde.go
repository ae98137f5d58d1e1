// Package serde serializes and deserializes the keys and values of records and state stores.
//
// The formats match the built-in serdes of Kafka Streams, so Java and Go programs can share topics.
// Serdes never see null keys or values; the library handles those. A serde that needs the topic or
// the headers of a record implements [Binder]. The Protobuf serde is in the subpackage protobuf.
package serde

import "fmt"

// Serde encodes and decodes values of type T. It must be stateless and safe for concurrent use.
type Serde[T any] interface {
	// Append appends the encoding of v to dst and returns the extended slice. After an error, the
	// appended bytes are undefined.
	Append(dst []byte, v T) ([]byte, error)
	// Decode decodes a value that occupies all of b, or returns a descriptive error. The value must
	// not alias b, which the caller reuses.
	Decode(b []byte) (T, error)
}

// Ordered is implemented by serdes whose encodings sort bytewise in the same order as their values.
// Range queries require such a key serde.
type Ordered interface {
	Ordered() bool
}

// KeepsOrder reports whether s is order-preserving; see [Ordered].
func KeepsOrder[T any](s Serde[T]) bool {
	o, ok := s.(Ordered)
	return ok && o.Ordered()
}

// Of builds a serde from two functions, which must follow the contracts of the [Serde] methods.
func Of[T any](appendTo func(dst []byte, v T) ([]byte, error), decode func(b []byte) (T, error)) Serde[T] {
	return funcSerde[T]{appendTo, decode}
}

type funcSerde[T any] struct {
	appendTo func([]byte, T) ([]byte, error)
	decode   func([]byte) (T, error)
}

func (s funcSerde[T]) Append(dst []byte, v T) ([]byte, error) { return s.appendTo(dst, v) }
func (s funcSerde[T]) Decode(b []byte) (T, error)             { return s.decode(b) }

// For returns the default serde for T. Defaults exist for string, []byte, int, int16, int32,
// int64, float32, float64 and bool.
func For[T any]() (Serde[T], bool) {
	for _, s := range defaults {
		if s, ok := s.(Serde[T]); ok {
			return s, true
		}
	}
	return nil, false
}

var defaults = []any{String, Bytes, Int, Int16, Int32, Int64, Float32, Float64, Bool}

func wrongSize(typeName string, b []byte, want int) error {
	return fmt.Errorf("%s of %d bytes, want %d", typeName, len(b), want)
}
