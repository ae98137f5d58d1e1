package txn

import (
	"cmp"
	"slices"

	"github.com/moldau/moldau"
)

// Requests that only read are answered from the committed state, so that they do not wait for a
// follower. The undo log keeps the state that each record has replaced, until the record is
// committed.

// Committed implements rsm.Machine.
func (ts *Transactions) Committed(end moldau.Offset) { ts.undo.Commit(end) }

// saveState keeps the state of tx until the record at an offset, which changes it, is committed. A
// shallow copy is enough, because replaying a record replaces the slices.
func (ts *Transactions) saveState(at moldau.Offset, tx *txn) {
	if ts.undo.IsActive() { // it is not during a load
		ts.undo.Add(at, tx.id, *tx)
	}
}

// findCommitted returns the committed state of a transactional ID, which must not be modified. Its
// field stored is false if no committed record has created the ID.
func (ts *Transactions) findCommitted(id string) *txn {
	replaced := ts.undo.Replaced(func(key string) bool { return key == id })
	if before, ok := replaced[id]; ok {
		return &before
	}
	return ts.find(id)
}

// allCommitted returns the committed state of all transactional IDs, ordered by ID.
func (ts *Transactions) allCommitted() []*txn {
	replaced := ts.undo.Replaced(func(string) bool { return true })
	var list []*txn
	for id, tx := range ts.byID { // order does not matter: they are sorted below
		if _, ok := replaced[id]; !ok {
			list = append(list, tx)
		}
	}
	for _, before := range replaced { // order does not matter: they are sorted below
		if before.stored { // otherwise an uncommitted record has created the ID
			list = append(list, &before)
		}
	}
	slices.SortFunc(list, func(a, b *txn) int { return cmp.Compare(a.id, b.id) })
	return list
}
