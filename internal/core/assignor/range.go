package assignor

import "github.com/moldau/moldau/internal/proto/ident"

// Range splits each topic into one contiguous range per subscriber, as evenly as possible,
// with the longer ranges first. Topics with the same partition count and subscribers are split
// identically, so members can join co-partitioned topics. Previous assignments are ignored, but
// static members keep their ranges across restarts because they are ordered by instance ID (G-25).
//
// It is a [Func], the signature of all assignors: partitions has the partition count of each topic,
// and the result has one Assignment per member. It matches Apache Kafka's RangeAssignor.
func Range(members []Member, partitions map[ident.TopicID]int32) []Assignment {
	out := make([]Assignment, len(members))
	for i := range out {
		out[i] = Assignment{}
	}
	var longest int32
	topics := subscribersByTopic(members, orderByInstanceID(members), partitions)
	for _, t := range topics {
		longest = max(longest, t.partitions)
	}
	all := indexes(int(longest)) // 0 to longest-1; every range is a subslice of this
	for _, t := range topics {
		quota := t.partitions / int32(len(t.members))
		extra := t.partitions % int32(len(t.members))
		for i, start := 0, int32(0); start < t.partitions; i++ {
			end := start + quota
			if int32(i) < extra {
				end++
			}
			out[t.members[i]][t.topic] = all[start:end:end]
			start = end
		}
	}
	return out
}
