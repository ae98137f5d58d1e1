package streams

import (
	"errors"
	"reflect"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// keySources returns the sources that determine the partitions of the keys that n emits. It
// returns nil if some of those keys may be in any partition.
func keySources(n *node) []*node {
	inputsWithSameKeys := func(n *node) []*node {
		if n.isUserProcessor { // the tables that it reads may have any keys
			return n.parentsWithoutDetours()
		}
		// The result of a foreign-key join has the keys of its left table, which is not a parent.
		return slices.Concat(n.parentsWithoutDetours(), n.joinedWith)
	}
	upstream := reachable(inputsWithSameKeys, n)
	if slices.ContainsFunc(upstream, func(n *node) bool { return n.displacesKeys }) {
		return nil
	}
	return filterNodes(upstream, (*node).isPlacedByKey)
}

// hasUncheckedSource reports whether one of the nodes is a source with SkipKeyCheck.
func hasUncheckedSource(nodes []*node) bool {
	return slices.ContainsFunc(nodes, func(n *node) bool {
		return n.sourceSettings != nil && n.sourceSettings.skipKeyCheck
	})
}

// asRunnerSource returns what identifies the topics of the source n.
func (n *node) asRunnerSource() taskrunner.Source {
	return taskrunner.Source{Topic: n.topic, Pattern: n.sourceSettings.pattern, Internal: n.hasInternalTopic}
}

// placementPause is how long a keyPlacement locates no keys after its serde could not get a schema, in
// milliseconds. Each attempt may wait for a registry.
const placementPause moldau.Timestamp = 60_000

// keyPlacement tells whether a key that a processor has chosen belongs to the processor's task. K is
// the source's key type or any.
type keyPlacement[K any] struct {
	task        *taskrunner.Task
	source      *node
	locator     *keyLocator[K]
	partitions  int32
	pausedUntil moldau.Timestamp
}

// openKeyPlacement returns nil if the task can have no misplaced keys of source.
func openKeyPlacement[K any](t *taskrunner.Task, source *node) *keyPlacement[K] {
	partitions := t.SourcePartitionCount(source.asRunnerSource())
	ownsAllKeys := partitions == 1 && t.ID.Partition == 0
	if partitions == 0 || ownsAllKeys {
		return nil
	}
	// A processor may use a key before the producers have registered its schema. That must not
	// commit the tasks to the fallback serde, so this is not openKeyLocator.
	locator := newKeyLocator[K](source, t.Application(), t.Shared())
	locator.awaitsChoice = true
	return &keyPlacement[K]{task: t, source: source, locator: locator, partitions: partitions}
}

// findOtherPartition returns the partition of key, and whether that is known to belong to another
// task. The source's serde and partitioner need not accept every key that a processor makes up, so
// their errors and panics are ignored.
func (p *keyPlacement[K]) findOtherPartition(key K) (partition int32, ok bool) {
	// A record with a null key has the zero value, and may be in any partition.
	if isZeroKey(key) || p.task.Now() < p.pausedUntil {
		return 0, false
	}
	err := taskrunner.Try(func() (err error) {
		partition, err = p.locator.partitionOf(key, p.partitions)
		return err
	})
	if err == nil && partition == p.task.ID.Partition {
		return partition, false
	}
	if errors.Is(err, serde.ErrTemporary) || errors.Is(err, serde.ErrUnknownEncoding) {
		p.pausedUntil = p.task.Now() + placementPause
	}
	if err != nil {
		return 0, false
	}
	encoded, err := p.locator.encode(key)
	isEmpty := err == nil && len(encoded) == 0 // librdkafka treats an empty key as null
	return partition, !isEmpty
}

func isZeroKey[K any](key K) bool {
	v := reflect.ValueOf(key)
	return !v.IsValid() || v.IsZero()
}

// withoutAddedWindows returns the key of the source n from which aggregations have made key.
func (n *node) withoutAddedWindows(key any) any {
	w, isWindowed := key.(windowedKey)
	if !isWindowed || reflect.TypeOf(key) == n.sourceSettings.keys.valueType() {
		return key
	}
	return n.withoutAddedWindows(w.innerKey())
}
