package streams

import (
	"time"

	"github.com/moldau/moldau/streams/internal/operator"
)

// JoinTable joins each record with the row of t that has the same key; f computes the result.
// Records without a matching row are dropped. The lookup sees the table's current state in the
// task, which processes its input topics in timestamp order. If t is Versioned, the lookup sees the
// row as of the record's timestamp; see also Grace. A first run stops if the table seems to have been
// loaded after the stream, unless it has LoadFirst or LoadByTime.
//
// The current row can differ from the one at the record's timestamp if an input is out of order, a
// producer lags, or an operator has held the record back, as EmitFinal does. The metric
// lookups_out_of_order_total hints at that. Builder.SortInputs prevents the first two, and Versioned
// the last.
func JoinTable[K, V, T, R any](s Stream[K, V], t Table[K, T], f func(V, T) R, opts ...JoinTableOption) Stream[K, R] {
	return Stream[K, R]{s: operator.JoinTable(s.s, t.t, adapt2(f), typeFor[R](), parseOptions(opts))}
}

// LeftJoinTable is like JoinTable, but calls f with None for a record that has a null key or no
// matching row.
func LeftJoinTable[K, V, T, R any](
	s Stream[K, V], t Table[K, T], f func(V, Opt[T]) R, opts ...JoinTableOption,
) Stream[K, R] {
	return Stream[K, R]{s: operator.LeftJoinTable(s.s, t.t, adaptLeftJoiner(f), typeFor[R](), parseOptions(opts))}
}

// JoinWindows specifies how far apart the timestamps of two joined records may be.
type JoinWindows struct{ w operator.JoinWindows }

// Within returns JoinWindows that match records at most d apart. The option Grace is required.
func Within(d time.Duration, opts ...WindowOption) JoinWindows { return Between(d, d, opts...) }

// Between returns JoinWindows that match a left record with timestamp t to the right records in
// [t-before, t+after]. The option Grace is required.
func Between(before, after time.Duration, opts ...WindowOption) JoinWindows {
	return JoinWindows{operator.Between(before, after, parseOptions(opts))}
}

// Join is a windowed inner join: it calls f for each pair of records that have the same key and are
// within the join window. The join has one stream time: the highest timestamp of either input, but
// at most the watermark that both have reached. A record remains joinable until stream time passes
// the end of its window plus the grace period.
//
// The result stays in the partitions of the join. Call Repartition on it if a later join or grouping needs
// another partition count.
func Join[K, L, R, O any](
	left Stream[K, L], right Stream[K, R], windows JoinWindows, f func(L, R) O, opts ...JoinOption,
) Stream[K, O] {
	return Stream[K, O]{s: operator.Join(left.s, right.s, windows.w, adapt2(f), typeFor[O](), parseOptions(opts))}
}

// LeftJoin is like Join, but also calls f with None for each left record that is still unmatched
// when its window closes. A record with a null key never matches.
func LeftJoin[K, L, R, O any](
	left Stream[K, L],
	right Stream[K, R],
	windows JoinWindows,
	f func(L, Opt[R]) O,
	opts ...JoinOption,
) Stream[K, O] {
	joined := operator.LeftJoin(left.s, right.s, windows.w, adaptLeftJoiner(f), typeFor[O](), parseOptions(opts))
	return Stream[K, O]{s: joined}
}

// OuterJoin is like LeftJoin, but emits the unmatched records of both streams.
func OuterJoin[K, L, R, O any](
	left Stream[K, L],
	right Stream[K, R],
	windows JoinWindows,
	f func(Opt[L], Opt[R]) O,
	opts ...JoinOption,
) Stream[K, O] {
	joined := operator.OuterJoin(left.s, right.s, windows.w, adaptOuterJoiner(f), typeFor[O](), parseOptions(opts))
	return Stream[K, O]{s: joined}
}
