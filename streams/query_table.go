package streams

import (
	"bytes"
	"cmp"
	"errors"
	"iter"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// rowValue says which value of a row a read returns. The two differ while the row's update waits in
// the table's cache for the next commit.
type rowValue int

const (
	currentValue     rowValue = iota // includes the updates that have not been emitted yet
	lastEmittedValue                 // the value that downstream operators have received last
)

// tableReader reads the rows of a table in one task, for joins and processors.
type tableReader[K, V any] interface {
	// get returns the value of key and its timestamp. The timestamp is that of the row's latest
	// update, even if that has not been emitted.
	get(key K, which rowValue) (Opt[V], moldau.Timestamp, error)
	// all yields every row and stops after the first error.
	all(yield func(KeyValue[K, V], error) bool)
}

// windowReader is a tableReader that can look up windows by time. K is a Windowed type.
type windowReader[K, V any] interface {
	// fetch yields the key's windows that start in [from, to], or its sessions that overlap that
	// range, ordered by start. The window bounds in key are ignored.
	fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool)
}

// fetchFromReader calls fetch if r is a windowReader, and yields an error otherwise.
func fetchFromReader[K, V any](
	r tableReader[K, V], key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool,
) {
	windows, ok := r.(windowReader[K, V])
	if !ok {
		yield(KeyValue[K, V]{},
			errors.New("cannot fetch by time: the table has windowed keys but is stored in a key-value store"))
		return
	}
	windows.fetch(key, from, to, yield)
}

// rangeReader is a tableReader that supports range scans in serialized key order.
type rangeReader[K, V any] interface {
	// scanRange yields the rows with the selected keys.
	scanRange(keys keyRange[K], yield func(KeyValue[K, V], error) bool)
}

// scanReaderRange calls scanRange if r is a rangeReader, and yields an error otherwise.
func scanReaderRange[K, V any](r tableReader[K, V], keys keyRange[K], yield func(KeyValue[K, V], error) bool) {
	rows, ok := r.(rangeReader[K, V])
	if !ok {
		yield(KeyValue[K, V]{}, errors.New("a windowed table does not support key ranges or Reverse: "+
			"use FetchWindows to read the windows of a key"))
		return
	}
	rows.scanRange(keys, yield)
}

// readerSupplier provides the rows of a table that has no key-value store of its own, like
// KTableValueGetterSupplier in Kafka Streams. A windowed table reads the store of its aggregation.
// A derived table that is not materialized computes its rows from its parents on each lookup
// (ST-63).
type readerSupplier[K, V any] struct {
	stores               []*storeSpec         // the stores that it reads
	windowed             bool                 // derives from a windowed table; cannot be materialized
	emitFinal            bool                 // readers see rows that EmitFinal has not emitted yet
	combinesExpiringRows bool                 // it joins or aggregates rows with a time to live
	prepare              func(which rowValue) // called at build time for each reader
	open                 func(*taskrunner.Task) tableReader[K, V]
	// readsAhead is set for a join in which one side can read an update of the other side before
	// that update has reached the join. This happens if both sides derive from one table, or if one
	// uses EmitFinal. The join computes its old value with the other side's row, which may then be gone
	// already, so that value may be missing.
	readsAhead bool
	// deletesWithoutTombstone is set if readers see open windows that may never be emitted, because sessions
	// merge or a filter rejects the final value. No tombstone then tells the readers that they are gone.
	deletesWithoutTombstone bool
	// replacedTimeOf is the store whose taskReplacedTime is the timestamp of a change's old value, if
	// the table emits each update. It is nil if that timestamp is unknown.
	replacedTimeOf *storeSpec
}

// isWindowed reports whether the rows of t are in a window or session store, or derive from one.
func (t Table[K, V]) isWindowed() bool { return t.supplier != nil && t.supplier.windowed }

// valueGetterSupplier returns the readerSupplier through which a derived table reads t.
func (t Table[K, V]) valueGetterSupplier() *readerSupplier[K, V] {
	if t.supplier != nil {
		return t.supplier
	}
	return &readerSupplier[K, V]{
		stores:               t.backingStores(),
		combinesExpiringRows: t.lookupSupplier != nil,
		replacedTimeOf:       t.store,
		open:                 t.openReader,
		// A table join reads the values last emitted. Lookups and processors read the current ones.
		prepare: func(which rowValue) {
			if which == lastEmittedValue {
				t.trackEmittedValues()
			} else {
				t.requireCurrentRows()
			}
		},
	}
}

