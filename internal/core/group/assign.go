package group

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/moldau/moldau"
)

// assignment is what a member has: partitions by topic, ascending. One that was made does not change any more; several may
// share their slices.
type assignment map[moldau.TopicID][]int32

// subscriber is a member as an assignor sees it.
type subscriber struct {
	id, instance string
	topics       []moldau.TopicID // subscribed and existing, ascending
	owned        assignment       // its target assignment until now
}

// topicSubscribers is a topic and who subscribes to it.
type topicSubscribers struct {
	topic      moldau.TopicID
	partitions int32
	members    []int32 // by their index
}

// subscribersByTopic turns subscriptions around: each topic that a member subscribes to, ascending, with its subscribers in the order
// given. Where all have the same topics, as most groups do, all share one list, so that a group that follows thousands of
// topics costs no more than one that follows a few.
func subscribersByTopic(members []subscriber, order []int32, partitions map[moldau.TopicID]int32) []topicSubscribers {
	if len(members) == 0 {
		return nil
	}
	if isHomogeneous(members) {
		list := make([]topicSubscribers, len(members[0].topics))
		for i, t := range members[0].topics {
			list[i] = topicSubscribers{t, partitions[t], order}
		}
		return list
	}
	topics := unionOfTopics(members)
	list := make([]topicSubscribers, len(topics))
	for i, t := range topics {
		list[i] = topicSubscribers{topic: t, partitions: partitions[t]}
	}
	for _, m := range order {
		at := 0
		for _, t := range members[m].topics {
			for list[at].topic != t {
				at++
			}
			list[at].members = append(list[at].members, m)
		}
	}
	return list
}

// unionOfTopics is the topics that at least one member subscribes to, ascending.
func unionOfTopics(members []subscriber) []moldau.TopicID {
	var all []moldau.TopicID
	for _, m := range members {
		known := 0
		for _, t := range all {
			if known < len(m.topics) && t == m.topics[known] {
				known++
			}
		}
		if known < len(m.topics) {
			all = append(slices.Clone(all), m.topics...)
			slices.SortFunc(all, compareTopics)
			all = slices.Compact(all)
		}
	}
	return all
}

// isHomogeneous reports whether all members subscribe to the same topics.
func isHomogeneous(members []subscriber) bool {
	first := members[0].topics
	for _, m := range members[1:] {
		if len(m.topics) != len(first) {
			return false
		}
		// Members of one subscription share the list, as a rule, which saves the look.
		if len(first) > 0 && &m.topics[0] != &first[0] && !slices.Equal(m.topics, first) {
			return false
		}
	}
	return true
}

func compareTopics(a, b moldau.TopicID) int { return bytes.Compare(a[:], b[:]) }

// indexes is the numbers below n.
func indexes(n int) []int32 {
	list := make([]int32, n)
	for i := range list {
		list[i] = int32(i)
	}
	return list
}

// orderByInstanceID orders members for assignRange: static ones first, by their instance id, which outlives a restart and the
// member id with it; then the others by member id.
func orderByInstanceID(members []subscriber) []int32 {
	order := indexes(len(members))
	slices.SortFunc(order, func(a, b int32) int {
		x, y := &members[a], &members[b]
		if (x.instance == "") != (y.instance == "") {
			return cmp.Compare(y.instance, x.instance) // the empty one is the smaller, and comes last
		}
		return cmp.Or(cmp.Compare(x.instance, y.instance), cmp.Compare(x.id, y.id))
	})
	return order
}
