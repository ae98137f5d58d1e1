package admin

import (
	"context"
	"maps"
	"strconv"
	"time"
)

// QueueConfigs is the meaning of the configs that are set on a share group. A queue is such a group
// with the topics that it consumes and a dead-letter topic, and a QueueSpec describes one to
// create.
type QueueConfigs struct {
	// Topics are those that the group declares. Only a group from CreateQueue has any.
	Topics []string
	// Spec has the first of the topics, the dead-letter topic, the attempts and the order if they
	// are set, and the durations that differ from those of a new queue.
	Spec QueueSpec
	// Other holds the configs that CreateQueue would not set for Spec.
	Other map[string]string
}

// ParseQueueConfigs interprets the configs that are set on a group.
func ParseQueueConfigs(group string, own map[string]string) QueueConfigs {
	q := QueueConfigs{Topics: splitConfigList(own[topicsKey]), Other: maps.Clone(own)}
	q.Spec = QueueSpec{Name: group, DeadLetterTopic: own[deadLetterTopicKey]}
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
	// These are the configs that CreateQueue would set for the spec's fields, and those that it
	// would add.
	given, defaults := q.Spec.givenConfigs(), q.Spec.defaultConfigs()
	// CreateQueue itself writes the two keys, which list the topics and the IDs of those that it
	// has created. A pause is no part of a definition.
	maps.DeleteFunc(q.Other, func(key, value string) bool {
		givenValue, isGiven := given[key]
		defaultValue, hasDefault := defaults[key]
		isImplied := (isGiven && value == givenValue) || (hasDefault && value == defaultValue)
		return key == topicsKey || key == createdTopicsKey || key == pausedKey || isImplied
	})
	return q
}

// CheckQueue makes the checks with which CreateQueue begins, and reports whether that would have
// nothing to do. The warning is that of CreatedQueue.
func (cl *Client) CheckQueue(ctx context.Context, spec QueueSpec) (isComplete bool, warning string, err error) {
	plan, err := cl.planQueue(ctx, spec)
	return err == nil && plan.isEmpty(), plan.warning, err
}
