package operator

import (
	"bytes"
	"cmp"
	"errors"
	"iter"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// tableReader reads the rows of a table in one task, for joins and processors.
type tableReader interface {
	// Get returns the value of key and its timestamp. The timestamp is that of the row's latest
	// update, even if that has not been emitted.
	Get(key data.Value, which cache.RowValue) (data.Optional, moldau.Timestamp, error)
	// All yields every row and stops after the first error.
	All(yield data.Yield)
}

// windowReader is a tableReader that can look up windows by time.
type windowReader interface {
	// Fetch yields the key's windows that start in [from, to], or its sessions that overlap that
	// range, ordered by start. The window bounds in key are ignored.
	Fetch(key data.Value, from, to moldau.Timestamp, yield data.Yield)
}

// fetchFromReader calls fetch if r is a windowReader, and yields an error otherwise.
func fetchFromReader(r tableReader, key data.Value, from, to moldau.Timestamp, yield data.Yield) {
	windows, ok := r.(windowReader)
	if !ok {
		yield(data.Row{},
			errors.New("cannot fetch by time: the table has windowed keys but is stored in a key-value store"))
		return
	}
	windows.Fetch(key, from, to, yield)
}

// rangeReader is a tableReader that supports range scans in serialized key order.
type rangeReader interface {
	// ScanRange yields the rows with the selected keys.
	ScanRange(keys cache.KeyRange, yield data.Yield)
}

// scanReaderRange calls ScanRange if r is a rangeReader, and yields an error otherwise.
func scanReaderRange(r tableReader, keys cache.KeyRange, yield data.Yield) {
	rows, ok := r.(rangeReader)
	if !ok {
		yield(data.Row{}, errors.New("a windowed table does not support key ranges or Reverse: "+
			"use FetchWindows to read the windows of a key"))
		return
	}
	rows.ScanRange(keys, yield)
}

// readerSupplier provides the rows of a table that has no key-value store of its own, like
// KTableValueGetterSupplier in Kafka Streams. A windowed table reads the store of its aggregation.
// A derived table that is not materialized computes its rows from its parents on each lookup
// (ST-63).
type readerSupplier struct {
	stores               []*plan.Store              // the stores that it reads
	windowed             bool                       // derives from a windowed table; cannot be materialized
	emitFinal            bool                       // readers see rows that EmitFinal has not emitted yet
	combinesExpiringRows bool                       // it joins rows with a time to live
	prepare              func(which cache.RowValue) // called at build time for each reader
	open                 func(*taskrunner.Task) tableReader
	// readsAhead is set for a join in which one side can read an update of the other side before
	// that update has reached the join. This happens if both sides derive from one table, or if one
	// uses EmitFinal. The join computes its old value with the other side's row, which may then be gone
	// already, so that value may be missing.
	readsAhead bool
	// deletesWithoutTombstone is set if readers see open windows that may never be emitted, because sessions
	// merge or a filter rejects the final value. No tombstone then tells the readers that they are gone.
	deletesWithoutTombstone bool
}

// isWindowed reports whether the rows of t are in a window or session store, or derive from one.
func (t *Table) isWindowed() bool { return t.supplier != nil && t.supplier.windowed }

// valueGetterSupplier returns the readerSupplier through which a derived table reads t.
func (t *Table) valueGetterSupplier() *readerSupplier {
	if t.supplier != nil {
		return t.supplier
	}
	return &readerSupplier{
		stores:               t.backingStores(),
		combinesExpiringRows: t.lookupSupplier != nil,
		open:                 t.openReader,
		// A table join reads the values last emitted. Lookups and processors read the current ones.
		prepare: func(which cache.RowValue) {
			if which == cache.LastEmittedValue {
				t.trackEmittedValues()
			} else {
				t.requireCurrentRows()
			}
		},
	}
}

// connectReader gives n access to the table's stores and requires their inputs to be co-partitioned
// with n's. n must already be linked to its parents.
func (t *Table) connectReader(n *plan.Node) {
	t.makeReadable()
	n.Stores = append(n.Stores, t.backingStores()...)
	n.JoinedWith = append(n.JoinedWith, t.out.node)
	for _, s := range t.backingStores() {
		if s.OnConnectReader != nil {
			// If n could see updates before a suppression has buffered them, that adds a store of
			// the rows that it has emitted.
			s.OnConnectReader(n)
		}
	}
}

// A table is read in one of three ways:
//   - If t.supplier is set, the table has no key-value store of its own. All readers use the supplier.
//   - If t.lookupSupplier is set, the table has a store, but a stored row may have expired in whole
//     or in part before it is updated or deleted. Lookups use that supplier, which leaves out what
//     has expired by their timestamp. Table joins and interactive queries read the store.
//   - Otherwise all readers use the store.

// backingStores returns the stores that hold the table's rows.
func (t *Table) backingStores() []*plan.Store {
	if t.supplier != nil {
		return t.supplier.stores
	}
	if t.lookupSupplier != nil {
		return append([]*plan.Store{t.store}, t.lookupSupplier.stores...)
	}
	return []*plan.Store{t.store}
}

// requireCurrentRows makes the table readable and up to date between commits.
func (t *Table) requireCurrentRows() {
	t.makeReadable()
	// The store of a derived table changes only when its parents emit an update, so they must not
	// wait for the commit. Only such a table has enableParentEmitEach. Any other store changes with
	// each record.
	storesDerivedRows := t.supplier == nil && t.enableParentEmitEach != nil
	if storesDerivedRows {
		t.enableParentEmitEach()
	}
	if t.lookupSupplier != nil {
		t.lookupSupplier.prepare(cache.CurrentValue)
	}
}

// openReader returns the table's reader for task.
func (t *Table) openReader(task *taskrunner.Task) tableReader {
	if t.supplier != nil {
		return t.supplier.open(task)
	}
	if t.lookupSupplier != nil {
		// Table joins, which ask for the last emitted values, read the store.
		return expiringReader{tableReader: t.lookupSupplier.open(task), stored: t.openCache(task)}
	}
	return t.openCache(task)
}

// rowLookup returns the row of a key for a record with the given timestamp.
type rowLookup = func(data.Value, moldau.Timestamp) (data.Optional, error)

// openRowLookup returns a lookup of the current row, unless that has expired by the timestamp.
func (t *Table) openRowLookup(task *taskrunner.Task, reader *plan.Node) rowLookup {
	rows := t.openReader(task)
	readTime := cache.ReadTime(task) // the task's readers skip the rows that have expired by this time
	order := openLookupOrder(task, reader, t.backingStores()...)
	misses := t.openMissCheck(task, reader)
	return func(key data.Value, ts moldau.Timestamp) (data.Optional, error) {
		*readTime = ts
		found, rowTime, err := rows.Get(key, cache.CurrentValue)
		order.recordLookup(ts, found.OK, rowTime)
		if !found.OK && err == nil {
			err = misses.check(key, ts)
		}
		return found, err
	}
}

// mappedSupplier returns the supplier of a table whose values f computes from those of parent.
func mappedSupplier(parent *readerSupplier, f func(data.Value, data.Optional) data.Optional) *readerSupplier {
	return &readerSupplier{
		stores:                  parent.stores,
		windowed:                parent.windowed,
		readsAhead:              parent.readsAhead,
		emitFinal:               parent.emitFinal,
		deletesWithoutTombstone: parent.deletesWithoutTombstone,
		combinesExpiringRows:    parent.combinesExpiringRows,
		prepare:                 parent.prepare,
		open: func(task *taskrunner.Task) tableReader {
			return mappedReader{parent.open(task), f}
		},
	}
}

type mappedReader struct {
	parent tableReader
	f      func(data.Value, data.Optional) data.Optional
}

func (m mappedReader) Get(key data.Value, which cache.RowValue) (data.Optional, moldau.Timestamp, error) {
	v, ts, err := m.parent.Get(key, which)
	if err != nil {
		return data.NoValue(), 0, err
	}
	return m.f(key, v), ts, nil
}

func (m mappedReader) All(yield data.Yield) {
	m.parent.All(m.mapYield(yield))
}

func (m mappedReader) Fetch(key data.Value, from, to moldau.Timestamp, yield data.Yield) {
	fetchFromReader(m.parent, key, from, to, m.mapYield(yield))
}

func (m mappedReader) ScanRange(keys cache.KeyRange, yield data.Yield) {
	scanReaderRange(m.parent, keys, m.mapYield(yield))
}

// mapYield wraps yield so that it receives the mapped rows, omitting those that f maps to None.
func (m mappedReader) mapYield(yield data.Yield) data.Yield {
	return func(r data.Row, err error) bool {
		if err != nil {
			return yield(data.Row{}, err)
		}
		v := m.f(r.Key, data.Some(r.Value))
		return !v.OK || yield(data.Row{Key: r.Key, Value: v.Value}, nil)
	}
}

// joinedSupplier returns the supplier of a table-table join. sharedUpstream says that one update
// can reach both sides. Neither side has deletesWithoutTombstone set, because Build rejects such a
// join.
func joinedSupplier(
	left, right *readerSupplier,
	keys data.Serde,
	sharedUpstream bool,
	f func(data.Optional, data.Optional) data.Optional,
) *readerSupplier {
	windowed := left.windowed || right.windowed
	readsAhead := left.readsAhead || right.readsAhead || left.emitFinal || right.emitFinal || sharedUpstream
	stores := slices.Concat(left.stores, right.stores)
	hasTimeToLive := slices.ContainsFunc(stores, func(s *plan.Store) bool { return s.TimeToLive.Length > 0 })
	return &readerSupplier{
		stores:               stores,
		windowed:             windowed,
		readsAhead:           readsAhead,
		emitFinal:            left.emitFinal || right.emitFinal,
		combinesExpiringRows: hasTimeToLive || left.combinesExpiringRows || right.combinesExpiringRows,
		prepare: func(which cache.RowValue) {
			left.prepare(which)
			right.prepare(which)
		},
		open: func(task *taskrunner.Task) tableReader {
			r := joinedReader{left.open(task), right.open(task), f}
			if windowed {
				return &r
			}
			return newMergeJoinReader(r, keys)
		}}
}

type joinedReader struct {
	left  tableReader
	right tableReader
	f     func(data.Optional, data.Optional) data.Optional
}

// mergeJoinReader is a joinedReader whose inputs are in serialized key order. Its scans preserve
// that order.
type mergeJoinReader struct {
	joinedReader
	keys data.Serde
}

func newMergeJoinReader(r joinedReader, keys data.Serde) *mergeJoinReader {
	inProcess := serde.Context{Key: true, Usage: serde.Transient} // the bytes are only compared
	return &mergeJoinReader{r, serde.Bind(keys, inProcess)}
}

func (j *mergeJoinReader) All(yield data.Yield) {
	j.merge(j.left.All, j.right.All, false /* reverse */, yield)
}

func (j *mergeJoinReader) ScanRange(keys cache.KeyRange, yield data.Yield) {
	j.merge(func(yield data.Yield) { scanReaderRange(j.left, keys, yield) },
		func(yield data.Yield) { scanReaderRange(j.right, keys, yield) }, keys.Reverse, yield)
}

// merge performs a merge join of two sorted sequences.
func (j *mergeJoinReader) merge(lefts, rights data.Rows, reverse bool, yield data.Yield) {
	next, stop := iter.Pull2(rights)
	defer stop()
	var right data.Row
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
	rightIsNext := func() bool { return more && (err != nil || cache.ComesBefore(rightKey, key, reverse)) }
	for left, leftErr := range lefts {
		if leftErr == nil {
			key, leftErr = j.keys.Append(key[:0], left.Key)
		}
		for leftErr == nil && rightIsNext() {
			if !j.joinRow(right.Key, data.NoValue(), data.Some(right.Value), err, yield) {
				return
			}
			advanceRight()
		}
		var r data.Optional
		if leftErr == nil && more && err == nil && bytes.Equal(rightKey, key) {
			r = data.Some(right.Value)
			advanceRight()
		}
		if !j.joinRow(left.Key, data.Some(left.Value), r, leftErr, yield) {
			return
		}
	}
	for more && j.joinRow(right.Key, data.NoValue(), data.Some(right.Value), err, yield) {
		advanceRight()
	}
}

func (j *joinedReader) Get(key data.Value, which cache.RowValue) (data.Optional, moldau.Timestamp, error) {
	l, leftTime, err1 := j.left.Get(key, which)
	r, rightTime, err2 := j.right.Get(key, which)
	if err := errors.Join(err1, err2); err != nil {
		return data.NoValue(), 0, err
	}
	return j.f(l, r), joinedTime(l.OK, leftTime, r.OK, rightTime), nil
}

// joinedTime returns the timestamp of a joined row, which is the highest among the rows that exist.
func joinedTime(hasLeft bool, left moldau.Timestamp, hasRight bool, right moldau.Timestamp) moldau.Timestamp {
	if !hasLeft || (hasRight && right > left) {
		return right
	}
	return left
}

func (j *joinedReader) All(yield data.Yield) {
	j.join(j.left.All, j.right.All, yield)
}

func (j *joinedReader) Fetch(key data.Value, from, to moldau.Timestamp, yield data.Yield) {
	yieldSortedByStart(func(yield data.Yield) {
		j.join(func(yield data.Yield) { fetchFromReader(j.left, key, from, to, yield) },
			func(yield data.Yield) { fetchFromReader(j.right, key, from, to, yield) }, yield)
	}, yield)
}

// yieldSortedByStart collects windows and yields them ordered by start, or yields the first error.
func yieldSortedByStart(windows data.Rows, yield data.Yield) {
	var found []data.Row
	for row, err := range windows {
		if err != nil {
			yield(data.Row{}, err)
			return
		}
		found = append(found, row)
	}
	slices.SortStableFunc(found, func(a, b data.Row) int {
		return cmp.Compare(a.Key.Windowed().StartTime(), b.Key.Windowed().StartTime())
	})
	for _, row := range found {
		if !yield(row, nil) {
			return
		}
	}
}

// join yields the join result for each row of lefts, and then for each row of rights whose key is
// absent from the left table.
func (j *joinedReader) join(lefts, rights data.Rows, yield data.Yield) {
	for row, err := range lefts {
		var r data.Optional
		if err == nil {
			r, _, err = j.right.Get(row.Key, cache.CurrentValue)
		}
		if !j.joinRow(row.Key, data.Some(row.Value), r, err, yield) {
			return
		}
	}
	for row, err := range rights {
		var l data.Optional
		if err == nil {
			l, _, err = j.left.Get(row.Key, cache.CurrentValue)
		}
		if !l.OK && !j.joinRow(row.Key, l, data.Some(row.Value), err, yield) {
			return
		}
	}
}

func (j *joinedReader) joinRow(key data.Value, l, r data.Optional, err error, yield data.Yield) (more bool) {
	if err != nil {
		yield(data.Row{}, err)
		return false
	}
	v := j.f(l, r)
	return !v.OK || yield(data.Row{Key: key, Value: v.Value}, nil)
}

// windowReaderPreparer returns the function which records that a join or processor reads the windows in s.
func windowReaderPreparer(s *plan.Store) func(cache.RowValue) {
	return func(which cache.RowValue) {
		s.HasReaders = true
		s.SendOldValues = s.SendOldValues || which == cache.LastEmittedValue
	}
}
