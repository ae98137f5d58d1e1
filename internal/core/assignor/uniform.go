package assignor

import (
	"cmp"
	"slices"

	"github.com/moldau/moldau/internal/proto/ident"
)

// noMember is the owner of an unassigned partition.
const noMember = -1

// Uniform balances the members' partition counts to within one and moves as few partitions as
// it can. If subscriptions differ, that balance may be impossible and is approximated (G-25).
//
// It is a [Func], the signature of all assignors: partitions has the partition count of each topic,
// and the result has one Assignment per member. It matches Apache Kafka's UniformAssignor, except
// where that depends on hash table order.
func Uniform(members []Member, partitions map[ident.TopicID]int32) []Assignment {
	ab := newAssignmentBuilder(members, partitions)
	if len(members) > 0 && isHomogeneous(members) { // all have the same subscription
		ab.assignHomogeneous()
	} else {
		ab.assignUnowned()
		ab.balance()
	}
	return ab.assignments()
}

// assignmentBuilder tracks the owner of each partition while Uniform runs. Topics and members
// are identified by index.
type assignmentBuilder struct {
	topics []topicSubscribers // each with its partition count and its subscribers
	owners [][]int32          // member index or noMember, by topic and partition
	load   []int32            // partition count by member
}

// newAssignmentBuilder starts from the previous assignment, keeping the partitions of topics that
// their owner still subscribes to.
func newAssignmentBuilder(members []Member, partitions map[ident.TopicID]int32) *assignmentBuilder {
	ab := &assignmentBuilder{
		topics: subscribersByTopic(members, indexes(len(members)), partitions),
		load:   make([]int32, len(members)),
	}
	topicIndex := make(map[ident.TopicID]int, len(ab.topics))
	ab.owners = make([][]int32, len(ab.topics))
	for i, t := range ab.topics {
		topicIndex[t.topic] = i
		ab.owners[i] = slices.Repeat([]int32{noMember}, int(t.partitions))
	}
	for m := range members {
		// order does not matter: topics are independent.
		for t, list := range members[m].Owned {
			if _, ok := slices.BinarySearchFunc(members[m].Topics, t, CompareTopics); !ok {
				continue
			}
			owners := ab.owners[topicIndex[t]] // ab.topics has every subscribed topic, even without partitions
			for _, p := range list {
				if int(p) < len(owners) && owners[p] == noMember {
					owners[p] = int32(m)
					ab.load[m]++
				}
			}
		}
	}
	return ab
}

func (ab *assignmentBuilder) assign(topic int, partition, to int32) {
	owner := &ab.owners[topic][partition]
	if *owner != noMember {
		ab.load[*owner]--
	}
	*owner = to
	ab.load[to]++
}

func (ab *assignmentBuilder) assignments() []Assignment {
	out := make([]Assignment, len(ab.load))
	for m := range out {
		out[m] = Assignment{}
	}
	for t, owners := range ab.owners {
		id := ab.topics[t].topic
		for p, m := range owners {
			out[m][id] = append(out[m][id], int32(p))
		}
	}
	return out
}

// partitionRef identifies a partition by topic index and partition index.
type partitionRef struct {
	topic     int
	partition int32
}

// assignHomogeneous balances members that all have the same subscription. Each member keeps its
// partitions up to its quota, and the rest go to members below quota. If the partitions do not
// divide evenly, the larger quotas go first to members that already own that many.
func (ab *assignmentBuilder) assignHomogeneous() {
	var free []partitionRef
	ownedBy := make([][]partitionRef, len(ab.load))
	for t, owners := range ab.owners {
		for p, m := range owners {
			if m == noMember {
				free = append(free, partitionRef{t, int32(p)})
			} else {
				ownedBy[m] = append(ownedBy[m], partitionRef{t, int32(p)})
			}
		}
	}
	total := len(free)
	for _, owned := range ownedBy {
		total += len(owned)
	}
	minQuota, extra := total/len(ownedBy), total%len(ownedBy)
	deficit := make([]int, len(ownedBy))
	for m, owned := range ownedBy {
		quota := minQuota
		// The last members must take the extra partitions that earlier members did not keep.
		if extra > 0 && (len(owned) > minQuota || len(ownedBy)-m <= extra) {
			quota++
			extra--
		}
		if len(owned) > quota {
			free = append(free, owned[quota:]...)
		}
		deficit[m] = max(0, quota-len(owned))
	}
	for m, n := range deficit {
		for _, p := range free[:n] {
			ab.assign(p.topic, p.partition, int32(m))
		}
		free = free[n:]
	}
}