// connectReader gives n access to the table's stores and requires their inputs to be co-partitioned
// with n's. n must already be linked to its parents.
func (t Table[K, V]) connectReader(n *node) {
	t.materialize()
	n.stores = append(n.stores, t.backingStores()...)
	n.tableStores = append(n.tableStores, t.backingStores()...)
	n.joinedWith = append(n.joinedWith, t.out.node)
	for _, s := range t.backingStores() {
		if s.onConnectReader != nil {
			// If n could see updates before a suppression has buffered them, that adds a store of
			// the rows that it has emitted.
			s.onConnectReader(n)
		}
	}
}

// A table is read in one of three ways:
//   - If t.supplier is set, the table has no key-value store of its own. All readers use the supplier.
//   - If t.lookupSupplier is set, the table has a store, but a stored row may have expired in whole
//     or in part before it is updated or deleted. Lookups use that supplier, which leaves out what
//     has expired by their timestamp. Table joins and interactive queries read the store.
//   - Otherwise all readers use the store.

// readsOnlyItsCache reports whether the table's own key-value store has all that its readers see.
func (t Table[K, V]) readsOnlyItsCache() bool {
	return t.supplier == nil && t.lookupSupplier == nil && t.versions == nil
}

// backingStores returns the stores that hold the table's rows.
func (t Table[K, V]) backingStores() []*storeSpec {
	if t.supplier != nil {
		return t.supplier.stores
	}
	if t.lookupSupplier != nil {
		return append([]*storeSpec{t.store}, t.lookupSupplier.stores...)
	}
	return []*storeSpec{t.store}
}

// requireCurrentRows makes the table readable and up to date between commits.
func (t Table[K, V]) requireCurrentRows() {
	t.materialize()
	// The store of a derived table changes only when its parents emit an update, so they must not
	// wait for the commit. Only such a table has enableParentEmitEach. Any other store changes with
	// each record.
	storesDerivedRows := t.supplier == nil && t.enableParentEmitEach != nil
	if storesDerivedRows {
		t.enableParentEmitEach()
	}
	if t.lookupSupplier != nil {
		t.lookupSupplier.prepare(currentValue)
	}
}

// openReader returns the table's reader for task.
func (t Table[K, V]) openReader(task *taskrunner.Task) tableReader[K, V] {
	if t.supplier != nil {
		return t.supplier.open(task)
	}
	if t.lookupSupplier != nil {
		// Table joins, which ask for the last emitted values, read the store.
		return expiringReader[K, V]{tableReader: t.lookupSupplier.open(task), stored: t.openCache(task)}
	}
	return t.openCache(task)
}

// rowLookup returns the row of a key for a record with the given timestamp.
type rowLookup[K, V any] = func(K, moldau.Timestamp) (Opt[V], error)

// openRowLookup returns a lookup of the current row, unless that has expired by the timestamp.
func (t Table[K, V]) openRowLookup(task *taskrunner.Task) rowLookup[K, V] {
	rows := t.openReader(task)
	readTime := taskReadTime(task) // the task's readers skip the rows that have expired by this time
	checkWindowOrder := t.openWindowOrderCheck(task)
	return func(key K, ts moldau.Timestamp) (Opt[V], error) {
		*readTime = ts
		found, _, err := rows.get(key, currentValue)
		checkWindowOrder(key)
		return found, err
	}
}

func (c *entryCache[K, V]) get(key K, which rowValue) (value Opt[V], ts moldau.Timestamp, err error) {
	entry, err := c.find(key)
	if err != nil {
		return value, 0, err
	}
	if which == lastEmittedValue {
		return c.emittedValue(entry), entry.time, nil
	}
	readTime := c.currentReadTime()
	// The row that the key had at the read time may have expired and been deleted since. The
	// metrics then count the read as late.
	if entry.mayHaveHadOtherRowAt(readTime) {
		c.deletions.countIfLateRead(readTime)
	}
	value, ts = Opt[V]{entry.value, entry.present}, entry.time
	if c.order != nil && c.order.late.isLookingUp() {
		value, ts, err = c.lookUpRow(entry)
		if err != nil {
			return value, 0, err
		}
	}
	if c.timeToLive.hasExpired(ts, readTime) {
		return None[V](), ts, nil
	}
	return value, ts, nil
}

func (c *entryCache[K, V]) all(yield func(KeyValue[K, V], error) bool) { c.scan(rawRange{}, yield) }

