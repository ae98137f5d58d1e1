package streams

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// timedStore implements WindowStore and SessionStore in one task. An entry is deleted when its end
// is more than the retention before the watermark, the event time that all input has reached
// (ST-48, ST-91). How far that trails a record depends on timing, so a read also omits the entries
// that have expired by now, the timestamp of the processor's current record or timer. The cache
// holds each entry as a span: its bounds with its value.
type timedStore[K, V any] struct {
	spanCache[K, V]
	copyKey  func(K) K
	check    *writeCheck[K] // may be nil
	late     *lateReads     // counts the reads and writes that reach into what the watermark has deleted
	operator string         // that late reads are counted for: the first processor that opened the store
}

// openTimedStore returns the task's instance of store s, which all its processors share. It returns
// nil if the store is not connected.
func openTimedStore[K, V any](
	c AnyContext,
	s *storeSpec,
	keys serde.Serde[K],
	values serde.Serde[V],
	layout spanLayout,
	retention moldau.Timestamp,
) *timedStore[K, V] {
	t, n, ok := s.resolve(c)
	if !ok {
		return nil
	}
	return taskrunner.Once(t, s, func() *timedStore[K, V] {
		rows := t.Store(s.name)
		store := &timedStore[K, V]{
			copyKey:  copier[K](),
			check:    openWriteCheck[K](t, n, s),
			late:     taskLateReads(t),
			operator: n.name,
			spanCache: spanCache[K, V]{
				copyValue: copier[V](),
				task:      t,
				store:     rows,
				keys:      bindForStoreKeys(rows, keys),
				values:    bindForStoreValues(rows, values),
				layout:    layout,
				closeTime: t.StoreClock(s.name).Clock, // the watermark of the processors that use the store
				retention: retention,
			},
		}
		store.register(t, n) // enrolls the cache in the task's commits, and preloads it
		return store
	})
}

// lookup returns a copy of the value of a window.
func (s *timedStore[K, V]) lookup(w Windowed[K], now moldau.Timestamp) (value V, ok bool, err error) {
	if !s.retains(w, now) {
		return value, false, nil
	}
	if s.hasDeleted(w, now) {
		s.late.count(s.operator, now)
	}
	w.Key = s.copyKey(w.Key)
	found, _ /* timestamp */, err := s.get(w, currentValue) // including the writes since the last commit
	return s.copyValue(found.value), found.ok, err
}

// fetchAt yields the entries of key in [from, to] that have not expired by now.
func (s *timedStore[K, V]) fetchAt(
	key K, from, to, now moldau.Timestamp, yield func(KeyValue[Windowed[K], V], error) bool,
) {
	if s.hasDeletedIn(from, to, now) {
		s.late.count(s.operator, now)
	}
	s.fetch(Windowed[K]{Key: s.copyKey(key)}, from, to, s.withoutExpired(now, yield))
}

// allAt yields all entries that have not expired by now.
func (s *timedStore[K, V]) allAt(now moldau.Timestamp, yield func(KeyValue[Windowed[K], V], error) bool) {
	if s.hasDeletedIn(0, latestEnd, now) {
		s.late.count(s.operator, now)
	}
	s.all(s.withoutExpired(now, yield))
}

// withoutExpired wraps yield to skip the entries that have expired by now.
func (s *timedStore[K, V]) withoutExpired(
	now moldau.Timestamp, yield func(KeyValue[Windowed[K], V], error) bool,
) func(KeyValue[Windowed[K], V], error) bool {
	return func(row KeyValue[Windowed[K], V], err error) bool {
		if err == nil && !s.retains(row.Key, now) {
			return true
		}
		return yield(row, err)
	}
}

// put sets the value of an entry, unless that is deleted or has expired by now. In the second case
// the processor could not read the entry, and would overwrite what a record that arrives later with
// an older timestamp may still read.
func (s *timedStore[K, V]) put(key K, start, end moldau.Timestamp, value V, now moldau.Timestamp) error {
	if start < 0 || end < start {
		return fmt.Errorf("invalid window from %d to %d: the start must not be before 1970 or after the end",
			start, end)
	}
	// ks.list has the key's spans, ordered by start.
	ks, i, found, err := s.find(s.copyKey(key), start, end)
	if err != nil {
		return err
	}
	if end < now-s.retention {
		return nil
	}
	if !found {
		s.check.checkKey(key)
	}
	if end < s.visibleFrom() {
		s.late.count(s.operator, now)
		return nil
	}
	if !found {
		s.insert(ks, &span[K, V]{start: start, end: end})
		i = ks.search(start+1) - 1 // the new span is the last one with that start
	}
	sp := ks.list[i]
	s.markDirty(sp)
	sp.value = s.copyValue(value)
	sp.time = changelogTimestamp(s.task) // that of the current record, or else stream time
	return nil
}

func (s *timedStore[K, V]) remove(key K, start, end moldau.Timestamp) error {
	ks, i, found, err := s.find(s.copyKey(key), start, end)
	if err != nil {
		return err
	}
	if !found {
		return nil
	}
	sp := ks.list[i]
	s.markDirty(sp)
	sp.removed = true
	sp.time = changelogTimestamp(s.task)
	s.releaseSize(sp) // from the cache's memory count
	ks.remove(i, i+1)
	return nil
}