// assignUnowned gives each unassigned partition to the least loaded subscriber. Topics with many
// partitions per subscriber go first, so that the more flexible topics can even out the imbalance.
func (ab *assignmentBuilder) assignUnowned() {
	// A loadIndex yields the least and the most loaded subscriber of the topic that it was last
	// reset to.
	loads := loadIndex{load: ab.load}
	for _, t := range ab.topicsByPartitionsPerSubscriber() {
		indexed := false
		for p, owner := range ab.owners[t] {
			if owner != noMember {
				continue
			}
			if !indexed {
				loads.reset(ab.topics[t].members)
				indexed = true
			}
			ab.assign(t, int32(p), loads.nextLeastLoaded())
		}
	}
}

// topicsByPartitionsPerSubscriber returns the topic indexes by descending ratio. It compares the
// ratios by cross-multiplying.
func (ab *assignmentBuilder) topicsByPartitionsPerSubscriber() []int {
	order := make([]int, len(ab.topics))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int {
		x, y := &ab.topics[a], &ab.topics[b]
		return cmp.Or(
			cmp.Compare(int64(y.partitions)*int64(len(x.members)), int64(x.partitions)*int64(len(y.members))),
			cmp.Compare(len(x.members), len(y.members)))
	})
	return order
}

// balanceRoundsMax limits how often balance visits each topic. One round suffices if the
// subscribers of each topic have identical subscriptions; otherwise each round improves the
// balance.
const balanceRoundsMax = 16

// balance moves partitions, topic by topic, from the most to the least loaded subscribers until no
// topic allows an improvement.
func (ab *assignmentBuilder) balance() {
	order := slices.DeleteFunc(ab.topicsByPartitionsPerSubscriber(), func(t int) bool {
		// The partitions of a topic with one subscriber cannot move.
		return len(ab.topics[t].members) < 2
	})
	loads := loadIndex{load: ab.load}
	// balanced counts the consecutive topics that have been visited since the last move, including
	// its own.
	for i, balanced := 0, 0; i < balanceRoundsMax*len(order) && balanced < len(order); i++ {
		balanced++
		if moved := ab.balanceTopic(order[i%len(order)], &loads); moved {
			balanced = 1
		}
	}
}

func (ab *assignmentBuilder) balanceTopic(t int, loads *loadIndex) (moved bool) {
	if loads.imbalance(ab.topics[t].members) <= 1 {
		return false
	}
	loads.reset(ab.topics[t].members)
	ownedBy := map[int32][]int32{} // partitions of this topic, by member
	for p, m := range ab.owners[t] {
		ownedBy[m] = append(ownedBy[m], int32(p))
	}
	for {
		from := loads.nextMostLoaded()
		for from != noMember && len(ownedBy[from]) == 0 {
			// This member has no partition of the topic to give up.
			loads.excludeLastDonor()
			from = loads.nextMostLoaded()
		}
		if from == noMember {
			return moved
		}
		to := loads.nextLeastLoaded()
		// maxLoad is now the load of from, and minLoad that of to.
		if loads.maxLoad-loads.minLoad <= 1 {
			return moved
		}
		last := len(ownedBy[from]) - 1
		ab.assign(t, ownedBy[from][last], to)
		ownedBy[from] = ownedBy[from][:last]
		moved = true
	}
}
