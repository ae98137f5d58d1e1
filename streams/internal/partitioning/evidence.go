package partitioning

import (
	"hash/maphash"
	"slices"
	"sync/atomic"
)

// Topics that are only joined with each other may share any partitioner, also one that the
// application does not know. Two kinds of evidence can show that they use different ones:
//   - A Fit shows that a known hash placed the keys of one topic but not those of the other. One
//     partition of each topic is enough.
//   - A Sample shows that the same key is in different partitions of the two topics. That works for
//     any partitioner, but needs the keys of several partitions.

// Fit tracks which hashes agree with all the keys of one partition.
type Fit struct {
	Hashes Set

	partition, partitions int32
	distinct              []uint32 // hashes of the first keys, so that each key counts once
	odds                  int64    // a wrong hash agrees with those keys with a chance of 1 in odds
}

// certainOdds is the value of Fit.odds from which an agreement is not taken for chance.
const certainOdds = 1 << 24

// NewFit returns the Fit of an empty partition, in a topic with the given number of partitions.
func NewFit(partition, partitions int32) Fit {
	return Fit{Hashes: AllHashes, partition: partition, partitions: partitions, odds: 1}
}

// Add accounts for a key, and reports whether the result of Contradicts may have changed.
func (f *Fit) Add(key []byte) (changed bool) {
	before := f.Hashes
	f.Hashes = before.Placing(key, f.partition, f.partitions) // those that put this key here too
	if f.Hashes == 0 || f.odds >= certainOdds || f.partitions == 1 {
		return f.Hashes != before
	}
	if id := murmur2(key); !slices.Contains(f.distinct, id) {
		f.distinct = append(f.distinct, id)
		f.odds *= int64(f.partitions)
	}
	return true
}

// Contradicts reports whether f's keys were placed by a known hash that did not place other's.
func (f *Fit) Contradicts(other *Fit) bool {
	return f.odds >= certainOdds && f.Hashes != 0 && f.Hashes&other.Hashes == 0
}

// Place is where a key was found.
type Place struct {
	Topic                 string
	Partition, Partitions int32
}

// Sample remembers where some keys were found. Each slot keeps the key with the lowest hash, so all
// topics sample the same keys, and writes soon become rare. It is safe for concurrent use.
type Sample struct {
	seed  maphash.Seed
	slots [sampleSlots]atomic.Pointer[sampledKey]
	// limits has, for each slot, an upper bound for the hash of its key. It is stored with all bits
	// inverted, so that the zero value means no limit. Most keys have a higher hash, and are
	// rejected without the cache miss of following the slot's pointer.
	limits [sampleSlots]atomic.Uint64
}

const sampleSlots = 4096

type sampledKey struct {
	hash uint64
	Place
}

// NewSample returns an empty Sample.
func NewSample() *Sample { return &Sample{seed: maphash.MakeSeed()} }

// Add accounts for a key. If another topic has it in another partition, Add may return that place.
func (s *Sample) Add(key []byte, at Place) (other Place, found bool) {
	hash := maphash.Bytes(s.seed, key)
	limit := &s.limits[hash%sampleSlots]
	if hash > ^limit.Load() {
		return Place{}, false
	}
	slot := &s.slots[hash%sampleSlots]
	for {
		old := slot.Load()
		if old != nil && old.hash <= hash {
			return old.Place, old.hash == hash && old.Partition != at.Partition && old.Topic != at.Topic
		}
		if slot.CompareAndSwap(old, &sampledKey{hash, at}) {
			limit.Store(^hash)
			return Place{}, false
		}
	}
}

// maxCountFactor limits the partition counts that FindOtherCount tries, relative to the actual one.
const maxCountFactor = 4

// FindOtherCount looks for a partition count other than n that explains why keys are in partition.
// With that count, h must place the first key there, and also each key that it does not place there
// with n. The result is 0 if there is no such count.
func (h Hash) FindOtherCount(keys [][]byte, partition, n int32) int32 {
	for count := max(2, partition+1); count <= maxCountFactor*n; count++ {
		isMisplaced := func(key []byte) bool {
			return h.Partition(key, count) != partition && h.Partition(key, n) != partition
		}
		if count != n && h.Partition(keys[0], count) == partition && !slices.ContainsFunc(keys, isMisplaced) {
			return count
		}
	}
	return 0
}
