package streams

import (
	"container/heap"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
)

// expiryIndex tells which row of a store is due next. It has their dues, each a time and what names the row, in the order of their bytes. The store
// keeps them all, and of a long list only the beginning is in memory.
//
// A due may be there twice, or be left behind by a row that has changed since: whoever takes it looks whether the row is still due.
type expiryIndex struct {
	store        *run.Store
	keys         expiryHeap
	size         int    // of dues, in bytes
	unloadedFrom string // the store has dues from here on that are not in memory
	hasUnloaded  bool   // unless there are none
	popped       int    // since those that are over were last removed from the store
	lastPopped   string // the last of them
}

// expiryKeyOverhead is what a due takes beside its bytes.
const expiryKeyOverhead = 16

// expiryPurgeThreshold is how many dues are taken before the store is told. Those that are over do no harm, and each removal has a price.
const expiryPurgeThreshold = 100

// openExpiryIndex is that of a store whose dues before one are over.
func openExpiryIndex(store *run.Store, from string) expiryIndex {
	return expiryIndex{store: store, unloadedFrom: from, hasUnloaded: true}
}

// expiryPrefix sorts before the dues of a time.
func expiryPrefix(ts moldau.Timestamp) string {
	return string(binary.BigEndian.AppendUint64(nil, uint64(max(0, ts))))
}

// expiryTime is the time that a due begins with.
func expiryTime(expiryKey string) moldau.Timestamp {
	return moldau.Timestamp(binary.BigEndian.Uint64([]byte(expiryKey[:8])))
}

// add notes a due. The store has it with the row.
func (a *expiryIndex) add(key string) {
	heap.Push(&a.keys, key)
	a.size += expiryKeyOverhead + len(key)
}

// peek is the first due.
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

// popBefore takes the first due before a limit.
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

// loadMore gets more dues from the store.
func (a *expiryIndex) loadMore() error {
	budget := a.maxBytes() / 2
	a.hasUnloaded = false
	var parseErr error
	err := a.store.ScanExpiryIndex([]byte(a.unloadedFrom), func(key []byte) bool {
		if len(key) < 8 {
			parseErr = errors.New("a row cannot be read that waits for its time")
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

// maxBytes is what dues may take: a part of what the rows may.
func (a *expiryIndex) maxBytes() int { return a.store.CacheBytes() / 4 }

// Save removes from the store what is over.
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

// Committed lets go of the end of a list that has become long, once the store has it.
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

// expiryHeap implements heap.Interface.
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
