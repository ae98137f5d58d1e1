package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
)

// An instance runs all tasks of a time-aligned sub-topology on one worker (see distribute), so one
// producer writes their output in timestamp order.

// alignTasks sets processUntil for each time-aligned task, so that it does not overtake the oldest
// pending record of its siblings. If a sibling is restoring or may have unfetched records, the
// others wait.
func (w *Worker) alignTasks() error {
	for sub := range w.instance.plan.Subs {
		if !w.instance.plan.Subs[sub].TimeAligned {
			continue
		}
		var first *Task
		oldest, next := maxTimestamp, maxTimestamp
		if w.restoring != nil && hasSub(w.restoring.ids, sub) {
			oldest, next = moldau.NoTimestamp, moldau.NoTimestamp
		}
		for _, t := range w.tasks {
			if t.ID.Sub != sub {
				continue
			}
			at, err := t.peekTimestamp()
			if err != nil {
				return err
			}
			if at < oldest {
				first, oldest, next = t, at, oldest
			} else {
				next = min(next, at)
			}
		}
		for _, t := range w.tasks {
			if t.ID.Sub == sub {
				t.processUntil = oldest
			}
		}
		if first != nil {
			first.processUntil = next
		}
	}
	return nil
}

// peekTimestamp returns the timestamp of the task's next record. It returns maxTimestamp if there
// is none, and NoTimestamp if that is not known yet.
func (t *Task) peekTimestamp() (moldau.Timestamp, error) {
	oldest := maxTimestamp
	for _, in := range t.inputs {
		if !in.ready {
			t.processUntil = moldau.NoTimestamp
			if _, err := t.runRound(); err != nil { // only decodes the next record, because of processUntil
				return 0, err
			}
		}
		switch {
		case in.ready:
			oldest = min(oldest, in.Time)
		case in.queue.mayHaveMore():
			return moldau.NoTimestamp, nil
		}
	}
	return oldest, nil
}

func hasSub(tasks []TaskID, sub int) bool {
	return slices.ContainsFunc(tasks, func(t TaskID) bool { return t.Sub == sub })
}
