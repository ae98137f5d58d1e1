package taskrunner

import (
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
)

// A lane is the sequence of records that one upstream task (a writer) has put into a repartition
// partition. A partition is split if its lanes are read separately. A Clock is the event time of
// one operator. A snapshot (progressSnapshot) is one poll of the committed offsets, their metadata
// entries and the end offsets of all partitions.

// watermark is the lowest timestamp that is still expected at one node of a task. It is NoTimestamp
// while that is unknown, and maxTimestamp if the node has no inputs.
type watermark struct {
	time      moldau.Timestamp
	inputs    []*inputPartition
	floors    []moldau.Timestamp // by input, the least that it counts as; see passIdleLookups
	operators []*Clock           // of the upstream operators that hold records back
	timers    []*ProcessorClock  // of the upstream processors whose alarms may emit records too
	// limit is an upper bound that keeps a store from deleting expired entries which further
	// lookups may still need. It is maxTimestamp if there are none.
	limit moldau.Timestamp
}

// newWatermark finds the given inputs in the task.
func (t *Task) newWatermark(of WatermarkInputs) watermark {
	w := watermark{time: moldau.NoTimestamp, limit: maxTimestamp}
	for _, p := range t.inputs {
		if slices.Contains(of.Sources, p.source.Flow) {
			w.inputs = append(w.inputs, p)
			w.floors = append(w.floors, moldau.NoTimestamp)
		}
	}
	for _, c := range t.clocks {
		emitsAsTimePasses := c.onAdvance != nil // otherwise no record waits for this clock
		if emitsAsTimePasses && slices.Contains(of.Operators, c.node) {
			w.operators = append(w.operators, c)
		}
	}
	for _, node := range of.Timers {
		if _, isInTask := t.sub.ProcessorClocks[node]; isInTask {
			w.timers = append(w.timers, t.ProcessorClock(node))
		}
	}
	return w
}

// update recomputes w.time.
func (w *watermark) update() {
	lowest := w.limit
	for _, c := range w.timers {
		lowest = min(lowest, c.nextAlarm)
	}
	for n := range w.inputs {
		lowest = min(lowest, w.timeOfInput(n))
	}
	for _, c := range w.operators {
		lowest = min(lowest, c.outputWatermark())
	}
	w.time = max(lowest, moldau.NoTimestamp) // subtracting an operator's delay can go below it
}

func (w *watermark) timeOfInput(n int) moldau.Timestamp {
	return max(w.inputs[n].currentWatermark(), w.floors[n])
}

// sinkWatermark is the watermark of a task's output to a Sink. The task commits it in the offset
// metadata, so it becomes visible together with the records that precede it.
type sinkWatermark struct {
	sink      *Sink
	input     watermark
	entry     *moldau.Timestamp // the highest value that input has had, other than a past maxTimestamp
	committed moldau.Timestamp
	flushed   moldau.Timestamp // the entry at the end of the last commit, when no cache had an update
}

// forHeaders returns the watermark that holds for the next records that the task writes to a reader. The
// entry may have passed updates that are still in a cache. That is harmless only when it is committed.
func (s *sinkWatermark) forHeaders(reader *Flow) *moldau.Timestamp {
	if reader.FollowsCache {
		return &s.flushed
	}
	return s.entry
}

// sinkEntry names the metadata entry with the watermark of a sink.
func sinkEntry(sinkID string) string { return sinkEntryPrefix + sinkID }

// openSinks creates the watermarks of the task's sinks, and removes the entries of sinks that the
// topology no longer has. It must run before the operators are built.
func (t *Task) openSinks() {
	maps.DeleteFunc(t.metadata, func(name string, _ *moldau.Timestamp) bool {
		id, isSink := strings.CutPrefix(name, sinkEntryPrefix)
		exists := slices.ContainsFunc(t.sub.WatermarkSinks, func(s *Sink) bool { return s.ID == id })
		return isSink && !exists
	})
	for _, sink := range t.sub.WatermarkSinks {
		entry := t.metadataEntry(sinkEntry(sink.ID))
		t.sinks = append(t.sinks, &sinkWatermark{sink: sink, entry: entry, committed: *entry, flushed: *entry})
	}
}

