package streams

import (
	"iter"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// The isolate functions make the user's functions receive and return deep copies. A nil serde means
// that the new key or value type has none yet.

// MapValues replaces each value with the result of f. Records with a null value pass through.
func MapValues[K, V, W any](s Stream[K, V], f func(V) W, opts ...Option) Stream[K, W] {
	return MapValuesWithKey(s, func(_ K, v V) W { return f(v) }, opts...)
}

// MapValuesWithKey is like MapValues, but f also receives the key. To compute a join result that
// depends on the key, have the join return both values in a struct and map that here.
func MapValuesWithKey[K, V, W any](s Stream[K, V], f func(K, V) W, opts ...Option) Stream[K, W] {
	f = isolate2(f)
	n := s.b.addNode(processorNode, "KSTREAM-MAPVALUES-", parseOptions(opts))
	to := newStream[K, W](s.b, n, s.keys, nil /* values */, s.repartitionRequired)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[K, W])
		return func(r *Record[K, V]) {
			*out = Record[K, W]{
				Key:       r.Key,
				Timestamp: r.Timestamp,
				Headers:   r.Headers,
				NullKey:   r.NullKey,
				NullValue: r.NullValue,
			}
			if !r.NullValue {
				out.Value = f(r.Key, r.Value)
			}
			next(out)
		}
	})
	return to
}

// Map replaces each key and value with the results of f. Records with a null value are dropped.
func Map[K, V, L, W any](s Stream[K, V], f func(K, V) (L, W), opts ...Option) Stream[L, W] {
	f = isolatePair(f)
	n := s.b.addNode(processorNode, "KSTREAM-MAP-", parseOptions(opts))
	to := newRekeyedStream[L, W](s.b, n, nil /* values */)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[L, W])
		dropped := t.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue()
				return
			}
			*out = Record[L, W]{Timestamp: r.Timestamp, Headers: r.Headers}
			out.Key, out.Value = f(r.Key, r.Value)
			next(out)
		}
	})
	return to
}

// FlatMap replaces each record with zero or more key/value pairs. Records with a null value are
// dropped.
func FlatMap[K, V, L, W any](s Stream[K, V], f func(K, V) iter.Seq2[L, W], opts ...Option) Stream[L, W] {
	f = isolate2(f)
	copyKey := copier[L]()
	copyValue := copier[W]()
	n := s.b.addNode(processorNode, "KSTREAM-FLATMAP-", parseOptions(opts))
	to := newRekeyedStream[L, W](s.b, n, nil /* values */)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[L, W])
		yield := func(k L, v W) bool {
			out.Key, out.Value = copyKey(k), copyValue(v)
			next(out)
			return !t.Failed() // stop once the current record has failed downstream
		}
		dropped := t.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue()
				return
			}
			*out = Record[L, W]{Timestamp: r.Timestamp, Headers: r.Headers}
			f(r.Key, r.Value)(yield)
		}
	})
	return to
}

// FlatMapValues replaces each record with zero or more records that have the same key. Records with
// a null value are dropped.
func FlatMapValues[K, V, W any](s Stream[K, V], f func(V) iter.Seq[W], opts ...Option) Stream[K, W] {
	return FlatMapValuesWithKey(s, func(_ K, v V) iter.Seq[W] { return f(v) }, opts...)
}

// FlatMapValuesWithKey is like FlatMapValues, but f also receives the key.
func FlatMapValuesWithKey[K, V, W any](s Stream[K, V], f func(K, V) iter.Seq[W], opts ...Option) Stream[K, W] {
	f = isolate2(f)
	copyValue := copier[W]()
	n := s.b.addNode(processorNode, "KSTREAM-FLATMAPVALUES-", parseOptions(opts))
	to := newStream[K, W](s.b, n, s.keys, nil /* values */, s.repartitionRequired)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[K, W])
		yield := func(v W) bool {
			out.Value = copyValue(v)
			next(out)
			return !t.Failed()
		}
		dropped := t.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue()
				return
			}
			*out = Record[K, W]{Key: r.Key, Timestamp: r.Timestamp, Headers: r.Headers, NullKey: r.NullKey}
			f(r.Key, r.Value)(yield)
		}
	})
	return to
}

// SelectKey replaces each key with the result of f. Records with a null value are dropped; use
// MapKeys to keep them.
func SelectKey[K, V, L any](s Stream[K, V], f func(K, V) L, opts ...Option) Stream[L, V] {
	f = isolate2(f)
	n := s.b.addNode(processorNode, "KSTREAM-KEY-SELECT-", parseOptions(opts))
	to := newRekeyedStream[L](s.b, n, s.values)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[L, V])
		dropped := t.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue()
				return
			}
			*out = Record[L, V]{Key: f(r.Key, r.Value), Value: r.Value, Timestamp: r.Timestamp, Headers: r.Headers}
			next(out)
		}
	})
	return to
}

// MapKeys replaces each key with the result of f. Records with a null value are kept, so a
// tombstone deletes the row under its new key. Records with a null key pass through.
func MapKeys[K, V, L any](s Stream[K, V], f func(K) L, opts ...Option) Stream[L, V] {
	f = isolate1(f)
	n := s.b.addNode(processorNode, "KSTREAM-KEY-SELECT-", parseOptions(opts))
	to := newRekeyedStream[L](s.b, n, s.values)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next, out := to.out.open(t), new(Record[L, V])
		return func(r *Record[K, V]) {
			*out = Record[L, V]{
				Value:     r.Value,
				Timestamp: r.Timestamp,
				Headers:   r.Headers,
				NullKey:   r.NullKey,
				NullValue: r.NullValue,
			}
			if !r.NullKey {
				out.Key = f(r.Key)
			}
			next(out)
		}
	})
	return to
}
