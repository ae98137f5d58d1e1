package partitioning

import (
	"fmt"
	"hash/fnv"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// TestHashes compares with franz-go, which also has Sarama's partitioner. test/faults/streams compares with
// librdkafka.
func TestHashes(t *testing.T) {
	t.Parallel()
	fnv32a := func(key []byte) uint32 {
		h := fnv.New32a()
		_, _ = h.Write(key)
		return h.Sum32()
	}
	for hash, hasher := range map[Hash]kgo.PartitionerHasher{
		Murmur2:     nil,
		FNV1a:       kgo.SaramaCompatHasher(fnv32a),
		FNV1aMasked: kgo.KafkaHasher(fnv32a),
	} {
		other := kgo.StickyKeyPartitioner(hasher).ForTopic("t")
		for i := range 1000 {
			key := fmt.Append(nil, "key-", i*i)
			n := 1 + i%13
			got, want := hash.Partition(key, int32(n)), other.Partition(&kgo.Record{Key: key}, n)
			if int(got) != want {
				t.Fatalf("%v places %s in partition %d of %d, want %d", hash, key, got, n, want)
			}
		}
	}
}

func TestSample(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys    map[Hash]int
		want    Hash
		isClear bool
	}{
		"empty":         {want: Murmur2},
		"one key":       {keys: map[Hash]int{CRC32: 1}, want: CRC32},
		"one rare key":  {keys: map[Hash]int{FNV1a: 1}, want: Murmur2},
		"few keys":      {keys: map[Hash]int{CRC32: 4}, want: CRC32, isClear: true},
		"stray keys":    {keys: map[Hash]int{FNV1a: 30, Murmur2: 3}, want: FNV1a, isClear: true},
		"two producers": {keys: map[Hash]int{CRC32: 50, FNV1a: 50}, want: Murmur2},
	} {
		const partitions = 6
		s := NewSample(partitions)
		for hash, count := range c.keys {
			for n := range 100 { // repetitions must not count
				key := fmt.Append(nil, hash, n%count)
				s.Add(key, hash.Partition(key, partitions))
			}
		}
		if got, isClear := s.Best(); got != c.want || isClear != c.isClear {
			t.Errorf("%s: got %v, %t", name, got, isClear)
		}
	}
}

func TestHashIsFoundAfterGrowth(t *testing.T) {
	for h := range hashCount {
		for _, counts := range [][2]int32{{2, 6}, {3, 4}, {6, 100}} {
			for _, newKeys := range []int{0, 30} {
				s := NewSample(counts[1])
				for i := range 60 + newKeys {
					key := fmt.Appendf(nil, "customer-%d", i*7919)
					s.Add(key, h.Partition(key, counts[i/60]))
				}
				got, isClear := s.BestBeforeGrowth()
				// With two partitions, the variants of FNV-1a agree.
				if !isClear || (got != h && (min(got, h) < FNV1a || counts[0] != 2)) {
					t.Errorf("%v from %d to %d partitions, with %d new keys: %v, %t", h, counts[0], counts[1], newKeys, got, isClear)
				}
			}
		}
	}
	s := NewSample(6)
	for i := range 100 { // the topic had one partition
		s.Add(fmt.Append(nil, i), 0)
	}
	if got, isClear := s.BestBeforeGrowth(); isClear {
		t.Errorf("keys that say nothing give %v", got)
	}
}
