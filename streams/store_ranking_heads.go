package streams

import (
	"encoding/binary"
	"slices"
)

const (
	// spareHeadKeys is how many keys a head may have beyond the top. They replace the rows that leave
	// the top soon after they have entered it.
	spareHeadKeys = 64
	// These estimate the memory, in bytes, that a head and a key use in addition to their contents.
	headOverhead    = 128
	headKeyOverhead = 32
)

// rankingHeads caches the first keys of each group in the ranking of a TopN.
//
// A scan has to step over deleted entries: in the cache until the next commit, and on disk until a
// compaction. If every change scanned its group from the start, deleting the rows in the order of
// their ranks would take quadratic time. A scan therefore continues where the group's head ends.
type rankingHeads[V any] struct {
	ranking *entryCache[string, V]
	n       int                     // the length of a top
	heads   map[string]*rankingHead // by groupPrefix
	size    int                     // estimated bytes of all heads
}

// rankingHead has all keys of a group that are below end, or all of them if it is complete.
type rankingHead struct {
	keys       []string // sorted
	end        string
	isComplete bool
}

func newRankingHeads[V any](ranking *entryCache[string, V], n int) *rankingHeads[V] {
	return &rankingHeads[V]{ranking: ranking, n: n, heads: make(map[string]*rankingHead)}
}

// readTop returns the first n rows of a group. The task's read time must not hide any row.
func (h *rankingHeads[V]) readTop(prefix []byte) (top []V, failed error) {
	head := h.findOrAdd(prefix)
	for _, key := range head.keys[:min(h.n, len(head.keys))] {
		entry, err := h.ranking.find(key)
		if err != nil {
			return nil, err
		}
		top = append(top, entry.value)
	}
	if len(top) == h.n || head.isComplete {
		return top, nil
	}
	rest := prefixRange(prefix)
	rest.low = []byte(head.end)
	h.ranking.scan(rest, func(row KeyValue[string, V], err error) bool {
		if err != nil {
			failed = err
			return false
		}
		h.insertKey(head, len(head.keys), row.Key)
		head.end = row.Key + "\x00" // the next key in byte order
		top = append(top, row.Value)
		return len(top) < h.n
	})
	head.isComplete = failed == nil && len(top) < h.n
	return top, failed
}

func (h *rankingHeads[V]) findOrAdd(prefix []byte) *rankingHead {
	head := h.heads[string(prefix)]
	if head == nil {
		head = &rankingHead{end: string(prefix)}
		h.heads[head.end] = head
		h.size += headOverhead + len(prefix)
	}
	return head
}

// recordWrite must be called whenever an entry of the ranking is set or deleted.
func (h *rankingHeads[V]) recordWrite(key string, isPresent bool) {
	h.clearIfFull()
	head := h.heads[groupPrefixOf(key)]
	if head == nil {
		return
	}
	at, wasPresent := slices.BinarySearch(head.keys, key)
	isInHead := head.isComplete || key < head.end
	switch {
	case !isInHead || isPresent == wasPresent:
	case isPresent:
		h.insertKey(head, at, key)
	default:
		h.deleteKey(head, at)
	}
	if len(head.keys)-h.n > spareHeadKeys {
		last := len(head.keys) - 1
		head.end = head.keys[last]
		head.isComplete = false
		h.deleteKey(head, last)
	}
}

// clearIfFull limits the heads to a quarter of the store's cache size.
func (h *rankingHeads[V]) clearIfFull() {
	if h.size > h.ranking.store.CacheBytes()/4 {
		clear(h.heads)
		h.size = 0
	}
}

func (h *rankingHeads[V]) insertKey(head *rankingHead, at int, key string) {
	h.size += headKeyOverhead + len(key)
	head.keys = slices.Insert(head.keys, at, key)
}

func (h *rankingHeads[V]) deleteKey(head *rankingHead, at int) {
	h.size -= headKeyOverhead + len(head.keys[at])
	head.keys = slices.Delete(head.keys, at, at+1)
	if len(head.keys) == 0 {
		head.keys = nil // the head of an expired window stays until the next clearIfFull
	}
}

// groupPrefixOf returns the groupPrefix that a key of the ranking starts with.
func groupPrefixOf(key string) string {
	groupBytes, lengthBytes := binary.Uvarint([]byte(key))
	return key[:lengthBytes+int(groupBytes)]
}
