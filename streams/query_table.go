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

// tableReader finds the rows of a table in a task, for joins and processors.
type tableReader[K, V any] interface {
	// get is the value of a key, with its time: as the task has it, or where sent is true as it was last sent on.
	get(key K, emitted bool) (Opt[V], moldau.Timestamp, error)
	// all yields the rows. They end with the first error.
	all(yield func(KeyValue[K, V], error) bool)
}

// windowReader is a reader that finds windows by their times. K is a Windowed.
type windowReader[K, V any] interface {
	// fetch yields the windows of a key that begin from one time to another, and the sessions that have a time from one to another, in the order of
	// their starts. The window in key does not matter.
	fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool)
}

// fetchFromReader is between for a table of which it is not known whether it has that.
func fetchFromReader[K, V any](r tableReader[K, V], key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool) {
	windows, ok := r.(windowReader[K, V])
	if !ok {
		yield(KeyValue[K, V]{}, errors.New("this table has windows as its keys and is kept as any other, which does not find those of a time"))
		return
	}
	windows.fetch(key, from, to, yield)
}

// rangeReader is a reader that finds rows by their keys, in the order of the bytes of these.
type rangeReader[K, V any] interface {
	// scanRange yields the rows whose keys are from low on and before high.
	scanRange(low, high K, yield func(KeyValue[K, V], error) bool)
}

// scanReaderRange is ranged for a table of which it is not known whether it has that.
func scanReaderRange[K, V any](r tableReader[K, V], low, high K, yield func(KeyValue[K, V], error) bool) {
	rows, ok := r.(rangeReader[K, V])
	if !ok {
		yield(KeyValue[K, V]{}, errors.New("a table of windows has no ranges of keys: WindowsBetween has the windows of one"))
		return
	}
	rows.scanRange(low, high, yield)
}

// readerSupplier is how a table has its rows that does not keep them in rows of its own. Tables of windows have them in the store of their aggregation, and
// tables that are made of others, and have no store that is named, make them of those whenever they are asked. (S-63)
type readerSupplier[K, V any] struct {
	stores     []*storeSpec
	windowed   bool               // they are made of tables of windows, and cannot be kept in another store as these are
	readsAhead bool               // a join finds a change in a table before it is told of it: both sides are made of one, or one is final
	emitFinal  bool               // readers find rows that are not sent on yet, as with EmitFinal
	mayVanish  bool               // and such a row may go without a word: a session grows, or a filter no longer takes it
	prepare    func(emitted bool) // is called for whoever will read the table, and for what
	open       func(*run.Task) tableReader[K, V]
}

// supplierForChild is how another table has its rows that makes them of t's.
func (t Table[K, V]) supplierForChild() *readerSupplier[K, V] {
	if t.supplier != nil {
		return t.supplier
	}
	return &readerSupplier[K, V]{stores: []*storeSpec{t.store}, open: func(task *run.Task) tableReader[K, V] { return t.openCache(task) }, prepare: func(emitted bool) {
		if emitted {
			t.trackEmittedValues()
		} else {
			t.requireCurrentRows()
		}
	}}
}

// connectReader lets an operator read the table, and has what it is filled from partitioned as that operator's records are. n has its parents by now.
func (t Table[K, V]) connectReader(n *node) {
	t.materialize()
	n.stores = append(n.stores, t.backingStores()...)
	n.joinedWith = append(n.joinedWith, t.out.node)
	for _, s := range t.backingStores() {
		if s.onConnectReader != nil {
			s.onConnectReader(n)
		}
	}
}

// backingStores are the stores that have the table's rows.
func (t Table[K, V]) backingStores() []*storeSpec {
	if t.supplier != nil {
		return t.supplier.stores
	}
	return []*storeSpec{t.store}
}

// requireCurrentRows has the table's rows there between commits too.
func (t Table[K, V]) requireCurrentRows() {
	if t.materialize(); t.supplier == nil && t.enableParentEmitEach != nil {
		t.enableParentEmitEach()
	}
}

// openReader is that of the table in a task.
func (t Table[K, V]) openReader(task *run.Task) tableReader[K, V] {
	if t.supplier != nil {
		return t.supplier.open(task)
	}
	return t.openCache(task)
}

