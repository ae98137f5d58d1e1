package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// JoinTable joins each record with the row of t that has the same key; f computes the result.
// Records without a matching row are dropped. The lookup sees the table's current state in the
// task, which processes its input topics in timestamp order. If t is Versioned, the lookup sees the
// row as of the record's timestamp; see also Grace (ST-74, ST-75).
//
// A record that an operator has held back, such as a final window or the output of a timer, also
// finds the row as of its timestamp. Build adds a store with the earlier rows of t for that.
// Its size is limited, and some tables cannot have it; see docs/develop/streams/late-records.md.
//
// If an input is out of order or its producer lags, a lookup can find another row than in a batch
// job. The metric late_records_total counts that. Builder.SortInputs prevents it, as does Versioned
// together with Grace.
func JoinTable[K, V, T, R any](s Stream[K, V], t Table[K, T], f func(V, T) R, opts ...JoinTableOption) Stream[K, R] {
	return joinTable(s, t, false /* left */, func(v V, row Opt[T]) Opt[R] {
		if !row.ok {
			return None[R]()
		}
		return Some(f(v, row.value))
	}, opts)
}

// LeftJoinTable is like JoinTable, but calls f with None for a record that has a null key or no
// matching row.
func LeftJoinTable[K, V, T, R any](
	s Stream[K, V], t Table[K, T], f func(V, Opt[T]) R, opts ...JoinTableOption,
) Stream[K, R] {
	return joinTable(s, t, true /* left */, func(v V, row Opt[T]) Opt[R] { return Some(f(v, row)) }, opts)
}

func joinTable[K, V, T, R any](
	s Stream[K, V], t Table[K, T], left bool, f func(V, Opt[T]) Opt[R], opts []JoinTableOption,
) Stream[K, R] {
	f = isolate2(f) // f receives and returns copies
	b := s.b
	o := parseOptions(opts)
	s = repartitionForJoin(s, o.name, left /* keepNullKeys */)
	prefix := "KSTREAM-JOIN-"
	if left {
		prefix = "KSTREAM-LEFTJOIN-"
	}
	n := b.addNode(processorNode, prefix, o)
	n.readsVersionedTable = t.versions != nil
	to := newStream[K, R](b, n, s.keys, nil /* values */, s.repartitionRequired)
	// A task processes its inputs in timestamp order, so each update of the table waits for the
	// stream's earlier records. That takes a commit if they have yet to return through a
	// repartition topic. Build may then let the table run ahead, and hide from each lookup the
	// updates after its timestamp.
	openLookup := offerDelayedLookup(t, n)
	open := func(task *taskrunner.Task) func(*Record[K, V]) {
		lookup := markLookups(task, n, openLookup(task))
		next, out := to.out.open(task), new(Record[K, R])
		dropped := task.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue()
				return
			}
			var found Opt[T]
			if !r.NullKey {
				var err error
				if found, err = lookup(r.Key, r.Timestamp); err != nil {
					task.Fail(n.name, err)
					return
				}
			}
			switch value, ok := f(r.Value, found).Get(); {
			case ok:
				*out = Record[K, R]{
					Key:       r.Key,
					Value:     value,
					Timestamp: r.Timestamp,
					Headers:   r.Headers,
					NullKey:   r.NullKey,
				}
				next(out)
			case r.NullKey:
				dropped.NullKey()
			default:
				taskrunner.NoMatch(dropped, r.Key, r.Timestamp) // counts the record, and logs the first one
			}
		}
	}
	if o.grace.ok {
		open = addGraceBuffer(s, t, n, o.grace.value, open)
	}
	s.addOrderSensitiveChild(n, n.name, open)
	t.connectTo(b, n)
	return to
}

// repartitionForJoin returns the stream partitioned by key, as a join requires. name names the
// repartition topic; an unnamed join reuses the stream's most recent one. If keepNullKeys is set,
// records with a null key are forwarded too (ST-9).
func repartitionForJoin[K, V any](s Stream[K, V], name string, keepNullKeys bool) Stream[K, V] {
	if !s.repartitionRequired {
		return s
	}
	from := s.out.node
	to, ok := s.b.joinRepartitions[from].(Stream[K, V])
	switch {
	case name != "":
		to = s.repartition(name, false /* generated */, 0 /* partitions */)
	case !ok:
		to = s.repartition(from.name, true /* generated */, 0 /* partitions */)
	default:
		// Kafka Streams advances the counter of generated names even if it reuses a repartition
		// topic.
		s.b.skipRepartitionNames()
	}
	s.b.joinRepartitions[from] = to
	to.out.node.keepNullKeys = to.out.node.keepNullKeys || keepNullKeys
	return to
}
