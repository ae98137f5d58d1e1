package taskrunner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A changelog is trimmed if DeleteRecords or retention has removed records that its store needs. No
// write fails because of that, so the instance polls the log start offsets. A running task has all
// rows, and refills the changelog while it keeps processing.

// logStartPollInterval is how soon a running task notices that its changelog is trimmed.
const logStartPollInterval = 5 * time.Second

// watchLogStarts calls PollLogStarts until ctx is done.
func (i *Instance) watchLogStarts(ctx context.Context) {
	for sleep(ctx, logStartPollInterval) == nil {
		i.PollLogStarts(ctx)
	}
}

// PollLogStarts tells the workers where the changelogs of their tasks start.
func (i *Instance) PollLogStarts(ctx context.Context) {
	for _, w := range i.workers {
		w.mu.Lock()
		assigned := w.mu.assigned
		w.mu.Unlock()
		if bounds := i.tryChangelogBounds(ctx, assigned); len(bounds) > 0 {
			w.changelogBounds.Store(&bounds)
			w.wakeUp()
		}
	}
}

// tryChangelogBounds returns the bounds of the changelogs of tasks, or none if the request fails.
func (i *Instance) tryChangelogBounds(ctx context.Context, tasks []TaskID) partitionBounds {
	changelogs := i.changelogs(tasks)
	if len(changelogs) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, optionalRequestTimeout)
	defer cancel()
	all, err := i.cluster.Bounds(ctx, changelogs)
	if err != nil {
		return nil // the next poll tries again, or the next owner's restore checks the changelogs
	}
	bounds := make(partitionBounds)
	for _, b := range all {
		bounds[b.TopicPartition] = b
	}
	return bounds
}

// noteLogStarts starts a refill for each of the task's changelogs that bounds shows to be trimmed.
func (t *Task) noteLogStarts(bounds partitionBounds) {
	for _, s := range t.stores {
		if s.Spec().Changelog {
			s.NoteLogStart(bounds[s.Changelog()].LogStart)
		}
	}
}

// startRefills takes the result of PollLogStarts, and makes a commit due if a changelog is trimmed.
func (w *Worker) startRefills() {
	bounds := w.changelogBounds.Swap(nil)
	if bounds == nil {
		return
	}
	for _, t := range w.tasks {
		t.noteLogStarts(*bounds)
		if slices.ContainsFunc(t.stores, (*Store).IsTrimmed) {
			w.commitAt = time.Time{}
		}
	}
}

// continueRefills is called after a commit. It adds rows of a store with a trimmed changelog to the
// next one, which it makes due.
func (w *Worker) continueRefills() error {
	for _, t := range w.tasks {
		needsCommit, err := t.continueRefill()
		if needsCommit {
			w.commitAt = time.Time{}
			w.progressed = true
			return err
		}
	}
	return nil
}

// continueRefill writes the next rows of the task's first store with a trimmed changelog, if any.
func (t *Task) continueRefill() (needsCommit bool, err error) {
	for _, s := range t.stores {
		if !s.IsTrimmed() {
			continue
		}
		t.commitNeeded = true
		if err := s.ContinueRefill(t.StreamTime, t.worker.now); err != nil {
			return true, fmt.Errorf("refill changelog %v: %w", s.Changelog(), err)
		}
		return true, nil
	}
	return false, nil
}

// commitBeforeClosing commits, and then refills the trimmed changelogs of the tasks that are about to
// be closed. Their next owners may have nothing but the changelogs.
func (w *Worker) commitBeforeClosing(tasks []*Task) error {
	if err := w.commit(); err != nil {
		return err
	}
	var ids []TaskID
	for _, t := range tasks {
		ids = append(ids, t.ID)
	}
	bounds := w.instance.tryChangelogBounds(w.ctx, ids)
	for _, t := range tasks {
		t.noteLogStarts(bounds)
		if err := t.finishRefills(); err != nil {
			return err
		}
	}
	return nil
}

func (t *Task) finishRefills() error {
	for {
		needsCommit, err := t.continueRefill()
		if err != nil || !needsCommit {
			return err
		}
		if err := t.worker.commit(); err != nil {
			return err
		}
	}
}

// checkRefillsFinished returns an error if a refill is unfinished at shutdown because of cause. It does
// not wrap cause, because Run ignores a cancellation.
func (w *Worker) checkRefillsFinished(cause error) error {
	if cause == nil {
		return nil
	}
	var unfinished []string
	for _, t := range w.tasks {
		for _, s := range t.stores {
			if s.IsTrimmed() || s.HasLostRecords() {
				unfinished = append(unfinished, fmt.Sprintf("store %s (changelog %v)", s.Spec().Name, s.Changelog()))
			}
		}
	}
	if len(unfinished) == 0 {
		return nil
	}
	return fmt.Errorf("shutdown has interrupted the refill of %s: %s. Keep the state directory, which may have "+
		"the only copy of the rows, and start this instance again", strings.Join(unfinished, ", "), cause.Error())
}
