package taskrunner

import (
	"cmp"
	"context"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// openTask builds the operators of a restored task and starts fetching its inputs from the
// committed offsets.
func (w *Worker) openTask(t *Task) error {
	for _, s := range t.stores {
		s.Open(&w.pending, w.producer)
	}
	t.processed = w.instance.stats.processedBy(t.ID)
	t.search = w.searches[t.ID] // for a record that made a commit fail; usually nil
	t.ctx, t.cancel = context.WithCancel(w.ctx)
	t.retry = w.retries[t.ID] // for a failure that is retried by a rollback; usually nil
	// If a changelog has lost records, write the local rows to it again.
	if err := t.refillChangelogs(); err != nil {
		return err
	}
	w.activity.enter(t) // the watchdog observes the user code from here until enter(nil)
	for _, s := range t.stores {
		// A stored row that the serdes cannot read reveals an incompatible change at once.
		if err := w.instance.checkFirstRow(s); err != nil {
			t.Fail("store "+s.Spec().Name, err)
		}
	}
	t.openSinks()           // creates the watermarks of the outputs
	t.openProcessorClocks() // creates the event times of the user's processors
	newHandlers := t.sub.Open(t)
	for _, initialize := range t.initializers {
		initialize()
	}
	t.initializers = nil
	w.activity.enter(nil)
	if err := cmp.Or(t.fatal, t.lifecycleError()); err != nil {
		return err
	}
	// A cache that emits at a commit may modify those downstream, so they are in topological order.
	slices.SortStableFunc(t.caches, func(a, b registeredCache) int { return a.order - b.order })
	for i, source := range t.sub.Sources {
		for _, topic := range w.instance.topicsOf(source) {
			p := moldau.TopicPartition{Topic: topic, Partition: t.ID.Partition}
			if !slices.ContainsFunc(t.committed, func(o cluster.Offset) bool { return o.TopicPartition == p }) {
				continue // the partition is missing or new; a new one causes the task to be reopened
			}
			in := &inputPartition{
				source:     source,
				newHandler: newHandlers[i],
				queue:      newQueue(p, t.ID),
				codecs:     &t.worker.instance.codecs,
			}
			in.queue.isInternal = source.Internal
			t.inputs = append(t.inputs, in)
			t.seek(in, t.bounds[p])
		}
	}
	t.openTableChecks()
	if err := t.openSorters(); err != nil {
		return err
	}
	t.connectWatermarks() // tells each clock and sink which inputs determine its watermark
	// Brokers limit the size of the offset metadata. This fails if the required entries exceed it.
	if err := t.chooseMetadataEntries(); err != nil {
		return err
	}
	t.openRecordCounts()
	t.openFieldEntries()
	// The checkpoint is the part of the offset metadata that ties the state to the offsets.
	if err := t.openCheckpoint(); err != nil {
		return err
	}
	t.noteOpened()
	for _, in := range t.inputs {
		w.instance.fetcher.add(in.queue, w)
	}
	t.setRunning(true) // queries no longer count its stores as stale
	return nil
}

// openTableChecks starts the checks for rows that come too late and for tombstones that were missed. All
// inputs must be at their positions.
func (t *Task) openTableChecks() {
	for _, p := range t.inputs {
		committed := t.committedOffsetOf(p)
		t.openUnreadRows(p, committed)
		t.guardTombstones(p, committed)
	}
}

// committedOffsetOf returns the offset that the group had for p when the task was restored.
func (t *Task) committedOffsetOf(p *inputPartition) cluster.Offset {
	isOfInput := func(o cluster.Offset) bool { return o.TopicPartition == p.queue.TopicPartition }
	return t.committed[slices.IndexFunc(t.committed, isOfInput)]
}

// AfterOperatorsOpen makes the task call f once all of its operators are open, before the first record.
// An operator calls it while it opens. The functions run in the order of those calls.
func (t *Task) AfterOperatorsOpen(f func()) { t.initializers = append(t.initializers, f) }

// close stops fetching for the task and closes its processors. It returns an error if a processor
// panics.
func (t *Task) close() error {
	t.setRunning(false)
	t.worker.instance.watermarks.set(t.ID, nil) // removes them from the status and the metrics
	for _, s := range t.stores {
		s.Close()
	}
	for _, in := range t.inputs {
		if in.split != nil || in.sorter != nil {
			t.worker.instance.bufferedPartitions.Add(-1)
		}
		t.worker.instance.fetcher.remove(in.queue)
	}
	t.worker.activity.enter(t)
	defer t.worker.activity.enter(nil)
	t.cancel()
	t.goroutines.Wait()
	t.closed = true
	t.logLateRecords()
	t.failure = operatorFailure{} // an earlier error has already been reported
	for _, c := range t.closers {
		t.Guard(c.node, func() error {
			if err := c.f(); err != nil {
				t.worker.instance.log("failed to close an operator", err, "task", t.ID, "operator", c.node)
			}
			return nil
		})
	}
	return t.lifecycleError()
}

// seek positions an input at its committed offset and restores its times from the metadata. Without
// such an offset, the source decides between the start and the end of the partition. A partition
// that was added after the application first read its topic is always read from its start, because
// all its records are new.
func (t *Task) seek(p *inputPartition, bounds cluster.Bounds) {
	i := t.worker.instance
	from := cluster.At(p.queue.TopicPartition, bounds.LogStart)
	p.initialPartitions = t.initialPartitions[p.queue.Topic]
	if p.source.Latest && !t.wasAddedLater(p) {
		from.Offset = bounds.LastStable
	}
	p.time = moldau.NoTimestamp
	p.committedProgress = noProgress()
	p.watermark = moldau.NoTimestamp
	var committed entries
	for _, o := range t.committed {
		if o.TopicPartition == p.queue.TopicPartition && o.Offset >= 0 {
			decoded := decodeOffset(o)
			from = decoded.Position
			p.time = decoded.time
			p.committedProgress = decoded.progress
			committed = decoded.entries
		}
	}
	p.skips = skipsOf(t.committedOffsetOf(p))
	// Each commit includes these two for downstream applications, which read this group's offsets
	// to learn the watermark of an output. The version lets them ignore the offsets that an earlier
	// topology has left. dependentSinks says which outputs the records of this source can reach.
	p.topologyVersion = topologyVersionOf(committed)
	p.dependentSinks = i.plan.dependentSinksOf(p.source.Flow)
	// Commit a "latest" start position at once, because the task's next owner would see a different
	// log end. An offset that lacks the initial partition count is committed again.
	lacksCount := committed.get(initialPartitionsEntry) != moldau.Timestamp(p.initialPartitions)
	t.commitNeeded = t.commitNeeded || (p.source.Latest && lacksCount)
	p.position = from.Offset
	p.epoch = from.Epoch
	// recent normally has the timestamps of the last two records. They start at floor, the time
	// from which the previous owner expected further records.
	p.recent = [2]moldau.Timestamp{p.committedProgress.floor, p.committedProgress.floor}
	p.queue.mu.next = from
	p.queue.committed.Store(int64(from.Offset))
	p.queue.time.Store(int64(p.time))
	t.StreamTime = max(t.StreamTime, p.time)
	// A bounded run (App.RunToEnd) stops at the end of the existing input. p.run has that end
	// offset and a number that tells successive runs apart, which is 0 outside of one.
	p.run = p.committedProgress.run
	switch {
	case !i.config.Bounded:
		p.run = noProgress().run // no end
	case p.run.number == 0:
		p.run.end = 0 // nothing is read until the task has joined a bounded run
	}
	if !p.source.Internal {
		t.restoreClock(p, committed) // the event time that the partition's producers had reached
	}
	t.openLanes(p)
}

// openLanes creates the lanes of p at their committed positions. A lane is a sequence of records
// with its own read position. A repartition partition whose order matters is split into one lane
// per upstream task, after lane 0 for the records that name no writer. A partition that is no
// longer ordered is still split if it was before, because its lanes may be at different offsets.
func (t *Task) openLanes(p *inputPartition) {
	// distances says how far each lane is ahead of the committed offset. If there were too many for
	// the offset metadata, the last commit has saved them in a record instead.
	distances := p.committedProgress.lanes
	if saved, ok := t.savedLanes[p.queue.TopicPartition]; ok {
		distances = saved
	}
	i := t.worker.instance
	n := 1 // lane 0 always exists
	if p.source.Internal && p.source.Flow.Ordered {
		n += i.writerLanes(p.source)
	} else if !slices.ContainsFunc(distances, func(ahead moldau.Offset) bool { return ahead != 0 }) {
		distances = nil
	}
	n = max(n, len(distances))
	// offset and next say where reading and processing continue. scanned says up to where the
	// records have been sorted into lanes. At the start, there is no difference.
	if n > 1 {
		p.split = &splitter{offset: p.position, scanned: p.position}
		i.bufferedPartitions.Add(1)
	}
	t.addLanes(p, n)
	for lane, ahead := range distances {
		p.lanes[lane].next = p.position + ahead
		p.lanes[lane].scanned = p.position + ahead
	}
	p.prefetcher = p.lanes[0].handler.Prefetcher()
}
