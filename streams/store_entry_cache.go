package streams

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unsafe"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// entryCache are those of a key-value store while a task works: values as they are in Go. A value is decoded when its key is first used and
// encoded once for each commit, however often it changes in between. What is not committed is nowhere else, so that dropping rows is all
// that an abort takes. What is committed may leave when there is too much of it, and is read again when it is wanted. (P-2)
type entryCache[K, V any] struct {
	store  *run.Store
	keys   serde.Serde[K]
	values serde.Serde[V]
	emit   func(*cacheEntry[K, V]) // nil where changes are sent on at once

	keySuffix []byte // stand behind each key in the store, where the rows are those of a window
	complete  bool   // the store has no other rows than those that are here

	oldValues map[int32]Opt[V] // what rows were when they were last sent on; nil where nobody asks

	index map[string]int32 // by the key's bytes
	slots []cacheEntry[K, V]
	free  []int32 // of the slots
	dirty []int32 // in the order of their first change
	// sorted are the first so many of dirty in the order of their keys, for ranges
	sorted        []int32
	clockHand     int    // of the clock that goes over the slots and lets go what was not used since it came by
	size          int    // of all rows, about
	entryOverhead int    // part of the size of each
	maxSize       int    // of size, after a commit
	key           []byte // scratch
	value         []byte // scratch
}

// cacheEntry is a key with its value.
type cacheEntry[K, V any] struct {
	rawKey     string // of the key
	key        K
	value      V
	time       moldau.Timestamp
	slot       int32 // among the slots
	size       int32 // that it adds
	present    bool  // a value
	stored     bool  // the store has a row
	dirty      bool
	referenced bool // since the clock came by
}

// openCache are those of the table's store in a task: the same for the operator that fills it and for those that look something up.
func (t Table[K, V]) openCache(task *run.Task) *entryCache[K, V] {
	return openEntryCache(task, t.store, t.keys, t.values, t.out.node.index)
}

// openEntryCache are the rows of a store in a task. order is the place of its node in the plan.
func openEntryCache[K, V any](task *run.Task, s *storeSpec, keys serde.Serde[K], values serde.Serde[V], order int) *entryCache[K, V] {
	return run.Once(task, s, func() *entryCache[K, V] {
		r := newEntryCache(task.Store(s.name), keys, values, s.sendOldValues)
		var err error
		if r.complete, err = r.store.Empty(); err != nil {
			task.Fail("store "+s.name, err)
		}
		task.RegisterCache(order, r.store, &r)
		return &r
	})
}

func newEntryCache[K, V any](store *run.Store, keys serde.Serde[K], values serde.Serde[V], trackOldValues bool) entryCache[K, V] {
	r := entryCache[K, V]{store: store, keys: keys, values: values, index: make(map[string]int32)}
	r.maxSize = store.CacheBytes()
	r.entryOverhead = int(unsafe.Sizeof(cacheEntry[K, V]{})) + indexOverhead
	if trackOldValues {
		r.oldValues = make(map[int32]Opt[V])
	}
	return r
}

// find gives the row of a key, which has no value if there is none. It is valid until the next call.
func (s *entryCache[K, V]) find(key K) (*cacheEntry[K, V], error) {
	var err error
	if s.key, err = s.keys.Append(s.key[:0], key); err != nil {
		return nil, err
	}
	return s.lookup(key)
}

// lookup is find for a key whose bytes are in s.key.
func (s *entryCache[K, V]) lookup(key K) (*cacheEntry[K, V], error) {
	if slot, ok := s.index[string(s.key)]; ok {
		r := &s.slots[slot]
		r.referenced = true
		return r, nil
	}
	return s.load(key)
}

// lookupBytes is find for the bytes of a key.
func (s *entryCache[K, V]) lookupBytes(b []byte) (*cacheEntry[K, V], error) {
	s.key = append(s.key[:0], b...)
	if _, ok := s.index[string(s.key)]; ok {
		var none K
		return s.lookup(none)
	}
	key, err := s.keys.Decode(b)
	if err != nil {
		return nil, err
	}
	return s.load(key)
}

func (s *entryCache[K, V]) load(key K) (*cacheEntry[K, V], error) {
	r := cacheEntry[K, V]{rawKey: string(s.key), key: key}
	if s.complete {
		s.value = s.value[:0]
		return s.add(r), nil
	}
	var err error
	s.key = append(s.key, s.keySuffix...)
	if s.value, r.time, r.present, err = s.store.Get(s.key, s.value[:0]); err != nil {
		return nil, err
	}
	r.stored = r.present
	if r.present {
		if r.value, err = s.values.Decode(s.value); err != nil {
			return nil, s.store.DecodeError(err)
		}
	}
	return s.add(r), nil
}

