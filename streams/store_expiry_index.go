package streams

import (
	"container/heap"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// expiryIndex yields the entries of a state store in the order in which they expire. An expiry key
// is an 8-byte big-endian timestamp followed by bytes that identify the entry, so byte order is
// time order. The store holds all expiry keys; only the earliest ones are kept in memory.
//
// An expiry key may be duplicated, or stale because its entry has changed since. Callers must check
// that the entry has really expired.
type expiryIndex struct {
	store        *taskrunner.Store
	keys         expiryHeap
	size         int    // bytes used by keys
	unloadedFrom string // first expiry key that may be in the store only
	hasUnloaded  bool   // whether unloadedFrom is valid
	popped       int    // keys popped since the last purge of the store
	lastPopped   string // highest key popped
}

// expiryKeyOverhead is the memory, in bytes, that an expiry key uses in addition to its contents.
const expiryKeyOverhead = 16

// expiryPurgeThreshold is the number of keys popped before they are deleted from the store. Stale
// keys are harmless and each deletion is costly, so deletions are batched.
const expiryPurgeThreshold = 100

// openExpiryIndex returns the expiry index of store, ignoring expiry keys below from.
func openExpiryIndex(store *taskrunner.Store, from string) expiryIndex {
	return expiryIndex{store: store, unloadedFrom: from, hasUnloaded: true}
}

// expiryPrefix returns the prefix of all expiry keys with timestamp ts. It sorts before each of
// them.
func expiryPrefix(ts moldau.Timestamp) string {
	return string(binary.BigEndian.AppendUint64(nil, uint64(max(0, ts))))
}

// expiryTime returns the timestamp of an expiry key.
func expiryTime(expiryKey string) moldau.Timestamp {
	return moldau.Timestamp(binary.BigEndian.Uint64([]byte(expiryKey[:8])))
}

// add inserts an expiry key in memory. The store derives its own copy when the entry is written.
func (a *expiryIndex) add(key string) {
	heap.Push(&a.keys, key)
	a.size += expiryKeyOverhead + len(key)
}

// peek returns the earliest expiry key without removing it.
func (a *expiryIndex) peek() (key string, ok bool, err error) {
	for a.hasUnloaded && (len(a.keys) == 0 || a.keys[0] >= a.unloadedFrom) {
		if err := a.loadMore(); err != nil {
			return "", false, err
		}
	}
	if len(a.keys) == 0 {
		return "", false, nil
	}
	return a.keys[0], true, nil
}

// popBefore removes and returns the earliest expiry key if it is below limit.
func (a *expiryIndex) popBefore(limit string) (key string, ok bool, err error) {
	if a.hasUnloaded && a.unloadedFrom >= limit && len(a.keys) == 0 {
		return "", false, nil
	}
	if key, ok, err = a.peek(); !ok || key >= limit {
		return "", false, err
	}
	key = heap.Pop(&a.keys).(string)
	a.size -= expiryKeyOverhead + len(key)
	a.popped, a.lastPopped = a.popped+1, max(a.lastPopped, key)
	return key, true, nil
}

// loadMore reads further expiry keys from the store, up to half of the memory limit.
func (a *expiryIndex) loadMore() error {
	budget := a.maxBytes() / 2
	a.hasUnloaded = false
	var parseErr error
	err := a.store.ScanExpiryIndex([]byte(a.unloadedFrom), func(key []byte) bool {
		if len(key) < 8 {
			parseErr = errors.New("corrupt expiry index key: shorter than its 8-byte timestamp")
			return false
		}
		if budget < 0 {
			a.unloadedFrom, a.hasUnloaded = string(key), true
			return false
		}
		budget -= expiryKeyOverhead + len(key)
		a.add(string(key))
		return true
	})
	return errors.Join(err, parseErr)
}

// maxBytes returns the memory limit of the index, a quarter of the store's cache size.
func (a *expiryIndex) maxBytes() int { return a.store.CacheBytes() / 4 }

// Save deletes popped keys from the store once enough have accumulated.
func (a *expiryIndex) Save() {
	if a.popped < expiryPurgeThreshold {
		return
	}
	until := a.lastPopped + "\x00"
	if len(a.keys) > 0 {
		until = min(until, a.keys[0])
	}
	if a.hasUnloaded {
		until = min(until, a.unloadedFrom)
	}
	a.store.TrimExpiryIndex([]byte(until))
	a.popped = 0
}

// Committed evicts the latest keys if the index exceeds its memory limit. After a commit they can
// be reloaded from the store.
func (a *expiryIndex) Committed() {
	if a.size <= a.maxBytes() {
		return
	}
	slices.Sort(a.keys)
	a.size = 0
	for i, key := range a.keys {
		if a.hasUnloaded && key >= a.unloadedFrom || a.size > a.maxBytes()/2 {
			if !a.hasUnloaded || key < a.unloadedFrom {
				a.unloadedFrom, a.hasUnloaded = key, true
			}
			clear(a.keys[i:])
			a.keys = a.keys[:i]
			return
		}
		a.size += expiryKeyOverhead + len(key)
	}
}

// expiryHeap is a min-heap of expiry keys. It implements heap.Interface.
type expiryHeap []string

func (h expiryHeap) Len() int           { return len(h) }
func (h expiryHeap) Less(i, j int) bool { return h[i] < h[j] }
func (h expiryHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }

func (h *expiryHeap) Push(x any) { *h = append(*h, x.(string)) }
func (h *expiryHeap) Pop() any {
	all := *h
	last := all[len(all)-1]
	all[len(all)-1] = ""
	*h = all[:len(all)-1]
	return last
}