func (s *entryCache[K, V]) get(key K, emitted bool) (value Opt[V], ts moldau.Timestamp, err error) {
	r, err := s.find(key)
	if err != nil {
		return value, 0, err
	}
	if emitted {
		return s.emittedValue(r), r.time, nil
	}
	return Opt[V]{r.value, r.present}, r.time, nil
}

func (s *entryCache[K, V]) all(yield func(KeyValue[K, V], error) bool) { s.scan("", "", yield) }

// mappedSupplier is how a table has its rows whose values f makes of another's.
func mappedSupplier[K, V, W any](parent *readerSupplier[K, V], f func(K, Opt[V]) Opt[W]) *readerSupplier[K, W] {
	return &readerSupplier[K, W]{stores: parent.stores, windowed: parent.windowed, readsAhead: parent.readsAhead, emitFinal: parent.emitFinal, mayVanish: parent.mayVanish, prepare: parent.prepare,
		open: func(task *run.Task) tableReader[K, W] {
			return mappedReader[K, V, W]{parent.open(task), f}
		}}
}

type mappedReader[K, V, W any] struct {
	parent tableReader[K, V]
	f      func(K, Opt[V]) Opt[W]
}

func (m mappedReader[K, V, W]) get(key K, emitted bool) (Opt[W], moldau.Timestamp, error) {
	v, ts, err := m.parent.get(key, emitted)
	if err != nil {
		return None[W](), 0, err
	}
	return m.f(key, v), ts, nil
}

func (m mappedReader[K, V, W]) all(yield func(KeyValue[K, W], error) bool) {
	m.parent.all(m.mapYield(yield))
}

func (m mappedReader[K, V, W]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, W], error) bool) {
	fetchFromReader(m.parent, key, from, to, m.mapYield(yield))
}

func (m mappedReader[K, V, W]) scanRange(low, high K, yield func(KeyValue[K, W], error) bool) {
	scanReaderRange(m.parent, low, high, m.mapYield(yield))
}

// mapYield yields what f makes of rows.
func (m mappedReader[K, V, W]) mapYield(yield func(KeyValue[K, W], error) bool) func(KeyValue[K, V], error) bool {
	return func(r KeyValue[K, V], err error) bool {
		if err != nil {
			return yield(KeyValue[K, W]{}, err)
		}
		v := m.f(r.Key, Some(r.Value))
		return !v.ok || yield(KeyValue[K, W]{r.Key, v.value}, nil)
	}
}

// joinedSupplier is how a join of two tables has its rows. together says that one change may reach both.
func joinedSupplier[K, L, R, O any](left *readerSupplier[K, L], right *readerSupplier[K, R], keys serde.Serde[K], sharedUpstream bool, f func(Opt[L], Opt[R]) Opt[O]) *readerSupplier[K, O] {
	windowed := left.windowed || right.windowed
	readsAhead := left.readsAhead || right.readsAhead || left.emitFinal || right.emitFinal || sharedUpstream
	return &readerSupplier[K, O]{stores: slices.Concat(left.stores, right.stores), windowed: windowed, readsAhead: readsAhead, emitFinal: left.emitFinal || right.emitFinal,
		prepare: func(emitted bool) {
			left.prepare(emitted)
			right.prepare(emitted)
		},
		open: func(task *run.Task) tableReader[K, O] {
			r := joinedReader[K, L, R, O]{left.open(task), right.open(task), f}
			if windowed {
				return r
			}
			return mergeJoinReader[K, L, R, O]{r, keys}
		}}
}

type joinedReader[K, L, R, O any] struct {
	left  tableReader[K, L]
	right tableReader[K, R]
	f     func(Opt[L], Opt[R]) Opt[O]
}

// mergeJoinReader is a joinedReader of tables whose rows come in the order of their keys' bytes, and so do its own.
type mergeJoinReader[K, L, R, O any] struct {
	joinedReader[K, L, R, O]
	keys serde.Serde[K]
}

func (j mergeJoinReader[K, L, R, O]) all(yield func(KeyValue[K, O], error) bool) {
	j.merge(j.left.all, j.right.all, yield)
}

