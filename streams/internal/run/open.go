package run

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// openTask makes the chains of a task whose stores are restored, and its inputs from where the group has committed them.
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
	newHandlers := t.sub.Open(t)
	if err := t.lifecycleError(); err != nil {
		return err
	}
	slices.SortStableFunc(t.caches, func(a, b registeredCache) int { return a.order - b.order })
	slices.SortStableFunc(t.clocks, func(a, b *Clock) int { return a.order - b.order })
	for i, source := range t.sub.Sources {
		for _, topic := range w.instance.topicsOf(source) {
			p := moldau.TopicPartition{Topic: topic, Partition: t.ID.Partition}
			if !slices.ContainsFunc(t.committed, func(o cluster.Offset) bool { return o.TopicPartition == p }) {
				continue // it is not there, or only since the offsets were asked for: then the task is opened anew
			}
			handler := newHandlers[i]()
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

// close ends the processors of the task, and has nothing more fetched for it. An error says which of them has panicked.
func (t *Task) close() error {
	t.worker.instance.caches.openStores.Add(-int64(len(t.stores)))
	if t.watermark != never {
		t.worker.instance.watermarkedTasks.Add(-1)
	}
	for _, in := range t.inputs {
		t.worker.instance.fetcher.remove(in.queue)
	}
	t.closed, t.err = true, nil // what had failed before is known
	for _, c := range t.closers {
		t.Guard(c.node, func() error {
			if err := c.f(); err != nil {
				t.worker.instance.log(fmt.Sprintf("task %v, %s does not close well", t.ID, c.node), err)
			}
			return nil
		})
	}
	return t.lifecycleError()
}

// seek puts the inputs where the group has committed them, or where their source says.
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
		// Where it begins is committed at once: the end may be elsewhere for whoever has the task next.
		t.commitNeeded = t.commitNeeded || noOffset && in.source.Latest
		in.position, in.epoch = from.Offset, from.Epoch
		in.queue.mu.next = from
		in.queue.committed.Store(int64(from.Offset))
		in.queue.time.Store(int64(in.time))
		t.StreamTime = max(t.StreamTime, in.time)
		hasBacklog = hasBacklog || in.source.Internal && from.Offset < bounds.HighWatermark
	}
	if hasBacklog { // perhaps: others may have written there, who have gone
		t.enableWatermark()
	}
}