// sinkWatermark returns the task's watermark for one of its sinks.
func (t *Task) sinkWatermark(sink *Sink) *sinkWatermark {
	return t.sinks[slices.Index(t.sub.WatermarkSinks, sink)]
}

// connectWatermarks gives each clock and sink the inputs of its watermark. It must run after the
// operators and the inputs have been opened.
func (t *Task) connectWatermarks() {
	slices.SortStableFunc(t.clocks, func(a, b *Clock) int { return a.Index - b.Index })
	for _, c := range t.clocks {
		c.watermark = t.newWatermark(c.Watermark)
		t.connectReaders(c)
	}
	for _, s := range t.sinks {
		s.input = t.newWatermark(s.sink.Watermark)
	}
	for _, c := range t.processorClocks {
		t.StreamTime = max(t.StreamTime, c.Now())
	}
}

// updateWatermarks must run between records, when the operators have emitted all that is due and no
// asynchronous operator holds a record.
func (t *Task) updateWatermarks() {
	for _, c := range t.clocks {
		c.watermark.update()
		if c.readers != nil { // its store deletes only what the joins and processors that read it have passed
			c.readers.watermark.update()
			c.advanceDeletionTime()
		}
	}
	for _, s := range t.sinks {
		s.input.update()
		// maxTimestamp only says that the sink had no inputs, as when a pattern matches no topic.
		// It must not remain once the sink has some.
		if s.input.time > *s.entry || *s.entry == maxTimestamp {
			*s.entry = s.input.time
			s.flushed = min(s.flushed, *s.entry)
		}
	}
}

// mayHaveSuspendedRecords reports whether the task has an asynchronous operator. Its watermarks then
// advance only after a commit.
func (t *Task) mayHaveSuspendedRecords() bool { return len(t.drainers) > 0 }

// currentWatermark returns the lowest timestamp that is still expected from the partition.
func (p *inputPartition) currentWatermark() moldau.Timestamp {
	if p.sorter != nil {
		return p.sorter.watermark()
	}
	// Records that name no writer have no watermark, and a merge by timestamp lets others overtake them.
	if p.split != nil && p.hasUnnamedRecords() {
		return moldau.NoTimestamp
	}
	if p.lanesChanged {
		p.lanesChanged = false
		p.watermark = maxTimestamp
		for _, in := range p.writerLanes() {
			p.watermark = min(p.watermark, in.writerWatermark)
		}
	}
	return p.watermark
}

// hasUnnamedRecords reports whether lane 0 of a split partition has records, or may have missed some.
func (p *inputPartition) hasUnnamedRecords() bool {
	return !p.lanes[0].isEmpty() || p.lanes[0].isBehind()
}

// writerLanes returns the lanes that have the watermarks of a repartition partition's writers. A
// split partition has one lane per upstream task, after lane 0 for the records that name no writer.
func (p *inputPartition) writerLanes() []*Input {
	if p.split == nil {
		return p.lanes
	}
	return p.lanes[1:]
}

func (in *Input) setWriterWatermark(at moldau.Timestamp) {
	if at != in.writerWatermark {
		in.writerWatermark = at
		in.lanesChanged = true
	}
}

// isQuiet reports whether a partition of an input topic is idle, or a repartition partition has been
// processed up to its end in s.
func (p *inputPartition) isQuiet(s *progressSnapshot) bool {
	if !p.source.Internal {
		return s.partitions[p.queue.TopicPartition].idle && !p.lanes[0].ready
	}
	// in.known is the newest snapshot that the lane has caught up with.
	hasMore := func(in *Input) bool { return in.known != s || !in.isEmpty() }
	return !slices.ContainsFunc(p.writerLanes(), hasMore)
}

// advanceTime advances the watermarks and clocks by the progress of other tasks. The task must have
// no uncommitted records, so that buffered updates reach downstream operators before their windows
// close.
func (t *Task) advanceTime() error {
	i := t.worker.instance
	latest := i.poller.latest.Load()
	// Time also stands still while the task retries a failure or searches for the record at fault.
	if latest == nil || i.paused() || t.isTimeSuspended() {
		return nil
	}
	for _, p := range t.inputs {
		// A downstream application trusts only the offsets that name the current topology, so even
		// an idle task must commit a new version.
		if p.topologyVersion != latest.topologyVersion {
			p.topologyVersion = latest.topologyVersion
			t.commitNeeded = true
		}
		if p.source.Internal {
			t.followWriters(p, latest)
		} else {
			reached := p.caughtUpWith(latest)
			t.followSource(p, latest, reached)
			p.noteCaughtUp(reached)
		}
	}
	if err := t.advanceClocks(latest); err != nil {
		return err
	}
	t.updateWatermarks()
	t.reportWatermarks(latest)
	t.reportQuietInput(latest)
	return t.finishRun(latest) // closes the windows if a run has reached the end of the input
}

