// Package slotindex is a hash index for the entries of a slice, which have their keys themselves.
//
// A lookup in a large store cache spends its time on CPU cache misses. A map from key to slot adds two or three
// to that of the entry. This index has eight bytes per bucket and no pointers, and adds at most one.
// It uses linear probing, and deletion without tombstones (Knuth, TAOCP vol. 3, section 6.4, algorithm R).
package slotindex

import "hash/maphash"

// Index finds the slots whose keys have a given hash. It is not safe for concurrent use.
type Index struct {
	seed    maphash.Seed
	buckets []bucket // their number is a power of two, and at least a quarter are empty
	count   int
}

type bucket struct {
	hash uint32 // 0 if the bucket is empty
	slot int32
}

const (
	minBuckets = 8
	usedBit    = 1 << 31 // keeps a hash from being 0
)

// New returns an empty index.
func New() Index { return Index{seed: maphash.MakeSeed(), buckets: make([]bucket, minBuckets)} }

// Len returns the number of slots in the index.
func (ix *Index) Len() int { return ix.count }

func (ix *Index) mask() uint32 { return uint32(len(ix.buckets) - 1) }

func (ix *Index) bucketFor(key string, slot int32) bucket {
	return bucket{hash: uint32(maphash.String(ix.seed, key)) | usedBit, slot: slot}
}

// Find returns the slot of key. hasKey reports whether a slot in the index has that key.
func (ix *Index) Find(key []byte, hasKey func(slot int32) bool) (slot int32, ok bool) {
	hash := uint32(maphash.Bytes(ix.seed, key)) | usedBit
	mask := ix.mask()
	for at := hash & mask; ix.buckets[at].hash != 0; at = (at + 1) & mask {
		b := ix.buckets[at]
		if b.hash == hash && hasKey(b.slot) {
			return b.slot, true
		}
	}
	return 0, false
}

// Add adds the slot of a key that is not in the index.
func (ix *Index) Add(key string, slot int32) {
	ix.count++
	if 4*ix.count > 3*len(ix.buckets) {
		ix.grow()
	}
	ix.insert(ix.bucketFor(key, slot))
}

func (ix *Index) grow() {
	old := ix.buckets
	ix.buckets = make([]bucket, 2*len(old))
	for _, b := range old {
		if b.hash != 0 {
			ix.insert(b)
		}
	}
}

func (ix *Index) insert(b bucket) { ix.buckets[ix.positionOf(b)] = b }

// positionOf returns the position of b, or the empty one at which it belongs.
func (ix *Index) positionOf(b bucket) uint32 {
	mask := ix.mask()
	at := b.hash & mask
	for ix.buckets[at].hash != 0 && ix.buckets[at] != b {
		at = (at + 1) & mask
	}
	return at
}

// Remove undoes Add. It does nothing if the slot is not in the index.
func (ix *Index) Remove(key string, slot int32) {
	hole := ix.positionOf(ix.bucketFor(key, slot))
	if ix.buckets[hole].hash == 0 {
		return
	}
	// A search ends at an empty bucket, so each later one whose search passes the hole moves into it.
	mask := ix.mask()
	for at := (hole + 1) & mask; ix.buckets[at].hash != 0; at = (at + 1) & mask {
		fromStart := (at - ix.buckets[at].hash) & mask
		fromHole := (at - hole) & mask
		if fromStart >= fromHole {
			ix.buckets[hole] = ix.buckets[at]
			hole = at
		}
	}
	ix.buckets[hole] = bucket{}
	ix.count--
}

// Clear removes all slots.
func (ix *Index) Clear() {
	if ix.count > 0 {
		clear(ix.buckets)
		ix.count = 0
	}
}