// mappedSupplier returns the supplier of a table whose values f computes from those of parent.
func mappedSupplier[K, V, W any](parent *readerSupplier[K, V], f func(K, Opt[V]) Opt[W]) *readerSupplier[K, W] {
	return &readerSupplier[K, W]{
		stores:                  parent.stores,
		windowed:                parent.windowed,
		readsAhead:              parent.readsAhead,
		emitFinal:               parent.emitFinal,
		deletesWithoutTombstone: parent.deletesWithoutTombstone,
		combinesExpiringRows:    parent.combinesExpiringRows,
		replacedTimeOf:          parent.replacedTimeOf,
		prepare:                 parent.prepare,
		open: func(task *taskrunner.Task) tableReader[K, W] {
			return mappedReader[K, V, W]{parent.open(task), f}
		},
	}
}

type mappedReader[K, V, W any] struct {
	parent tableReader[K, V]
	f      func(K, Opt[V]) Opt[W]
}

func (m mappedReader[K, V, W]) get(key K, which rowValue) (Opt[W], moldau.Timestamp, error) {
	v, ts, err := m.parent.get(key, which)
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

func (m mappedReader[K, V, W]) scanRange(keys keyRange[K], yield func(KeyValue[K, W], error) bool) {
	scanReaderRange(m.parent, keys, m.mapYield(yield))
}

// mapYield wraps yield so that it receives the mapped rows, omitting those that f maps to None.
func (m mappedReader[K, V, W]) mapYield(yield func(KeyValue[K, W], error) bool) func(KeyValue[K, V], error) bool {
	return func(r KeyValue[K, V], err error) bool {
		if err != nil {
			return yield(KeyValue[K, W]{}, err)
		}
		v := m.f(r.Key, Some(r.Value))
		return !v.ok || yield(KeyValue[K, W]{r.Key, v.value}, nil)
	}
}

// joinedSupplier returns the supplier of a table-table join. sharedUpstream says that one update
// can reach both sides. Neither side has deletesWithoutTombstone set, because Build rejects such a
// join.
func joinedSupplier[K, L, R, O any](
	left *readerSupplier[K, L],
	right *readerSupplier[K, R],
	keys serde.Serde[K],
	sharedUpstream bool,
	f func(Opt[L], Opt[R]) Opt[O],
) *readerSupplier[K, O] {
	windowed := left.windowed || right.windowed
	readsAhead := left.readsAhead || right.readsAhead || left.emitFinal || right.emitFinal || sharedUpstream
	stores := slices.Concat(left.stores, right.stores)
	hasTimeToLive := slices.ContainsFunc(stores, func(s *storeSpec) bool { return s.timeToLive.length > 0 })
	return &readerSupplier[K, O]{
		stores:               stores,
		windowed:             windowed,
		readsAhead:           readsAhead,
		emitFinal:            left.emitFinal || right.emitFinal,
		combinesExpiringRows: hasTimeToLive || left.combinesExpiringRows || right.combinesExpiringRows,
		prepare: func(which rowValue) {
			left.prepare(which)
			right.prepare(which)
		},
		open: func(task *taskrunner.Task) tableReader[K, O] {
			r := joinedReader[K, L, R, O]{left.open(task), right.open(task), f}
			if windowed {
				return &r
			}
			return newMergeJoinReader(r, keys)
		}}
}

type joinedReader[K, L, R, O any] struct {
	left  tableReader[K, L]
	right tableReader[K, R]
	f     func(Opt[L], Opt[R]) Opt[O]
}

// mergeJoinReader is a joinedReader whose inputs are in serialized key order. Its scans preserve
// that order.
type mergeJoinReader[K, L, R, O any] struct {
	joinedReader[K, L, R, O]
	keys serde.Serde[K]
}

func newMergeJoinReader[K, L, R, O any](r joinedReader[K, L, R, O], keys serde.Serde[K]) *mergeJoinReader[K, L, R, O] {
	inProcess := serde.Context{Key: true, Usage: serde.Transient} // the bytes are only compared
	return &mergeJoinReader[K, L, R, O]{r, serde.Bind(keys, inProcess)}
}

func (j *mergeJoinReader[K, L, R, O]) all(yield func(KeyValue[K, O], error) bool) {
	j.merge(j.left.all, j.right.all, false /* reverse */, yield)
}

func (j *mergeJoinReader[K, L, R, O]) scanRange(keys keyRange[K], yield func(KeyValue[K, O], error) bool) {
	j.merge(func(yield func(KeyValue[K, L], error) bool) { scanReaderRange(j.left, keys, yield) },
		func(yield func(KeyValue[K, R], error) bool) { scanReaderRange(j.right, keys, yield) }, keys.reverse, yield)
}

// merge performs a merge join of two sorted sequences.
func (j *mergeJoinReader[K, L, R, O]) merge(
	lefts iter.Seq2[KeyValue[K, L], error],
	rights iter.Seq2[KeyValue[K, R], error],
	reverse bool,
	yield func(KeyValue[K, O], error) bool,
) {
	next, stop := iter.Pull2(rights)
	defer stop()
	var right KeyValue[K, R]
	var rightKey []byte // serialized right.Key
	var err error
	more := true
	advanceRight := func() {
		right, err, more = next()
		if more && err == nil {
			rightKey, err = j.keys.Append(rightKey[:0], right.Key)
		}
	}
	advanceRight()
	var key []byte
	rightIsNext := func() bool { return more && (err != nil || comesBefore(rightKey, key, reverse)) }
	for left, leftErr := range lefts {
		if leftErr == nil {
			key, leftErr = j.keys.Append(key[:0], left.Key)
		}
		for leftErr == nil && rightIsNext() {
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

func (j *joinedReader[K, L, R, O]) get(key K, which rowValue) (Opt[O], moldau.Timestamp, error) {
	l, leftTime, err1 := j.left.get(key, which)
	r, rightTime, err2 := j.right.get(key, which)
	if err := errors.Join(err1, err2); err != nil {
		return None[O](), 0, err
	}
	return j.f(l, r), joinedTime(l.ok, leftTime, r.ok, rightTime), nil
}

// joinedTime returns the timestamp of a joined row, which is the highest among the rows that exist.
func joinedTime(hasLeft bool, left moldau.Timestamp, hasRight bool, right moldau.Timestamp) moldau.Timestamp {
	if !hasLeft || (hasRight && right > left) {
		return right
	}
	return left
}

func (j *joinedReader[K, L, R, O]) all(yield func(KeyValue[K, O], error) bool) {
	j.join(j.left.all, j.right.all, yield)
}

func (j *joinedReader[K, L, R, O]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, O], error) bool) {
	yieldSortedByStart(func(yield func(KeyValue[K, O], error) bool) {
		j.join(func(yield func(KeyValue[K, L], error) bool) { fetchFromReader(j.left, key, from, to, yield) },
			func(yield func(KeyValue[K, R], error) bool) { fetchFromReader(j.right, key, from, to, yield) }, yield)
	}, yield)
}

// yieldSortedByStart collects windows and yields them ordered by start, or yields the first error.
func yieldSortedByStart[K, V any](windows iter.Seq2[KeyValue[K, V], error], yield func(KeyValue[K, V], error) bool) {
	var found []KeyValue[K, V]
	for row, err := range windows {
		if err != nil {
			yield(KeyValue[K, V]{}, err)
			return
		}
		found = append(found, row)
	}
	slices.SortStableFunc(found, func(a, b KeyValue[K, V]) int {
		return cmp.Compare(windowStart(a.Key), windowStart(b.Key))
	})
	for _, row := range found {
		if !yield(row, nil) {
			return
		}
	}
}

// join yields the join result for each row of lefts, and then for each row of rights whose key is
// absent from the left table.
func (j *joinedReader[K, L, R, O]) join(
	lefts iter.Seq2[KeyValue[K, L], error],
	rights iter.Seq2[KeyValue[K, R], error],
	yield func(KeyValue[K, O], error) bool,
) {
	for row, err := range lefts {
		var r Opt[R]
		if err == nil {
			r, _, err = j.right.get(row.Key, currentValue)
		}
		if !j.joinRow(row.Key, Some(row.Value), r, err, yield) {
			return
		}
	}
	for row, err := range rights {
		var l Opt[L]
		if err == nil {
			l, _, err = j.left.get(row.Key, currentValue)
		}
		if !l.ok && !j.joinRow(row.Key, l, Some(row.Value), err, yield) {
			return
		}
	}
}

func (j *joinedReader[K, L, R, O]) joinRow(
	key K, l Opt[L], r Opt[R], err error, yield func(KeyValue[K, O], error) bool,
) (more bool) {
	if err != nil {
		yield(KeyValue[K, O]{}, err)
		return false
	}
	v := j.f(l, r)
	return !v.ok || yield(KeyValue[K, O]{key, v.value}, nil)
}
