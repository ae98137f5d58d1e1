package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// viewReader reads a stored table through a delayedView, as of the task's read time. It can scan
// only a table that readsOnlyItsCache.
type viewReader[K, V any] struct {
	table    Table[K, V]
	view     *taskView[K, V]
	lookup   rowLookup[K, V]
	readTime *moldau.Timestamp
}

func (v *delayedView[K, V]) openReader(task *taskrunner.Task) *viewReader[K, V] {
	return &viewReader[K, V]{
		table:    v.table,
		view:     v.open(task),
		lookup:   v.openLookup(task, v.table.openRowLookup(task)),
		readTime: taskReadTime(task),
	}
}

// get returns no timestamp, because a view does not keep that of a replaced row.
func (r *viewReader[K, V]) get(key K, _ rowValue) (Opt[V], moldau.Timestamp, error) {
	row, err := r.lookup(key, *r.readTime)
	return row, moldau.NoTimestamp, err
}

func (r *viewReader[K, V]) all(yield func(KeyValue[K, V], error) bool) {
	r.scanRange(keyRange[K]{}, yield)
}

func (r *viewReader[K, V]) scanRange(keys keyRange[K], yield func(KeyValue[K, V], error) bool) {
	if err := r.scan(keys, yield); err != nil {
		yield(KeyValue[K, V]{}, err)
	}
}

// scan yields the replaced row of each key with pending updates, and the table's rows between those.
func (r *viewReader[K, V]) scan(keys keyRange[K], yield func(KeyValue[K, V], error) bool) error {
	cache := r.table.openCache(r.view.task)
	rest, err := keys.encode(cache.keys)
	if err != nil {
		return err
	}
	at := *r.readTime
	cache.deletions.countIfLateViewRead(at, *r.view.pending.visibleTime)
	more := true
	yieldCurrent := func(row KeyValue[K, V], _ moldau.Timestamp, err error) bool {
		more = yield(row, err) && err == nil
		return more
	}
	for replaced, err := range r.view.pending.scanReplaced(rest, at) {
		if err != nil {
			return err
		}
		before, after := rest.splitAt(replaced.Key)
		rest = after
		cache.scanAt(at, before, yieldCurrent)
		if !more {
			return nil
		}
		key, err := r.view.keys.Decode([]byte(replaced.Key))
		if err != nil {
			return err
		}
		row, err := r.view.decodeRow(replaced.Value, at)
		if err != nil {
			return err
		}
		if row.ok && !yield(KeyValue[K, V]{key, row.value}, nil) {
			return nil
		}
	}
	cache.scanAt(at, rest, yieldCurrent)
	return nil
}
