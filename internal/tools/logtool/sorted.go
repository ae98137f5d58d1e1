package logtool

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldau/moldau"
)

// sortedPartitions returns the keys of m, ordered by topic and partition.
func sortedPartitions[V any](m map[moldau.TopicPartition]V) []moldau.TopicPartition {
	return slices.SortedFunc(maps.Keys(m), func(a, b moldau.TopicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}
