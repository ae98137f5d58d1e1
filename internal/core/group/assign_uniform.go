package group

import (
	"cmp"
	"slices"

	"github.com/moldau/moldau"
)

// noMember owns a partition that is free.
const noMember = -1

// assignUniform gives all members the same number of partitions, give or take one, and moves no partition without need. Where
// members subscribe to different topics that may be impossible; then it comes near (G-25).
//
// members ascending by id; partitions: the count of each topic. The result has one assignment for each member, in the same
// order. The same as Apache Kafka's UniformAssignor, where that does not depend on the order of a hash table.
func assignUniform(members []subscriber, partitions map[moldau.TopicID]int32) []assignment {
	d := newAssignmentBuilder(members, partitions)
	if len(members) > 0 && isHomogeneous(members) {
		d.assignHomogeneous()
	} else {
		d.assignUnowned()
		d.balance()
	}
	return d.assignments()
}

// assignmentBuilder is partitions in the hands of members. Topics and members go by their index.
type assignmentBuilder struct {
	topics []topicSubscribers
	owners [][]int32 // of each partition of each topic: a member, or nobody
	load   []int32   // how many partitions each member has
}

// newAssignmentBuilder starts with what members had and still subscribe to.
func newAssignmentBuilder(members []subscriber, partitions map[moldau.TopicID]int32) *assignmentBuilder {
	d := &assignmentBuilder{topics: subscribersByTopic(members, indexes(len(members)), partitions), load: make([]int32, len(members))}
	topicIndex := make(map[moldau.TopicID]int, len(d.topics))
	d.owners = make([][]int32, len(d.topics))
	for i, t := range d.topics {
		topicIndex[t.topic] = i
		d.owners[i] = slices.Repeat([]int32{noMember}, int(t.partitions))
	}
	for m := range members {
		// order does not matter: each topic has owners of its own.
		for t, list := range members[m].owned {
			if _, ok := slices.BinarySearchFunc(members[m].topics, t, compareTopics); !ok {
				continue
			}
			owners := d.owners[topicIndex[t]]
			for _, p := range list {
				if int(p) < len(owners) && owners[p] == noMember {
					owners[p] = int32(m)
					d.load[m]++
				}
			}
		}
	}
	return d
}

func (d *assignmentBuilder) assign(topic int, partition, to int32) {
	owner := &d.owners[topic][partition]
	if *owner != noMember {
		d.load[*owner]--
	}
	*owner = to
	d.load[to]++
}

func (d *assignmentBuilder) assignments() []assignment {
	out := make([]assignment, len(d.load))
	for m := range out {
		out[m] = assignment{}
	}
	for t, owners := range d.owners {
		id := d.topics[t].topic
		for p, m := range owners {
			out[m][id] = append(out[m][id], int32(p))
		}
	}
	return out
}

// partitionRef is a partition of a topic.
type partitionRef struct {
	topic     int
	partition int32
}

// assignHomogeneous deals for members that all subscribe to the same: everybody keeps what it has up to its share, and the rest goes to
// those who have less. Some members have one partition more than the others, namely those who have it already, before
// any that would have to be given it.
func (d *assignmentBuilder) assignHomogeneous() {
	var free []partitionRef
	ownedBy := make([][]partitionRef, len(d.load))
	for t, owners := range d.owners {
		for p, m := range owners {
			if m == noMember {
				free = append(free, partitionRef{t, int32(p)})
			} else {
				ownedBy[m] = append(ownedBy[m], partitionRef{t, int32(p)})
			}
		}
	}
	total := len(free)
	for _, h := range ownedBy {
		total += len(h)
	}
	minQuota, extra := total/len(ownedBy), total%len(ownedBy)
	deficit := make([]int, len(ownedBy))
	for m, owned := range ownedBy {
		quota := minQuota
		// The last ones have to take a larger share if nobody before them did.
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
			d.assign(p.topic, p.partition, int32(m))
		}
		free = free[n:]
	}
}

// assignUnowned deals out what nobody has, always to the subscriber with the fewest partitions. Topics with few subscribers for
// their partitions come first, since those that are left for later even out what the first ones made uneven.
func (d *assignmentBuilder) assignUnowned() {
	s := loadIndex{load: d.load}
	for _, t := range d.topicsByPartitionsPerSubscriber() {
		indexed := false
		for p, owner := range d.owners[t] {
			if owner != noMember {
				continue
			}
			if !indexed {
				s.reset(d.topics[t].members)
				indexed = true
			}
			d.assign(t, int32(p), s.nextLeastLoaded())
		}
	}
}

func (d *assignmentBuilder) topicsByPartitionsPerSubscriber() []int {
	order := make([]int, len(d.topics))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int {
		x, y := &d.topics[a], &d.topics[b]
		return cmp.Or(
			cmp.Compare(int64(y.partitions)*int64(len(x.members)), int64(x.partitions)*int64(len(y.members))),
			cmp.Compare(len(x.members), len(y.members)))
	})
	return order
}

// balanceRoundsMax bounds how often level looks at each topic. One round is enough where the subscribers of a topic subscribe to
// the same topics; others come nearer to balance with each.
const balanceRoundsMax = 16

// balance moves partitions of one topic after the other from the subscribers with the most partitions to those with the
// fewest, until no topic can give more.
func (d *assignmentBuilder) balance() {
	order := slices.DeleteFunc(d.topicsByPartitionsPerSubscriber(), func(t int) bool { return len(d.topics[t].members) < 2 })
	s := loadIndex{load: d.load}
	for i, balanced := 0, 0; i < balanceRoundsMax*len(order) && balanced < len(order); i++ {
		balanced++
		if d.balanceTopic(order[i%len(order)], &s) {
			balanced = 1
		}
	}
}

func (d *assignmentBuilder) balanceTopic(t int, s *loadIndex) (moved bool) {
	if s.imbalance(d.topics[t].members) <= 1 {
		return false
	}
	s.reset(d.topics[t].members)
	ownedBy := map[int32][]int32{} // of this topic alone
	for p, m := range d.owners[t] {
		ownedBy[m] = append(ownedBy[m], int32(p))
	}
	for {
		from := s.nextMostLoaded()
		for from != noMember && len(ownedBy[from]) == 0 {
			s.excludeLastDonor()
			from = s.nextMostLoaded()
		}
		if from == noMember {
			return moved
		}
		to := s.nextLeastLoaded()
		if s.maxLoad-s.minLoad <= 1 {
			return moved
		}
		last := len(ownedBy[from]) - 1
		d.assign(t, ownedBy[from][last], to)
		ownedBy[from] = ownedBy[from][:last]
		moved = true
	}
}
