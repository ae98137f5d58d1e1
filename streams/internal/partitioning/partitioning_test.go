package partitioning

import (
	"fmt"
	"hash/fnv"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// TestHashes compares with franz-go, which also has Sarama's partitioner. test/streams compares with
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

// fitOf returns the Fit of the first n keys that hash places in partition 1 of 4, each added twice.
func fitOf(hash Hash, n int) *Fit {
	fit := NewFit(1, 4)
	for i := 0; n > 0; i++ {
		if key := fmt.Append(nil, i); hash.Partition(key, 4) == 1 {
			fit.Add(key)
			fit.Add(key)
			n--
		}
	}
	return &fit
}

func TestFitNeedsEnoughKeys(t *testing.T) {
	t.Parallel()
	other := fitOf(CRC32, 5)
	if fitOf(Murmur2, 11).Contradicts(other) || !fitOf(Murmur2, 12).Contradicts(other) {
		t.Error("the certainty must begin with 12 distinct keys")
	}
	if fitOf(CRC32, 100).Contradicts(other) {
		t.Error("a hash contradicts itself")
	}
}

func TestCheckDoesNotAllocate(t *testing.T) {
	fit := fitOf(Murmur2, 20)
	sample := NewSample()
	key := []byte("key")
	add := func() {
		fit.Add(key)
		sample.Add(key, Place{"t", 1, 4})
	}
	if n := testing.AllocsPerRun(100, add); n > 0 {
		t.Errorf("%v allocations per key", n)
	}
}
