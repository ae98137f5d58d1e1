package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// JoinGlobal joins each record with the row of t under the key that the key function returns; f
// computes the result. Records keep their own keys. Records with a null value or no matching row
// are dropped (ST-76).
func JoinGlobal[K, V, L, T, R any](
	s Stream[K, V], t GlobalTable[L, T], key func(K, V) L, f func(V, T) R, opts ...Option,
) Stream[K, R] {
	return joinGlobal(s, t, key, func(v V, row Opt[T]) Opt[R] {
		if !row.ok {
			return None[R]()
		}
		return Some(f(v, row.value))
	}, opts)
}

// LeftJoinGlobal is like JoinGlobal, but calls f with None for a record that has no matching row.
func LeftJoinGlobal[K, V, L, T, R any](
	s Stream[K, V], t GlobalTable[L, T], key func(K, V) L, f func(V, Opt[T]) R, opts ...Option,
) Stream[K, R] {
	return joinGlobal(s, t, key, func(v V, row Opt[T]) Opt[R] { return Some(f(v, row)) }, opts)
}

func joinGlobal[K, V, L, T, R any](
	s Stream[K, V], t GlobalTable[L, T], key func(K, V) L, f func(V, Opt[T]) Opt[R], opts []Option,
) Stream[K, R] {
	key, f = isolate2(key), isolate2(f) // they receive and return copies
	// Kafka Streams uses this prefix for inner joins too.
	n := s.b.addNode(processorNode, "KSTREAM-LEFTJOIN-", parseOptions(opts))
	// If the input is ToStream of a table with a time to live, Build must know that the result does
	// not depend on when the tombstones of expired rows arrive.
	n.ignoresTombstones = true
	to := newStream[K, R](s.b, n, s.keys, nil /* values */, s.repartitionRequired)
	s.out.addChild(n, func(task *taskrunner.Task) func(*Record[K, V]) {
		rows := t.open(task) // the task's cache of the table
		next := to.out.open(task)
		out := new(Record[K, R])
		dropped := task.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue()
				return
			}
			lookupKey := key(r.Key, r.Value)
			row, err := rows.find(lookupKey)
			if err != nil {
				task.Fail(n.name, err)
				return
			}
			value, ok := f(r.Value, Opt[T]{row.value, row.present}).Get()
			if !ok {
				taskrunner.NoMatch(dropped, lookupKey, r.Timestamp) // counts the record, and logs the first one
				return
			}
			*out = Record[K, R]{
				Key:       r.Key,
				Value:     value,
				Timestamp: r.Timestamp,
				Headers:   r.Headers,
				NullKey:   r.NullKey,
			}
			next(out)
		}
	})
	return to
}
