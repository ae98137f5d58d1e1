package streams

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/moldau/moldau/streams/internal/storequery"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// writeCheck makes queries by key fail once a processor has stored a key that they would look for in
// another partition. It never stops the task, because a processor may store any keys.
type writeCheck[K any] struct {
	*keyPlacement[K]
	store     string
	hasFailed bool
}

// openWriteCheck returns the check of a store that processor uses, or nil if there is none. K is the
// store's key type or any.
func openWriteCheck[K any](t *taskrunner.Task, processor *node, s *storeSpec) *writeCheck[K] {
	type writes struct {
		store *storeSpec
		keys  reflect.Type
	}
	return taskrunner.Once(t, writes{s, reflect.TypeFor[K]()}, func() *writeCheck[K] {
		if !slices.Contains(processor.checkedStores, s) {
			return nil
		}
		placement := openKeyPlacement[K](t, processor.querySources[s][0])
		if placement == nil {
			return nil
		}
		return &writeCheck[K]{keyPlacement: placement, store: s.name}
	})
}

// checkStoresOfProcessor checks the first keys that earlier runs have left in the processor's own
// stores.
func checkStoresOfProcessor(t *taskrunner.Task, processor *node) error {
	for _, s := range processor.checkedStores {
		c := openWriteCheck[any](t, processor, s)
		if c == nil {
			continue
		}
		err := sampleStoredKeys(t, s, s.query.keys, func(key any) error {
			c.checkKey(key)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkKey checks a stored key unless c is nil.
func (c *writeCheck[K]) checkKey(key K) {
	if c == nil || c.hasFailed {
		return
	}
	partition, isElsewhere := c.findOtherPartition(key)
	if !isElsewhere {
		return
	}
	c.hasFailed = true
	evidence := fmt.Sprintf("key %.100q is stored in partition %d instead of %d",
		fmt.Sprint(key), c.task.ID.Partition, partition)
	c.task.Shared().LoadOrStore(misplacedWrite{c.store}, misplacedWriteError(evidence, c.source))
	c.task.SetFinding(writeFindingName(c.store, c.source), 1)
}

// misplacedWrite is the key under which Instance.Shared holds the error of a store's writeCheck.
type misplacedWrite struct{ store string }

// findMisplacedWrite returns an error if the writeCheck of a store has failed in any instance.
func findMisplacedWrite(i *taskrunner.Instance, store string, source *node) error {
	if err, ok := i.Shared().Load(misplacedWrite{store}); ok {
		return err.(error)
	}
	isFound, err := i.HasCommittedFinding(store, writeFindingName(store, source))
	if isFound {
		return misplacedWriteError("a task has stored a key of another partition", source)
	}
	return err
}

// writeFindingName includes how the source is declared, so that a finding ceases to count when a
// remedy changes that.
func writeFindingName(store string, source *node) string {
	p := source.partitioner
	return fmt.Sprintf("misplaced write to %s, %s %d %t", store, source.topic, p.keyHash(), p.isFunction())
}

func misplacedWriteError(evidence string, source *node) error {
	return fmt.Errorf("%w: %s, so the query must name the partition; a processor stores other keys than those of "+
		"topic %s, or that topic is not partitioned as declared (exception: if no query asks for such keys, give "+
		"the processor SkipKeyCheck)",
		storequery.ErrInvalid, evidence, source.topic)
}
