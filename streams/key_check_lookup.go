package streams

import (
	"bytes"
	"fmt"
	"reflect"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// lookupCheck reports that a processor has looked for a key in a table, and has found nothing because
// the key belongs to another task. Build cannot tell that, because the processor chooses the key.
type lookupCheck[K any] struct {
	*keyPlacement[K]
	processor string
	table     string // the name of its first store
	// hasOneSource is set if the processor and the table get their records from the same source.
	hasOneSource bool
	hasWarned    bool
}

// openLookupCheck returns the checkAbsent method for the lookups of processor in table, or nil if they
// are not checked.
func openLookupCheck[K any](t *taskrunner.Task, processor, table *node, store string) func(K) error {
	type lookups struct{ processor, table *node }
	return taskrunner.Once(t, lookups{processor, table}, func() func(K) error {
		if processor.skipsKeyCheck || hasUncheckedSource(reachable((*node).parentsWithoutDetours, processor)) {
			return nil
		}
		sources := keySources(table)
		if len(sources) == 0 || hasUncheckedSource(sources) {
			return nil
		}
		source := sources[0] // they are partitioned alike
		if source.sourceSettings.keys.valueType() == reflect.TypeFor[K]() {
			return newLookupCheck[K](t, source, processor.name, store)
		}
		check := newLookupCheck[any](t, source, processor.name, store)
		if check == nil {
			return nil
		}
		return func(key K) error { return check(source.withoutAddedWindows(key)) }
	})
}

// newLookupCheck is like openLookupCheck for the keys of source.
func newLookupCheck[K any](t *taskrunner.Task, source *node, processor, store string) func(K) error {
	placement := openKeyPlacement[K](t, source)
	if placement == nil {
		return nil
	}
	c := &lookupCheck[K]{
		keyPlacement: placement,
		processor:    processor,
		table:        store,
		hasOneSource: len(source.sourceSettings.group.sources) == 1,
	}
	return c.checkAbsent
}

// checkAbsent checks a key for which the table has no row. If it returns an error, it has stopped
// the task.
func (c *lookupCheck[K]) checkAbsent(key K) error {
	if c.hasWarned && !c.isConclusive() {
		return nil
	}
	partition, isElsewhere := c.findOtherPartition(key)
	if !isElsewhere || (c.hasOneSource && c.isInputKey(key)) {
		return nil
	}
	err := fmt.Errorf("processor %s cannot find key %.100q in table %s: its task has partition %d, and the key "+
		"belongs in partition %d of %d; make that the key of the records and call Repartition before the processor, "+
		"or use a GlobalTable; %s (exception: if the processor needs only the rows of its own task, give it "+
		"SkipKeyCheck)",
		c.processor, fmt.Sprint(key), c.table, c.task.ID.Partition, partition, c.partitions, resetRemedy)
	if c.isConclusive() {
		c.task.Stop(err)
		return err
	}
	c.hasWarned = true
	c.task.Warn("a processor has looked up a key of another partition, and may have missed its row", err)
	return nil
}

// isConclusive reports whether a key of another partition shows that the current lookup is wrong.
func (c *lookupCheck[K]) isConclusive() bool {
	// Init and punctuations run in every task, and may rely on finding a key in only one.
	hasRecord := c.task.In != nil
	// An input topic that meets no other may have a partitioner that is not declared.
	isPartitionedAsDeclared := !c.hasOneSource || c.source.hasInternalTopic
	return hasRecord && isPartitionedAsDeclared
}

// isInputKey reports whether the current record was read with key. Whatever the partitioner of that
// topic is, it places the key in this task.
func (c *lookupCheck[K]) isInputKey(key K) bool {
	encoded, err := c.locator.encode(key)
	return err == nil && bytes.Equal(encoded, c.task.InputKey())
}
