package streams

import "github.com/moldau/moldau"

// keyTimes has an upper bound of a time for each serialized key, also for keys that no store has any
// longer. Keys share buckets, so that its size is constant. A bound can thus be that of another key.
type keyTimes [keyTimesBuckets]moldau.Timestamp

const keyTimesBuckets = 1024

// newKeyTimes gives all keys the same bound.
func newKeyTimes(initial moldau.Timestamp) *keyTimes {
	k := new(keyTimes)
	for i := range k {
		k[i] = initial
	}
	return k
}

func (k *keyTimes) get(key []byte) moldau.Timestamp { return *k.bucketOf(key) }

func (k *keyTimes) raise(key []byte, ts moldau.Timestamp) {
	bound := k.bucketOf(key)
	*bound = max(*bound, ts)
}

// bucketOf uses FNV-1a. The interface of package hash/fnv could make the key escape to the heap.
func (k *keyTimes) bucketOf(key []byte) *moldau.Timestamp {
	const offsetBasis = 2166136261
	const prime = 16777619
	hash := uint32(offsetBasis)
	for _, b := range key {
		hash ^= uint32(b)
		hash *= prime
	}
	return &k[hash%keyTimesBuckets]
}
