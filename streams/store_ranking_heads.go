package streams

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

const (
	// spareHeadKeys is how many keys a head may have beyond the top. They replace the rows that leave
	// the top soon after they have entered it.
	spareHeadKeys = 64
	// These estimate the memory, in bytes, that a head and a key use in addition to their contents.
	headOverhead    = 160
	headKeyOverhead = 40
)

// rankingHeads caches the first keys of each group in the ranking of a TopN.
//
// A scan has to step over deleted entries: in the cache until the next commit, and on disk until a
// compaction. If every change scanned its group from the start, deleting the rows in the order of
// their ranks would take quadratic time. A scan therefore continues where the group's head ends.
//
// Lookups also have to step over the rows that have expired but are not deleted yet. They have heads
// of their own, which omit most of those rows.
type rankingHeads[V any] struct {
	ranking     *entryCache[string, V]
	n           int                     // the length of a top
	heads       map[string]*rankingHead // by groupPrefix
	lookupHeads map[string]*rankingHead // likewise
	size        int                     // estimated bytes of all heads
}

// rankingHead has all keys of a group that are below end, or all of them if it is complete. It may
// lack those that have expired by minReadTime.
type rankingHead struct {
	keys        []headKey // sorted
	end         string
	isComplete  bool
	minReadTime moldau.Timestamp
	disorder    moldau.Timestamp // how far minReadTime trails the lookups
	expiredKeys int              // how many of the keys the last read has stepped over
}

// headKey is a key of the ranking with the timestamp of its row.
type headKey struct {
	raw  string
	time moldau.Timestamp
}

func (k headKey) size() int                 { return headKeyOverhead + len(k.raw) }
func (k headKey) compare(other headKey) int { return strings.Compare(k.raw, other.raw) }

func newRankingHeads[V any](ranking *entryCache[string, V], n int) *rankingHeads[V] {
	return &rankingHeads[V]{
		ranking:     ranking,
		n:           n,
		heads:       make(map[string]*rankingHead),
		lookupHeads: make(map[string]*rankingHead),
	}
}

// readTop returns the first n rows of a group, whether or not they have expired.
func (h *rankingHeads[V]) readTop(prefix []byte) ([]V, error) {
	return h.read(h.findOrAdd(h.heads, prefix), prefix, moldau.NoTimestamp)
}

// lookUpTop returns the first n rows of a group that have not expired by now, and a later time
// before which none of them expires.
func (h *rankingHeads[V]) lookUpTop(prefix []byte, now moldau.Timestamp) ([]V, moldau.Timestamp, error) {
	defer h.clearIfFull()
	now = max(now, 0) // no row expires earlier
	head := h.findOrAdd(h.lookupHeads, prefix)
	if now < head.minReadTime {
		// The head starts again. Its disorder at least doubles, so that happens only a few times.
		observed := saturate.Add(head.disorder, head.minReadTime-now)
		h.deleteKeys(head, func(headKey) bool { return true })
		*head = rankingHead{end: string(prefix), disorder: saturate.Add(observed, observed)}
	}
	head.minReadTime = max(head.minReadTime, now-head.disorder)
	h.deleteKeys(head, func(key headKey) bool { return h.ranking.timeToLive.hasExpired(key.time, head.minReadTime) })
	top, err := h.read(head, prefix, now)
	if err != nil {
		return nil, 0, err
	}
	firstExpiry := moldau.Timestamp(math.MaxInt64)
	for _, key := range head.keys[:head.expiredKeys+len(top)] {
		if expiry := h.ranking.timeToLive.expiryOf(key.time); expiry > now {
			firstExpiry = min(firstExpiry, expiry)
		}
	}
	return top, firstExpiry, nil
}

