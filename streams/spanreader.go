package streams

import (
	"slices"
	"strings"

	"github.com/moldau/moldau"
)

func (s *spans[K, V]) get(key Windowed[K], sent bool) (value Opt[V], at moldau.Timestamp, err error) {
	if s.times.timed { // the start says when they end
		key.End = key.Start + s.times.lag
	}
	of, i, found, err := s.find(key.Key, key.Start, key.End)
	if err != nil || key.End < s.seen() {
		return value, 0, err
	}
	var one *span[K, V]
	if found {
		one = of.list[i]
	}
	if sent {
		one = of.known(one, key.Start, key.End)
	}
	if one == nil {
		return value, 0, nil
	}
	if at = key.End; s.times.timed {
		at = one.time
	}
	if sent && !s.final && (!one.told || one.old.ok) {
		return one.old, at, nil
	}
	return Some(one.value), at, nil
}

// known is the span that others know by some times, where now is the one that has them, or nil. Both sides of a join may have moved by the time that one
// tells of it: it has to find what the other one has told.
func (of *spansOf[K, V]) known(now *span[K, V], start, end moldau.Timestamp) *span[K, V] {
	for _, one := range of.moved {
		if one.before.start == start && one.before.end == end {
			return one
		}
		if one == now {
			now = nil
		}
	}
	return now
}

// find is the place of a span among those of its key.
func (s *spans[K, V]) find(key K, start, end moldau.Timestamp) (of *spansOf[K, V], at int, found bool, err error) {
	if of, err = s.of(key); err != nil {
		return nil, 0, false, err
	}
	for at = of.search(start); at < len(of.list) && of.list[at].start == start; at++ {
		if of.list[at].end == end {
			return of, at, end >= s.seen(), nil
		}
	}
	return of, at, false, nil
}

func (s *spans[K, V]) between(key Windowed[K], from, to moldau.Timestamp, yield func(Row[Windowed[K], V], error) bool) {
	of, err := s.of(key.Key)
	if err != nil {
		yield(Row[Windowed[K], V]{}, err)
		return
	}
	list := of.list[:of.search(to+1)]
	if s.times.timed { // they are not sessions
		list = list[min(of.search(from), len(list)):]
	}
	s.each(of, from, list, yield)
}

// each yields those of some spans of a key that end at a time or later. They may be changed meanwhile.
func (s *spans[K, V]) each(of *spansOf[K, V], from moldau.Timestamp, list []*span[K, V], yield func(Row[Windowed[K], V], error) bool) (more bool) {
	from = max(from, s.seen())
	for len(list) > 0 && list[0].end < from {
		list = list[1:]
	}
	for _, one := range slices.Clone(list) {
		if !one.removed && one.end >= from && !yield(rowOf(of, one), nil) {
			return false
		}
	}
	return true
}

func rowOf[K, V any](of *spansOf[K, V], one *span[K, V]) Row[Windowed[K], V] {
	return Row[Windowed[K], V]{Windowed[K]{of.key, one.start, one.end}, one.value}
}

// all yields first the spans of the keys that are in memory, and then what only the store has.
func (s *spans[K, V]) all(yield func(Row[Windowed[K], V], error) bool) {
	here := slices.Clone(s.ring)
	slices.SortFunc(here, func(a, b *spansOf[K, V]) int { return strings.Compare(a.bytes, b.bytes) })
	for _, of := range here {
		if !s.each(of, 0, of.list, yield) {
			return
		}
	}
	if len(s.away) == 0 {
		return
	}
	more := true // is wanted
	err := s.store.Each(nil, nil, func(key, value []byte, _ moldau.Timestamp) (_ bool, err error) {
		inner := key[:len(key)-s.times.size]
		of := s.index[string(inner)]
		if of != nil && of.at < len(here) { // no key leaves before a commit
			return true, nil
		}
		var r Row[Windowed[K], V]
		r.Key.Start, r.Key.End, _ = s.times.parse(key[len(inner):])
		if r.Key.End < s.seen() {
			return true, nil
		}
		if r.Key.Key, err = s.keys.Decode(inner); err != nil {
			return false, err
		}
		there := true
		if of != nil { // it was asked for meanwhile, and may have changed
			var now Opt[V]
			now, _, err = s.get(r.Key, false)
			r.Value, there = now.value, now.ok
		} else if r.Value, err = s.values.Decode(value); err != nil {
			err = s.store.Unreadable(err)
		}
		if err == nil && there {
			more = yield(r, nil)
		}
		return more, err
	})
	if err != nil && more {
		yield(Row[Windowed[K], V]{}, err)
	}
}
