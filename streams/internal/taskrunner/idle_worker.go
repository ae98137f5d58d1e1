package taskrunner

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// maxIdleWait is the longest time for which an idle worker waits. Records and assignments wake it
// earlier. So does each poll of the group's offsets, from which the instance learns the event time
// of other tasks. This limit therefore matters only while those polls fail.
const maxIdleWait = 2 * idlePollInterval

// awaitWork blocks a worker that has nothing to process until it is woken or its next commit is due.
// An idle worker has nothing to commit, so it waits for its next wall-clock timer instead.
func (w *Worker) awaitWork(timer *time.Timer) {
	wait := w.commitAt.Sub(w.instance.now())
	if w.isIdle() {
		wait = max(wait, w.idleWait()) // it need not wake before its commit interval ends
		w.pacer.suspend()              // stops the timer of the commit interval
		defer w.pacer.beginInterval()
	}
	timer.Reset(wait)
	select {
	case <-w.wake:
	case <-timer.C:
	case <-w.stop:
	}
}

// isIdle reports whether the worker would have nothing to do at the end of the commit interval. If
// Config.MinCommitInterval is 0, commits keep to the interval exactly, so the worker is never idle.
func (w *Worker) isIdle() bool {
	// Unless the last iteration has committed and advanced event time, that work is still to come.
	if !w.timeAdvanced || w.instance.config.MinCommitInterval == 0 {
		return false
	}
	if w.instance.paused() || w.restoring != nil {
		return false
	}
	for _, t := range w.tasks {
		if t.isTimeSuspended() { // it is retrying a failure, or searching for the record at fault
			return false
		}
	}
	return !w.needsCommit()
}

// idleWait returns the time until the next wall-clock timer (periodic) or alarm (one-shot), but at
// most maxIdleWait.
func (w *Worker) idleWait() time.Duration {
	next := maxTimestamp
	for _, t := range w.tasks {
		next = min(next, t.nextWallClockDeadline())
	}
	// The deadline may have passed already.
	return min(saturate.Millis(max(next, w.now)-w.now), maxIdleWait)
}

// nextWallClockDeadline returns the earliest time of a wall-clock timer or alarm, or maxTimestamp.
func (t *Task) nextWallClockDeadline() moldau.Timestamp {
	next := maxTimestamp
	for _, timer := range t.timers {
		if timer.clock == nil { // the wall clock
			next = min(next, timer.next)
		}
	}
	for _, a := range t.alarms {
		if a.clock == nil {
			next = min(next, a.at)
		}
	}
	return next
}