// read returns the first n rows that have not expired by now, and extends head if it has too few.
func (h *rankingHeads[V]) read(head *rankingHead, prefix []byte, now moldau.Timestamp) (top []V, err error) {
	head.expiredKeys = 0
	for _, key := range head.keys {
		if h.ranking.timeToLive.hasExpired(key.time, now) {
			head.expiredKeys++
			continue
		}
		entry, err := h.ranking.find(key.raw)
		if err != nil {
			return nil, err
		}
		top = append(top, entry.value)
		if len(top) == h.n {
			return top, nil
		}
	}
	if head.isComplete {
		return top, nil
	}
	return h.extend(head, prefix, now, top)
}

// extend scans from the end of head until top is full, and returns top.
func (h *rankingHeads[V]) extend(head *rankingHead, prefix []byte, now moldau.Timestamp, top []V) ([]V, error) {
	var failed error
	rest := prefixRange(prefix)
	rest.low = []byte(head.end)
	h.ranking.scanAt(head.minReadTime, rest, func(row KeyValue[string, V], ts moldau.Timestamp, err error) bool {
		if err != nil {
			failed = err
			return false
		}
		h.insertKey(head, len(head.keys), headKey{raw: row.Key, time: ts})
		head.end = row.Key + "\x00" // the next key in byte order
		if h.ranking.timeToLive.hasExpired(ts, now) {
			head.expiredKeys++
		} else {
			top = append(top, row.Value)
		}
		return len(top) < h.n
	})
	head.isComplete = failed == nil && len(top) < h.n
	return top, failed
}

func (h *rankingHeads[V]) findOrAdd(heads map[string]*rankingHead, prefix []byte) *rankingHead {
	head := heads[string(prefix)]
	if head == nil {
		head = &rankingHead{end: string(prefix)}
		heads[head.end] = head
		h.addSize(headOverhead + len(prefix))
	}
	return head
}

// recordWrite must be called whenever an entry of the ranking is set or deleted.
func (h *rankingHeads[V]) recordWrite(key headKey, isPresent bool) {
	h.clearIfFull()
	prefix := groupPrefixOf(key.raw)
	h.updateHead(h.heads[prefix], key, isPresent)
	h.updateHead(h.lookupHeads[prefix], key, isPresent)
}

func (h *rankingHeads[V]) updateHead(head *rankingHead, key headKey, isPresent bool) {
	if head == nil {
		return
	}
	at, wasPresent := slices.BinarySearchFunc(head.keys, key, headKey.compare)
	if wasPresent {
		h.deleteKey(head, at)
	}
	isInHead := head.isComplete || key.raw < head.end
	if isPresent && isInHead {
		h.insertKey(head, at, key)
	}
	if len(head.keys)-head.expiredKeys-h.n > spareHeadKeys {
		last := len(head.keys) - 1
		head.end = head.keys[last].raw
		head.isComplete = false
		h.deleteKey(head, last)
	}
}

// clearIfFull limits the heads to a quarter of the store's cache size.
func (h *rankingHeads[V]) clearIfFull() {
	if h.size > h.ranking.store.CacheBytes()/4 {
		clear(h.heads)
		clear(h.lookupHeads)
		h.addSize(-h.size)
	}
}

// addSize also charges the ranking's cache, so that the heads count toward Config.CacheBytes.
func (h *rankingHeads[V]) addSize(bytes int) {
	h.size += bytes
	h.ranking.size += bytes
}

func (h *rankingHeads[V]) insertKey(head *rankingHead, at int, key headKey) {
	h.addSize(key.size())
	head.keys = slices.Insert(head.keys, at, key)
}

func (h *rankingHeads[V]) deleteKeys(head *rankingHead, matches func(headKey) bool) {
	head.keys = slices.DeleteFunc(head.keys, func(key headKey) bool {
		isDeleted := matches(key)
		if isDeleted {
			h.addSize(-key.size())
		}
		return isDeleted
	})
}

func (h *rankingHeads[V]) deleteKey(head *rankingHead, at int) {
	h.addSize(-head.keys[at].size())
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
