package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
)

// A consumer without an offset starts at the end by default, and so would skip the records that a new
// topic has received before the consumer learned of it. A topic that is newer than one of its
// subscribers therefore has the offset 0 until the group commits one (G-8). Nothing is stored, because a
// group that never commits must start at the end again after a restart.

// newTopics finds the topics that are newer than a subscriber, for one fetch.
type newTopics struct {
	cluster *metadata.Image
	members membership

	last          *metadata.Topic // partitions come by topic
	isLastNew     bool
	subscriptions map[*member][]string // those that have been decoded
}

func (n *newTopics) contains(tp moldau.TopicPartition) bool {
	t := n.cluster.Topic(tp.Topic)
	if t == nil || tp.Partition < 0 || int(tp.Partition) >= len(t.Partitions) {
		return false
	}
	if t != n.last {
		n.last = t
		n.isLastNew = n.hasOlderSubscriber(t)
	}
	return n.isLastNew
}

func (n *newTopics) hasOlderSubscriber(t *metadata.Topic) bool {
	isOlder := func(joinedMs int64) bool { return joinedMs > 0 && joinedMs < t.CreatedMs }
	switch g := n.members.(type) {
	case *classicGroup:
		return g.protocolType == consumerProtocolType && slices.ContainsFunc(g.members, func(m *member) bool {
			return isOlder(m.joinedMs) && slices.Contains(n.subscriptionOf(m, g.protocol), t.Name)
		})
	case *consumerGroup:
		for _, m := range g.members { // order does not matter: any will do
			if isOlder(m.JoinedMs) && slices.Contains(g.subscription(m), t.Name) {
				return true
			}
		}
	}
	return false
}

func (n *newTopics) subscriptionOf(m *member, protocol string) []string {
	topics, ok := n.subscriptions[m]
	if ok {
		return topics
	}
	var subscription kmsg.ConsumerMemberMetadata
	if subscription.ReadFrom(m.metadata(protocol)) == nil {
		topics = subscription.Topics
	}
	if n.subscriptions == nil {
		n.subscriptions = map[*member][]string{}
	}
	n.subscriptions[m] = topics
	return topics
}
