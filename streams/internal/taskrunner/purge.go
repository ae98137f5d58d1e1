package taskrunner

import (
	"context"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// purgeInterval is how often, in milliseconds, consumed records are deleted from internal topics.
// These topics have no retention limit of their own (ST-95).
const purgeInterval = moldau.Timestamp(30_000)

// maybePurge deletes repartition records below the committed offsets, and the start of each
// windowed changelog as far as all its windows have expired. A failure is logged. The next purge
// tries again for a repartition topic. A changelog is purged again when more of its windows have
// expired, which covers the earlier ones.
func (w *Worker) maybePurge() {
	if w.now < w.purgeAt {
		return
	}
	w.purgeAt = w.now + purgeInterval
	var before []cluster.Position
	consumed := make(map[*inputPartition]moldau.Offset)
	for _, t := range w.tasks {
		for _, in := range t.inputs {
			// The task is the partition's only reader. Its position is behind its committed offset
			// if the log was truncated or recreated.
			end := min(moldau.Offset(in.queue.committed.Load()), in.position)
			p := in.queue.TopicPartition
			if in.source.Internal && end > max(in.purged, t.bounds[p].LogStart) {
				consumed[in] = end
				before = append(before, cluster.At(p, end))
			}
		}
	}
	if w.pending.IsEmpty() { // no store has uncommitted writes, so no expiry can be rolled back
		for _, cache := range w.caches {
			if offset := cache.store.NextPurgeOffset(); offset > 0 {
				before = append(before, cluster.At(cache.store.Changelog(), offset))
			}
		}
	}
	if len(before) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(w.ctx, optionalRequestTimeout)
	defer cancel()
	if err := w.instance.cluster.DeleteRecords(ctx, before); err != nil {
		w.instance.log("failed to purge internal topics; will retry", err)
		return
	}
	for in, end := range consumed {
		in.purged = end
	}
}

// copyFutureRows is the first step of a commit. If rows of the future block the purge of a changelog, it adds them
// to the transaction. It stops after one store, to keep that small.
func (w *Worker) copyFutureRows() error {
	for _, t := range w.tasks {
		eventTime := moldau.NoTimestamp
		for _, c := range t.clocks {
			eventTime = max(eventTime, *c.now+c.lag)
		}
		for _, s := range t.stores {
			needsCommit, err := s.CopyFutureRows(eventTime, w.now)
			if err != nil {
				return fmt.Errorf("copy rows of the future to changelog %v: %w", s.Changelog(), err)
			}
			if needsCommit {
				t.commitNeeded = true
				return nil
			}
		}
	}
	return nil
}
