package streams

import "github.com/moldau/moldau"

// checkLookup checks the current lookup, if any, in a table that is suppressed for a time limit. When
// such a table emits depends on timing. A lookup is therefore right if it sees no later update, and
// misses none that is older than the limit.
func (r *suppressedReader[K, V]) checkLookup(key K, which rowValue) error {
	isLookup := which == currentValue && r.late.isLookingUp()
	hasTimeLimit := r.buffer.windowEnd == nil
	if !isLookup || !hasTimeLimit || !r.late.task.KeepsTimestampOrder() {
		return nil
	}
	// This read makes the parent check the order of the lookup and its own updates.
	if _, _, err := r.parent.get(key, currentValue); err != nil {
		return err
	}
	row, err := r.buffer.cache.find(key)
	if err != nil {
		return err
	}
	isOverdue := row.present && row.value.bufferTime < r.late.lookup.time-r.buffer.wait
	if isOverdue {
		r.late.countLookupOutOfOrder()
	}
	return nil
}

// emittedRowsReader reads a suppressed table that stores the rows that it has emitted.
type emittedRowsReader[K, V any] struct {
	*entryCache[K, V]
	suppressed *suppressedReader[K, V]
}

func (r emittedRowsReader[K, V]) get(key K, which rowValue) (Opt[V], moldau.Timestamp, error) {
	if err := r.suppressed.checkLookup(key, which); err != nil {
		return None[V](), 0, err
	}
	return r.entryCache.get(key, which)
}
