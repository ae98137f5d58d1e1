package streams

import (
	"encoding/binary"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
)

// prepareWindowReader has a store of windows ready for those who will read it.
func (s *storeSpec) prepareWindowReader(emitted bool) {
	s.hasReaders = true
	s.sendOldValues = s.sendOldValues || emitted
}

// setRetention says for how long a store has windows, each of which is open for some time.
func (s *storeSpec) setRetention(b *Builder, open moldau.Timestamp, o *options) {
	s.openFor, s.retention = open, milliseconds(o.retention)
	if o.retention != 0 && s.retention < open {
		b.addError("store %s is to retain windows for %v: they have to stay for as long as they are open, which is %v", s.name, o.retention, duration(open))
	}
}

// retentionAfterClose is for how long the store has windows that are closed, which is known once the topology is complete. Where others read them that is for as long
// again as they were open: changes come to those with the commit, when time may have closed the window, and other topics may be behind. (S-48)
func (s *storeSpec) retentionAfterClose() moldau.Timestamp {
	switch {
	case s.retention > 0:
		return s.retention - s.openFor
	case s.hasReaders:
		return s.openFor
	}
	return 0
}

// taskWindowCache are the rows of a table's windows in a task, which the aggregation fills before the first record comes.
func taskWindowCache[K, V any](task *run.Task, s *storeSpec) *windowCache[K, V] {
	return run.Once(task, s, func() *windowCache[K, V] { return new(windowCache[K, V]) })
}

// taskSpanCache is taskWindowCache for sliding windows and sessions.
func taskSpanCache[K, V any](task *run.Task, s *storeSpec) *spanCache[K, V] {
	return run.Once(task, s, func() *spanCache[K, V] { return new(spanCache[K, V]) })
}

// oldestRetained is the start of the first window that stays.
func (s *windowCache[K, V]) oldestRetained() moldau.Timestamp {
	return max(0, s.closeTime.Now()-s.size+1-s.retention)
}

// visibleFrom is the start of the first window that others find. What comes to them with a commit is of all the time since the last one, and finds what
// was there then.
func (s *windowCache[K, V]) visibleFrom() moldau.Timestamp {
	if s.task.EmittingBuffered() {
		return s.deletedBefore
	}
	return s.oldestRetained()
}

func (s *windowCache[K, V]) get(key Windowed[K], emitted bool) (value Opt[V], ts moldau.Timestamp, err error) {
	if key.Start < s.visibleFrom() {
		return value, 0, nil
	}
	if s.readKey, err = s.keys.Append(s.readKey[:0], key.Key); err != nil {
		return value, 0, err
	}
	if i, found := s.search(key.Start); found {
		w := s.open[i]
		w.key = append(w.key[:0], s.readKey...)
		r, err := w.lookup(key.Key)
		if err != nil {
			return value, 0, err
		}
		if emitted {
			return w.emittedValue(r), r.time, nil
		}
		return Opt[V]{r.value, r.present}, r.time, nil
	}
	if key.Start+s.size > s.closeTime.Now() {
		return value, 0, nil // an open window that is not in memory has no rows
	}
	s.readKey = appendWindowSuffix(s.readKey, key.Start)
	var found bool
	if s.value, ts, found, err = s.store.Get(s.readKey, s.value[:0]); err != nil || !found {
		return value, 0, err
	}
	v, err := s.values.Decode(s.value)
	if err != nil {
		return value, 0, s.store.DecodeError(err)
	}
	return Some(v), ts, nil
}

func (s *windowCache[K, V]) all(yield func(KeyValue[Windowed[K], V], error) bool) {
	from, more := s.visibleFrom(), true
	var end []byte // of the windows that only the store has
	open := slices.Clone(s.open)
	if len(open) > 0 {
		end = appendWindowSuffix(nil, open[0].start)
	}
	yieldRow := func(key K, start moldau.Timestamp, value V) bool {
		more = yield(KeyValue[Windowed[K], V]{Windowed[K]{key, start, start + s.size}, value}, nil)
		return more
	}
	err := s.store.Each(appendWindowSuffix(nil, from), end, func(key, value []byte, _ moldau.Timestamp) (bool, error) {
		inner := len(key) - windowSuffixSize
		k, err := s.keys.Decode(key[:inner])
		if err != nil {
			return false, err
		}
		v, err := s.values.Decode(value)
		if err != nil {
			return false, s.store.DecodeError(err)
		}
		return yieldRow(k, moldau.Timestamp(binary.BigEndian.Uint64(key[inner:])), v), nil
	})
	for _, w := range open {
		if more && err == nil && w.start >= from {
			err = w.forEachEntry(func(r *cacheEntry[K, V]) bool { return !r.present || yieldRow(r.key, w.start, r.value) })
		}
	}
	if err != nil && more {
		yield(KeyValue[Windowed[K], V]{}, err)
	}
}

func (s *windowCache[K, V]) fetch(key Windowed[K], from, to moldau.Timestamp, yield func(KeyValue[Windowed[K], V], error) bool) {
	last := s.closeTime.Now() - s.size
	if n := len(s.open); n > 0 {
		last = max(last, s.open[n-1].start)
	}
	for start := s.firstStartFrom(max(from, s.visibleFrom())); start <= min(to, last); start += s.advance {
		key.Start, key.End = start, start+s.size
		value, _, err := s.get(key, false)
		if (value.ok || err != nil) && (!yield(KeyValue[Windowed[K], V]{key, value.value}, err) || err != nil) {
			return
		}
	}
}
