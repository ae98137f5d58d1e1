package operator

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/keycheck"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/internal/window"
)

// timedStore implements WindowStore and SessionStore in one task. An entry is deleted when its end
// is more than the retention before the watermark (ST-48, ST-91). How far that trails a record
// depends on timing, so a read also omits the entries that have expired by now, the timestamp of
// the processor's current record or timer. The cache holds each entry as a span: its bounds with
// its value.
type timedStore struct {
	cache.Spans
	check *keycheck.WriteCheck     // may be nil
	late  *taskrunner.DropCounters // of the first processor that opened the store
}

// openTimedStore returns the task's instance of store s, which all its processors share. It returns
// nil if the store is not connected.
func openTimedStore(
	c *ProcessorContext, s *plan.Store, keys, values data.Serde, layout window.Layout, retention moldau.Timestamp,
) *timedStore {
	t, n, ok := c.resolve(s)
	if !ok {
		return nil
	}
	return taskrunner.Once(t, s, func() *timedStore {
		rows := t.Store(s.Name)
		store := &timedStore{
			check: keycheck.OpenWriteCheck(t, n, s),
			late:  t.DropCounters(n.Name),
			Spans: cache.Spans{
				Task:      t,
				Store:     rows,
				Keys:      cache.BindKeys(rows, keys),
				Values:    cache.BindValues(rows, values),
				Layout:    layout,
				CloseTime: t.StoreClock(s.Name).Clock, // the watermark of the processors that use the store
				Retention: retention,
			},
		}
		store.Register(t, n.AsOwner()) // enrolls the cache in the task's commits, and preloads it
		return store
	})
}

// lookup returns the value of a window.
func (s *timedStore) lookup(w data.Windowed, now moldau.Timestamp) (value data.Value, ok bool, err error) {
	if !s.Retains(w, now) {
		return value, false, nil
	}
	found, _ /* timestamp */, err := s.GetWindow(w, cache.CurrentValue) // including the writes since the last commit
	return found.Value, found.OK, err
}

// fetchAt yields the entries of key in [from, to] that have not expired by now.
func (s *timedStore) fetchAt(key data.Value, from, to, now moldau.Timestamp, yield data.Yield) {
	s.Fetch(data.Windowed{Key: key}.Value(), from, to, s.withoutExpired(now, yield))
}

// allAt yields all entries that have not expired by now.
func (s *timedStore) allAt(now moldau.Timestamp, yield data.Yield) {
	s.All(s.withoutExpired(now, yield))
}

// withoutExpired wraps yield to skip the entries that have expired by now.
func (s *timedStore) withoutExpired(now moldau.Timestamp, yield data.Yield) data.Yield {
	return func(row data.Row, err error) bool {
		if err == nil && !s.Retains(row.Key.Windowed(), now) {
			return true
		}
		return yield(row, err)
	}
}

// put sets the value of an entry, unless that is deleted or has expired by now. In the second case
// the processor could not read the entry, and would overwrite what a record that arrives later with
// an older timestamp may still read.
func (s *timedStore) put(key data.Value, start, end moldau.Timestamp, value data.Value, now moldau.Timestamp) error {
	if start < 0 || end < start {
		return fmt.Errorf("invalid window from %d to %d: the start must not be before 1970 or after the end",
			start, end)
	}
	// ks.List has the key's spans, ordered by start.
	ks, i, found, err := s.Find(key, start, end)
	if err != nil {
		return err
	}
	if end < now-s.Retention {
		return nil
	}
	if !found {
		s.check.CheckKey(key)
	}
	if end < s.VisibleFrom() {
		if s.Task.In != nil { // a timer trails the watermark without any late record
			s.late.PartlyLate()
		}
		return nil
	}
	if !found {
		s.Insert(ks, &cache.Span{Start: start, End: end, Value: value})
		i = ks.Search(start+1) - 1 // the new span is the last one with that start
	}
	sp := ks.List[i]
	s.MarkDirty(sp)
	sp.Value = value
	sp.Time = changelogTimestamp(s.Task) // that of the current record, or else stream time
	return nil
}

func (s *timedStore) remove(key data.Value, start, end moldau.Timestamp) error {
	ks, i, found, err := s.Find(key, start, end)
	if err != nil {
		return err
	}
	if !found {
		return nil
	}
	sp := ks.List[i]
	s.MarkDirty(sp)
	sp.Removed = true
	sp.Time = changelogTimestamp(s.Task)
	s.ReleaseSize(sp) // from the cache's memory count
	ks.Remove(i, i+1)
	return nil
}
