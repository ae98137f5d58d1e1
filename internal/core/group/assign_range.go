package group

import "github.com/moldau/moldau"

// assignRange cuts each topic into ranges, one for each subscriber, as even as can be, the longer ones first. Topics of
// equal length with the same subscribers are cut at the same places, so that a member has the same partitions of each and can
// join them. What members had before plays no part; the order of static members is that of their instance ids, which keeps
// the ranges in place over a restart (G-25).
//
// members ascending by id; partitions: the count of each topic. The result has one assignment for each member, in the same
// order. The same as Apache Kafka's RangeAssignor.
func assignRange(members []subscriber, partitions map[moldau.TopicID]int32) []assignment {
	out := make([]assignment, len(members))
	for i := range out {
		out[i] = assignment{}
	}
	var longest int32
	topics := subscribersByTopic(members, orderByInstanceID(members), partitions)
	for _, t := range topics {
		longest = max(longest, t.partitions)
	}
	all := indexes(int(longest)) // every range is a piece of it
	for _, t := range topics {
		quota, extra := t.partitions/int32(len(t.members)), t.partitions%int32(len(t.members))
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
