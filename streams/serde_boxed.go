package streams

import (
	"reflect"

	"github.com/moldau/moldau/streams/serde"
)

// For each Stream[K, V] in a program, the compiler generates all generic code that its methods can
// reach, whether the program calls them or not. Large parts of the library that are off the hot path
// therefore work on encoded keys and on values of type any, and are compiled only once.

// boxedSerde is a serde for values of one type that are stored in an interface.
type boxedSerde interface {
	serde.Serde[any]
	valueType() reflect.Type
	// unwrap returns the typed serde, which may implement optional interfaces.
	unwrap() any
	// bind returns the serde for one topic's keys or values, for example with their schema subject.
	bind(serde.Context) boxedSerde
}

func boxSerde[T any](s serde.Serde[T]) boxedSerde { return typedSerde[T]{s} }

// unbox returns the T in v. v must be a T or nil, as when T is an interface. nil yields the zero
// value.
func unbox[T any](v any) T {
	t, _ := v.(T)
	return t
}

// typedSerde implements boxedSerde.
type typedSerde[T any] struct{ s serde.Serde[T] }

func (t typedSerde[T]) Append(dst []byte, v any) ([]byte, error) { return t.s.Append(dst, unbox[T](v)) }
func (t typedSerde[T]) Decode(b []byte) (any, error)             { return t.s.Decode(b) }
func (t typedSerde[T]) Ordered() bool                            { return serde.KeepsOrder(t.s) }
func (t typedSerde[T]) valueType() reflect.Type                  { return reflect.TypeFor[T]() }
func (t typedSerde[T]) unwrap() any                              { return t.s }
func (t typedSerde[T]) bind(c serde.Context) boxedSerde          { return typedSerde[T]{serde.Bind(t.s, c)} }
