package group

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// subscription returns the sorted names of the topics that m subscribes to by name or by regex. The
// topics need not exist.
func (c *consumerGroup) subscription(m *consumer) []string {
	if m.Expression == nil || c.regexes[*m.Expression] == nil {
		return m.Topics
	}
	names := slices.Concat(m.Topics, c.regexes[*m.Expression].Topics)
	slices.Sort(names)
	return slices.Compact(names)
}

// subscribedTopics returns the sorted topics of all members. For a consumer group, the list is always
// complete.
func (c *consumerGroup) subscribedTopics() (topics []string, isComplete bool) {
	topics = c.topicUsers.sorted()
	for expression, regex := range c.regexes { // order does not matter: the names are sorted below
		if c.hasRegexSubscriber(expression) {
			topics = append(topics, regex.Topics...)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics), true
}

// topicUsage returns a function that reports whether a topic has no subscriber, so that its offsets
// can expire. Their retention counts from emptied, when the last member left, at the earliest.
func (c *consumerGroup) topicUsage(emptied time.Time) func(topic string) (since time.Time, unused bool) {
	subscribed, _ := c.subscribedTopics()
	return func(topic string) (time.Time, bool) { return emptied, !slices.Contains(subscribed, topic) }
}

// topicIDs returns the sorted IDs of the named topics that exist.
func topicIDs(topics *metadata.Image, names []string) []ident.TopicID {
	ids := make([]ident.TopicID, 0, len(names))
	for _, name := range names {
		if t := topics.Topic(name); t != nil {
			ids = append(ids, t.ID)
		}
	}
	slices.SortFunc(ids, assignor.CompareTopics)
	return ids
}

// subscriptionIDs caches topicIDs, because most members have the same subscription.
type subscriptionIDs map[string][]ident.TopicID

func (s subscriptionIDs) resolve(topics *metadata.Image, names []string) []ident.TopicID {
	key := strings.Join(names, "/") // a topic name cannot contain a slash
	ids, ok := s[key]
	if !ok {
		ids = topicIDs(topics, names)
		s[key] = ids
	}
	return ids
}

func (c *consumer) hasSubscriptionOf(other *consumer) bool {
	return deref(c.Expression) == deref(other.Expression) && slices.Equal(c.Topics, other.Topics)
}

// updateTarget runs the assignor and writes the target assignments that changed, followed by the
// target epoch.
func (op *consumerOp) updateTarget() {
	members := op.working.sortedMembers()
	list := make([]assignor.Member, len(members))
	partitions := map[ident.TopicID]int32{}
	subscriptions := subscriptionIDs{}
	for i, m := range members {
		list[i] = assignor.Member{ID: m.id, Instance: deref(m.Instance), Owned: m.target}
		if i > 0 && m.hasSubscriptionOf(members[i-1]) {
			list[i].Topics = list[i-1].Topics
		} else {
			list[i].Topics = subscriptions.resolve(op.cluster, op.working.subscription(m))
		}
	}
	for _, ids := range subscriptions { // order does not matter: into a map
		for _, id := range ids {
			partitions[id] = int32(len(op.cluster.TopicByID(id).Partitions))
		}
	}
	op.out.IsLarge = true
	assign := assignor.Uniform
	if op.working.preferredAssignor(op.cfg.Consumers.Assignors) == rangeAssignor {
		assign = assignor.Range
	}
	for i, a := range assign(list, partitions) {
		if m := members[i]; m.target == nil || !maps.EqualFunc(a, m.target, slices.Equal) {
			op.write(staterecord.TargetAssignmentKind, m.id, targetRecordOf(a))
		}
	}
	op.write(staterecord.TargetEpochKind, "", &staterecord.TargetEpoch{
		Epoch:      op.working.epoch,
		ComputedAt: moldau.Timestamp(op.now.UnixMilli()),
	})
}

// rangeAssignor is Kafka's name for assignor.Range. The only other assignor is "uniform" (G-25).
const rangeAssignor = "range"

// preferredAssignor returns the assignor that the most members request. A tie, or no request at
// all, goes to the earliest in configured.
func (c *consumerGroup) preferredAssignor(configured []string) string {
	byVotes := func(a, b string) int { return cmp.Compare(c.assignorUsers[a], c.assignorUsers[b]) }
	return slices.MaxFunc(configured, byVotes)
}
