package streams

import (
	"errors"

	"github.com/moldau/moldau/streams/internal/partitioning"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// keyHashCheck warns if no single hash explains the keys of an input partition. An aggregation of one topic
// works with any partitioner, but not with two, and not with two partition counts. The check does not stop the
// task, because the producers may have a partitioner of their own.
type keyHashCheck struct {
	task       *taskrunner.Task
	topic      string
	finding    string // the topics of a pattern share one, as they share their state
	partitions int32
	hashes     partitioning.Set // those that place all keys so far in the task's partition
}

// newKeyHashCheck returns nil if no state depends on the partitions of the keys, or if they meet those of
// another source, which a keyCheck covers.
func newKeyHashCheck(t *taskrunner.Task, source *node, topic string) *keyHashCheck {
	settings := source.sourceSettings
	_, isWindowed := settings.keys.unwrap().(keyPartitioner) // only a part of such a key is hashed
	if isWindowed || !trustsHashOfProducers(t, source, topic) {
		return nil
	}
	if len(settings.group.sources) > 1 {
		return nil
	}
	return &keyHashCheck{
		task:       t,
		topic:      topic,
		finding:    "hashes that do not fit the keys of " + source.topic,
		partitions: t.InputPartitions(topic),
		hashes:     partitioning.AllHashes,
	}
}

// trustsHashOfProducers reports whether state is right only if the producers of a topic send equal keys to one
// partition, and the application has not declared that they do.
func trustsHashOfProducers(t *taskrunner.Task, source *node, topic string) bool {
	isChecked := source.sourceSettings.feedsStateByKey && !source.sourceSettings.skipKeyCheck
	isHashedByProducers := !source.hasInternalTopic && !source.partitioner.isFunction()
	return isChecked && isHashedByProducers && t.InputPartitions(topic) > 1
}

// mixedHashes is the key under which Instance.Shared notes that a topic has been reported.
type mixedHashes struct{ topic string }

func (c *keyHashCheck) check(key []byte) {
	if c.hashes == 0 || len(key) == 0 { // librdkafka treats an empty key as null
		return
	}
	placing := c.hashes.Placing(key, c.task.ID.Partition, c.partitions)
	if placing == c.hashes {
		return
	}
	excluded, _ := c.task.Finding(c.finding)
	c.hashes = placing &^ partitioning.Set(excluded)
	if c.hashes != 0 {
		// A task restores the highest value among its offsets, so the committed set must only grow.
		// Without room for it, the check starts again after a restart.
		c.task.TrySetFinding(c.finding, int64(partitioning.AllHashes&^c.hashes))
		return
	}
	_, isReported := c.task.Shared().LoadOrStore(mixedHashes{c.topic}, true)
	if isReported {
		return
	}
	c.task.Warn("keys fit no single partitioner, so equal keys may be in different partitions",
		errors.New("if partitions were added or the producers differ, aggregates and tables have several rows for "+
			"one key; "+repartitionRemedy+"; "+resetRemedy+" (exception: if all producers use one partitioner of "+
			"their own, give the source SkipKeyCheck)"),
		"topic", c.topic)
}
