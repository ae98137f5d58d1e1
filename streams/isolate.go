package streams

import (
	"bytes"
	"iter"

	"github.com/moldau/moldau/streams/internal/deepcopy"
)

// Keys and values cross the boundary to user code by copy, in both directions, and operators never
// modify them. Operators and caches can therefore share and retain them, whatever user code does
// with its arguments and results. Types without slices, maps or pointers need no copy. See
// docs/adr/0031.
//
// The exception is an aggregate that is updated InPlace. The update that a table emits may share
// memory with that aggregate. An operator that retains the update's value, or passes it on to a
// stream, must therefore copy it.

// copier returns a function that copies a T deeply, or returns its argument if T is immutable.
func copier[T any]() func(T) T {
	if c := deepcopy.For[T](); c != nil {
		return c
	}
	return func(v T) T { return v }
}

func isImmutable[T any]() bool { return deepcopy.For[T]() == nil }

// isolate1 wraps a user function so that it receives a copy of its argument and its result is
// copied. It returns f itself if both types are immutable.
func isolate1[A, R any](f func(A) R) func(A) R {
	if isImmutable[A]() && isImmutable[R]() {
		return f
	}
	copyA, copyR := copier[A](), copier[R]()
	return func(a A) R { return copyR(f(copyA(a))) }
}

// isolate2 is like isolate1 for two arguments.
func isolate2[A, B, R any](f func(A, B) R) func(A, B) R {
	if isImmutable[A]() && isImmutable[B]() && isImmutable[R]() {
		return f
	}
	copyA := copier[A]()
	copyB := copier[B]()
	copyR := copier[R]()
	return func(a A, b B) R { return copyR(f(copyA(a), copyB(b))) }
}

// isolate3 is like isolate1 for three arguments.
func isolate3[A, B, C, R any](f func(A, B, C) R) func(A, B, C) R {
	if isImmutable[A]() && isImmutable[B]() && isImmutable[C]() && isImmutable[R]() {
		return f
	}
	copyA := copier[A]()
	copyB := copier[B]()
	copyC := copier[C]()
	copyR := copier[R]()
	return func(a A, b B, c C) R { return copyR(f(copyA(a), copyB(b), copyC(c))) }
}

// isolatePair is like isolate2 for two results.
func isolatePair[K, V, L, W any](f func(K, V) (L, W)) func(K, V) (L, W) {
	if isImmutable[KeyValue[K, V]]() && isImmutable[KeyValue[L, W]]() {
		return f
	}
	copyK := copier[K]()
	copyV := copier[V]()
	copyL := copier[L]()
	copyW := copier[W]()
	return func(k K, v V) (L, W) {
		l, w := f(copyK(k), copyV(v))
		return copyL(l), copyW(w)
	}
}

// isolateAggregator is like isolate3, but with InPlace the aggregate is not copied.
func isolateAggregator[K, V, A any](f func(K, V, Opt[A]) Opt[A], o *options) func(K, V, Opt[A]) Opt[A] {
	if !o.inPlace {
		return isolate3(f)
	}
	copyK, copyV := copier[K](), copier[V]()
	return func(k K, v V, a Opt[A]) Opt[A] { return f(copyK(k), copyV(v), a) }
}

// isolateMerger is like isolateAggregator for the function that merges two sessions.
func isolateMerger[K, A any](f func(K, Opt[A], Opt[A]) Opt[A], o *options) func(K, Opt[A], Opt[A]) Opt[A] {
	if !o.inPlace {
		return isolate3(f)
	}
	copyK := copier[K]()
	return func(k K, a, b Opt[A]) Opt[A] { return f(copyK(k), a, b) }
}

// isolateRows wraps an iterator over a store so that it yields copies.
func isolateRows[K, V any](rows iter.Seq2[KeyValue[K, V], error]) iter.Seq2[KeyValue[K, V], error] {
	copyRow := deepcopy.For[KeyValue[K, V]]()
	if copyRow == nil {
		return rows
	}
	return func(yield func(KeyValue[K, V], error) bool) {
		rows(func(row KeyValue[K, V], err error) bool { return yield(copyRow(row), err) })
	}
}

// recordCopier returns a function that copies a record's key, value and headers.
func recordCopier[K, V any]() func(*Record[K, V]) Record[K, V] {
	copyK, copyV := deepcopy.For[K](), deepcopy.For[V]()
	return func(r *Record[K, V]) Record[K, V] {
		c := *r
		if copyK != nil {
			c.Key = copyK(c.Key)
		}
		if copyV != nil {
			c.Value = copyV(c.Value)
		}
		c.Headers = copyHeaders(c.Headers)
		return c
	}
}

func copyHeaders(headers []Header) []Header {
	if len(headers) == 0 {
		return nil
	}
	copied := make([]Header, len(headers))
	for i, h := range headers {
		copied[i] = Header{Key: bytes.Clone(h.Key), Value: bytes.Clone(h.Value)}
	}
	return copied
}
