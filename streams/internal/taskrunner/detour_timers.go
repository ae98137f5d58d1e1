package taskrunner

import (
	"hash/crc32"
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
//
// If the results pass several detours in a row, each of those postpones the timers. A detour waits for
// the one before it, so all results are written to it before the first is read. That takes several
// steps, between which the task may commit and move to another instance.

// continuationMergeTime is the time in the merge key of a record that continues the results of its
// predecessor's input record. It is below all keys and bounds, so the record waits for no other input.
const continuationMergeTime = moldau.Timestamp(math.MinInt64)

// openDetourTimers prepares a detour that has a lane.
func (t *Task) openDetourTimers(d *detour) {
	// The timers of a processor that runs ahead of the detour would fall behind its records.
	for _, c := range t.processorClocks {
		if t.sub.leadsToClock(d.flow, c.OperatorTime) {
			c.detours = append(c.detours, d)
		}
	}
	d.postponesTimers = t.sub.leadsToProcessor(d.flow)
	d.feederStep = t.step
	// The previous owner may have stopped between the results of any input record.
	d.lastContinuingStep = t.step - 1
	d.lastReadStep = d.lastWriteStep
	d.mayContinue = d.postponesTimers
}

// leadsToProcessor reports whether the records of a detour reach a processor, directly or through
// further detours.
func (s *Subtopology) leadsToProcessor(detour *Flow) bool {
	processors := s.Operators[StreamTimeOperator]
	return processors != nil && s.leadsToClock(detour, processors)
}

// leadsToClock is like leadsToProcessor for the processors that one clock waits for.
func (s *Subtopology) leadsToClock(detour *Flow, processors *OperatorTime) bool {
	passesOn := func(next Source) bool {
		isNextDetour := next.Flow.IsDetour && slices.Contains(next.Flow.Feeders, detour)
		return isNextDetour && s.leadsToClock(next.Flow, processors)
	}
	return slices.Contains(processors.Watermark.Sources, detour) || slices.ContainsFunc(s.Sources, passesOn)
}

// commitsLastOrigin reports whether f is a detour that has a lastOrigin.
func (s *Subtopology) commitsLastOrigin(f *Flow) bool {
	followsDetour := slices.ContainsFunc(f.Feeders, func(feeder *Flow) bool { return feeder.IsDetour })
	return f.IsDetour && followsDetour && s.leadsToProcessor(f)
}

func lastOriginEntry(detour *Flow) string { return hashedEntry("/origin", detour.Topic) }

// noteDetourWrite must be called for each record that is written to d, with its origin header. It reports
// whether the previous record in d results from the same input record.
func (t *Task) noteDetourWrite(d *detour, origin []byte, inputTime moldau.Timestamp) (continuesInput bool) {
	// The step of an asynchronous result may precede feederStep. What a clock emits in a later step
	// does not result from the feeders' last record.
	hasEarlierResult := t.In != nil && d.lastWriteStep >= d.feederStep
	// A clock may pass several deadlines in one step, and other inputs may have records between them.
	isOfLaterDeadline := t.In == nil && inputTime > d.lastWriteTime
	continuesInput = hasEarlierResult || (d.lastWriteStep == t.step && !isOfLaterDeadline)
	if d.lastOrigin != nil && len(origin) > 0 {
		// The mark of the feeder's record is not enough, because a filter may have dropped its predecessors.
		checksum := moldau.Timestamp(crc32.ChecksumIEEE(origin))
		continuesInput = continuesInput || (t.In.continuesInput && checksum == *d.lastOrigin)
		*d.lastOrigin = checksum
	}
	if continuesInput {
		d.lastContinuingStep = max(d.lastContinuingStep, t.step)
	}
	d.lastWriteStep = t.step
	d.lastWriteTime = inputTime
	return continuesInput
}

// postponesTimersFor reports whether in is the lane of a detour that leads to a processor.
func (t *Task) postponesTimersFor(in *Input) bool {
	return slices.ContainsFunc(t.detours, func(d *detour) bool { return d.postponesTimers && d.lane == in })
}

// noteDetourRecord must be called before the task processes the record of in.
func (t *Task) noteDetourRecord(in *Input) {
	if in.continuesInput {
		for _, d := range in.fedDetours { // an asynchronous operator may write the result later
			d.lastContinuingStep = t.step
		}
	}
	for _, d := range t.detours {
		if d.postponesTimers && d.lane == in {
			// A crashed owner with a faster wall clock may have used steps that no commit will reach.
			d.lastReadStep = min(in.detourStep, t.step)
			d.mayContinue = d.lastReadStep <= d.lastContinuingStep
			if d.lastOrigin != nil { // later steps may have written the other results
				d.lastReadStep = max(d.lastReadStep, d.lastContinuingStep)
			}
		}
	}
}

// isBetweenResults reports whether a detour before c may have further results of an input record of
// which the task has processed some.
func (t *Task) isBetweenResults(c *ProcessorClock) bool {
	return slices.ContainsFunc(c.detours, t.awaitsFurtherResults)
}

// postponeWallClock is called when a wall-clock timer of node is due. It reports whether that must
// wait.
func (t *Task) postponeWallClock(node string) bool {
	if _, isProcessor := t.sub.ProcessorClocks[node]; !isProcessor {
		return false
	}
	// A timer that kept writing to a detour would keep the task from ever bypassing it.
	isDraining := slices.ContainsFunc(t.detours, func(d *detour) bool { return d.isDraining })
	mustWait := isDraining || t.isBetweenResults(t.ProcessorClock(node))
	t.isWallClockPostponed = t.isWallClockPostponed || mustWait
	return mustWait
}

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
	if !hasCompleted {
		return nil
	}
	for _, c := range t.processorClocks {
		if t.isBetweenResults(c) {
			continue
		}
		wasPostponed := c.isPostponed
		c.isPostponed = false
		// An alarm may also be due because the task's previous owner has postponed it.
		if !wasPostponed && c.Now() < c.nextAlarm {
			continue
		}
		// A commit may have raised the watermarks since, and the output of a timer must not be late.
		c.Observe(c.Now())
		if err := t.fireDueStreamTime(c); err != nil {
			return err
		}
	}
	if t.isWallClockPostponed {
		t.isWallClockPostponed = false
		return t.fireWallClock()
	}
	return nil
}
