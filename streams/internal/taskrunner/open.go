package taskrunner

import (
	"context"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// openTask builds the operators of a restored task and starts fetching its inputs from the
// committed offsets.
func (w *Worker) openTask(t *Task, bounds partitionBounds) error {
	for _, s := range t.stores {
		s.batch = &w.batch
		if s.spec.Changelog {
			s.changelog = w.producer.Buffer(moldau.TopicPartition{Topic: w.instance.changelog(s.spec.Name), Partition: t.ID.Partition})
		}
	}
	w.instance.caches.openStores.Add(int64(len(t.stores)))
	t.processed, t.search = w.instance.stats.processedBy(t.ID), w.searches[t.ID]
	if committed := t.metadata[watermarkEntry]; committed != nil {
		t.watermark = *committed
		w.instance.watermarkedTasks.Add(1)
	}
	t.ctx, t.cancel = context.WithCancel(w.ctx)
	t.retry = w.retries[t.ID]
	w.activity.enter(t)
	newHandlers := t.sub.Open(t)
	w.activity.enter(nil)
	if err := t.lifecycleError(); err != nil {
		return err
	}
	slices.SortStableFunc(t.caches, func(a, b registeredCache) int { return a.order - b.order })
	slices.SortStableFunc(t.clocks, func(a, b *Clock) int { return a.order - b.order })
	for i, source := range t.sub.Sources {
		for _, topic := range w.instance.topicsOf(source) {
			p := moldau.TopicPartition{Topic: topic, Partition: t.ID.Partition}
			if !slices.ContainsFunc(t.committed, func(o cluster.Offset) bool { return o.TopicPartition == p }) {
				continue // the partition is missing or new; a new one causes the task to be reopened
			}
			handler := newHandlers[i](topic)
			t.inputs = append(t.inputs, &Input{Topic: p.Topic, Partition: p.Partition, source: source, handler: handler, prefetch: handler.Prefetcher(), queue: newQueue(p, t.ID)})
		}
	}
	w.seek(t, bounds)
	t.recordNames()
	for _, in := range t.inputs {
		w.instance.fetcher.add(in.queue, w)
	}
	return nil
}

// close stops fetching for the task and closes its processors. It returns an error if a processor
// panics.
func (t *Task) close() error {
	t.worker.instance.caches.openStores.Add(-int64(len(t.stores)))
	if t.watermark != maxTimestamp {
		t.worker.instance.watermarkedTasks.Add(-1)
	}
	for _, in := range t.inputs {
		t.worker.instance.fetcher.remove(in.queue)
	}
	t.worker.activity.enter(t)
	defer t.worker.activity.enter(nil)
	t.cancel()
	t.goroutines.Wait()
	t.closed, t.err = true, nil // an earlier error has already been reported
	for _, c := range t.closers {
		t.Guard(c.node, func() error {
			if err := c.f(); err != nil {
				t.worker.instance.log(fmt.Sprintf("task %v: failed to close %s", t.ID, c.node), err)
			}
			return nil
		})
	}
	return t.lifecycleError()
}

// seek positions each input at its committed offset. Without one, the source decides between the
// start and the end of the partition.
func (w *Worker) seek(t *Task, all partitionBounds) {
	hasBacklog := false
	for _, in := range t.inputs {
		bounds := all[in.queue.TopicPartition]
		from := cluster.At(in.queue.TopicPartition, bounds.LogStart)
		if in.source.Latest && !w.instance.isAddedPartition(in.queue.TopicPartition) {
			from.Offset = bounds.LastStable
		}
		in.time = moldau.NoTimestamp
		noOffset := true
		for _, o := range t.committed {
			if o.TopicPartition == in.queue.TopicPartition && o.Offset >= 0 {
				from, in.time, noOffset = o.Position, decodeMetadata(o.Metadata, t.restoreEntry), false
			}
		}
		// Commit a "latest" start position at once, because the task's next owner would see a
		// different log end.
		t.commitNeeded = t.commitNeeded || noOffset && in.source.Latest
		in.position, in.epoch = from.Offset, from.Epoch
		in.queue.mu.next = from
		in.queue.committed.Store(int64(from.Offset))
		in.queue.time.Store(int64(in.time))
		t.StreamTime = max(t.StreamTime, in.time)
		hasBacklog = hasBacklog || in.source.Internal && from.Offset < bounds.HighWatermark
	}
	if hasBacklog { // instances that have since left may have written the backlog out of order
		t.enableWatermark()
	}
}
