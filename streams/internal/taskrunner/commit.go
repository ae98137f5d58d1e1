package taskrunner

import (
	"slices"
	"time"

	"github.com/moldau/moldau/streams/internal/cluster"
)

// commit makes the work of all of the worker's tasks since the last commit durable.
//
// # Protocol
//
// A commit has to update four things consistently: the output topics, the changelogs, the input
// offsets and the state engine (the local key-value database). The first three are in the cluster
// and share one transaction. The engine cannot join that transaction, so it is treated as a cache
// of the changelogs and is written last:
//  1. Store caches emit their buffered updates downstream, in topological order. They then
//     serialize each dirty entry once, into both the changelog and w.pending, the batch of writes
//     for the engine.
//  2. The producer is flushed, so the brokers have acknowledged every output and changelog record,
//     and the end offset of each changelog is known.
//  3. The input offsets are added to the transaction, and the transaction is committed. This is the
//     commit point.
//  4. w.pending is applied to the engine atomically, together with each store's new changelog
//     position.
//
// # Invariant
//
// The engine never contains uncommitted data: a store holds its committed changelog up to the
// position that is recorded with it. Uncommitted state exists only in the store caches and in
// w.pending. There is therefore no undo log, and a store need not be wiped after an unclean shutdown.
//
// # Failures
//
// If the process dies before the commit point, the transaction is aborted and the next owner
// reprocesses the input from the previous offsets. If it dies between steps 3 and 4, or a power
// loss discards recent engine writes, the engine lags the changelog, and the restore replays the
// changelog from the recorded position.
//
// After an error the caller must discard the tasks (see recoverFrom). An error in step 3 may leave
// the outcome unknown. The worker does not need to find out: initializing the producer again
// completes the transaction one way or the other, and the tasks reopen from whichever offsets the
// group then has (see fetchCommittedState for the order of those reads).
//
// # Fencing
//
// A restarted process reuses its transactional IDs, which fences its previous run. A process that
// was removed from the group is fenced by the member ID and generation in its offset commit
// (KIP-447), so it cannot commit work for tasks that have moved.
//
// Without Config.ExactlyOnce the steps are the same but there is no transaction. Records that were
// produced before a failure stay visible, and processing is at-least-once. That loses nothing only if
// there are no stores; see Plan.NeedsTransactions.
func (w *Worker) commit() error {
	// Note in the offset metadata which input topics have an offset for every partition, so that a
	// later run can tell if offsets were deleted.
	w.recordCommittedTopics()
	w.raiseInitialPartitions() // likewise for the added partitions of a source that starts at the end
	if !w.needsCommit() {
		w.maybePurge() // deletes the records of internal topics that are no longer needed
		return nil
	}
	begun := w.instance.now()
	w.early.spend(begun, w.instance.steadyPeriod)
	w.postponePoll(begun)
	if err := w.copyFutureRows(); err != nil {
		return err
	}
	if err := w.flushCaches(); err != nil {
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}
	for _, cache := range w.caches {
		// A task may write without processing anything, for example in a processor's Init. That
		// causes no commit, but it is part of this one, so the task's checkpoint must be too.
		if cache.store.NeedsCheckpoint() {
			cache.task.commitNeeded = true
		}
	}
	// A task reads the records of each upstream task (a lane) of a repartition partition at their
	// own pace, to merge them by timestamp. If those positions are too many for the offset
	// metadata, they are appended to that partition as a record.
	if err := w.saveLanePositions(); err != nil {
		return err
	}
	var offsets []cluster.Offset
	for _, t := range w.tasks {
		if !t.commitNeeded {
			continue
		}
		// The checkpoint is the part of the offset metadata that says where the changelogs end.
		if err := t.updateCheckpoint(); err != nil {
			return err
		}
		for _, s := range t.sorters {
			if err := s.endWithNewestRecord(); err != nil {
				return err
			}
		}
		t.refreshWatermarkEntries()
		// Commit every input, even if its position is unchanged: the offset commit is how the group
		// coordinator fences a member that was removed.
		for _, in := range t.inputs {
			t.checkpointInput(in) // sets the entries of t.metadata that differ for each input
			t.followWritersAtRunEnd(in)
			t.fitProducerEntries(in)
			at := cluster.Position{TopicPartition: in.queue.TopicPartition, Offset: in.position, Epoch: in.epoch}
			// Other tasks read the input's event time from the metadata.
			metadata := in.prepareMetadata(t.metadata)
			offsets = append(offsets, cluster.Offset{Position: at, Metadata: metadata})
		}
	}
	if err := w.instance.partitioningError(); err != nil {
		return err
	}
	if err := w.producer.Commit(w.committingMember, offsets); err != nil {
		return err
	}
	for _, cache := range w.caches {
		if cache.task.commitNeeded || cache.store.Spec().Changelog {
			// A store without a changelog takes the sum of the input offsets as its position.
			cache.store.AdvancePosition(w.now, cache.task.inputOffsetSum())
		}
	}
	if err := w.instance.stores.Apply(w.ctx, &w.pending); err != nil {
		return err
	}
	for _, t := range w.tasks {
		t.markCachesCommitted()
		for _, in := range t.inputs {
			in.queue.committed.Store(int64(in.position))
			in.queue.time.Store(int64(in.time))
			in.prefetched = 0 // the caches may have evicted that state
		}
		t.commitNeeded = false
		t.onCommitted() // resets the counters of uncommitted work
	}
	// A worker that has processed all input commits before the interval ends. The duration of this
	// commit decides how soon it may do so.
	w.early.observe(begun, w.instance.now(), &w.instance.config)
	w.instance.stats.commits.Observe(w.instance.now().Sub(begun))
	w.instance.poller.committed.Notify() // there is new progress to poll for
	w.maybePurge()
	return nil
}

// needsCommit reports whether any task has something to commit.
func (w *Worker) needsCommit() (needed bool) {
	for _, t := range w.tasks {
		t.updateProgress() // sets commitNeeded if a position or a watermark has moved
		needed = needed || t.commitNeeded
	}
	return needed
}

// flushCaches emits the buffered updates of all store caches and then writes their dirty entries.
// Stores are written in the order of their keys in the engine, so that the batch needs no sorting.
func (w *Worker) flushCaches() error {
	// The pacer lowers the number of records per commit if emitting takes too long.
	err := w.pacer.paceEmit(func() (total time.Duration, err error) {
		for _, t := range w.tasks {
			took, err := t.emitBuffered()
			total += took
			if err != nil {
				return total, err
			}
		}
		return total, nil
	})
	if err != nil {
		return err
	}
	defer w.activity.enter(nil) // tells the watchdog that no user code is running
	if w.caches == nil {
		for _, t := range w.tasks {
			w.caches = append(w.caches, t.caches...)
		}
		slices.SortFunc(w.caches, func(a, b registeredCache) int { return a.store.Compare(b.store) })
	}
	for _, cache := range w.caches {
		w.activity.enter(cache.task)
		if err := Try(cache.Save); err != nil {
			return &storeCommitError{cache.task, cache.store.Spec().Name, err}
		}
	}
	return nil
}

// committingMember returns the group member on whose behalf offsets are committed. It uses the
// newest generation, which is safe because a member that stays in the group keeps its tasks until
// it revokes them itself. If the member ID has changed, the member was removed and its tasks may
// have moved, so committingMember returns an error.
func (w *Worker) committingMember() (cluster.Member, error) {
	m := w.instance.group.Member()
	if m.ID != w.member {
		return m, w.memberLostError(m.ID)
	}
	return m, nil
}