// enablePrefetch has the rows read at once whose keys the records of a source have, before they come. (P-1)
func (s *entryCache[K, V]) enablePrefetch(task *run.Task, source *node) {
	if source.kind == sourceNode {
		run.Once(task, prefetchKey{source}, func() func([][]byte) error { return s.prefetch })
	}
}

func (s *entryCache[K, V]) prefetch(keys [][]byte) error {
	if s.complete {
		return nil
	}
	keys = slices.DeleteFunc(keys, func(key []byte) bool {
		_, ok := s.index[string(key)]
		return ok || key == nil
	})
	slices.SortFunc(keys, bytes.Compare)
	keys = slices.CompactFunc(keys, bytes.Equal)
	loaded := 0 // keys before it are taken in
	insert := func(n int, value []byte, ts moldau.Timestamp, present bool) {
		r := cacheEntry[K, V]{rawKey: string(keys[n]), time: ts, present: present, stored: present}
		var err error
		if r.key, err = s.keys.Decode(keys[n]); err == nil && present {
			r.value, err = s.values.Decode(value)
		}
		if err == nil { // else it fails when its record comes
			s.value = append(s.value[:0], value...)
			s.add(r)
		}
		loaded = n + 1
	}
	err := s.store.GetMany(keys, func(n int, value []byte, ts moldau.Timestamp) {
		for loaded < n {
			insert(loaded, nil, 0, false)
		}
		insert(n, value, ts, true)
	})
	for err == nil && loaded < len(keys) {
		insert(loaded, nil, 0, false)
	}
	return err
}

// preload reads the rows of the store if they are few, so that no others have to be looked for.
func (s *entryCache[K, V]) preload() error {
	s.complete = true
	return s.store.Each(nil, nil, func(key, value []byte, ts moldau.Timestamp) (_ bool, err error) {
		if s.complete = s.size <= s.maxSize/2; !s.complete {
			return false, nil
		}
		r := cacheEntry[K, V]{rawKey: string(key), time: ts, present: true, stored: true}
		if r.key, err = s.keys.Decode(key); err == nil {
			r.value, err = s.values.Decode(value)
		}
		s.value = append(s.value[:0], value...)
		s.add(r)
		return true, err
	})
}

// add takes in a row whose encoded value is in s.value.
func (s *entryCache[K, V]) add(r cacheEntry[K, V]) *cacheEntry[K, V] {
	if n := len(s.free); n > 0 {
		r.slot, s.free = s.free[n-1], s.free[:n-1]
	} else {
		r.slot = int32(len(s.slots))
		s.slots = append(s.slots, r)
	}
	s.index[r.rawKey] = r.slot
	s.slots[r.slot] = r
	s.updateSize(&s.slots[r.slot])
	if s.size > 2*s.maxSize {
		s.store.RequestCommit() // only a commit lets go of what has changed
	}
	return &s.slots[r.slot]
}

// indexOverhead is what a row takes in the index and for the headers of its pieces, about.
const indexOverhead = 48

// updateSize counts a row whose encoded value is in s.value.
func (s *entryCache[K, V]) updateSize(r *cacheEntry[K, V]) {
	size := int32(s.entryOverhead + 2*len(r.rawKey) + len(s.value))
	s.size += int(size - r.size)
	r.size = size
}

// evictToSize lets go of rows until what is left is within the bound, or in use.
func (s *entryCache[K, V]) evictToSize(maxSize int) {
	s.maxSize = maxSize
	for n := 2 * len(s.slots); s.size > s.maxSize && n > 0; n-- {
		s.clockHand = (s.clockHand + 1) % len(s.slots)
		r := &s.slots[s.clockHand]
		if r.size == 0 || r.dirty || r.referenced {
			r.referenced = false
			continue
		}
		s.evict(r)
	}
}

// evict lets go of a row that is as the store has it.
func (s *entryCache[K, V]) evict(r *cacheEntry[K, V]) {
	s.complete = s.complete && !r.present
	s.freeSlot(r)
}

func (s *entryCache[K, V]) freeSlot(r *cacheEntry[K, V]) {
	delete(s.index, r.rawKey)
	delete(s.oldValues, r.slot)
	s.size -= int(r.size)
	s.free = append(s.free, r.slot)
	*r = cacheEntry[K, V]{}
}

