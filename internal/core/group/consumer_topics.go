package group

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/schema"
)

// subscription is the names of the topics that a member subscribes to, there or not: those that it names, and those that its
// expression matches.
func (c *consumerGroup) subscription(m *consumer) []string {
	if m.Expression == nil || c.regexes[*m.Expression] == nil {
		return m.Topics
	}
	names := slices.Concat(m.Topics, c.regexes[*m.Expression].Topics)
	slices.Sort(names)
	return slices.Compact(names)
}

func (c *consumerGroup) subscribedTopics() (topics []string, all bool) {
	var distinct [][]string       // most members subscribe to the same
	for _, m := range c.members { // order does not matter: the names are sorted below
		names := c.subscription(m)
		if !slices.ContainsFunc(distinct, func(known []string) bool { return slices.Equal(known, names) }) {
			distinct = append(distinct, names)
		}
	}
	if len(distinct) == 1 {
		return distinct[0], true
	}
	topics = slices.Concat(distinct...)
	slices.Sort(topics)
	return slices.Compact(topics), true
}

func (c *consumerGroup) topicUsage(emptied time.Time) func(topic string) (since time.Time, unused bool) {
	subscribed, _ := c.subscribedTopics()
	return func(topic string) (time.Time, bool) { return emptied, !slices.Contains(subscribed, topic) }
}

// topicIDs are the ids of those topics that are there, ascending.
func topicIDs(topics *metadata.Image, names []string) []moldau.TopicID {
	ids := make([]moldau.TopicID, 0, len(names))
	for _, name := range names {
		if t := topics.Topic(name); t != nil {
			ids = append(ids, t.ID)
		}
	}
	slices.SortFunc(ids, compareTopics)
	return ids
}

// hashTopics stands for the topics of those names and how many partitions they have (G-28). Kafka's has the racks of their
// replicas besides, at which none of its assignors looks any more. 0: there are none.
func hashTopics(topics *metadata.Image, names []string) int64 {
	hash := fnv.New64a()
	found := false
	for _, name := range names {
		if t := topics.Topic(name); t != nil {
			found = true
			hash.Write(t.ID[:])
			hash.Write(binary.BigEndian.AppendUint32(nil, uint32(len(t.Partitions))))
		}
	}
	if !found {
		return 0
	}
	return int64(hash.Sum64() | 1)
}

// updateTarget reckons anew what the members are to have.
func (d *consumerOp) updateTarget() {
	members := d.c.sortedMembers()
	list := make([]subscriber, len(members))
	partitions := map[moldau.TopicID]int32{}
	idsBySubscription := map[string][]moldau.TopicID{} // most members subscribe to the same
	for i, m := range members {
		names := d.c.subscription(m)
		key := strings.Join(names, "/") // which no topic has in its name
		ids, ok := idsBySubscription[key]
		if !ok {
			ids = topicIDs(d.cluster, names)
			idsBySubscription[key] = ids
			for _, id := range ids {
				partitions[id] = int32(len(d.cluster.TopicByID(id).Partitions))
			}
		}
		list[i] = subscriber{id: m.id, instance: deref(m.Instance), topics: ids, owned: m.target}
	}
	assignor := assignUniform
	if d.c.preferredAssignor(d.cfg.Consumers.Assignors) == rangeAssignor {
		assignor = assignRange
	}
	for i, a := range assignor(list, partitions) {
		if m := members[i]; m.target == nil || !maps.EqualFunc(a, m.target, slices.Equal) {
			d.write(schema.TargetAssignmentKind, m.id, a.toRecord())
		}
	}
	d.write(schema.TargetEpochKind, "", &schema.TargetEpoch{Epoch: d.c.epoch, ComputedAt: moldau.Timestamp(d.now.UnixMilli())})
}

// The assignors that there are, in Kafka's words (G-25).
const (
	uniformAssignor = "uniform"
	rangeAssignor   = "range"
)

// preferredAssignor is the one that most members would like; of equals, and where nobody says anything, the first of those on offer.
func (c *consumerGroup) preferredAssignor(configured []string) string {
	votes := func(name string) int {
		return c.countMembers(func(m *consumer) bool { return m.Assignor != nil && *m.Assignor == name })
	}
	return slices.MaxFunc(configured, func(a, b string) int { return cmp.Compare(votes(a), votes(b)) })
}
