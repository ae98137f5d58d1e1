package streams

import (
	"iter"

	"github.com/moldau/moldau/streams/internal/run"
)

// MapValues makes another value of each. Records without a value pass as they are.
func MapValues[K, V, W any](s Stream[K, V], f func(V) W, opts ...Option) Stream[K, W] {
	return MapValuesWithKey(s, func(_ K, v V) W { return f(v) }, opts...)
}

// MapValuesWithKey is MapValues for a function that looks at the key too. Where what a join makes depends on the key, let the join put both values
// into a struct, and make the result of that here.
func MapValuesWithKey[K, V, W any](s Stream[K, V], f func(K, V) W, opts ...Option) Stream[K, W] {
	n := s.b.addNode(processorNode, "KSTREAM-MAPVALUES-", s.b.parseOptions(optNamed, opts))
	to := newStream[K, W](s.b, n, s.keys, nil, s.repartitionRequired)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[K, W])
		return func(r *Record[K, V]) {
			*out = Record[K, W]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers, NullKey: r.NullKey, NullValue: r.NullValue}
			if !r.NullValue {
				out.Value = f(r.Key, r.Value)
			}
			next(out)
		}
	})
	return to
}

// Map makes another key and value of each. Records without a value are left out.
func Map[K, V, L, W any](s Stream[K, V], f func(K, V) (L, W), opts ...Option) Stream[L, W] {
	n := s.b.addNode(processorNode, "KSTREAM-MAP-", s.b.parseOptions(optNamed, opts))
	to := newStream[L, W](s.b, n, nil, nil, true)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[L, W])
		return func(r *Record[K, V]) {
			if r.NullValue {
				return
			}
			*out = Record[L, W]{Timestamp: r.Timestamp, Headers: r.Headers}
			out.Key, out.Value = f(r.Key, r.Value)
			next(out)
		}
	})
	return to
}

// FlatMap makes any number of keys with values of each record. Records without a value are left out.
func FlatMap[K, V, L, W any](s Stream[K, V], f func(K, V) iter.Seq2[L, W], opts ...Option) Stream[L, W] {
	n := s.b.addNode(processorNode, "KSTREAM-FLATMAP-", s.b.parseOptions(optNamed, opts))
	to := newStream[L, W](s.b, n, nil, nil, true)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[L, W])
		yield := func(k L, v W) bool {
			out.Key, out.Value = k, v
			next(out)
			return !t.Failed()
		}
		return func(r *Record[K, V]) {
			if r.NullValue {
				return
			}
			*out = Record[L, W]{Timestamp: r.Timestamp, Headers: r.Headers}
			f(r.Key, r.Value)(yield)
		}
	})
	return to
}

// FlatMapValues makes any number of values of each. Records without a value are left out.
func FlatMapValues[K, V, W any](s Stream[K, V], f func(V) iter.Seq[W], opts ...Option) Stream[K, W] {
	return FlatMapValuesWithKey(s, func(_ K, v V) iter.Seq[W] { return f(v) }, opts...)
}

// FlatMapValuesWithKey is FlatMapValues for a function that looks at the key too.
func FlatMapValuesWithKey[K, V, W any](s Stream[K, V], f func(K, V) iter.Seq[W], opts ...Option) Stream[K, W] {
	n := s.b.addNode(processorNode, "KSTREAM-FLATMAPVALUES-", s.b.parseOptions(optNamed, opts))
	to := newStream[K, W](s.b, n, s.keys, nil, s.repartitionRequired)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[K, W])
		yield := func(v W) bool {
			out.Value = v
			next(out)
			return !t.Failed()
		}
		return func(r *Record[K, V]) {
			if r.NullValue {
				return
			}
			*out = Record[K, W]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers, NullKey: r.NullKey}
			f(r.Key, r.Value)(yield)
		}
	})
	return to
}

// SelectKey makes another key of each record's key and value. Records without a value are left out: MapKeys keeps them.
func SelectKey[K, V, L any](s Stream[K, V], f func(K, V) L, opts ...Option) Stream[L, V] {
	n := s.b.addNode(processorNode, "KSTREAM-KEY-SELECT-", s.b.parseOptions(optNamed, opts))
	to := newStream[L, V](s.b, n, nil, s.values, true)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[L, V])
		return func(r *Record[K, V]) {
			if r.NullValue {
				return
			}
			*out = Record[L, V]{Key: f(r.Key, r.Value), Value: r.Value, Timestamp: r.Timestamp, Headers: r.Headers}
			next(out)
		}
	})
	return to
}

// MapKeys makes another key of each. Records without a value keep coming, so that what removes a row of a table removes it under its new key.
// Records without a key pass as they are.
func MapKeys[K, V, L any](s Stream[K, V], f func(K) L, opts ...Option) Stream[L, V] {
	n := s.b.addNode(processorNode, "KSTREAM-KEY-SELECT-", s.b.parseOptions(optNamed, opts))
	to := newStream[L, V](s.b, n, nil, s.values, true)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[L, V])
		return func(r *Record[K, V]) {
			*out = Record[L, V]{Value: r.Value, Timestamp: r.Timestamp, Headers: r.Headers, NullKey: r.NullKey, NullValue: r.NullValue}
			if !r.NullKey {
				out.Key = f(r.Key)
			}
			next(out)
		}
	})
	return to
}
