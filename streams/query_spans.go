package streams

import (
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// This file reads a cache of spans. A span is a session or a window with its value. Spans that end
// before s.visibleFrom have expired. ks.list has the spans of one key, ordered by start, and
// ks.resized those whose bounds have changed since they were emitted. A span has these fields:
//   - emitted says that downstream operators have received it.
//   - old is the value that they last received, if it has changed since.
//   - stored has its bounds as of the last commit.
//   - removed says that it was deleted or merged.

// get returns the value of a window and its timestamp.
func (s *spanCache[K, V]) get(key Windowed[K], which rowValue) (value Opt[V], ts moldau.Timestamp, err error) {
	start, end := key.start(), s.endOfKey(key)
	ks, i, found, err := s.find(key.Key, start, end)
	if err != nil {
		return value, 0, err
	}
	if end < s.visibleFrom() {
		return value, 0, nil
	}
	var sp *span[K, V]
	if found {
		sp = ks.list[i]
	}
	if which == lastEmittedValue {
		sp = ks.emittedSpan(sp, start, end)
	}
	if sp == nil {
		return value, 0, nil
	}
	ts = end // a session may have grown since it was emitted, so this is not its rowTime
	if s.layout.isTimeWindow {
		ts = sp.time
	}
	// With EmitFinal, a span is emitted only when it closes and no old value is kept. Readers see
	// its current value.
	hasUnemittedChange := !sp.emitted || sp.old.ok
	if which == lastEmittedValue && !s.emitFinal && hasUnemittedChange {
		return sp.old, ts, nil
	}
	return Some(sp.value), ts, nil
}

// endOfKey returns the end of the span with the given key.
func (s *spanCache[K, V]) endOfKey(key Windowed[K]) moldau.Timestamp {
	if s.layout.isTimeWindow { // fixed-size windows: the start determines the end
		return key.start() + s.layout.endOffset
	}
	return key.end()
}

// emittedSpan returns the span that downstream operators know by the bounds start and end, or nil.
// current is the span that has those bounds now, if any. Sessions on both sides of a join may have
// changed bounds before either side emits, and each side must see what the other has emitted.
func (ks *keySpans[K, V]) emittedSpan(current *span[K, V], start, end moldau.Timestamp) *span[K, V] {
	for _, sp := range ks.resized {
		if sp.stored.start == start && sp.stored.end == end {
			return sp
		}
		if sp == current {
			current = nil
		}
	}
	return current
}

// find returns the spans of key and the index of the one with the given bounds.
func (s *spanCache[K, V]) find(key K, start, end moldau.Timestamp) (ks *keySpans[K, V], i int, found bool, err error) {
	if ks, err = s.spansFor(key, end, end); err != nil {
		return nil, 0, false, err
	}
	for i = ks.search(start); i < len(ks.list) && ks.list[i].start == start; i++ {
		if ks.list[i].end == end {
			return ks, i, end >= s.visibleFrom(), nil
		}
	}
	return ks, i, false, nil
}

func (s *spanCache[K, V]) fetch(
	key Windowed[K], from, to moldau.Timestamp, yield func(KeyValue[Windowed[K], V], error) bool,
) {
	last := latestEnd          // no limit: a session that starts by to can end at any time
	if s.layout.isTimeWindow { // time windows are selected by their start
		// endOffset is the distance from a window's start to its end.
		from = saturate.Add(from, s.layout.endOffset)
		last = min(last, saturate.Add(to, s.layout.endOffset))
	}
	from = max(from, s.visibleFrom())
	ks, err := s.spansFor(key.Key, from, last)
	if err != nil {
		yield(KeyValue[Windowed[K], V]{}, err)
		return
	}
	s.yieldSpans(ks, from, to, yield)
}

// yieldBatch is the number of spans that an iteration copies at a time. An iteration that stops
// early thus does not pay for the whole range.
const yieldBatch = 32

// yieldSpans yields the cached spans of ks that end at or after from and start at or before to.
// yield may modify the key's spans.
func (s *spanCache[K, V]) yieldSpans(
	ks *keySpans[K, V], from, to moldau.Timestamp, yield func(KeyValue[Windowed[K], V], error) bool,
) (more bool) {
	if len(ks.list) == 0 {
		return true
	}
	to = min(to, ks.list[len(ks.list)-1].start) // spans that yield appends must not prolong the iteration
	for i := ks.searchEnd(from); i < len(ks.list) && ks.list[i].start <= to; {
		lastOfBatch := ks.list[min(i+yieldBatch, len(ks.list))-1]
		nextStart := min(to, lastOfBatch.start) + 1 // the batch has the spans that start before it
		for _, sp := range slices.Clone(ks.list[i:ks.search(nextStart)]) {
			if !sp.removed && sp.end >= from && !yield(spanKeyValue(ks, sp), nil) {
				return false
			}
		}
		i = ks.search(nextStart)
	}
	return true
}

func spanKeyValue[K, V any](ks *keySpans[K, V], sp *span[K, V]) KeyValue[Windowed[K], V] {
	return KeyValue[Windowed[K], V]{newWindowed(ks.key, sp.start, sp.end), sp.value}
}

// all yields the spans of the cached keys first, and then those that are only in the store.
func (s *spanCache[K, V]) all(yield func(KeyValue[Windowed[K], V], error) bool) {
	cached := slices.Clone(s.ring) // all cached keys
	slices.SortFunc(cached, func(a, b *keySpans[K, V]) int { return strings.Compare(a.rawKey, b.rawKey) })
	for _, ks := range cached {
		if err := s.load(ks, s.visibleFrom(), latestEnd, 0 /* readAhead */); err != nil {
			yield(KeyValue[Windowed[K], V]{}, err)
			return
		}
		if !s.yieldSpans(ks, s.visibleFrom(), latestEnd, yield) {
			return
		}
	}
	if len(s.uncachedSegments) == 0 { // the whole store is in the cache
		return
	}
	more := true // false once yield has stopped the iteration
	err := s.store.Each(nil /* low */, nil /* high */, func(key, value []byte, _ moldau.Timestamp) (_ bool, err error) {
		inner := key[:len(key)-s.layout.suffixSize]
		ks := s.index[string(inner)]
		// New keys are appended to s.ring, and none is evicted before the commit. A key with a low
		// index was therefore yielded above.
		if ks != nil && ks.ringIndex < len(cached) {
			return true, nil
		}
		start, end, _ := s.layout.parse(key[len(inner):])
		if end < s.visibleFrom() {
			return true, nil
		}
		decoded, err := s.keys.Decode(inner)
		if err != nil {
			return false, err
		}
		r := KeyValue[Windowed[K], V]{Key: newWindowed(decoded, start, end)}
		present := true
		if ks != nil { // loaded during the iteration, and possibly modified
			var current Opt[V]
			current, _, err = s.get(r.Key, currentValue)
			r.Value = current.value
			present = current.ok
		} else if r.Value, err = s.values.Decode(value); err != nil {
			err = s.store.DecodeError(err)
		}
		if err == nil && present {
			more = yield(r, nil)
		}
		return more, err
	})
	if err != nil && more {
		yield(KeyValue[Windowed[K], V]{}, err)
	}
}
