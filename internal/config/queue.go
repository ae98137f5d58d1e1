package config

import "time"

// LockDurationKey is the group config that says for how long a share group locks a record.
const LockDurationKey = "share.record.lock.duration.ms"

// The default and the maximum of a queue's locks, in place of those that the broker has for share
// groups. The records of a dead worker return long before, with its connection or its membership.
const (
	QueueLockDuration    = 30 * time.Minute
	QueueLockDurationMax = 12 * time.Hour
)

// QueueAttemptsMax takes the place of group.share.max.delivery.count.limit for a queue.
const QueueAttemptsMax = 1000

// InheritedRetentionKey is the topic config with which a mirror marks a retention.ms that the source's
// topic only inherits. It holds that value, so a later change of retention.ms ends its effect.
const InheritedRetentionKey = "moldau.inherited.retention.ms"

// IsQueue reports whether the configs that are set on a share group make it a queue. Other share
// groups behave as in Kafka.
func IsQueue(groupConfigs map[string]string) bool {
	return trim(groupConfigs["moldau.queue.topics"]) != ""
}

// QueueTopics returns the topics of a queue, given the configs that are set on its share group.
func QueueTopics(groupConfigs map[string]string) []string {
	r := reader{layers: Layers{Resource: groupConfigs}, scope: ScopeGroup}
	return r.list(DeadLetterSourcesKey)
}

// isQueueLockDuration reports whether a key is the lock duration of a group that is a queue.
func (l Layers) isQueueLockDuration(key string) bool {
	return key == LockDurationKey && IsQueue(l.Resource)
}

// QueueLimit returns the maximum of a key, if the group is a queue and the broker's does not apply.
func (l Layers) QueueLimit(key string) (highest int64, ok bool) {
	switch key {
	case LockDurationKey:
		return QueueLockDurationMax.Milliseconds(), IsQueue(l.Resource)
	case "share.delivery.count.limit":
		return QueueAttemptsMax, IsQueue(l.Resource)
	}
	return 0, false
}
