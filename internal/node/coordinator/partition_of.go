package coordinator

import (
	"math"
	"unicode/utf16"
)

// PartitionOf maps a group ID, a transactional ID or the key of a share partition to a partition of
// an internal topic. It uses the absolute value of Java's String.hashCode, which matches external
// tools and log directories written by Apache Kafka. The producer's partitioner differs: it masks
// the sign bit.
func PartitionOf(key string, partitions int) int32 {
	var h int32
	for _, unit := range utf16.Encode([]rune(key)) {
		h = 31*h + int32(unit)
	}
	if h == math.MinInt32 { // has no absolute value; Kafka uses 0
		return 0
	}
	return max(h, -h) % int32(partitions)
}
