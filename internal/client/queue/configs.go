package queue

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
)

// Configs is the meaning of the configs that are set on a share group. A queue is such a group
// with the topics that it consumes and a dead-letter topic, and a Spec describes one to
// create.
type Configs struct {
	// Topics are those that the group declares. Only a group from Create has any.
	Topics []string
	// Spec has the first of the topics, the dead-letter topic, the attempts and the order if they
	// are set, and the durations that differ from those of a new queue.
	Spec Spec
	// Other holds the configs that Create would not set for Spec.
	Other map[string]string
}

// ParseConfigs interprets the configs that are set on a group.
func ParseConfigs(group string, own map[string]string) Configs {
	q := Configs{Topics: splitConfigList(own[topicsKey]), Other: maps.Clone(own)}
	q.Spec = Spec{Name: group, DeadLetterTopic: own[deadLetterTopicKey]}
	if len(q.Topics) == 0 {
		return q
	}
	q.Spec.Topic = q.Topics[0]
	duration := func(key string) *time.Duration {
		ms, err := strconv.Atoi(own[key])
		if err != nil || own[key] == q.Spec.defaultConfigs()[key] {
			return nil
		}
		return new(time.Duration(ms) * time.Millisecond)
	}
	q.Spec.LockDuration = duration(lockDurationKey)
	q.Spec.Delay = duration(delayKey)
	q.Spec.Backoff = duration(backoffKey)
	q.Spec.BackoffMax = duration(backoffMaxKey) // its default depends on Backoff
	if attempts, err := strconv.Atoi(own[attemptsKey]); err == nil {
		q.Spec.Attempts = &attempts
	}
	if order, isSet := own[orderKey]; isSet {
		q.Spec.OrderByKey = new(order == "key")
	}
	// These are the configs that Create would set for the spec's fields, and those that it
	// would add.
	given, defaults := q.Spec.givenConfigs(), q.Spec.defaultConfigs()
	// Create itself writes the two keys, which list the topics and the IDs of those that it
	// has created. A pause is no part of a definition.
	maps.DeleteFunc(q.Other, func(key, value string) bool {
		givenValue, isGiven := given[key]
		defaultValue, hasDefault := defaults[key]
		isImplied := (isGiven && value == givenValue) || (hasDefault && value == defaultValue)
		return key == topicsKey || key == createdTopicsKey || key == pausedKey || isImplied
	})
	return q
}

// ByTopic returns, by topic, the queues that declare it or send their dead letters there.
func ByTopic(ctx context.Context, cl *admin.Client) (map[string][]string, error) {
	groups, err := cl.GroupConfigs(ctx)
	queues := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		q := ParseConfigs(name, groups[name])
		for _, topic := range append(q.Topics, q.Spec.DeadLetterTopic) {
			queues[topic] = append(queues[topic], name)
		}
	}
	return queues, err
}

// OrderedByTopic returns, by topic, a queue that runs the jobs of each key in order.
func OrderedByTopic(ctx context.Context, cl *admin.Client) (map[string]string, error) {
	groups, err := cl.GroupConfigs(ctx)
	queues := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if q := ParseConfigs(name, groups[name]); q.Spec.OrderByKey != nil && *q.Spec.OrderByKey {
			for _, topic := range q.Topics {
				queues[topic] = name
			}
		}
	}
	return queues, err
}

// Check makes the checks with which Create begins, and reports whether that would have
// nothing to do. The warning is that of Created.
func Check(ctx context.Context, cl *admin.Client, spec Spec) (isComplete bool, warning string, err error) {
	plan, err := planQueue(ctx, cl, spec)
	return err == nil && plan.isEmpty(), plan.warning, err
}
