package streams

import (
	"reflect"
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// keySources returns the sources that determine the partitions of the keys that the nodes emit. It
// returns nil if some of those keys may be in any partition.
func keySources(nodes ...*node) []*node {
	inputsWithSameKeys := func(n *node) []*node {
		if n.isUserProcessor { // the tables that it reads may have any keys
			return n.parentsWithoutDetours()
		}
		// The result of a foreign-key join has the keys of its left table, which is not a parent.
		return slices.Concat(n.parentsWithoutDetours(), n.joinedWith)
	}
	upstream := reachable(inputsWithSameKeys, nodes...)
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

// keyPlacement tells whether a key that a processor has chosen belongs to the processor's task.
type keyPlacement struct {
	task       *taskrunner.Task
	source     *node
	locator    *keyLocator[any]
	partitions int32
}

// openKeyPlacement returns nil if the keys of the sources are not checked or cannot be misplaced.
// The sources must be partitioned alike.
func openKeyPlacement(t *taskrunner.Task, sources []*node) *keyPlacement {
	if len(sources) == 0 || hasUncheckedSource(sources) {
		return nil
	}
	source := sources[0]
	partitions := t.SourcePartitionCount(source.asRunnerSource())
	if partitions <= 1 {
		return nil
	}
	return &keyPlacement{task: t, source: source, locator: openKeyLocator[any](t, source), partitions: partitions}
}

// findOtherPartition returns the partition of key, and whether that is known to belong to another
// task. The source's serde and partitioner need not accept every key that a processor makes up, so
// their errors and panics are ignored.
func (p *keyPlacement) findOtherPartition(key any) (partition int32, ok bool) {
	key = p.withoutAddedWindows(key)
	// A record with a null key has the zero value, and may be in any partition.
	if key == nil || reflect.ValueOf(key).IsZero() {
		return 0, false
	}
	err := taskrunner.Try(func() (err error) {
		partition, err = p.locator.partitionOf(key, p.partitions)
		return err
	})
	return partition, err == nil && partition != p.task.ID.Partition
}

// withoutAddedWindows returns the key of the source from which aggregations have made key.
func (p *keyPlacement) withoutAddedWindows(key any) any {
	w, isWindowed := key.(windowedKey)
	if !isWindowed || reflect.TypeOf(key) == p.source.sourceSettings.keys.valueType() {
		return key
	}
	return p.withoutAddedWindows(w.innerKey())
}
