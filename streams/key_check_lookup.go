package streams

import (
	"bytes"
	"fmt"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// lookupCheck reports that a processor has looked for a key in a table, and has found nothing because
// the key belongs to another task. Build cannot tell that, because the processor chooses the key.
type lookupCheck struct {
	*keyPlacement
	processor string
	table     string // the name of its first store
	// hasOneSource is set if the processor and the table get their records from the same source.
	hasOneSource bool
	hasWarned    bool
}

// openLookupCheck returns the check of the lookups of processor in table, or nil if there is none.
func openLookupCheck(t *taskrunner.Task, processor, table *node, store string) *lookupCheck {
	type lookups struct{ processor, table *node }
	return taskrunner.Once(t, lookups{processor, table}, func() *lookupCheck {
		if processor.skipsLookupCheck || hasUncheckedSource(reachable((*node).parentsWithoutDetours, processor)) {
			return nil
		}
		placement := openKeyPlacement(t, keySources(table))
		if placement == nil {
			return nil
		}
		return &lookupCheck{
			keyPlacement: placement,
			processor:    processor.name,
			table:        store,
			hasOneSource: len(placement.source.sourceSettings.group.sources) == 1,
		}
	})
}

// checkAbsent checks a key for which the table has no row. If it returns an error, it has stopped
// the task.
func (c *lookupCheck) checkAbsent(key any) error {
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
func (c *lookupCheck) isConclusive() bool {
	// Init and punctuations run in every task, and may rely on finding a key in only one.
	hasRecord := c.task.In != nil
	// An input topic that meets no other may have a partitioner that is not declared.
	isPartitionedAsDeclared := !c.hasOneSource || c.source.hasInternalTopic
	return hasRecord && isPartitionedAsDeclared
}

// isInputKey reports whether the current record was read with key. Whatever the partitioner of that
// topic is, it places the key in this task.
func (c *lookupCheck) isInputKey(key any) bool {
	encoded, err := c.locator.encode(c.withoutAddedWindows(key))
	return err == nil && bytes.Equal(encoded, c.task.InputKey())
}
