package taskrunner

import (
	"context"
	"fmt"
	"slices"

	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// A changelog that has lost records is refilled: an instance whose local rows are the committed
// state writes them to it again.

func (t *Task) needsRefill() bool { return slices.ContainsFunc(t.stores, (*Store).NeedsRefill) }

// refillChangelogs writes the rows of the task's open stores to the changelogs that have lost them.
// The worker's other tasks must have nothing to commit.
func (t *Task) refillChangelogs() error {
	w := t.worker
	offsets := slices.DeleteFunc(slices.Clone(t.committed), func(o cluster.Offset) bool { return o.Offset < 0 })
	commit := func() error {
		if err := w.flush(); err != nil {
			return err
		}
		return w.producer.Commit(w.committingMember, offsets)
	}
	for _, s := range t.stores {
		if !s.NeedsRefill() {
			continue
		}
		if err := s.Refill(commit); err != nil {
			return fmt.Errorf("refill changelog %v: %w", s.Changelog(), err)
		}
		t.commitNeeded = true
	}
	return nil
}

// isCommitted reports whether the local rows of s belong to the committed offsets of its task.
func (i *Instance) isCommitted(ctx context.Context, s *Store) (bool, error) {
	var offsets []cluster.Offset
	err := i.retry(ctx, func() (err error) {
		offsets, err = i.cluster.AllOffsets(ctx, i.config.Application)
		return err
	})
	if err != nil {
		return false, err
	}
	_, sub := i.plan.findStore(s.ID().Name)
	inputs := i.inputs([]TaskID{{Sub: sub, Partition: s.ID().Partition}})
	isOfOtherTask := func(o cluster.Offset) bool { return !slices.Contains(inputs, o.TopicPartition) }
	offsets = slices.DeleteFunc(offsets, isOfOtherTask)
	return s.MatchesCheckpoint(committedEntries(offsets)), nil
}

// awaitRefills delays the error of tasks that have lost state until the instance's other tasks have
// opened. Each instance thus refills what it can before it stops, and the last one finds all state.
func (i *Instance) awaitRefills(ctx context.Context) {
	for {
		i.mu.Lock()
		assigned := i.mu.assigned.Active
		i.mu.Unlock()
		open := i.fetcher.waitsByTask()
		isPending := func(id TaskID) bool {
			_, isOpen := open[id]
			_, isLost := i.lostTasks.Load(id)
			return !isOpen && !isLost && len(i.changelogs([]TaskID{id})) > 0
		}
		if !slices.ContainsFunc(assigned, isPending) || backoff(ctx) != nil {
			return
		}
	}
}

// noteLostState reports whether err, the result of restoring a task, means that it has lost state.
func (i *Instance) noteLostState(id TaskID, err error) bool {
	if !store.IsLostState(err) {
		i.lostTasks.Delete(id)
		return false
	}
	i.lostTasks.Store(id, true)
	return true
}
