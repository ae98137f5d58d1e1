package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// checkLookup checks the current lookup, if any, in a table that is suppressed for a time limit. It
// should find exactly the changes that are due by its timestamp.
func (r *suppressedReader[K, V]) checkLookup(key K, which rowValue) error {
	isLookup := which == currentValue && r.late.isLookingUp()
	isChecked := r.buffer.highestDue != nil
	if !isLookup || !isChecked || !r.late.task.KeepsTimestampOrder() {
		return nil
	}
	precedesSuppression := r.late.isCheckingSuppression
	r.late.isCheckingSuppression = true
	defer func() { r.late.isCheckingSuppression = precedesSuppression }()
	// This read makes the parent check the order of the lookup and its own updates.
	_, updatedAt, err := r.parent.get(key, currentValue)
	if err != nil {
		return err
	}
	row, err := r.buffer.cache.find(key)
	if err != nil {
		return err
	}
	// A later suppression sees only what this one has emitted.
	missesChange := precedesSuppression && row.present && r.buffer.isDueForReader(row.value)
	seesChangeEarly := !row.present && r.mayBeDueAfterLookup(updatedAt)
	if missesChange || seesChangeEarly {
		r.late.countLookupOutOfOrder()
	}
	return nil
}

// mayBeDueAfterLookup reports whether the current lookup may be too old for an emitted update, because
// it was delayed or is out of order.
func (r *suppressedReader[K, V]) mayBeDueAfterLookup(updatedAt moldau.Timestamp) bool {
	due := min(*r.buffer.highestDue, saturate.Add(updatedAt, r.buffer.wait))
	if viewTime, ok := r.late.viewTime.Get(); ok { // the view hides all later changes
		due = min(due, viewTime)
	}
	// A lookup that results from an emitted change happens when that is due.
	return updatedAt > 0 && due > max(r.late.lookup.time, *r.buffer.dueTime)
}
