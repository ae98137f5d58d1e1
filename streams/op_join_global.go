package streams

import "github.com/moldau/moldau/streams/internal/run"

// JoinGlobal looks up a key that is made of each record in a global table, and makes a value of the record's and the row's. The records keep
// their own keys; those without a value, or without a row, are left out. (S-76)
func JoinGlobal[K, V, L, T, R any](s Stream[K, V], t GlobalTable[L, T], key func(K, V) L, f func(V, T) R, opts ...Option) Stream[K, R] {
	return joinGlobal(s, t, key, func(v V, row Opt[T]) Opt[R] {
		if !row.ok {
			return None[R]()
		}
		return Some(f(v, row.value))
	}, opts)
}

// LeftJoinGlobal is JoinGlobal for all records with a value: those without a row get none.
func LeftJoinGlobal[K, V, L, T, R any](s Stream[K, V], t GlobalTable[L, T], key func(K, V) L, f func(V, Opt[T]) R, opts ...Option) Stream[K, R] {
	return joinGlobal(s, t, key, func(v V, row Opt[T]) Opt[R] { return Some(f(v, row)) }, opts)
}

func joinGlobal[K, V, L, T, R any](s Stream[K, V], t GlobalTable[L, T], key func(K, V) L, f func(V, Opt[T]) Opt[R], opts []Option) Stream[K, R] {
	n := s.b.addNode(processorNode, "KSTREAM-LEFTJOIN-", s.b.parseOptions(optNamed, opts)) // so it is named in Kafka Streams for both kinds
	to := newStream[K, R](s.b, n, s.keys, nil, s.repartitionRequired)
	s.out.addChild(n, func(task *run.Task) func(*Record[K, V]) {
		rows, next, out, dropped := t.open(task), to.out.open(task), new(Record[K, R]), task.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue.Add(1)
				return
			}
			row, err := rows.find(key(r.Key, r.Value))
			if err != nil {
				task.Fail(n.name, err)
				return
			}
			value, ok := f(r.Value, Opt[T]{row.value, row.present}).Get()
			if !ok {
				dropped.NoRow()
				return
			}
			*out = Record[K, R]{Key: r.Key, Value: value, Timestamp: r.Timestamp, Headers: r.Headers, NullKey: r.NullKey}
			next(out)
		}
	})
	return to
}
