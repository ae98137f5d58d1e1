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
	t.search = w.searches[t.ID]
	t.ctx, t.cancel = context.WithCancel(w.ctx)
	t.retry = w.retries[t.ID]
	if err := t.refillChangelogs(); err != nil {
		return err
	}
	w.activity.enter(t) // the watchdog observes the user code from here until enter(nil)
	for _, s := range t.stores {
		if err := checkFirstRow(s); err != nil {
			t.Fail("store "+s.Spec().Name, err)
		}
	}
	t.openSinks()
	t.openProcessorClock()
	newHandlers := t.sub.Open(t)
	w.activity.enter(nil)
	if err := cmp.Or(t.fatal, t.lifecycleError()); err != nil {
		return err
	}
	slices.SortStableFunc(t.caches, func(a, b registeredCache) int { return a.order - b.order })
	for i, source := range t.sub.Sources {
		for _, topic := range w.instance.topicsOf(source) {
			p := moldau.TopicPartition{Topic: topic, Partition: t.ID.Partition}
			if !slices.ContainsFunc(t.committed, func(o cluster.Offset) bool { return o.TopicPartition == p }) {
				continue // the partition is missing or new; a new one causes the task to be reopened
			}
			in := &inputPartition{source: source, newHandler: newHandlers[i], queue: newQueue(p, t.ID)}
			t.inputs = append(t.inputs, in)
			t.seek(in, t.bounds[p])
		}
	}
	t.connectWatermarks()
	t.recordNames()
	if err := t.openCheckpoint(); err != nil {
		return err
	}
	for _, in := range t.inputs {
		w.instance.fetcher.add(in.queue, w)
	}
	t.setRunning(true)
	return nil
}

// close stops fetching for the task and closes its processors. It returns an error if a processor
// panics.
func (t *Task) close() error {
	t.setRunning(false)
	t.worker.instance.watermarks.set(t.ID, nil) // removes them from the status and the metrics
	for _, s := range t.stores {
		s.Close()
	}
	for _, in := range t.inputs {
		if in.split != nil {
			t.worker.instance.splitPartitions.Add(-1)
		}
		t.worker.instance.fetcher.remove(in.queue)
	}
	t.worker.activity.enter(t)
	defer t.worker.activity.enter(nil)
	t.cancel()
	t.goroutines.Wait()
	t.closed = true
	t.failure.err = nil // an earlier error has already been reported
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

// seek positions an input at its committed offset and creates its lanes. Without such an offset, the
// source decides between the start and the end of the partition.
func (t *Task) seek(p *inputPartition, bounds cluster.Bounds) {
	i := t.worker.instance
	from := cluster.At(p.queue.TopicPartition, bounds.LogStart)
	if p.source.Latest && !i.isAddedPartition(p.queue.TopicPartition) {
		from.Offset = bounds.LastStable
	}
	p.time = moldau.NoTimestamp
	p.published = noProgress()
	p.watermark = moldau.NoTimestamp
	noOffset := true
	var committed entries
	for _, o := range t.committed {
		if o.TopicPartition == p.queue.TopicPartition && o.Offset >= 0 {
			decoded := decodeOffset(o)
			from = decoded.Position
			p.time = decoded.time
			p.published = decoded.progress
			committed = decoded.entries
			noOffset = false
		}
	}
	// Commit a "latest" start position at once, because the task's next owner would see a different
	// log end.
	t.commitNeeded = t.commitNeeded || (noOffset && p.source.Latest)
	p.position = from.Offset
	p.epoch = from.Epoch
	p.recent = [2]moldau.Timestamp{p.published.floor, p.published.floor}
	p.queue.mu.next = from
	p.queue.committed.Store(int64(from.Offset))
	p.queue.time.Store(int64(p.time))
	t.StreamTime = max(t.StreamTime, p.time)
	p.run = p.published.run
	switch {
	case !i.config.Bounded:
		p.run = noProgress().run
	case p.run.number == 0:
		p.run.end = 0 // nothing is read until the task has joined a bounded run
	}
	if !p.source.Internal {
		t.restoreClock(p, committed)
	}
	t.openLanes(p)
}

// openLanes creates the lanes of p at their committed positions. A repartition partition whose
// order matters is split into one lane per upstream task, after lane 0 for the records that name no
// writer. A partition that is no longer ordered is still split if it was before, because its lanes
// may be at different offsets.
func (t *Task) openLanes(p *inputPartition) {
	positions := p.published.lanes
	if saved, ok := t.savedLanes[p.queue.TopicPartition]; ok {
		positions = saved
	}
	n := max(1, len(positions)) // lane 0 always exists
	if p.source.Internal && p.source.Flow.Ordered {
		n = max(n, 1+t.worker.instance.writerLanes(p.source))
	}
	if n > 1 {
		p.split = &splitter{offset: p.position, scanned: p.position}
		t.worker.instance.splitPartitions.Add(1)
	}
	t.addLanes(p, n)
	for lane, ahead := range positions {
		p.lanes[lane].next = p.position + ahead
		p.lanes[lane].scanned = p.position + ahead
	}
	p.prefetch = p.lanes[0].handler.Prefetcher()
}
