// Package assignor holds the server-side assignors of the group coordinator (KIP-848, KIP-1071).
// An assignor is a deterministic function from the members' subscriptions or tasks and their previous
// assignments to their new assignments.
package assignor

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/moldau/moldau/internal/proto/ident"
)

// Func is an assignor. members must be sorted by ID, and partitions holds the partition count of
// each subscribed topic. The result is parallel to members.
type Func func(members []Member, partitions map[ident.TopicID]int32) []Assignment

// Assignment maps topics to ascending partition indexes. It is immutable once built, so assignments
// may share slices.
type Assignment map[ident.TopicID][]int32

// Member is the assignor's view of a group member.
type Member struct {
	ID       string
	Instance string          // empty for a dynamic member
	Topics   []ident.TopicID // subscribed and existing, in the order of CompareTopics
	Owned    Assignment      // the previous target assignment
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
func subscribersByTopic(members []Member, order []int32, partitions map[ident.TopicID]int32) []topicSubscribers {
	if len(members) == 0 {
		return nil
	}
	if isHomogeneous(members) {
		list := make([]topicSubscribers, len(members[0].Topics))
		for i, t := range members[0].Topics {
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
		at := 0 // both lists are ascending, so each search continues where the last one ended
		for _, t := range members[m].Topics {
			for list[at].topic != t {
				at++
			}
			list[at].members = append(list[at].members, m)
		}
	}
	return list
}

// unionOfTopics returns the topics that at least one member subscribes to, in ascending order.
func unionOfTopics(members []Member) []ident.TopicID {
	var all []ident.TopicID
	for _, m := range members {
		known := 0 // how many of the member's topics, from the first on, are in all
		for _, t := range all {
			if known < len(m.Topics) && t == m.Topics[known] {
				known++
			}
		}
		if known < len(m.Topics) {
			all = append(slices.Clone(all), m.Topics...)
			slices.SortFunc(all, CompareTopics)
			all = slices.Compact(all)
		}
	}
	return all
}

// isHomogeneous reports whether all members subscribe to the same topics. members must not be
// empty.
func isHomogeneous(members []Member) bool {
	first := members[0].Topics
	for _, m := range members[1:] {
		if len(m.Topics) != len(first) {
			return false
		}
		// Members with the same subscription usually share the slice, which avoids the comparison.
		if len(first) > 0 && &m.Topics[0] != &first[0] && !slices.Equal(m.Topics, first) {
			return false
		}
	}
	return true
}

// CompareTopics orders topic IDs by their bytes.
func CompareTopics(a, b ident.TopicID) int { return bytes.Compare(a[:], b[:]) }

// indexes returns 0, 1, ..., n-1.
func indexes(n int) []int32 {
	list := make([]int32, n)
	for i := range list {
		list[i] = int32(i)
	}
	return list
}

// orderByInstanceID returns the member order for Range. Static members come first, by
// instance ID, which unlike the member ID survives a restart. Dynamic members follow, by member ID.
func orderByInstanceID(members []Member) []int32 {
	order := indexes(len(members))
	slices.SortFunc(order, func(a, b int32) int {
		x, y := &members[a], &members[b]
		if (x.Instance == "") != (y.Instance == "") {
			return cmp.Compare(y.Instance, x.Instance) // reversed, so that the empty ID sorts last
		}
		return cmp.Or(cmp.Compare(x.Instance, y.Instance), cmp.Compare(x.ID, y.ID))
	})
	return order
}
