package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
)

// MayHaveHeldRecordBefore reports whether a timer before ts is pending among the inputs of c, or an
// operator there may hold records.
func (t *Task) MayHaveHeldRecordBefore(c *Clock, ts moldau.Timestamp) bool {
	isDueBefore := func(timers *ProcessorClock) bool { return timers.nextAlarm < ts }
	t.updateHeldSources(c)
	return slices.ContainsFunc(c.watermark.timers, isDueBefore) || c.heldSources.haveStarted()
}

// updateHeldSources notes when any task has processed a record of the HeldSources.
func (t *Task) updateHeldSources(c *Clock) {
	if len(c.HeldSources) == 0 || c.heldSources.haveStarted() {
		return
	}
	hasStarted := slices.ContainsFunc(t.inputs, func(p *inputPartition) bool {
		return p.time != moldau.NoTimestamp && slices.Contains(c.HeldSources, p.source.Flow)
	})
	if s := c.latest.Load(); s != c.heldSources.checked && s != nil {
		c.heldSources.checked = s
		for id := range s.partitionsOf(c.HeldSources) {
			hasStarted = hasStarted || s.partitions[id].time != moldau.NoTimestamp
		}
	}
	if hasStarted {
		*c.heldSources.startMark = 0
		t.commitNeeded = true
	}
}

// heldSources has the result of updateHeldSources.
type heldSources struct {
	// startMark is nil without such sources, and NoTimestamp until they have started. It is committed,
	// because a seek erases the times of their partitions while their records are still held.
	startMark *moldau.Timestamp
	checked   *progressSnapshot
}

func (h *heldSources) haveStarted() bool {
	return h.startMark != nil && *h.startMark != moldau.NoTimestamp
}

// awaitedTarget is a time to which a clock may advance once its InOrderWith have no earlier record
// in a cut that is at least as new as the given one.
type awaitedTarget struct {
	time        moldau.Timestamp
	cutSequence int64
}

// limitByRecords returns how far towards target the unprocessed records of its InOrderWith let c
// advance. The newest cut may never be complete, as with Config.MaxTaskIdle, so c also keeps an
// earlier target until it has reached that.
func (t *Task) limitByRecords(c *Clock, s *progressSnapshot, target moldau.Timestamp) moldau.Timestamp {
	if len(c.InOrderWith) == 0 || len(s.cuts) == 0 || !t.KeepsTimestampOrder() {
		return target
	}
	newest := awaitedTarget{time: target, cutSequence: s.cuts[0].sequence}
	if c.awaited.time <= *c.now+c.lag {
		c.awaited = newest
	}
	reached := max(t.progressTowards(newest, c, s), t.progressTowards(c.awaited, c, s))
	return min(target, reached)
}

func (t *Task) progressTowards(target awaitedTarget, c *Clock, s *progressSnapshot) moldau.Timestamp {
	limit := target.time
	// No cut covers sorted input, because the target may result from a later release time than the cut has.
	isSorted := t.worker.instance.plan.SortsInputs
	coversTarget := func(candidate *cut) bool { return !isSorted && candidate.sequence >= target.cutSequence }
	for _, p := range t.inputs {
		if !slices.Contains(c.InOrderWith, p.source.Flow) {
			continue
		}
		// At the end of App.CatchUp, the lanes are exhausted while the sorts still hold later records.
		if isSorted && t.worker.instance.config.KeepOpen {
			lastReleased := s.sorts[p.source.Flow.Group].releaseTime - 1
			limit = min(limit, lastReleased)
		}
		for _, in := range p.lanes {
			limit = min(limit, in.timeProcessed(s, coversTarget))
		}
	}
	return max(limit, moldau.NoTimestamp)
}

// observeInOrder is like Observe for the record of in, and a clock that has InOrderWith. The clock moves
// only as far as the merge order shows those tables to be complete. Their updates precede the timers with
// the same time, as they precede other lookups.
func (c *Clock) observeInOrder(in *Input) {
	f := in.source.Flow
	mayBeBehind := func(table *Flow) bool { return !f.waitsFor(table) }
	mayHaveSameTime := func(table *Flow) bool { return table.Rank >= f.Rank }
	if slices.ContainsFunc(c.InOrderWith, mayBeBehind) {
		if slices.Contains(c.Watermark.Sources, f) {
			*c.high = max(*c.high, in.Time)
		}
		return
	}
	*c.high = max(*c.high, in.Time)
	completeTo := in.Time // c.high may be from an input that runs ahead of the tables
	if slices.ContainsFunc(c.InOrderWith, mayHaveSameTime) {
		completeTo--
	}
	c.moveTo(min(completeTo, c.watermark.time) - c.lag)
}

// timeProcessed returns a time up to which the lane has no record left of the accepted cuts.
func (in *Input) timeProcessed(s *progressSnapshot, accept func(*cut) bool) moldau.Timestamp {
	switch {
	case in.ready:
		return in.Time - 1
	case !in.isFromSorter && !in.isEmpty():
		return moldau.NoTimestamp
	}
	bound, _ := in.bound(s, accept)
	if bound == maxTimestamp {
		return bound
	}
	return bound - 1 // the lane may still deliver a record at its bound
}

// CommittedStreamTime returns the highest timestamp in the offsets that the task has started from.
func (t *Task) CommittedStreamTime() moldau.Timestamp {
	highest := moldau.NoTimestamp
	for _, o := range t.committed {
		if o.Offset >= 0 {
			highest = max(highest, decodeOffset(o).time)
		}
	}
	return highest
}

// InStreamTimeTimer reports whether the task's current work results from a timer on stream time.
func (t *Task) InStreamTimeTimer() bool { return t.trigger() == timerTrigger }
