package taskrunner

import (
	"math"
	"slices"

	"github.com/moldau/moldau"
)

// One input record may result in several records in a detour, as behind a FlatMap. Without the detour,
// an operator would get them all before any timer fires. With it, each is an input record of its own,
// and they may take several rounds, fetches and commits. The task therefore postpones its timers and
// alarms until it has processed the last of them. The records of other inputs wait for that too.
//
// The writer cannot know that a record is the last one. It marks those that continue the results of
// their predecessor's input record, and the reader looks ahead.

// continuationMergeTime is the time in the merge key of a record that continues the results of its
// predecessor's input record. It is below all keys and bounds, so the record waits for no other input.
const continuationMergeTime = moldau.Timestamp(math.MinInt64)

// postponedTimers says which timers were due while the task was between the results of one input record.
type postponedTimers struct {
	streamTime bool
	wallClock  bool
}

// openDetourTimers prepares a detour that has a lane.
func (t *Task) openDetourTimers(d *detour) {
	// If the detour leads to one processor, Build has ensured that no other runs ahead of it. The
	// timers of such a processor would fall behind its records.
	processors := t.sub.Operators[StreamTimeOperator]
	d.postponesTimers = processors != nil && slices.Contains(processors.Watermark.Sources, d.flow)
	d.feederStep = t.step
	// The previous owner may have stopped between the results of any input record.
	d.lastContinuingStep = t.step - 1
	d.lastReadStep = d.lastWriteStep
	d.mayContinue = d.postponesTimers
}

// postponesTimersFor reports whether in is the lane of a detour that leads to a processor.
func (t *Task) postponesTimersFor(in *Input) bool {
	return slices.ContainsFunc(t.detours, func(d *detour) bool { return d.postponesTimers && d.lane == in })
}

// noteDetourRecord must be called before the task processes the record of in.
func (t *Task) noteDetourRecord(in *Input) {
	for _, d := range t.detours {
		if d.postponesTimers && d.lane == in {
			// A crashed owner with a faster wall clock may have used steps that no commit will reach.
			d.lastReadStep = min(in.detourStep, t.step)
			d.mayContinue = d.lastReadStep <= d.lastContinuingStep
		}
	}
}

// isBetweenResults reports whether a detour may have further results of an input record of which the
// task has processed some.
func (t *Task) isBetweenResults() bool { return slices.ContainsFunc(t.detours, t.awaitsFurtherResults) }

func (t *Task) awaitsFurtherResults(d *detour) bool {
	switch {
	case !d.mayContinue:
		return false
	case d.lane.ready:
		return d.lane.continuesInput
	}
	return !t.hasReadBack(d, d.lastReadStep)
}

// awaitsReadBack reports whether d is empty, but may have further results of an input record. That ends
// with a commit, a poll and a fetch, whatever the task processes meanwhile.
func (t *Task) awaitsReadBack(d *detour) bool { return t.awaitsFurtherResults(d) && !d.lane.ready }

// firePostponedTimers fires the postponed timers if the results that they wait for are complete.
func (t *Task) firePostponedTimers() error {
	hasCompleted := false
	for _, d := range t.detours {
		if d.mayContinue && !t.awaitsFurtherResults(d) {
			d.mayContinue = false
			hasCompleted = true
		}
	}
	if !hasCompleted || t.isBetweenResults() {
		return nil
	}
	postponed := t.postponed
	t.postponed = postponedTimers{}
	for _, c := range t.processorClocks {
		// An alarm may also be due because the task's previous owner has postponed it.
		if !postponed.streamTime && c.Now() < c.nextAlarm {
			continue
		}
		// A commit may have raised the watermarks since, and the output of a timer must not be late.
		c.Observe(c.Now())
		if err := t.fireDueStreamTime(c); err != nil {
			return err
		}
	}
	if postponed.wallClock {
		return t.fireWallClock()
	}
	return nil
}
