package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
)

// Instances that work through a backlog write to the same repartition topics at different speeds,
// so the records there are not in timestamp order. While other instances are active, a task that
// reads such a topic therefore has a watermark: the time up to which all records have arrived. The
// task's clocks do not pass it, so no record is late just because another instance was faster. See
// docs/adr/0017.

// maybeEnableWatermark enables the watermark if other instances have tasks, or if upstream tasks
// may still have a watermark.
func (t *Task) maybeEnableWatermark() {
	i := t.worker.instance
	if i.soleOwnerSince.Load() == 0 {
		t.interleavedUntil = maxTimestamp
		t.enableWatermark()
	} else if t.interleavedUntil == maxTimestamp && i.watermarkedTasks.Load() > 0 {
		t.enableWatermark()
	}
}

// enableWatermark starts a watermark at the task's current time. It does nothing if the task has
// one, reads no repartition topic or does not depend on time.
func (t *Task) enableWatermark() {
	if t.watermark != maxTimestamp || len(t.clocks) == 0 && !t.sub.TimeAligned ||
		!slices.ContainsFunc(t.sub.Sources, func(s Source) bool { return s.Internal }) {
		return
	}
	t.worker.instance.watermarkedTasks.Add(1)
	t.watermark = t.maxObservedTime()
	for _, c := range t.clocks {
		c.limit = t.watermark - c.lag
	}
}

// maxObservedTime returns the highest timestamp that the task or any of its clocks has seen.
func (t *Task) maxObservedTime() moldau.Timestamp {
	at := t.StreamTime
	for _, c := range t.clocks {
		if *c.high > moldau.NoTimestamp {
			at = max(at, *c.high+c.lag)
		}
	}
	return at
}

// maybeAdvanceWatermark advances the watermark from a progress snapshot and reports whether it
// moved. It must run right after a commit, so that buffered updates reach downstream operators
// before their windows close.
func (t *Task) maybeAdvanceWatermark() (bool, error) {
	if t.watermark == maxTimestamp || t.worker.instance.paused() {
		return false, nil
	}
	s := t.snapshot
	if s == nil {
		s = t.worker.instance.poller.latest.Load()
	}
	if t.watermark < t.maxObservedTime() || t.worker.instance.soleOwnerSince.Load() != 0 {
		signal(t.worker.instance.poller.wake)
	}
	if s == nil {
		return false, nil
	}
	if !t.hasReached(s) { // keep this snapshot; a newer one would be even further ahead
		t.snapshot = s
		return false, nil
	}
	t.snapshot = nil
	p := s.upstreamProgress(t)
	to := p.low
	if to == maxTimestamp { // no writer has pending input
		to = p.high
	}
	if s.soleOwnerSince != 0 && s.soleOwnerSince == t.worker.instance.soleOwnerSince.Load() {
		if t.interleavedUntil = min(t.interleavedUntil, p.high); to >= t.interleavedUntil {
			to = maxTimestamp // from here on, alignTasks keeps the input in order
		}
	}
	advanced := to > t.watermark
	return advanced, t.advanceWatermark(to)
}

// advanceWatermark sets the watermark and advances the clocks that it was holding back, upstream
// first.
func (t *Task) advanceWatermark(to moldau.Timestamp) error {
	prev := t.watermark
	if to <= prev {
		return nil
	}
	if t.watermark = to; to == maxTimestamp {
		t.worker.instance.watermarkedTasks.Add(-1)
	}
	t.commitNeeded = t.commitNeeded || prev < t.maxObservedTime() // other tasks read it from the offset metadata
	t.emittingBuffered = true
	defer func() { t.emittingBuffered = false }()
	for _, c := range t.clocks {
		wasCapped := *c.high > c.limit
		c.limit = to - c.lag
		if !wasCapped || c.onAdvance == nil {
			continue
		}
		if err := t.runCallback(c.node, func(moldau.Timestamp) error { return c.onAdvance() }, to); err != nil {
			return err
		}
	}
	return nil
}

// hasReached reports whether the task has processed all records that its repartition inputs had at
// snapshot s.
func (t *Task) hasReached(s *progressSnapshot) bool {
	latest := t.worker.instance.poller.latest.Load()
	return !slices.ContainsFunc(t.inputs, func(in *Input) bool {
		p := in.queue.TopicPartition
		return in.source.Internal && in.position < min(s.partitions[p].HighWatermark, latest.partitions[p].HighWatermark) // the log may have been truncated since
	})
}

// watermarkEntry is the watermark's key in the offset metadata. It is not a valid operator name.
const watermarkEntry = "/watermark"

// recordWatermark includes the watermark in the offset metadata while it is holding back a clock.
func (t *Task) recordWatermark() {
	delete(t.metadata, watermarkEntry)
	if t.watermark < t.maxObservedTime() {
		t.metadata[watermarkEntry] = &t.watermark
	}
}
