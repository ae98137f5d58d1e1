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
// its own entryCache (decoded entries in slots, with an index by serialized key), so a closed
// window is dropped as a whole, and a new window needs no store lookups (ST-P9).
type windowCache[K, V any] struct {
	Windows
	task          *taskrunner.Task
	store         *taskrunner.Store
	keys          serde.Serde[K]
	values        serde.Serde[V]
	retention     moldau.Timestamp  // how long the store keeps closed windows
	sendOldValues bool              // a downstream operator needs old values
	closeTime     *taskrunner.Clock // event time minus grace; windows that end by then are closed
	replacedTime  *moldau.Timestamp // see taskReplacedTime

	open          []*window[K, V]                        // ordered by start
	used          []*window[K, V]                        // the windows of open that were used since the last commit
	memBytes      int                                    // estimated bytes of the entries of all windows
	clockHand     int                                    // next position of eviction in open
	numClosed     int                                    // leading windows of open that are closed and await the commit
	deletedBefore moldau.Timestamp                       // windows that start earlier are deleted from the store
	emit          func(*window[K, V], *cacheEntry[K, V]) // nil unless updates are emitted at commit
	key           []byte                                 // scratch
	readKey       []byte                                 // scratch for readers
	value         []byte                                 // scratch
}

// window holds the cached entries of one window.
type window[K, V any] struct {
	start, end moldau.Timestamp
	used       bool // the window is in windowCache.used
	counted    int  // the size that windowCache.memBytes includes for it
	entryCache[K, V]
}

// windowSuffixSize is the size of the suffix that follows a key in a window store: the window start
// and a sequence number. The sequence number distinguishes duplicates and is 0 in aggregations
// (section 1.9 of docs/internals/streams-contract.md).
const windowSuffixSize = 8 + 4

func appendWindowSuffix(dst []byte, start moldau.Timestamp) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(dst, uint64(start)), 0)
}

// loadOpenWindows creates a window for each open window that has entries in the store.
func (c *windowCache[K, V]) loadOpenWindows() error {
	from := c.firstStartContaining(c.closeTime.Now())
	for {
		found := false
		// The store is ordered by window start, and the bounds of a scan are encoded starts.
		low := appendWindowSuffix(nil, from)
		err := c.store.Each(low, nil /* high */, func(key, _ []byte, _ moldau.Timestamp) (bool, error) {
			from = moldau.Timestamp(binary.BigEndian.Uint64(key[len(key)-windowSuffixSize:]))
			found = true
			return false, nil
		})
		if err != nil {
			return err
		}
		if !found {
			return nil
		}
		c.windowAt(from).complete = false // the store has entries that are not cached
		from++
	}
}

// windowEntryTime returns the event time of a store entry, which is the highest timestamp of its
// records. The highest one restores the operator's event time if the offset metadata, in which that
// is committed, has expired or was erased.
func windowEntryTime(_ /* key */, _ /* value */ []byte, ts moldau.Timestamp) moldau.Timestamp {
	return ts
}

// windowAt returns the window that begins at start, creating it if necessary.
func (c *windowCache[K, V]) windowAt(start moldau.Timestamp) *window[K, V] {
	if n := len(c.open); n > 0 && c.open[n-1].start == start {
		return c.open[n-1]
	}
	i, found := c.search(start)
	if found {
		return c.open[i]
	}
	w := &window[K, V]{
		start:      start,
		end:        c.endOf(start),
		entryCache: newEntryCache(c.store, c.keys, c.values, c.sendOldValues),
	}
	w.replacedTime = c.replacedTime
	w.keySuffix = appendWindowSuffix(nil, start)
	w.complete = true // the store has no entries of a new window
	if c.emit != nil {
		w.emit = func(entry *cacheEntry[K, V]) { c.emit(w, entry) }
	}
	c.open = slices.Insert(c.open, i, w)
	return w
}

// search returns the position of start in c.open and whether that window exists.
func (c *windowCache[K, V]) search(start moldau.Timestamp) (int, bool) {
	return slices.BinarySearchFunc(c.open, start, func(w *window[K, V], start moldau.Timestamp) int {
		return cmp.Compare(w.start, start)
	})
}

// findEntry returns the window that begins at start and its entry for key. c.key must hold the
// serialized key.
func (c *windowCache[K, V]) findEntry(start moldau.Timestamp, key K) (*window[K, V], *cacheEntry[K, V], error) {
	w := c.windowAt(start)
	entry, err := c.lookupIn(w, c.key, key)
	return w, entry, err
}

