package streams

import (
	"fmt"

	"github.com/moldau/moldau/streams/internal/storequery"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// writeCheck makes queries by key fail once a processor has stored a key that they would look for in
// another partition. It never stops the task, because a processor may store any keys.
type writeCheck struct {
	*keyPlacement
	store     string
	hasFailed bool
}

// openWriteCheck returns the check of a store that processor uses, or nil if there is none.
func openWriteCheck(t *taskrunner.Task, processor *node, s *storeSpec) *writeCheck {
	type writes struct{ store *storeSpec }
	return taskrunner.Once(t, writes{s}, func() *writeCheck {
		placement := openKeyPlacement(t, processor.querySources[s])
		if placement == nil {
			return nil
		}
		return &writeCheck{keyPlacement: placement, store: s.name}
	})
}

// checkStoresOfProcessor checks the first keys that earlier runs have left in the processor's own
// stores.
func checkStoresOfProcessor(t *taskrunner.Task, processor *node) error {
	for s := range processor.querySources {
		c := openWriteCheck(t, processor, s)
		if c == nil {
			continue
		}
		err := sampleStoredKeys(t, s, s.query.keys, func(key any) error {
			c.check(key)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkWrittenKey checks a key unless c is nil.
func checkWrittenKey[K any](c *writeCheck, key K) {
	if c != nil && !c.hasFailed {
		c.check(key)
	}
}

func (c *writeCheck) check(key any) {
	partition, isElsewhere := c.findOtherPartition(key)
	if !isElsewhere {
		return
	}
	c.hasFailed = true
	err := fmt.Errorf("%w: key %.100q is stored in partition %d instead of %d, so the query must name the partition; "+
		"a processor stores other keys than those of its input, or topic %s is not partitioned as declared",
		storequery.ErrInvalid, fmt.Sprint(key), c.task.ID.Partition, partition, c.source.topic)
	c.task.Shared().LoadOrStore(misplacedStore{c.store}, err)
}
