package streams

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/serde"
)

// KeyValue is a key of a store with its value.
type KeyValue[K, V any] struct {
	Key   K
	Value V
}

// All are the rows of the store in the task, in the order of their keys' bytes. A row that is changed meanwhile is seen as it is when its turn
// comes, and one that is new may be left out. They end with the first error.
//
//	for row, err := range counts.All() {
//		if err != nil {
//			return err
//		}
//		…
//	}
func (s *KeyValueHandle[K, V]) All() iter.Seq2[KeyValue[K, V], error] {
	return func(yield func(KeyValue[K, V], error) bool) { s.cache.scan("", "", yield) }
}

// Range are the rows whose keys are from low on and before high, as All gives them. It takes keys whose bytes sort as they do: those of
// serde.SortedInt64, say, and not of serde.Int64. (D-5)
func (s *KeyValueHandle[K, V]) Range(low, high K) iter.Seq2[KeyValue[K, V], error] {
	return func(yield func(KeyValue[K, V], error) bool) { s.cache.scanRange(low, high, yield) }
}

func (s *entryCache[K, V]) scanRange(low, high K, yield func(KeyValue[K, V], error) bool) {
	from, to, err := s.encodeBounds(low, high)
	switch {
	case err != nil:
		yield(KeyValue[K, V]{}, err)
	case from < to:
		s.scan(from, to, yield)
	}
}

func (s *entryCache[K, V]) encodeBounds(low, high K) (from, to string, err error) {
	keys := s.keys
	if !serde.KeepsOrder(keys) {
		return "", "", fmt.Errorf("a store has no ranges of %T: the bytes of its serde %T do not sort as the keys do; for numbers there is serde.SortedInt64", low, keys)
	}
	a, err := keys.Append(nil, low)
	if err != nil {
		return "", "", err
	}
	b, err := keys.Append(nil, high)
	return string(a), string(b), err
}

// scan yields the rows from low on and before high, or to the last where that is "": those of the store, and between them those that have
// changed since the last commit.
func (s *entryCache[K, V]) scan(low, high string, yield func(KeyValue[K, V], error) bool) {
	changed := s.dirtyInRange(low, high)
	more := true // is wanted
	yieldSlot := func(slot int32) {
		r := &s.slots[slot]
		if r.referenced = true; r.present {
			more = yield(KeyValue[K, V]{r.key, r.value}, nil)
		}
	}
	var end []byte
	if high != "" {
		end = []byte(high)
	}
	err := s.store.Each([]byte(low), end, func(key, value []byte, _ moldau.Timestamp) (_ bool, err error) {
		for more && len(changed) > 0 && s.slots[changed[0]].rawKey < string(key) {
			yieldSlot(changed[0])
			changed = changed[1:]
		}
		if !more {
			return false, nil
		}
		if slot, ok := s.index[string(key)]; ok {
			if len(changed) > 0 && changed[0] == slot {
				changed = changed[1:]
			}
			yieldSlot(slot)
			return more, nil
		}
		var r KeyValue[K, V]
		if r.Key, err = s.keys.Decode(key); err == nil {
			r.Value, err = s.values.Decode(value)
		}
		if err == nil {
			more = yield(r, nil)
		}
		return more, err
	})
	for ; more && err == nil && len(changed) > 0; changed = changed[1:] {
		yieldSlot(changed[0])
	}
	if err != nil && more {
		yield(KeyValue[K, V]{}, err)
	}
}

// dirtyInRange are the rows that have changed since the last commit, in the order of their keys, as a copy. Who asks for each record pays
// for what has changed since it asked last.
func (s *entryCache[K, V]) dirtyInRange(low, high string) []int32 {
	find := func(key string) int {
		n, _ := slices.BinarySearchFunc(s.sorted, key, func(at int32, key string) int { return strings.Compare(s.slots[at].rawKey, key) })
		return n
	}
	for _, slot := range s.dirty[len(s.sorted):] {
		s.sorted = slices.Insert(s.sorted, find(s.slots[slot].rawKey), slot)
	}
	from, to := find(low), len(s.sorted)
	if high != "" {
		to = find(high)
	}
	return slices.Clone(s.sorted[from:to])
}
