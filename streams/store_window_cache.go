package streams

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// windowCache is a task's write-back cache over a store of fixed-size windows. Each open window has
// its own entryCache, so a closed window is dropped as a whole, and a new window needs no store
// lookups (P-9).
type windowCache[K, V any] struct {
	Windows
	task          *taskrunner.Task
	store         *taskrunner.Store
	keys          serde.Serde[K]
	values        serde.Serde[V]
	retention     moldau.Timestamp  // how long the store keeps closed windows
	sendOldValues bool              // a downstream operator needs old values
	closeTime     *taskrunner.Clock // windows that end at or before it are closed

	open          []*window[K, V]                        // ordered by start
	numClosed     int                                    // leading windows of open that are closed and await the commit
	deletedBefore moldau.Timestamp                       // windows that start earlier are deleted from the store
	emit          func(*window[K, V], *cacheEntry[K, V]) // nil unless updates are emitted at commit
	key           []byte                                 // scratch
	readKey       []byte                                 // scratch for readers
	value         []byte                                 // scratch
}

// window holds the cached entries of one window.
type window[K, V any] struct {
	start moldau.Timestamp
	entryCache[K, V]
}

// windowSuffixSize is the size of the suffix that follows a key in a window store: the window start
// and a sequence number. The sequence number distinguishes duplicates and is 0 in aggregations
// (section 1.9).
const windowSuffixSize = 8 + 4

func appendWindowSuffix(dst []byte, start moldau.Timestamp) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(dst, uint64(start)), 0)
}

// loadOpenWindows creates a window for each open window that has entries in the store.
func (s *windowCache[K, V]) loadOpenWindows() error {
	from := max(0, s.closeTime.Now()-s.size+1)
	for {
		found := false
		err := s.store.Each(appendWindowSuffix(nil, from), nil, func(key, _ []byte, _ moldau.Timestamp) (bool, error) {
			from = moldau.Timestamp(binary.BigEndian.Uint64(key[len(key)-windowSuffixSize:]))
			found = true
			return false, nil
		})
		if err != nil || !found {
			return err
		}
		s.windowAt(from).complete = false
		from++
	}
}

// windowAt returns the window that begins at start, creating it if necessary.
func (s *windowCache[K, V]) windowAt(start moldau.Timestamp) *window[K, V] {
	if n := len(s.open); n > 0 && s.open[n-1].start == start {
		return s.open[n-1]
	}
	i, found := s.search(start)
	if found {
		return s.open[i]
	}
	w := &window[K, V]{start: start, entryCache: newEntryCache(s.store, s.keys, s.values, s.sendOldValues)}
	w.keySuffix, w.complete = appendWindowSuffix(nil, start), true
	if s.emit != nil {
		w.emit = func(r *cacheEntry[K, V]) { s.emit(w, r) }
	}
	s.open = slices.Insert(s.open, i, w)
	return w
}

// search returns the position of start in s.open and whether that window exists.
func (s *windowCache[K, V]) search(start moldau.Timestamp) (int, bool) {
	return slices.BinarySearchFunc(s.open, start, func(w *window[K, V], start moldau.Timestamp) int { return cmp.Compare(w.start, start) })
}

// findEntry returns the window that begins at start and its entry for key. s.key must hold the
// serialized key.
func (s *windowCache[K, V]) findEntry(start moldau.Timestamp, key K) (*window[K, V], *cacheEntry[K, V], error) {
	w := s.windowAt(start)
	w.key = append(w.key[:0], s.key...)
	r, err := w.lookup(key)
	return w, r, err
}

// closeWindows marks the windows that have closed, oldest first, and calls f, if not nil, once for
// each.
func (s *windowCache[K, V]) closeWindows(f func(*window[K, V]) error) error {
	for s.numClosed < len(s.open) && s.open[s.numClosed].start+s.size <= s.closeTime.Now() {
		w := s.open[s.numClosed]
		s.numClosed++
		if f != nil {
			if err := f(w); err != nil {
				return err
			}
		}
	}
	return nil
}

// forEachEntry calls f for the window's entries in serialized key order. Entries that are only in
// the store are not added to the cache.
func (w *window[K, V]) forEachEntry(f func(*cacheEntry[K, V]) (more bool)) error {
	cached := make([]*cacheEntry[K, V], 0, len(w.index))
	for _, slot := range w.index {
		cached = append(cached, &w.slots[slot])
	}
	slices.SortFunc(cached, func(a, b *cacheEntry[K, V]) int { return strings.Compare(a.rawKey, b.rawKey) })
	more := true
	if !w.complete {
		err := w.store.Each(w.keySuffix, appendWindowSuffix(nil, w.start+1), func(key, value []byte, at moldau.Timestamp) (_ bool, err error) {
			inner := string(key[:len(key)-windowSuffixSize])
			for more && len(cached) > 0 && cached[0].rawKey < inner {
				more = f(cached[0])
				cached = cached[1:]
			}
			if !more || len(cached) > 0 && cached[0].rawKey == inner {
				return more, nil // the cached entry may be newer
			}
			r := cacheEntry[K, V]{rawKey: inner, time: at, present: true}
			if r.key, err = w.keys.Decode([]byte(inner)); err == nil {
				r.value, err = w.values.Decode(value)
			}
			if err == nil {
				more = f(&r)
			}
			return more, err
		})
		if err != nil {
			return err
		}
	}
	for ; more && len(cached) > 0; cached = cached[1:] {
		more = f(cached[0])
	}
	return nil
}

func (s *windowCache[K, V]) Emit() {
	for _, w := range s.open {
		w.Emit()
	}
}

func (s *windowCache[K, V]) Save() error {
	for _, w := range s.open {
		if err := w.Save(); err != nil {
			return err
		}
	}
	if err := s.closeWindows(nil); err != nil {
		return err
	}
	if until := s.oldestRetained(); until > s.deletedBefore && (s.numClosed > 0 || s.deletedBefore == 0) {
		s.store.Expire(appendWindowSuffix(nil, s.deletedBefore), appendWindowSuffix(nil, until))
		s.deletedBefore = until
	}
	return nil
}

func (s *windowCache[K, V]) Committed() {
	s.open = slices.Delete(s.open, 0, s.numClosed)
	s.numClosed = 0
	for _, w := range s.open {
		w.markClean()
		w.evictToSize(s.store.CacheBytes() / len(s.open))
	}
}
