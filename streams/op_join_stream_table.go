package streams

import "github.com/moldau/moldau/streams/internal/run"

// JoinTable looks up each record's key in a table, and makes a value of the record's and the row's. Records without a row are left out. The
// table is as the task has it when the record comes: of several topics, tasks process the oldest record first. (S-74)
func JoinTable[K, V, T, R any](s Stream[K, V], t Table[K, T], f func(V, T) R, opts ...Option) Stream[K, R] {
	return joinTable(s, t, false, func(v V, row Opt[T]) Opt[R] {
		if !row.ok {
			return None[R]()
		}
		return Some(f(v, row.value))
	}, opts)
}

// LeftJoinTable is JoinTable for all records: those without a row, or without a key, get none.
func LeftJoinTable[K, V, T, R any](s Stream[K, V], t Table[K, T], f func(V, Opt[T]) R, opts ...Option) Stream[K, R] {
	return joinTable(s, t, true, func(v V, row Opt[T]) Opt[R] { return Some(f(v, row)) }, opts)
}

func joinTable[K, V, T, R any](s Stream[K, V], t Table[K, T], left bool, f func(V, Opt[T]) Opt[R], opts []Option) Stream[K, R] {
	b := s.b
	o := b.parseOptions(optNamed, opts)
	s = s.repartitionForJoin(o.name, left)
	prefix := "KSTREAM-JOIN-"
	if left {
		prefix = "KSTREAM-LEFTJOIN-"
	}
	n := b.addNode(processorNode, prefix, o)
	to := newStream[K, R](b, n, s.keys, nil, s.repartitionRequired)
	s.out.addChild(n, func(task *run.Task) func(*Record[K, V]) {
		rows, next, out := t.openReader(task), to.out.open(task), new(Record[K, R])
		dropped := task.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue.Add(1)
				return
			}
			var found Opt[T]
			if !r.NullKey {
				var err error
				if found, _, err = rows.get(r.Key, false); err != nil {
					task.Fail(n.name, err)
					return
				}
			}
			switch value, ok := f(r.Value, found).Get(); {
			case ok:
				*out = Record[K, R]{Key: r.Key, Value: value, Timestamp: r.Timestamp, Headers: r.Headers, NullKey: r.NullKey}
				next(out)
			case r.NullKey:
				dropped.NullKey.Add(1)
			default:
				dropped.NoRow()
			}
		}
	})
	t.connectTo(b, n)
	return to
}

// repartitionForJoin is the stream with each key in the task that has it in other streams and tables. name is that of the topic by which they come there; joins
// without one share the last that there is. With nulls records without a key come too. (S-9)
func (s Stream[K, V]) repartitionForJoin(name string, keepNullKeys bool) Stream[K, V] {
	if !s.repartitionRequired {
		return s
	}
	from := s.out.node
	to, ok := s.b.joinRepartitions[from].(Stream[K, V])
	switch {
	case name != "":
		to = s.repartition(name, false, 0)
	case !ok:
		to = s.repartition(from.name, true, 0)
	default:
		s.b.skipRepartitionNames()
	}
	s.b.joinRepartitions[from] = to
	to.out.node.keepNullKeys = to.out.node.keepNullKeys || keepNullKeys
	return to
}
