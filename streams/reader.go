package streams

import (
	"bytes"
	"cmp"
	"errors"
	"iter"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// reader finds the rows of a table in a task, for joins and processors.
type reader[K, V any] interface {
	// get is the value of a key, with its time: as the task has it, or where sent is true as it was last sent on.
	get(key K, sent bool) (Opt[V], moldau.Timestamp, error)
	// all yields the rows. They end with the first error.
	all(yield func(Row[K, V], error) bool)
}

// windowReader is a reader that finds windows by their times. K is a Windowed.
type windowReader[K, V any] interface {
	// between yields the windows of a key that begin from one time to another, and the sessions that have a time from one to another, in the order of
	// their starts. The window in key does not matter.
	between(key K, from, to moldau.Timestamp, yield func(Row[K, V], error) bool)
}

// windowsBetween is between for a table of which it is not known whether it has that.
func windowsBetween[K, V any](r reader[K, V], key K, from, to moldau.Timestamp, yield func(Row[K, V], error) bool) {
	windows, ok := r.(windowReader[K, V])
	if !ok {
		yield(Row[K, V]{}, errors.New("this table has windows as its keys and is kept as any other, which does not find those of a time"))
		return
	}
	windows.between(key, from, to, yield)
}

// rangeReader is a reader that finds rows by their keys, in the order of the bytes of these.
type rangeReader[K, V any] interface {
	// ranged yields the rows whose keys are from low on and before high.
	ranged(low, high K, yield func(Row[K, V], error) bool)
}

// ranged is ranged for a table of which it is not known whether it has that.
func ranged[K, V any](r reader[K, V], low, high K, yield func(Row[K, V], error) bool) {
	rows, ok := r.(rangeReader[K, V])
	if !ok {
		yield(Row[K, V]{}, errors.New("a table of windows has no ranges of keys: WindowsBetween has the windows of one"))
		return
	}
	rows.ranged(low, high, yield)
}

// derivation is how a table has its rows that does not keep them in rows of its own. Tables of windows have them in the store of their aggregation, and
// tables that are made of others, and have no store that is named, make them of those whenever they are asked. (S-63)
type derivation[K, V any] struct {
	stores   []*store
	windows  bool            // they are made of tables of windows, and cannot be kept in another store as these are
	twice    bool            // a join finds a change in a table before it is told of it: both sides are made of one, or one is final
	final    bool            // readers find rows that are not sent on yet, as with EmitFinal
	fleeting bool            // and such a row may go without a word: a session grows, or a filter no longer takes it
	ask      func(sent bool) // is called for whoever will read the table, and for what
	open     func(*run.Task) reader[K, V]
}

// derive is how another table has its rows that makes them of t's.
func (t Table[K, V]) derive() *derivation[K, V] {
	if t.derivation != nil {
		return t.derivation
	}
	return &derivation[K, V]{stores: []*store{t.store}, open: func(task *run.Task) reader[K, V] { return t.rows(task) }, ask: func(sent bool) {
		if sent {
			t.askSent()
		} else {
			t.keepCurrent()
		}
	}}
}

// readBy lets an operator read the table, and has what it is filled from partitioned as that operator's records are. n has its parents by now.
func (t Table[K, V]) readBy(n *node) {
	t.keep()
	n.stores = append(n.stores, t.readStores()...)
	n.joined = append(n.joined, t.out.node)
	for _, s := range t.readStores() {
		if s.onRead != nil {
			s.onRead(n)
		}
	}
}

// readStores are the stores that have the table's rows.
func (t Table[K, V]) readStores() []*store {
	if t.derivation != nil {
		return t.derivation.stores
	}
	return []*store{t.store}
}

// keepCurrent has the table's rows there between commits too.
func (t Table[K, V]) keepCurrent() {
	if t.keep(); t.derivation == nil && t.prompt != nil {
		t.prompt()
	}
}

// reader is that of the table in a task.
func (t Table[K, V]) reader(task *run.Task) reader[K, V] {
	if t.derivation != nil {
		return t.derivation.open(task)
	}
	return t.rows(task)
}

func (s *rows[K, V]) get(key K, sent bool) (value Opt[V], at moldau.Timestamp, err error) {
	r, err := s.find(key)
	if err != nil {
		return value, 0, err
	}
	if sent {
		return s.sent(r), r.time, nil
	}
	return Opt[V]{r.value, r.has}, r.time, nil
}

func (s *rows[K, V]) all(yield func(Row[K, V], error) bool) { s.each("", "", yield) }

// mapped is how a table has its rows whose values f makes of another's.
func mapped[K, V, W any](of *derivation[K, V], f func(K, Opt[V]) Opt[W]) *derivation[K, W] {
	return &derivation[K, W]{stores: of.stores, windows: of.windows, twice: of.twice, final: of.final, fleeting: of.fleeting, ask: of.ask,
		open: func(task *run.Task) reader[K, W] {
			return mappedReader[K, V, W]{of.open(task), f}
		}}
}

type mappedReader[K, V, W any] struct {
	of reader[K, V]
	f  func(K, Opt[V]) Opt[W]
}

func (m mappedReader[K, V, W]) get(key K, sent bool) (Opt[W], moldau.Timestamp, error) {
	v, at, err := m.of.get(key, sent)
	if err != nil {
		return None[W](), 0, err
	}
	return m.f(key, v), at, nil
}

func (m mappedReader[K, V, W]) all(yield func(Row[K, W], error) bool) { m.of.all(m.through(yield)) }

func (m mappedReader[K, V, W]) between(key K, from, to moldau.Timestamp, yield func(Row[K, W], error) bool) {
	windowsBetween(m.of, key, from, to, m.through(yield))
}

func (m mappedReader[K, V, W]) ranged(low, high K, yield func(Row[K, W], error) bool) {
	ranged(m.of, low, high, m.through(yield))
}

// through yields what f makes of rows.
func (m mappedReader[K, V, W]) through(yield func(Row[K, W], error) bool) func(Row[K, V], error) bool {
	return func(r Row[K, V], err error) bool {
		if err != nil {
			return yield(Row[K, W]{}, err)
		}
		v := m.f(r.Key, Some(r.Value))
		return !v.ok || yield(Row[K, W]{r.Key, v.value}, nil)
	}
}

// joined is how a join of two tables has its rows. together says that one change may reach both.
func joined[K, L, R, O any](left *derivation[K, L], right *derivation[K, R], keys serde.Serde[K], together bool, f func(Opt[L], Opt[R]) Opt[O]) *derivation[K, O] {
	windows := left.windows || right.windows
	twice := left.twice || right.twice || left.final || right.final || together
	return &derivation[K, O]{stores: slices.Concat(left.stores, right.stores), windows: windows, twice: twice, final: left.final || right.final,
		ask: func(sent bool) {
			left.ask(sent)
			right.ask(sent)
		},
		open: func(task *run.Task) reader[K, O] {
			r := joinedReader[K, L, R, O]{left.open(task), right.open(task), f}
			if windows {
				return r
			}
			return orderedReader[K, L, R, O]{r, keys}
		}}
}

type joinedReader[K, L, R, O any] struct {
	left  reader[K, L]
	right reader[K, R]
	f     func(Opt[L], Opt[R]) Opt[O]
}

// orderedReader is a joinedReader of tables whose rows come in the order of their keys' bytes, and so do its own.
type orderedReader[K, L, R, O any] struct {
	joinedReader[K, L, R, O]
	keys serde.Serde[K]
}

func (j orderedReader[K, L, R, O]) all(yield func(Row[K, O], error) bool) {
	j.merge(j.left.all, j.right.all, yield)
}

func (j orderedReader[K, L, R, O]) ranged(low, high K, yield func(Row[K, O], error) bool) {
	j.merge(func(yield func(Row[K, L], error) bool) { ranged(j.left, low, high, yield) },
		func(yield func(Row[K, R], error) bool) { ranged(j.right, low, high, yield) }, yield)
}

// merge joins rows that are in order.
func (j orderedReader[K, L, R, O]) merge(lefts iter.Seq2[Row[K, L], error], rights iter.Seq2[Row[K, R], error], yield func(Row[K, O], error) bool) {
	next, stop := iter.Pull2(rights)
	defer stop()
	var right Row[K, R]
	var rightKey []byte // of right; nil where that is an error, which comes first
	var err error
	more := true
	step := func() {
		if right, err, more = next(); more && err == nil {
			rightKey, err = j.keys.Append(rightKey[:0], right.Key)
		}
		if err != nil {
			rightKey = nil
		}
	}
	step()
	var key []byte
	for left, failed := range lefts {
		if failed == nil {
			key, failed = j.keys.Append(key[:0], left.Key)
		}
		for failed == nil && more && bytes.Compare(rightKey, key) < 0 {
			if !j.joinRow(right.Key, None[L](), Some(right.Value), err, yield) {
				return
			}
			step()
		}
		var r Opt[R]
		if failed == nil && more && err == nil && bytes.Equal(rightKey, key) {
			r = Some(right.Value)
			step()
		}
		if !j.joinRow(left.Key, Some(left.Value), r, failed, yield) {
			return
		}
	}
	for more && j.joinRow(right.Key, None[L](), Some(right.Value), err, yield) {
		step()
	}
}

func (j joinedReader[K, L, R, O]) get(key K, sent bool) (Opt[O], moldau.Timestamp, error) {
	l, at, err1 := j.left.get(key, sent)
	r, other, err2 := j.right.get(key, sent)
	if !l.ok || r.ok && other > at {
		at = other
	}
	if err := errors.Join(err1, err2); err != nil {
		return None[O](), 0, err
	}
	return j.f(l, r), at, nil
}

func (j joinedReader[K, L, R, O]) all(yield func(Row[K, O], error) bool) {
	j.join(j.left.all, j.right.all, yield)
}

func (j joinedReader[K, L, R, O]) between(key K, from, to moldau.Timestamp, yield func(Row[K, O], error) bool) {
	byStart(func(yield func(Row[K, O], error) bool) {
		j.join(func(yield func(Row[K, L], error) bool) { windowsBetween(j.left, key, from, to, yield) },
			func(yield func(Row[K, R], error) bool) { windowsBetween(j.right, key, from, to, yield) }, yield)
	}, yield)
}

// byStart yields windows in the order of their starts, or the first error.
func byStart[K, V any](windows iter.Seq2[Row[K, V], error], yield func(Row[K, V], error) bool) {
	var found []Row[K, V]
	for row, err := range windows {
		if err != nil {
			yield(Row[K, V]{}, err)
			return
		}
		found = append(found, row)
	}
	slices.SortStableFunc(found, func(a, b Row[K, V]) int { return cmp.Compare(startOf(a.Key), startOf(b.Key)) })
	for _, row := range found {
		if !yield(row, nil) {
			return
		}
	}
}

// join yields the joined rows of lefts, and then those of rights that the left table does not have.
func (j joinedReader[K, L, R, O]) join(lefts iter.Seq2[Row[K, L], error], rights iter.Seq2[Row[K, R], error], yield func(Row[K, O], error) bool) {
	for row, err := range lefts {
		var r Opt[R]
		if err == nil {
			r, _, err = j.right.get(row.Key, false)
		}
		if !j.joinRow(row.Key, Some(row.Value), r, err, yield) {
			return
		}
	}
	for row, err := range rights {
		var l Opt[L]
		if err == nil {
			l, _, err = j.left.get(row.Key, false)
		}
		if !l.ok && !j.joinRow(row.Key, l, Some(row.Value), err, yield) {
			return
		}
	}
}

func (j joinedReader[K, L, R, O]) joinRow(key K, l Opt[L], r Opt[R], err error, yield func(Row[K, O], error) bool) (more bool) {
	if err != nil {
		yield(Row[K, O]{}, err)
		return false
	}
	v := j.f(l, r)
	return !v.ok || yield(Row[K, O]{key, v.value}, nil)
}
