package streams

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// The records of a stream-table join or a processor may derive from its own table and return through
// a repartition topic. The table then runs ahead instead of waiting for them. A delayedView shows a
// table as it was before the updates that its reader must not see yet. The reader gets a delayedView
// of each stored table that it reads, and computes its rows from those. A join needs no view of a
// versioned table, because that has the earlier rows in its history.

// lookupOpener opens a lookup in a task: a function that returns the row of a key for a record with
// a given timestamp.
type lookupOpener[K, V any] = func(*taskrunner.Task) rowLookup[K, V]

// offerDelayedLookup returns the lookup of the join reader in t, and lets Build replace it with one
// that allows t to run ahead.
func offerDelayedLookup[K, V any](t Table[K, V], reader *node) lookupOpener[K, V] {
	// Build calls reader.addView if the join needs its table to run ahead.
	if t.versions != nil {
		reader.addView = func() { reader.readsVersionHistory = true } // Build then lets t run ahead as it is
		return func(task *taskrunner.Task) rowLookup[K, V] { return t.versions.openLookup(task, reader) }
	}
	reader.offerViews(t.storedTables(), t.derivation != nil)
	return func(task *taskrunner.Task) rowLookup[K, V] {
		if !reader.letsTableRunAhead() {
			return t.openRowLookup(task)
		}
		rows := t.openReaderFor(task, reader)
		readTime := taskReadTime(task)
		return func(key K, ts moldau.Timestamp) (Opt[V], error) {
			*readTime = ts
			row, _, err := rows.get(key, currentValue)
			return row, err
		}
	}
}

// storedTable is a table whose rows a lookup reads, instead of computing them from other tables.
type storedTable struct {
	store            *storeSpec
	joinCanView      bool
	processorCanView bool // a view cannot scan windows, versions, or rows that each read must adjust
	addView          func(reader *node)
}

// tableDerivation says how a reader with views computes the rows of a derived table.
type tableDerivation[K, V any] struct {
	from []storedTable
	open func(task *taskrunner.Task, reader *node) tableReader[K, V]
}

// offerViews lets Build give n views of the storedTables of a table that it reads. The updates of a
// derived table itself then need not stay in timestamp order with the records of n.
func (n *node) offerViews(tables []storedTable, isDerived bool) {
	n.storedTables = append(n.storedTables, tables...)
	n.readsDerivedTable = n.readsDerivedTable || isDerived
	n.addView = n.addViewsOfStoredTables
}

// addViewsOfStoredTables adds all views or none. Without them, the tables keep waiting for n. That
// is correct, but slow.
func (n *node) addViewsOfStoredTables() {
	lacksView := func(t storedTable) bool { return !t.joinCanView || (n.isUserProcessor && !t.processorCanView) }
	if slices.ContainsFunc(n.storedTables, lacksView) {
		return
	}
	for _, t := range n.storedTables {
		if n.findView(t.store) == nil {
			t.addView(n)
		}
	}
}

// findView returns the store of the view through which n reads the store of a table, or nil.
func (n *node) findView(table *storeSpec) *storeSpec {
	for _, view := range n.viewStores {
		if view.viewOf == table.name {
			return view
		}
	}
	return nil
}

// storedTables returns t, or the tables from which a lookup computes its rows.
func (t Table[K, V]) storedTables() []storedTable {
	if t.derivation != nil {
		return t.derivation.from
	}
	return []storedTable{{
		store:            t.store,
		joinCanView:      t.supportsView(),
		processorCanView: t.readsOnlyItsCache(),
		addView:          func(reader *node) { t.addDelayedView(reader) },
	}}
}

// supportsView reports whether the changes of a stored table determine what a lookup in it
// finds. They do not if a stored row ranks or joins rows with a TimeToLive from other
// tasks. A lookup then removes from the stored row those that have expired by its timestamp, and no
// change shows that. The view of an aggregate keeps what it needs to subtract them.
func (t Table[K, V]) supportsView() bool {
	// trackExpiry is set for a GroupTable, TopN or foreign-key join of expiring rows. A view stores
	// the old value of each change, so that must be exactly the value last emitted.
	ranksOrJoinsExpiringRows := t.out.node.hasExpiringInput() && t.openSubtraction == nil
	return !ranksOrJoinsExpiringRows && t.hasExactOldValues()
}

// openReaderFor is like openReader, but reads through the views of reader, if it has any.
func (t Table[K, V]) openReaderFor(task *taskrunner.Task, reader *node) tableReader[K, V] {
	if t.derivation != nil && len(reader.viewStores) > 0 {
		return t.derivation.open(task, reader)
	}
	if store := reader.findView(t.store); store != nil {
		view := &delayedView[K, V]{table: t, reader: reader, store: store}
		return view.openReader(task)
	}
	return t.openReader(task)
}

// mappedDerivation is for a table whose values f computes from those of parent.
func mappedDerivation[K, V, W any](parent Table[K, V], f func(K, Opt[V]) Opt[W]) *tableDerivation[K, W] {
	open := func(task *taskrunner.Task, reader *node) tableReader[K, W] {
		return mappedReader[K, V, W]{parent.openReaderFor(task, reader), f}
	}
	return &tableDerivation[K, W]{from: parent.storedTables(), open: open}
}

// joinedDerivation is for a table-table join.
func joinedDerivation[K, L, R, O any](
	left Table[K, L], right Table[K, R], f func(Opt[L], Opt[R]) Opt[O],
) *tableDerivation[K, O] {
	open := func(task *taskrunner.Task, reader *node) tableReader[K, O] {
		rows := joinedReader[K, L, R, O]{left.openReaderFor(task, reader), right.openReaderFor(task, reader), f}
		return newMergeJoinReader(rows, left.keys)
	}
	return &tableDerivation[K, O]{from: slices.Concat(left.storedTables(), right.storedTables()), open: open}
}
