package streams

import (
	"fmt"
	"reflect"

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
		sources := processor.querySources[s]
		if len(sources) == 0 || hasUncheckedSource(sources) {
			return nil
		}
		placement := openKeyPlacement[K](t, sources[0])
		if placement == nil {
			return nil
		}
		return &writeCheck[K]{keyPlacement: placement, store: s.name}
	})
}

// checkStoresOfProcessor checks the first keys that earlier runs have left in the processor's own
// stores.
func checkStoresOfProcessor(t *taskrunner.Task, processor *node) error {
	for s := range processor.querySources {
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
	err := fmt.Errorf("%w: key %.100q is stored in partition %d instead of %d, so the query must name the partition; "+
		"a processor stores other keys than those of its input, or topic %s is not partitioned as declared",
		storequery.ErrInvalid, fmt.Sprint(key), c.task.ID.Partition, partition, c.source.topic)
	c.task.Shared().LoadOrStore(misplacedStore{c.store}, err)
}
