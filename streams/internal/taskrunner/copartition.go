package taskrunner

import (
	"fmt"
	"slices"
)

// Joined topics must be co-partitioned: with equal partition counts, a key reaches the same task
// from each of them (ST-92).

// repartitionCount returns the partition count for a repartition topic. If the topic is joined with
// one whose count is fixed, it takes that count. Otherwise it takes the largest task count among
// the sub-topologies that write any of the joined topics. The result is 0 while such a count is
// unknown, unless ignoreUnknown is set.
func (i *Instance) repartitionCount(topic string, ignoreUnknown bool) int32 {
	largest := i.upstreamTaskCount(topic, ignoreUnknown)
	if largest == 0 {
		return 0
	}
	for _, sub := range i.plan.Subs {
		for _, group := range sub.CopartitionGroups {
			if !slices.ContainsFunc(group, func(at int) bool { return sub.Sources[at].Topic == topic }) {
				continue
			}
			for _, at := range group {
				other := sub.Sources[at]
				known, isKnown := i.cachedPartitionCount(i.topicName(other.Topic, true /* internal */))
				switch {
				case !other.Internal: // an input topic, whose count is fixed
					n, _ := i.cachedPartitionCount(i.topicsOf(other)[0])
					return n
				case other.Partitions > 0: // the user has set it
					return other.Partitions
				case isKnown:
					// Computing it again could give another result, because in a cycle of
					// sub-topologies it was chosen before all upstream counts were known. If it
					// differs from a fixed count in the group, checkCopartitioning rejects the
					// topics whichever is taken.
					return known
				default:
					n := i.upstreamTaskCount(other.Topic, ignoreUnknown)
					if n == 0 && !ignoreUnknown {
						return 0
					}
					largest = max(largest, n)
				}
			}
		}
	}
	return largest
}

// checkCopartitioning verifies that joined topics have equal partition counts. Like
// repartitionCount, it runs at startup, when every pattern is known to match a topic.
func (i *Instance) checkCopartitioning() error {
	for _, sub := range i.plan.Subs {
		for _, group := range sub.CopartitionGroups {
			one := sub.Sources[group[0]]
			first := i.topicsOf(one)[0] // a pattern's other topics are compared with it elsewhere
			want, _ := i.cachedPartitionCount(first)
			for _, at := range group[1:] {
				other := sub.Sources[at]
				name := i.topicsOf(other)[0]
				n, _ := i.cachedPartitionCount(name)
				switch {
				case n == want:
				case other.Internal && other.Partitions == 0: // its count was derived, and is outdated
					return i.partitionMismatchError(name, n, want)
				case one.Internal && one.Partitions == 0:
					return i.partitionMismatchError(first, want, n)
				default:
					return fmt.Errorf("joined or merged topics %s and %s are not co-partitioned: "+
						"they have %d and %d partitions; send one of them through Repartition",
						first, name, want, n)
				}
			}
		}
	}
	return nil
}
