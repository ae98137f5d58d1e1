package run

import (
	"fmt"
	"slices"
)

// Topics that are joined have as many partitions as one another, so that a key is in the same task whichever it comes from. (S-92)

// repartitionCount is how many partitions an internal topic is to have; 0 while that is not known, unless what is known has to do. Where it is joined
// with topics whose number is given it has theirs, and otherwise as many as the largest of those that feed them.
func (i *Instance) repartitionCount(topic string, ignoreUnknown bool) int32 {
	most := i.upstreamTaskCount(topic, ignoreUnknown)
	if most == 0 {
		return 0
	}
	for _, sub := range i.plan.Subs {
		for _, group := range sub.CopartitionGroups {
			if !slices.ContainsFunc(group, func(at int) bool { return sub.Sources[at].Topic == topic }) {
				continue
			}
			for _, at := range group {
				switch other := sub.Sources[at]; {
				case !other.Internal:
					n, _ := i.cachedPartitionCount(i.topicsOf(other)[0])
					return n
				case other.Partitions > 0:
					return other.Partitions
				default:
					n := i.upstreamTaskCount(other.Topic, ignoreUnknown)
					if n == 0 && !ignoreUnknown {
						return 0
					}
					most = max(most, n)
				}
			}
		}
	}
	return most
}

// checkCopartitioning checks that topics that are joined have the same number of partitions.
func (i *Instance) checkCopartitioning() error {
	for _, sub := range i.plan.Subs {
		for _, group := range sub.CopartitionGroups {
			one := sub.Sources[group[0]]
			first := i.topicsOf(one)[0] // the others of a pattern are alike
			want, _ := i.cachedPartitionCount(first)
			for _, at := range group[1:] {
				other := sub.Sources[at]
				name := i.topicsOf(other)[0]
				n, _ := i.cachedPartitionCount(name)
				switch {
				case n == want:
				case other.Internal && other.Partitions == 0:
					return i.partitionMismatchError(name, n, want)
				case one.Internal && one.Partitions == 0:
					return i.partitionMismatchError(first, want, n)
				default:
					return fmt.Errorf("topics %s and %s are joined and have %d and %d partitions: a key would be in different tasks; send one of them through Repartition",
						first, name, want, n)
				}
			}
		}
	}
	return nil
}