func (j mergeJoinReader[K, L, R, O]) scanRange(low, high K, yield func(KeyValue[K, O], error) bool) {
	j.merge(func(yield func(KeyValue[K, L], error) bool) { scanReaderRange(j.left, low, high, yield) },
		func(yield func(KeyValue[K, R], error) bool) { scanReaderRange(j.right, low, high, yield) }, yield)
}

// merge joins rows that are in order.
func (j mergeJoinReader[K, L, R, O]) merge(lefts iter.Seq2[KeyValue[K, L], error], rights iter.Seq2[KeyValue[K, R], error], yield func(KeyValue[K, O], error) bool) {
	next, stop := iter.Pull2(rights)
	defer stop()
	var right KeyValue[K, R]
	var rightKey []byte // of right; nil where that is an error, which comes first
	var err error
	more := true
	advanceRight := func() {
		if right, err, more = next(); more && err == nil {
			rightKey, err = j.keys.Append(rightKey[:0], right.Key)
		}
		if err != nil {
			rightKey = nil
		}
	}
	advanceRight()
	var key []byte
	for left, leftErr := range lefts {
		if leftErr == nil {
			key, leftErr = j.keys.Append(key[:0], left.Key)
		}
		for leftErr == nil && more && bytes.Compare(rightKey, key) < 0 {
			if !j.joinRow(right.Key, None[L](), Some(right.Value), err, yield) {
				return
			}
			advanceRight()
		}
		var r Opt[R]
		if leftErr == nil && more && err == nil && bytes.Equal(rightKey, key) {
			r = Some(right.Value)
			advanceRight()
		}
		if !j.joinRow(left.Key, Some(left.Value), r, leftErr, yield) {
			return
		}
	}
	for more && j.joinRow(right.Key, None[L](), Some(right.Value), err, yield) {
		advanceRight()
	}
}

func (j joinedReader[K, L, R, O]) get(key K, emitted bool) (Opt[O], moldau.Timestamp, error) {
	l, ts, err1 := j.left.get(key, emitted)
	r, rightTime, err2 := j.right.get(key, emitted)
	if !l.ok || r.ok && rightTime > ts {
		ts = rightTime
	}
	if err := errors.Join(err1, err2); err != nil {
		return None[O](), 0, err
	}
	return j.f(l, r), ts, nil
}

func (j joinedReader[K, L, R, O]) all(yield func(KeyValue[K, O], error) bool) {
	j.join(j.left.all, j.right.all, yield)
}

func (j joinedReader[K, L, R, O]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, O], error) bool) {
	yieldSortedByStart(func(yield func(KeyValue[K, O], error) bool) {
		j.join(func(yield func(KeyValue[K, L], error) bool) { fetchFromReader(j.left, key, from, to, yield) },
			func(yield func(KeyValue[K, R], error) bool) { fetchFromReader(j.right, key, from, to, yield) }, yield)
	}, yield)
}

// yieldSortedByStart yields windows in the order of their starts, or the first error.
func yieldSortedByStart[K, V any](windows iter.Seq2[KeyValue[K, V], error], yield func(KeyValue[K, V], error) bool) {
	var found []KeyValue[K, V]
	for row, err := range windows {
		if err != nil {
			yield(KeyValue[K, V]{}, err)
			return
		}
		found = append(found, row)
	}
	slices.SortStableFunc(found, func(a, b KeyValue[K, V]) int { return cmp.Compare(windowStart(a.Key), windowStart(b.Key)) })
	for _, row := range found {
		if !yield(row, nil) {
			return
		}
	}
}

// join yields the joined rows of lefts, and then those of rights that the left table does not have.
func (j joinedReader[K, L, R, O]) join(lefts iter.Seq2[KeyValue[K, L], error], rights iter.Seq2[KeyValue[K, R], error], yield func(KeyValue[K, O], error) bool) {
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

func (j joinedReader[K, L, R, O]) joinRow(key K, l Opt[L], r Opt[R], err error, yield func(KeyValue[K, O], error) bool) (more bool) {
	if err != nil {
		yield(KeyValue[K, O]{}, err)
		return false
	}
	v := j.f(l, r)
	return !v.ok || yield(KeyValue[K, O]{key, v.value}, nil)
}
