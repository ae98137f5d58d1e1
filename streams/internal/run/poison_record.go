package run

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A commit can fail for what a record has done: a value in a store that its serde does not write, or a row that the changelog refuses. Nobody knows
// by then which of the records since the last commit it was. So the task goes back to that, and commits half as many, and half of those, until one is
// alone. That one is put to Config.OnFailure in place of being processed, and so leaves nothing behind.

// storeCommitError is a store that cannot be committed as the task has left it.
type storeCommitError struct {
	task  *Task
	store string
	err   error
}

func (s *storeCommitError) Error() string {
	return fmt.Sprintf("task %v, store %s: %v", s.task.ID, s.store, s.err)
}

func (s *storeCommitError) Unwrap() error { return s.err }

// poisonRecordSearch is what is known of the record that spoils the commits of a task.
type poisonRecordSearch struct {
	candidates int              // it is one of the next so many
	commitSize int              // of them are committed together; 0 once it was none
	record     cluster.Position // once it was alone
	cause      *storeCommitError
	timer      bool // or it was a timer that follows the clock: these wait until the records are known to be good
}

// narrowSearch narrows down which record has spoiled a task, or returns an error where it was none.
func (w *Worker) narrowSearch(cause *storeCommitError) error {
	t, prev := cause.task, w.searches[cause.task.ID]
	next := &poisonRecordSearch{candidates: t.uncommitted, commitSize: max(1, t.uncommitted/2), cause: cause, timer: t.wallClockFired}
	switch {
	case t.uncommitted == 0, t.wallClockFired && prev != nil && prev.commitSize == 0:
		return fmt.Errorf("%w (no record has done that, but a timer that follows the clock: mend its function)", cause)
	case cluster.CodeOf(cause) != moldau.None && !w.instance.config.ExactlyOnce: // other changelogs have their rows already, which would count again
		return cause
	case t.uncommitted == 1 && prev != nil && prev.commitSize == 1:
		next.record = cluster.Position{TopicPartition: t.last.queue.TopicPartition, Offset: t.last.Offset}
	case prev == nil || prev.commitSize == 0:
		w.instance.log("looking for the record that cannot be committed, from the last commit on", cause)
	}
	if w.searches == nil {
		w.searches = make(map[TaskID]*poisonRecordSearch)
	}
	w.searches[t.ID] = next
	return nil
}

// searching reports whether a record of the task is looked for.
func (t *Task) searching() bool { return t.search != nil && t.search.commitSize > 0 }

// markPoisonRecord fails the next record of an input if it is the one that spoils commits.
func (t *Task) markPoisonRecord(in *Input) bool {
	if !t.searching() || t.search.record != (cluster.Position{TopicPartition: in.queue.TopicPartition, Offset: in.Offset}) {
		return false
	}
	t.poisonHandled, t.worker.commitAt = true, time.Time{}
	t.Fail("store "+t.search.cause.store, t.search.cause.err)
	return true
}

// recordBudget is how many records may still be processed until the next commit.
func (t *Task) recordBudget() int {
	switch {
	case !t.searching():
		return maxRoundRecords
	case t.poisonHandled: // another one that spoils the commit would have this one forgotten
		return 0
	}
	return min(maxRoundRecords, t.search.commitSize-t.uncommitted)
}

// onCommitted is told that what the task did is committed.
func (t *Task) onCommitted() {
	if s := t.search; t.searching() {
		s.candidates -= t.uncommitted
		s.commitSize = max(1, s.candidates/2)
		if t.poisonHandled || s.candidates <= 0 {
			s.commitSize = 0
		}
		if t.poisonHandled || s.commitSize == 0 && !s.timer {
			delete(t.worker.searches, t.ID)
			t.search = nil
		}
	}
	t.uncommitted, t.poisonHandled, t.wallClockFired = 0, false, false
}
