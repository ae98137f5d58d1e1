package group

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/moldau/moldau/internal/proto/ident"
)

// assignment maps topics to ascending partition indexes. It is immutable once built, so assignments
// may share slices.
type assignment map[ident.TopicID][]int32

// subscriber is the assignor's view of a member.
type subscriber struct {
	id, instance string
	topics       []ident.TopicID // subscribed and existing, ascending
	owned        assignment      // the previous target assignment
}

// topicSubscribers is a topic with its partition count and its subscribed members.
type topicSubscribers struct {
	topic      ident.TopicID
	partitions int32
	members    []int32 // indexes into the assignor's member list
}

// subscribersByTopic inverts the subscriptions. It returns the subscribed topics in ascending
// order, each with its subscribers in the given order. If all members have the same subscription,
// as is usual, the topics share one subscriber list, which keeps groups with thousands of topics
// cheap.
func subscribersByTopic(members []subscriber, order []int32, partitions map[ident.TopicID]int32) []topicSubscribers {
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

// unionOfTopics returns the topics that at least one member subscribes to, in ascending order.
func unionOfTopics(members []subscriber) []ident.TopicID {
	var all []ident.TopicID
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

// isHomogeneous reports whether all members subscribe to the same topics. members must not be
// empty.
func isHomogeneous(members []subscriber) bool {
	first := members[0].topics
	for _, m := range members[1:] {
		if len(m.topics) != len(first) {
			return false
		}
		// Members with the same subscription usually share the slice, which avoids the comparison.
		if len(first) > 0 && &m.topics[0] != &first[0] && !slices.Equal(m.topics, first) {
			return false
		}
	}
	return true
}

func compareTopics(a, b ident.TopicID) int { return bytes.Compare(a[:], b[:]) }

// indexes returns 0, 1, ..., n-1.
func indexes(n int) []int32 {
	list := make([]int32, n)
	for i := range list {
		list[i] = int32(i)
	}
	return list
}

// orderByInstanceID returns the member order for assignRange. Static members come first, by
// instance ID, which unlike the member ID survives a restart. Dynamic members follow, by member ID.
func orderByInstanceID(members []subscriber) []int32 {
	order := indexes(len(members))
	slices.SortFunc(order, func(a, b int32) int {
		x, y := &members[a], &members[b]
		if (x.instance == "") != (y.instance == "") {
			return cmp.Compare(y.instance, x.instance) // reversed, so that the empty ID sorts last
		}
		return cmp.Or(cmp.Compare(x.instance, y.instance), cmp.Compare(x.id, y.id))
	})
	return order
}
