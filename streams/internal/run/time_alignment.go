package run

import (
	"slices"

	"github.com/moldau/moldau"
)

// Tasks that are to go on in step are those of one worker (distribute), whose producer writes what they make in the order of its times.

// alignTasks has each task that is in step with others process no records beyond the oldest of theirs. Where one of them has none yet, and there
// are or may be some, they wait for it.
func (w *Worker) alignTasks() error {
	for sub := range w.instance.plan.Subs {
		if !w.instance.plan.Subs[sub].TimeAligned {
			continue
		}
		var first *Task
		oldest, next := never, never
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

// peekTimestamp is the time of the record that is next: never where there is none, and before all others while that is not known.
func (t *Task) peekTimestamp() (moldau.Timestamp, error) {
	oldest := never
	for _, in := range t.inputs {
		if !in.ready {
			t.processUntil = moldau.NoTimestamp
			if _, err := t.runRound(); err != nil { // which reads the next record, and stops there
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
