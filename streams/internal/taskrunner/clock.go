package taskrunner

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Clock is an operator's event time, which for example decides which windows are closed. It is the
// highest timestamp that the operator has seen, minus a lag. It is committed in the offset
// metadata, so that the task's next owner resumes from the same time (S-5, S-6).
//
// A clock does not pass the holds upstream of its operator. If Subtopology.SharesTime is set, it
// also counts the timestamps that the operator has seen in other tasks.
type Clock struct {
	*OperatorTime
	node      string
	highEntry string
	lag       moldau.Timestamp
	now       *moldau.Timestamp
	high      *moldau.Timestamp // the highest timestamp
	limit     moldau.Timestamp  // the lowest hold
	onAdvance func() error      // nil if the operator has no time-driven work
	local     bool              // see LocalClock

	// For Config.IdleTimeout:
	seen       moldau.Timestamp // high at the last check
	observedAt time.Time        // when a record of this task last raised high
	raisedAt   time.Time        // when a record of any task last did
}

// Clock creates the clock of the operator node, which is committed under name.
func (t *Task) Clock(node, name string, lag moldau.Timestamp) *Clock {
	c := &Clock{OperatorTime: t.sub.Operators[node], node: node, highEntry: shortEntry("^", name), lag: lag, limit: maxTimestamp, now: t.metadataEntry(name)}
	_, committed := t.metadata[c.highEntry]
	if c.high = t.metadataEntry(c.highEntry); !committed && *c.now != moldau.NoTimestamp {
		*c.high = *c.now + lag
		if watermark := t.metadata[legacyWatermarkEntry]; watermark != nil {
			*c.now = max(min(*c.now, *watermark-lag), moldau.NoTimestamp)
		}
	}
	if !c.Limit.IsEmpty() {
		c.limit, t.hasHolds = moldau.NoTimestamp, true
	}
	c.seen = *c.high
	t.clocks = append(t.clocks, c)
	return c
}

// LocalClock is like Clock for a time that follows neither other tasks nor Config.IdleTimeout. It
// suits state that other inputs of the task may still need to read.
func (t *Task) LocalClock(node, name string, lag moldau.Timestamp) *Clock {
	c := t.Clock(node, name, lag)
	c.local = true
	return c
}

// legacyWatermarkEntry is a limit for all clocks of a task, which earlier versions committed.
const legacyWatermarkEntry = "/watermark"

// TaskClock returns a clock that shows the task's stream time.
func (t *Task) TaskClock() *Clock { return &Clock{now: &t.StreamTime} }

// shortEntry returns the name of a metadata entry that belongs to name. Space there is scarce.
func shortEntry(prefix, name string) string {
	return fmt.Sprintf("%s%08x", prefix, crc32.ChecksumIEEE([]byte(name)))
}

// holdEntry returns the name under which the writers of f commit their hold.
func holdEntry(f *Flow) string { return shortEntry("<", f.Topic) }

// metadataEntry returns the value that is committed under name in the offset metadata, and creates
// it if necessary.
func (t *Task) metadataEntry(name string) *moldau.Timestamp {
	if t.metadata[name] == nil {
		at := moldau.NoTimestamp
		t.metadata[name] = &at
	}
	return t.metadata[name]
}

// Now returns the operator's time. It never decreases.
func (c *Clock) Now() moldau.Timestamp { return *c.now }

// Observe advances the clock for a record with timestamp at and returns the new time.
func (c *Clock) Observe(at moldau.Timestamp) moldau.Timestamp {
	if at > *c.high {
		*c.high = at
		*c.now = max(*c.now, min(at, c.limit)-c.lag)
	}
	return *c.now
}

// OnAdvance registers f to be called when the clock advances without a record.
func (c *Clock) OnAdvance(f func() error) { c.onAdvance = f }

// hold returns the lowest timestamp that the operator may still emit for the records that it has.
func (c *Clock) hold() moldau.Timestamp {
	if *c.high == moldau.NoTimestamp {
		return maxTimestamp
	}
	return *c.now + c.lag - c.MaxDelay
}

// advanceClock sets c to the time now, if that is later, and lets its operator react.
func (t *Task) advanceClock(c *Clock, now moldau.Timestamp) error {
	if now <= *c.now {
		return nil
	}
	*c.now, t.commitNeeded, t.worker.progressed = now, true, true
	if c.onAdvance == nil {
		return nil
	}
	t.emittingBuffered = c.node != StreamTimeOperator
	defer func() { t.emittingBuffered = false }()
	if err := t.runCallback(c.node, func(moldau.Timestamp) error { return c.onAdvance() }, now); err != nil {
		return err
	}
	return t.Drain()
}

// openClocks completes the clocks after the operators have been built.
func (t *Task) openClocks() {
	if t.sub.Operators[StreamTimeOperator] != nil {
		c := t.Clock(StreamTimeOperator, StreamTimeOperator, 0)
		t.StreamTime = max(t.StreamTime, c.Now())
		t.streamClock = c
		c.OnAdvance(func() error {
			t.StreamTime = max(t.StreamTime, c.Now())
			if t.fatal == nil {
				t.fatal = t.fireStreamTime()
			}
			return nil
		})
	}
	delete(t.metadata, legacyWatermarkEntry)
	slices.SortStableFunc(t.clocks, func(a, b *Clock) int { return a.Index - b.Index })
}