// replace sets the value of a key and tells what there was. The value is that of another table, whose functions may change it in place.
func (s *entryCache[K, V]) replace(key K, value Opt[V], ts moldau.Timestamp) (previous Opt[V], err error) {
	r, err := s.find(key)
	if err != nil {
		return previous, err
	}
	previous = Opt[V]{r.value, r.present}
	if value.ok {
		value = deepCopy(s.values, value.value)
	}
	s.markDirty(r)
	r.value, r.present, r.time = value.value, value.ok, ts
	return previous, nil
}

// markDirty is told of a row before it is changed.
func (s *entryCache[K, V]) markDirty(r *cacheEntry[K, V]) {
	s.saveOldValue(r)
	if !r.dirty {
		r.dirty = true
		s.dirty = append(s.dirty, r.slot)
	}
}

// saveOldValue keeps what a row was, for the change that is sent on. It is a copy, and comes before functions: these may change a value in place. Where
// one panics, the row does not count as changed.
func (s *entryCache[K, V]) saveOldValue(r *cacheEntry[K, V]) {
	if s.oldValues == nil {
		return
	}
	if _, ok := s.oldValues[r.slot]; ok {
		return
	}
	if s.oldValues[r.slot] = None[V](); r.present {
		s.oldValues[r.slot] = deepCopy(s.values, r.value)
	}
}

// isScalar reports whether values of a type share nothing with their copies.
func isScalar[V any]() bool {
	kind := reflect.TypeFor[V]().Kind()
	return kind <= reflect.Complex128 || kind == reflect.String
}

// deepCopy is a value that stays as it is when v is changed.
func deepCopy[V any](values serde.Serde[V], v V) Opt[V] {
	if isScalar[V]() {
		return Some(v)
	}
	b, err := values.Append(nil, v)
	if err == nil {
		var old V
		if old, err = values.Decode(b); err == nil {
			return Some(old)
		}
	}
	return Some(v) // whoever saves it will tell the error
}

// emittedValue is the value of a row as others know it: a commit has tables send on their changes one after another, and who counts a pair of two as
// what it was has to have been told of that. (KAFKA-4609)
func (s *entryCache[K, V]) emittedValue(r *cacheEntry[K, V]) Opt[V] {
	if old, ok := s.oldValues[r.slot]; ok {
		return old
	}
	return Opt[V]{r.value, r.present}
}

// popOldValue is what a row was when it was last sent on, where somebody asks for that.
func (s *entryCache[K, V]) popOldValue(r *cacheEntry[K, V]) Opt[V] {
	if s.oldValues == nil {
		return None[V]()
	}
	old := s.oldValues[r.slot]
	delete(s.oldValues, r.slot)
	return old
}

func (s *entryCache[K, V]) Emit() {
	if s.emit == nil {
		return
	}
	for _, slot := range s.dirty {
		s.emit(&s.slots[slot])
	}
}

func (s *entryCache[K, V]) Save() error {
	slices.SortFunc(s.dirty, func(a, b int32) int { return strings.Compare(s.slots[a].rawKey, s.slots[b].rawKey) })
	for _, slot := range s.dirty {
		r := &s.slots[slot]
		s.key = append(append(s.key[:0], r.rawKey...), s.keySuffix...)
		if !r.present {
			if r.stored {
				s.store.Delete(s.key, r.time)
			}
			s.value = s.value[:0]
			s.updateSize(r)
			continue
		}
		var err error
		if s.value, err = s.values.Append(s.value[:0], r.value); err != nil {
			return serializeError(r.rawKey, err)
		}
		s.store.Set(s.key, s.value, r.time)
		s.updateSize(r)
	}
	return nil
}

// serializeError is the error for a row with a value that its serde does not write.
func serializeError(key string, err error) error {
	return fmt.Errorf("the value of key %.100q cannot be written: %w", key, err)
}

func (s *entryCache[K, V]) Committed() {
	s.markClean()
	s.evictToSize(s.store.CacheBytes())
}

func (s *entryCache[K, V]) markClean() {
	for _, slot := range s.dirty {
		r := &s.slots[slot]
		if r.dirty, r.stored = false, r.present; !r.present {
			s.freeSlot(r)
		}
	}
	s.dirty, s.sorted = s.dirty[:0], s.sorted[:0]
}