// caughtUpWith returns a snapshot up to whose end offset the task has processed p, or nil. That is latest
// or an earlier one, because a task may never reach the newest end of a busy partition.
func (p *inputPartition) caughtUpWith(latest *progressSnapshot) *progressSnapshot {
	endIn := func(s *progressSnapshot) moldau.Offset {
		if progress, ok := s.partitions[p.queue.TopicPartition]; ok {
			return progress.HighWatermark
		}
		return maxOffset
	}
	earlier := p.awaitedEnd
	switch {
	case p.position >= endIn(latest):
		p.awaitedEnd = nil
		return latest
	case earlier == nil || endIn(earlier) > endIn(latest): // that end was unknown, or has been truncated
		p.awaitedEnd = latest
	case p.position >= endIn(earlier):
		p.awaitedEnd = latest
		return earlier
	}
	return nil
}

// followWriters gives the lanes of a repartition partition the watermarks that their writers have
// committed.
func (t *Task) followWriters(p *inputPartition, s *progressSnapshot) {
	if p.split != nil {
		t.addLanes(p, 1+len(s.sinks[p.source.Flow.Sink].byTask))
	}
	for _, in := range p.writerLanes() {
		in.refresh(s)
	}
}

// updateProgress prepares the offset metadata for a commit, and requests one if other tasks need to
// learn of a change.
func (t *Task) updateProgress() {
	for _, p := range t.inputs {
		p.updatePosition() // to that of the slowest lane
		// p.run is the state of a run to the end of the input.
		moved := moldau.Offset(p.queue.committed.Load()) != p.position || p.run != p.committedProgress.run
		isPublished := p.source.publishesProgress() && !t.merge.awaitsInputTopic()
		if moved || (isPublished && !p.progress().equal(p.committedProgress)) {
			t.commitNeeded = true
		}
	}
	if !t.mayHaveSuspendedRecords() {
		t.updateWatermarks()
	}
	for _, s := range t.sinks {
		if s.committed != *s.entry {
			s.committed = *s.entry
			t.commitNeeded = true
		}
	}
}

// sinkProgress has the watermarks that the tasks have committed for a Sink.
type sinkProgress struct {
	byTask []moldau.Timestamp // by the task's partition number
	lowest moldau.Timestamp
}

// collectSinkWatermarks sets s.sinks.
func (s *progressSnapshot) collectSinkWatermarks(plan *Plan) {
	s.sinks = make(map[*Sink]sinkProgress)
	for _, sub := range plan.Subs {
		for _, sink := range sub.WatermarkSinks {
			progress := sinkProgress{lowest: maxTimestamp}
			name := sinkEntry(sink.ID)
			for p := range s.partitionsOf(sink.Watermark.Sources) {
				for len(progress.byTask) <= int(p.Partition) {
					progress.byTask = append(progress.byTask, maxTimestamp)
				}
				committed := s.partitions[p].entries.get(name)
				progress.byTask[p.Partition] = min(progress.byTask[p.Partition], committed)
				progress.lowest = min(progress.lowest, committed)
			}
			s.sinks[sink] = progress
		}
	}
}

// writerWatermarkIn returns the lowest timestamp that is expected in a lane of a repartition
// partition after its end in s.
func (in *Input) writerWatermarkIn(s *progressSnapshot) moldau.Timestamp {
	progress := s.sinks[in.source.Flow.Sink]
	if in.split == nil {
		return progress.lowest
	}
	if writer := in.index - 1; writer < len(progress.byTask) {
		return progress.byTask[writer]
	}
	return progress.lowest // the writer is newer than the snapshot, or no longer exists
}

// highestEntry returns the highest value that a task of a sub-topology has committed under name.
func (s *progressSnapshot) highestEntry(sub int, name string) moldau.Timestamp {
	return s.highestEntries()[sub].get(name)
}
