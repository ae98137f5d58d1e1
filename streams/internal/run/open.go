package run

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// open makes the chains of a task whose stores are restored, and its inputs from where the group has committed them.
func (w *Worker) open(t *Task, bounds boundsTable) error {
	for _, s := range t.stores {
		s.batch = &w.batch
		if s.spec.Changelog {
			s.changelog = w.producer.Outlet(moldau.TopicPartition{Topic: w.instance.changelog(s.spec.Name), Partition: t.ID.Partition})
		}
	}
	w.instance.caches.open.Add(int64(len(t.stores)))
	t.taken, t.suspicion = w.instance.meter.takenBy(t.ID), w.suspicions[t.ID]
	if noted := t.notes[watermarkNote]; noted != nil {
		t.watermark = *noted
		w.instance.held.Add(1)
	}
	heads := t.sub.Open(t)
	if err := t.failure(); err != nil {
		return err
	}
	slices.SortStableFunc(t.keepers, func(a, b kept) int { return a.order - b.order })
	slices.SortStableFunc(t.operators, func(a, b *Clock) int { return a.order - b.order })
	for i, source := range t.sub.Sources {
		for _, topic := range w.instance.topicsOf(source) {
			p := moldau.TopicPartition{Topic: topic, Partition: t.ID.Partition}
			if !slices.ContainsFunc(t.committed, func(o cluster.Offset) bool { return o.TopicPartition == p }) {
				continue // it is not there, or only since the offsets were asked for: then the task is opened anew
			}
			intake := heads[i]()
			t.inputs = append(t.inputs, &Input{Topic: p.Topic, Partition: p.Partition, source: source, intake: intake, ahead: intake.Ahead(), queue: newQueue(p, t.ID)})
		}
	}
	w.seek(t, bounds)
	t.noteNames()
	for _, in := range t.inputs {
		w.instance.reader.add(in.queue, w)
	}
	return nil
}

// close ends the processors of the task, and has nothing more fetched for it. An error says which of them has panicked.
func (t *Task) close() error {
	t.worker.instance.caches.open.Add(-int64(len(t.stores)))
	if t.watermark != never {
		t.worker.instance.held.Add(-1)
	}
	for _, in := range t.inputs {
		t.worker.instance.reader.remove(in.queue)
	}
	t.ended, t.err = true, nil // what had failed before is known
	for _, c := range t.closers {
		t.Guard(c.node, func() error {
			if err := c.f(); err != nil {
				t.worker.instance.note(fmt.Sprintf("task %v, %s does not close well", t.ID, c.node), err)
			}
			return nil
		})
	}
	return t.failure()
}

// seek puts the inputs where the group has committed them, or where their source says.
func (w *Worker) seek(t *Task, all boundsTable) {
	mixed := false
	for _, in := range t.inputs {
		bounds := all[in.queue.TopicPartition]
		from := cluster.At(in.queue.TopicPartition, bounds.Start)
		if in.source.Latest && !w.instance.isNew(in.queue.TopicPartition) {
			from.Offset = bounds.End
		}
		in.time = moldau.NoTimestamp
		begins := true
		for _, o := range t.committed {
			if o.TopicPartition == in.queue.TopicPartition && o.Offset >= 0 {
				from, in.time, begins = o.Position, parseNote(o.Note, t.adjust), false
			}
		}
		// Where it begins is committed at once: the end may be elsewhere for whoever has the task next.
		t.touched = t.touched || begins && in.source.Latest
		in.position, in.epoch = from.Offset, from.Epoch
		in.queue.mu.next = from
		in.queue.committed.Store(int64(from.Offset))
		in.queue.time.Store(int64(in.time))
		t.StreamTime = max(t.StreamTime, in.time)
		mixed = mixed || in.source.Internal && from.Offset < bounds.High
	}
	if mixed { // perhaps: others may have written there, who have gone
		t.hold()
	}
}
