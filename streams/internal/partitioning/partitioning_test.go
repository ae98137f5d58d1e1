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
