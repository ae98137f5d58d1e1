// Package serde turns values of Go into the bytes of records and stores, and back.
//
// The formats are those of the serdes that Kafka Streams ships, so that a program in Java reads what one in Go wrote and
// the other way round. Null is no value here: a record without a key or a value does not come to a serde. Messages of Protobuf have their serde in
// package protobuf, below this one.
package serde

import "fmt"

// Serde writes and reads values of one type. It has no state and may be used by many goroutines at once.
type Serde[T any] interface {
	// Append adds the bytes of v to dst and returns the longer slice, as append does. After an error what was added
	// means nothing. (D-1)
	Append(dst []byte, v T) ([]byte, error)
	// Decode reads a value that takes up all of b. The value shares no memory with b, which belongs to somebody else
	// after the call. Bytes that are no such value are an error that says why. (D-2)
	Decode(b []byte) (T, error)
}

// Ordered is a serde whose bytes, compared one by one, sort as its values do. Only such keys have ranges. (D-5)
type Ordered interface {
	Ordered() bool
}

// KeepsOrder reports whether the bytes of s sort as its values do.
func KeepsOrder[T any](s Serde[T]) bool {
	o, ok := s.(Ordered)
	return ok && o.Ordered()
}

// Of is the serde that two functions make. They keep to what Serde says of its methods.
func Of[T any](appendTo func(dst []byte, v T) ([]byte, error), decode func(b []byte) (T, error)) Serde[T] {
	return funcSerde[T]{appendTo, decode}
}

type funcSerde[T any] struct {
	appendTo func([]byte, T) ([]byte, error)
	decode   func([]byte) (T, error)
}

func (p funcSerde[T]) Append(dst []byte, v T) ([]byte, error) { return p.appendTo(dst, v) }
func (p funcSerde[T]) Decode(b []byte) (T, error)             { return p.decode(b) }

// For is the serde that stands for a type where none was named: those of this package for string, []byte, the numbers
// and bool. Other types have none. (D-3)
func For[T any]() (Serde[T], bool) {
	for _, s := range defaults {
		if s, ok := s.(Serde[T]); ok {
			return s, true
		}
	}
	return nil, false
}

var defaults = []any{String, Bytes, Int16, Int32, Int64, Float32, Float64, Bool}

func wrongSize(typeName string, b []byte, want int) error {
	return fmt.Errorf("%s of %d bytes, want %d", typeName, len(b), want)
}
