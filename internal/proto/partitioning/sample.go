package partitioning

import "math"

// sampleKeysMin is the number of keys below which a hash too often fits by chance.
const sampleKeysMin = 3

// misplacedMax limits the keys that are tried with earlier numbers of partitions.
const misplacedMax = 200

// Sample finds the hash that the producers of a topic use. A key counts once per partition, so that a
// frequent one does not outvote the others.
type Sample struct {
	partitions int32
	seen       map[sampledKey]bool
	fitting    [hashCount]int
	misplaced  [hashCount][]placedSum // the keys that do not fit
}

type placedSum struct{ sum, partition uint32 }

type sampledKey struct {
	digest    uint32 // keys can be large
	partition int32
}

// NewSample returns an empty sample of a topic with the given number of partitions.
func NewSample(partitions int32) *Sample {
	return &Sample{partitions: partitions, seen: make(map[sampledKey]bool)}
}

// Add notes that key is in partition, and reports whether it counts. An empty key does not, because
// librdkafka treats it as null.
func (s *Sample) Add(key []byte, partition int32) bool {
	k := sampledKey{fnv1a(key), partition}
	if len(key) == 0 || s.seen[k] {
		return false
	}
	s.seen[k] = true
	for h := range hashCount {
		if h.Partition(key, s.partitions) == partition {
			s.fitting[h]++
		} else if len(s.misplaced[h]) < misplacedMax {
			s.misplaced[h] = append(s.misplaced[h], placedSum{h.sum(key), uint32(partition)})
		}
	}
	return true
}

// Len returns the number of keys that count.
func (s *Sample) Len() int { return len(s.seen) }

// Fitting returns the number of keys that are where h places them.
func (s *Sample) Fitting(h Hash) int { return s.fitting[h] }

// IsClearMajority reports whether n keys are enough to speak for the topic. That takes three quarters
// of the sample, because any hash fits half of the keys of two partitions.
func (s *Sample) IsClearMajority(n int) bool { return n >= sampleKeysMin && 4*n >= 3*s.Len() }

// Best returns the hash that most keys fit, and prefers the more common one in a tie. Without a clear
// majority, it returns false, and Murmur2 unless CRC32 fits all keys and Murmur2 does not.
func (s *Sample) Best() (best Hash, isClear bool) {
	for h := range hashCount {
		if s.fitting[h] > s.fitting[best] {
			best = h
		}
	}
	isClear = s.IsClearMajority(s.fitting[best])
	// One or two keys suffice to choose between the defaults of Java and librdkafka.
	allFitCRC32 := best == CRC32 && s.fitting[best] == s.Len()
	if !isClear && !allFitCRC32 {
		return Murmur2, false
	}
	return best, isClear
}

// BestBeforeGrowth returns the hash that has placed the keys while the topic had fewer partitions. It returns
// false unless the keys that do not fit now are too many to fit one earlier number by chance.
func (s *Sample) BestBeforeGrowth() (best Hash, isClear bool) {
	const odds = 1000
	evidenceMin := math.Log(odds * float64(s.partitions)) // each number is another chance
	for h := range hashCount {
		for earlier := uint32(2); earlier < uint32(s.partitions); earlier++ {
			fitting := 0
			for _, k := range s.misplaced[h] {
				if k.sum%earlier == k.partition {
					fitting++
				}
			}
			evidence := float64(fitting) * math.Log(float64(earlier))
			if 10*fitting >= 9*len(s.misplaced[h]) && evidence > evidenceMin {
				best, evidenceMin = h, evidence
				isClear = true
			}
		}
	}
	return best, isClear
}
