package streams

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// timedStore are the values that processors keep by key and time, in a task. They are gone when they end more than keep before the time of the stream.
// (S-48, S-91)
type timedStore[K, V any] struct {
	spanCache[K, V]
}

// openTimedStore gives a processor its store, which is the same for all of a task.
func openTimedStore[K, V any](c AnyContext, s *storeSpec, keys serde.Serde[K], values serde.Serde[V], layout spanLayout, retention moldau.Timestamp) *timedStore[K, V] {
	t, n, ok := s.resolve(c)
	if !ok {
		return nil
	}
	return run.Once(t, s, func() *timedStore[K, V] {
		store := &timedStore[K, V]{spanCache[K, V]{task: t, store: t.Store(s.name), keys: keys, values: values, layout: layout, closeTime: t.TaskClock(n.index, n.name), retention: retention}}
		store.register(t, n)
		return store
	})
}

func (s *timedStore[K, V]) put(key K, start, end moldau.Timestamp, value V) error {
	if start < 0 || end < start {
		return fmt.Errorf("a store has no window from %d to %d: it has to begin in 1970 or later, and then to end", start, end)
	}
	ks, i, found, err := s.find(key, start, end)
	if err != nil || end < s.visibleFrom() {
		return err
	}
	if !found {
		s.insert(ks, &span[K, V]{start: start, end: end})
		i = ks.search(start+1) - 1
	}
	sp := ks.list[i]
	s.markDirty(sp)
	sp.value, sp.time = value, changelogTimestamp(s.task)
	return nil
}

func (s *timedStore[K, V]) remove(key K, start, end moldau.Timestamp) error {
	ks, i, found, err := s.find(key, start, end)
	if !found {
		return err
	}
	sp := ks.list[i]
	s.markDirty(sp)
	sp.removed, sp.time = true, changelogTimestamp(s.task)
	s.releaseSize(sp)
	ks.list = slices.Delete(ks.list, i, i+1)
	return nil
}