// lookupIn returns the entry of w for key, whose serialized form is rawKey.
func (c *windowCache[K, V]) lookupIn(w *window[K, V], rawKey []byte, key K) (*cacheEntry[K, V], error) {
	if !w.used {
		w.used = true
		c.used = append(c.used, w)
	}
	w.key = append(w.key[:0], rawKey...)
	entry, err := w.lookup(key)
	if w.size != w.counted {
		c.recount(w)
		if c.memBytes > overshootFactor*c.store.CacheBytes() {
			c.store.RequestCommit() // dirty entries can be evicted only after a commit
		}
	}
	return entry, err
}

// recount updates memBytes after the size of w has changed.
func (c *windowCache[K, V]) recount(w *window[K, V]) {
	c.memBytes += w.size - w.counted
	w.counted = w.size
}

// closeWindows marks the windows that have closed, oldest first, and calls f, if not nil, once for
// each.
func (c *windowCache[K, V]) closeWindows(f func(*window[K, V]) error) error {
	for c.numClosed < len(c.open) && c.open[c.numClosed].end <= c.closeTime.Now() {
		w := c.open[c.numClosed]
		c.numClosed++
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
	cached := make([]*cacheEntry[K, V], 0, w.index.Len())
	cached = slices.AppendSeq(cached, w.cachedEntries)
	slices.SortFunc(cached, func(a, b *cacheEntry[K, V]) int { return strings.Compare(a.rawKey, b.rawKey) })
	more := true
	if !w.complete {
		err := w.store.Each(w.keySuffix, appendWindowSuffix(nil, w.start+1),
			func(key, value []byte, at moldau.Timestamp) (_ bool, err error) {
				inner := string(key[:len(key)-windowSuffixSize])
				for more && len(cached) > 0 && cached[0].rawKey < inner {
					more = f(cached[0])
					cached = cached[1:]
				}
				if !more || (len(cached) > 0 && cached[0].rawKey == inner) {
					return more, nil // the cached entry may be newer
				}
				entry := cacheEntry[K, V]{rawKey: inner, time: at, present: true}
				if entry.key, err = w.keys.Decode([]byte(inner)); err == nil {
					entry.value, err = w.values.Decode(value)
				}
				if err == nil {
					more = f(&entry)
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

// sortedUsed returns the windows that were used since the last commit, ordered by start. A commit
// visits only these, because a long grace period can keep very many windows open.
func (c *windowCache[K, V]) sortedUsed() []*window[K, V] {
	slices.SortFunc(c.used, func(a, b *window[K, V]) int { return cmp.Compare(a.start, b.start) })
	return c.used
}

// Emit, Save and Committed are the steps of a commit: forward the modified entries, write them and
// delete the expired windows, and then drop the closed windows from the cache.
func (c *windowCache[K, V]) Emit() {
	for _, w := range c.sortedUsed() {
		w.Emit()
	}
}

func (c *windowCache[K, V]) Save() error {
	for _, w := range c.sortedUsed() {
		if err := w.Save(); err != nil {
			return err
		}
	}
	if err := c.closeWindows(nil /* f */); err != nil {
		return err
	}
	until := c.oldestRetained()
	isFirstDeletion := c.deletedBefore == 0
	// A range deletion is written only when a window has closed, and once after the task has
	// opened, for the windows that an earlier run has left.
	if until > c.deletedBefore && (c.numClosed > 0 || isFirstDeletion) {
		c.store.Expire(appendWindowSuffix(nil, c.deletedBefore), appendWindowSuffix(nil, until))
		c.deletedBefore = until
	}
	return nil
}

func (c *windowCache[K, V]) Committed() {
	for _, w := range c.used {
		w.markClean()
		w.used = false
		c.recount(w)
	}
	for _, w := range c.open[:c.numClosed] {
		c.memBytes -= w.counted
	}
	clear(c.used)
	clear(c.open[:c.numClosed])
	c.used = c.used[:0]
	c.open = c.open[c.numClosed:]
	c.numClosed = 0
	c.evict()
}

// CachedBytes implements taskrunner.StoreCache.
func (c *windowCache[K, V]) CachedBytes() int { return c.memBytes }

// evict shrinks the windows in turn, each by at most half, until all fit in the cache.
func (c *windowCache[K, V]) evict() {
	for limit := c.store.CacheBytes(); c.memBytes > limit; {
		c.clockHand = (c.clockHand + 1) % len(c.open)
		w := c.open[c.clockHand]
		w.evictToSize(max(w.size/2, w.size-(c.memBytes-limit)))
		w.maxSize = limit // evictToSize has lowered it only for this eviction
		c.recount(w)
	}
}
