package run

import (
	"slices"

	"github.com/moldau/moldau"
)

// Processes that catch up together write into the same internal topics, each at its own pace, and nothing orders what they write by time. So a task
// that reads such a topic has a watermark while others than its process are at work: the time up to which all has come. Its clocks go no further,
// and no record is late because another process was faster. (docs/adr/0017)

// maybeEnableWatermark gives the task a watermark from when on others are at work, and where those before it have one still. Time stays where it is.
func (t *Task) maybeEnableWatermark() {
	i := t.worker.instance
	if i.soleOwnerSince.Load() == 0 {
		t.interleavedUntil = never
		t.enableWatermark()
	} else if t.interleavedUntil == never && i.watermarkedTasks.Load() > 0 {
		t.enableWatermark()
	}
}

// enableWatermark gives the task a watermark, if it has none and it matters what is still to come from other tasks.
func (t *Task) enableWatermark() {
	if t.watermark != never || len(t.clocks) == 0 && !t.sub.TimeAligned ||
		!slices.ContainsFunc(t.sub.Sources, func(s Source) bool { return s.Internal }) {
		return
	}
	t.worker.instance.watermarkedTasks.Add(1)
	t.watermark = t.maxObservedTime()
	for _, c := range t.clocks {
		c.limit = t.watermark - c.lag
	}
}

// maxObservedTime is the highest time that an operator may have.
func (t *Task) maxObservedTime() moldau.Timestamp {
	at := t.StreamTime
	for _, c := range t.clocks {
		if *c.high > moldau.NoTimestamp {
			at = max(at, *c.high+c.lag)
		}
	}
	return at
}

// maybeAdvanceWatermark moves the watermark on if there is news, and tells whether it did. It comes right after a commit: what operators have held back until then
// must not come later to the next than what closes that.
func (t *Task) maybeAdvanceWatermark() (bool, error) {
	if t.watermark == never || t.worker.instance.paused() {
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
	if !t.hasReached(s) { // a newer one would be later
		t.snapshot = s
		return false, nil
	}
	t.snapshot = nil
	p := s.upstreamProgress(t)
	to := p.low
	if to == never { // nobody has more
		to = p.high
	}
	if s.soleOwnerSince != 0 && s.soleOwnerSince == t.worker.instance.soleOwnerSince.Load() {
		if t.interleavedUntil = min(t.interleavedUntil, p.high); to >= t.interleavedUntil {
			to = never // from here on the process sees to the order by itself
		}
	}
	advanced := to > t.watermark
	return advanced, t.advanceWatermark(to)
}

// advanceWatermark has the clocks go on, those first that feed others, and calls what is due.
func (t *Task) advanceWatermark(to moldau.Timestamp) error {
	prev := t.watermark
	if to <= prev {
		return nil
	}
	if t.watermark = to; to == never {
		t.worker.instance.watermarkedTasks.Add(-1)
	}
	t.commitNeeded = t.commitNeeded || prev < t.maxObservedTime() // others go by it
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

// hasReached reports whether the task has processed what was in its internal topics when a survey was made.
func (t *Task) hasReached(s *progressSnapshot) bool {
	latest := t.worker.instance.poller.latest.Load()
	return !slices.ContainsFunc(t.inputs, func(in *Input) bool {
		p := in.queue.TopicPartition
		return in.source.Internal && in.position < min(s.partitions[p].HighWatermark, latest.partitions[p].HighWatermark) // a topic may have lost its end
	})
}

// watermarkEntry is what the watermark is noted as beside the clocks, while something waits for it. No operator has such a name.
const watermarkEntry = "/watermark"

// recordWatermark has it committed with the offsets.
func (t *Task) recordWatermark() {
	delete(t.metadata, watermarkEntry)
	if t.watermark < t.maxObservedTime() {
		t.metadata[watermarkEntry] = &t.watermark
	}
}
