package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// The records of a stream-table join may derive from its own table and return through a repartition
// topic. The table then runs ahead instead of waiting for them. A delayedView shows a table as it
// was before the updates that the join must not see yet. The join gets a delayedView of each stored
// table that it reads, and computes its row from those. A versioned table needs no view, because it
// has the earlier rows in its history.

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
	// If Build adds views, the join computes its row from the stored tables that t derives from.
	// The updates of t itself then need not stay in timestamp order with the join's records.
	reader.readsDerivedTable = t.derivation != nil
	open := t.openRowLookup
	reader.addView = func() {
		// Without a view, the table keeps waiting for the join. That is correct, but slow.
		if t.supportsViews() {
			open = t.addDelayedViews(reader)
		}
	}
	return func(task *taskrunner.Task) rowLookup[K, V] { return open(task) }
}

// supportsViews reports whether the changes of the stored tables determine what a lookup in t
// finds. They do not if a stored row ranks or joins rows with a TimeToLive from other
// tasks. A lookup then removes from the stored row those that have expired by its timestamp, and no
// change shows that. The view of an aggregate keeps what it needs to subtract them.
func (t Table[K, V]) supportsViews() bool {
	if t.derivation != nil {
		return t.derivation.supportViews
	}
	// trackExpiry is set for a GroupTable, TopN or foreign-key join of expiring rows. A view stores
	// the old value of each change, so that must be exactly the value last emitted.
	ranksOrJoinsExpiringRows := t.out.node.trackExpiry != nil && t.openSubtraction == nil
	return !ranksOrJoinsExpiringRows && t.hasExactOldValues()
}

// addDelayedViews gives reader a view of each stored table that a lookup in t reads.
func (t Table[K, V]) addDelayedViews(reader *node) lookupOpener[K, V] {
	if t.derivation != nil {
		return t.derivation.addViews(reader)
	}
	view := t.addDelayedView(reader)
	return func(task *taskrunner.Task) rowLookup[K, V] { return view.openLookup(task, t.openRowLookup(task)) }
}

// tableDerivation gives a join views of the tables from which it computes the rows of a derived
// table.
type tableDerivation[K, V any] struct {
	supportViews bool
	addViews     func(reader *node) lookupOpener[K, V]
}

// mappedDerivation is for a table whose values f computes from those of parent.
func mappedDerivation[K, V, W any](parent Table[K, V], f func(K, Opt[V]) Opt[W]) *tableDerivation[K, W] {
	addViews := func(reader *node) lookupOpener[K, W] {
		openParent := parent.addDelayedViews(reader)
		return func(task *taskrunner.Task) rowLookup[K, W] {
			lookup := openParent(task)
			return func(key K, ts moldau.Timestamp) (Opt[W], error) {
				row, err := lookup(key, ts)
				if err != nil {
					return None[W](), err
				}
				return f(key, row), nil
			}
		}
	}
	return &tableDerivation[K, W]{supportViews: parent.supportsViews(), addViews: addViews}
}

// joinedDerivation is for a table-table join.
func joinedDerivation[K, L, R, O any](
	left Table[K, L], right Table[K, R], f func(Opt[L], Opt[R]) Opt[O],
) *tableDerivation[K, O] {
	addViews := func(reader *node) lookupOpener[K, O] {
		openLeft := left.addDelayedViews(reader)
		openRight := right.addDelayedViews(reader)
		return func(task *taskrunner.Task) rowLookup[K, O] {
			leftRow := openLeft(task)
			rightRow := openRight(task)
			return func(key K, ts moldau.Timestamp) (Opt[O], error) {
				l, err := leftRow(key, ts)
				if err != nil {
					return None[O](), err
				}
				r, err := rightRow(key, ts)
				if err != nil {
					return None[O](), err
				}
				return f(l, r), nil
			}
		}
	}
	return &tableDerivation[K, O]{supportViews: left.supportsViews() && right.supportsViews(), addViews: addViews}
}