// updateHolds runs between records. Suspended records may be older than the current holds, so with
// an asynchronous operator the holds only fall until the next commit.
func (t *Task) updateHolds() error {
	if len(t.drainers) == 0 {
		return t.applyHolds()
	}
	for _, c := range t.clocks {
		c.limit = min(c.limit, t.lowestHold(&c.Limit))
	}
	for _, s := range t.sinks {
		s.hold = min(s.hold, t.lowestHold(&s.flow.WriterHolds))
	}
	return nil
}

// applyHolds recomputes the holds, upstream first, and advances the clocks that they have released.
// It must run between records, when the operators have emitted all that is due and no record is
// suspended.
func (t *Task) applyHolds() error {
	for _, c := range t.clocks {
		if c.Limit.IsEmpty() {
			continue
		}
		c.limit = t.lowestHold(&c.Limit)
		if err := t.advanceClock(c, min(*c.high, c.limit)-c.lag); err != nil {
			return err
		}
	}
	for _, s := range t.sinks {
		s.hold = t.lowestHold(&s.flow.WriterHolds)
	}
	return nil
}

func (t *Task) lowestHold(h *Holds) moldau.Timestamp {
	hold := maxTimestamp
	if h.Timers {
		hold = t.nextAlarm
	}
	for _, c := range t.clocks {
		if c.onAdvance != nil && slices.Contains(h.Operators, c.node) {
			hold = min(hold, c.hold())
		}
	}
	for _, p := range t.inputs {
		if slices.Contains(h.Inputs, p.source.Flow) {
			for _, in := range p.lanes[1:] {
				hold = min(hold, in.hold)
			}
		}
	}
	return max(hold, moldau.NoTimestamp)
}

// advanceTime advances the clocks by the progress of other tasks. It must run right after a commit,
// so that buffered updates reach downstream operators before their windows close.
func (t *Task) advanceTime(now time.Time) error {
	i := t.worker.instance
	latest := i.poller.latest.Load()
	if !t.followsProgress() || i.paused() || t.isTimeSuspended() {
		return nil
	}
	if latest == nil || now.Sub(latest.at) >= idlePollInterval {
		signal(i.poller.wake)
	}
	if latest == nil {
		return nil
	}
	for _, p := range t.inputs {
		for _, in := range p.lanes[1:] {
			in.refresh(latest)
		}
	}
	for _, c := range t.clocks {
		if err := t.applyHolds(); err != nil {
			return err
		}
		if err := t.advanceClock(c, min(t.follow(c, latest, now), c.limit)-c.lag); err != nil || t.fatal != nil {
			return cmp.Or(err, t.fatal)
		}
	}
	if err := t.finishRun(latest); err != nil {
		return err
	}
	return t.applyHolds()
}

// followsProgress reports whether the task has work to do when other tasks advance.
func (t *Task) followsProgress() bool {
	config := &t.worker.instance.config
	return config.Bounded || t.hasHolds || len(t.clocks) > 0 && (t.sub.SharesTime || config.IdleTimeout > 0)
}

// follow raises the highest timestamp of c to that of other tasks, as far as the task has no
// earlier input. It returns that timestamp, plus the idle time if Config.IdleTimeout has passed.
func (t *Task) follow(c *Clock, latest *progressSnapshot, now time.Time) moldau.Timestamp {
	if c.local {
		return *c.high
	}
	if *c.high != c.seen || c.observedAt.IsZero() {
		c.observedAt, c.raisedAt = now, now
	}
	timeout := t.worker.instance.config.IdleTimeout
	var idle time.Duration
	for _, cut := range slices.Backward(latest.cuts) {
		pending := t.pendingTime(c.Sources, latest, cut.cut)
		exhausted := pending == maxTimestamp
		timedOut := exhausted && timeout > 0 && cut.at.Sub(c.observedAt) >= timeout
		high, ok := cut.clocks[t.ID.Sub][c.highEntry]
		if high = min(high, pending); ok && high > *c.high && (timedOut || t.sub.SharesTime && (exhausted || !c.Retimed)) {
			*c.high, c.raisedAt, idle, t.commitNeeded = high, now, 0, true
		}
		if d := cut.at.Sub(c.raisedAt); timedOut && d >= timeout {
			idle = d
		}
	}
	if c.seen = *c.high; *c.high == moldau.NoTimestamp {
		return moldau.NoTimestamp
	}
	return saturate.Add(*c.high, moldau.Timestamp(idle.Milliseconds()))
}

// updateProgress prepares the offset metadata for a commit, and requests one if other tasks need to
// learn of a change.
func (t *Task) updateProgress() {
	for _, p := range t.inputs {
		p.updatePosition()
		if t.streamClock != nil && p.time > *t.streamClock.high {
			t.streamClock.Observe(p.time)
		}
		changed := moldau.Offset(p.queue.committed.Load()) != p.position || p.run != p.published.run
		t.commitNeeded = t.commitNeeded || changed || p.source.publishesProgress() && !p.progress().equal(p.published)
	}
	for _, s := range t.sinks {
		if s.entry != nil && *s.entry != s.hold {
			*s.entry, t.commitNeeded = s.hold, true
		}
	}
}
