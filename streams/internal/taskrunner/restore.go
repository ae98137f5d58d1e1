package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// restoreJob restores the stores of some tasks to the last commit. It runs in the background, so
// that the worker's open tasks keep processing.
//
// Tasks that read from the same set of leaders are restored one at a time and share their requests.
// Different sets proceed independently, so a hung broker delays only the tasks that read from it.
type restoreJob struct {
	ids    []TaskID
	cancel context.CancelFunc
	tasks  chan *Task    // restored tasks; closed when the job ends
	err    error         // valid once tasks is closed
	slots  chan struct{} // has an element for each task that is replaying changelogs
}

// maxConcurrentRestores limits the memory of a restoreJob, which is about restoreBatchBytes a task.
const maxConcurrentRestores = 4

// startRestore starts a restoreJob for the tasks.
func (w *Worker) startRestore(ids []TaskID) *restoreJob {
	ctx, cancel := context.WithCancel(w.ctx)
	now := w.now
	r := &restoreJob{ids: ids, cancel: cancel, tasks: make(chan *Task, len(ids)), slots: make(chan struct{}, maxConcurrentRestores)}
	go func() { // ends with the last task, with an error, or with ctx
		defer w.wakeUp()
		defer close(r.tasks)
		var wg sync.WaitGroup
		var once sync.Once
		for _, group := range w.instance.groupByLeaders(ids) {
			wg.Go(func() {
				if err := r.restoreGroup(ctx, w, group, now); err != nil {
					once.Do(func() { r.err = err })
					cancel()
				}
			})
		}
		wg.Wait()
	}()
	return r
}

// groupByLeaders groups tasks by the set of brokers that lead their inputs and changelogs.
func (i *Instance) groupByLeaders(ids []TaskID) map[string][]TaskID {
	groups := make(map[string][]TaskID)
	for _, id := range ids {
		var leaders []moldau.BrokerID
		for _, p := range slices.Concat(i.inputs([]TaskID{id}), i.changelogs([]TaskID{id})) {
			leaders = append(leaders, i.cluster.Leader(p))
		}
		slices.Sort(leaders)
		key := fmt.Sprint(slices.Compact(leaders))
		groups[key] = append(groups[key], id)
	}
	return groups
}

// restoreGroup restores tasks one at a time and hands each to the worker.
func (r *restoreJob) restoreGroup(ctx context.Context, w *Worker, ids []TaskID, now moldau.Timestamp) error {
	i := w.instance
	prior, err := i.fetchCommittedState(ctx, ids)
	if err != nil {
		return err
	}
	var bounds partitionBounds
	var boundsAt time.Time
	for n, id := range ids {
		select {
		case r.slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		t, err := w.restoreTask(ctx, id, prior, now)
		<-r.slots
		if err != nil {
			return err
		}
		if time.Since(boundsAt) > maxBoundsAge {
			if bounds, err = i.fetchBounds(ctx, i.inputs(ids[n:])); err != nil {
				return err
			}
			boundsAt = time.Now()
		}
		t.bounds = bounds
		r.tasks <- t
		w.wakeUp()
	}
	return nil
}

// maxBoundsAge is how long the bounds of inputs are reused. Inputs change during a long restore.
const maxBoundsAge = 100 * time.Millisecond

// stop cancels the job and waits for it. Restored data stays in the engine. r may be nil.
func (r *restoreJob) stop() {
	if r == nil {
		return
	}
	r.cancel()
	for range r.tasks { // until it is closed
	}
}

// openRestored opens the tasks whose restore has finished.
func (w *Worker) openRestored() error {
	tasks, err := w.takeRestored()
	if err != nil {
		return err
	}
	for _, t := range tasks {
		w.tasks, w.caches = append(w.tasks, t), nil // added first, so that it is closed even if openTask fails
		if err := w.openTask(t); err != nil {
			return err
		}
	}
	return nil
}

// takeRestored returns the tasks that are ready to open, without blocking.
func (w *Worker) takeRestored() (tasks []*Task, err error) {
	for w.restoring != nil {
		select {
		case t, more := <-w.restoring.tasks:
			if more {
				tasks = append(tasks, t)
				continue
			}
			w.restoring.cancel()
			w.restoring, err = nil, w.restoring.err
		default:
			return tasks, nil
		}
	}
	return tasks, err
}

// restoreTask creates a task and restores its stores.
func (w *Worker) restoreTask(ctx context.Context, id TaskID, prior committedState, now moldau.Timestamp) (*Task, error) {
	t := &Task{ID: id, worker: w, sub: &w.instance.plan.Subs[id.Sub], StreamTime: moldau.NoTimestamp, singletons: make(map[any]any),
		metadata: make(map[string]*moldau.Timestamp), nextTimer: maxTimestamp, nextAlarm: maxTimestamp}
	for _, p := range w.instance.inputs([]TaskID{id}) {
		if o, ok := prior.offsets[p]; ok {
			t.committed = append(t.committed, o)
			decodeMetadata(o.Metadata, t.restoreEntry)
		}
	}
	for _, spec := range t.sub.Stores {
		s := newStore(w.instance, spec, id.Partition)
		s.worker = w
		changelog := moldau.TopicPartition{Topic: s.ChangelogTopic(), Partition: id.Partition}
		if err := t.catchUp(ctx, s, prior.changelogs[changelog], now); err != nil {
			return nil, fmt.Errorf("restore store %s of task %v: %w", spec.Name, id, err)
		}
		if !spec.Changelog {
			var consumed moldau.Offset
			for _, o := range t.committed {
				progress, _ := decodeProgress(o.Metadata)
				consumed += offsetSum(max(o.Offset, 0), progress)
			}
			if err := s.clearIfStale(ctx, consumed); err != nil {
				return nil, err
			}
		}
		t.stores = append(t.stores, s)
	}
	return t, t.checkOffsetsExist()
}

// checkOffsetsExist rejects a task that has state but no committed offsets, because reprocessing
// would apply its input twice. With exactly-once both are committed together, so the offsets must
// have been lost (P-15).
func (t *Task) checkOffsetsExist() error {
	config := t.worker.instance.config
	if !config.ExactlyOnce || slices.ContainsFunc(t.committed, func(o cluster.Offset) bool { return o.Offset >= 0 }) {
		return nil
	}
	for _, s := range t.stores {
		if empty, err := s.Empty(); err != nil || !empty {
			return errors.Join(err, fmt.Errorf("task %v has data in store %s, but group %s has no committed offsets, so its input would "+
				"be processed twice. Brokers delete the offsets of a group that is inactive for longer "+
				"than offsets.retention.minutes. Set the offsets, or reset the application (moldau streams reset)",
				t.ID, s.spec.Name, config.Application))
		}
	}
	return nil
}

// progressLogInterval is how often a long restore logs its progress.
const progressLogInterval = 5 * time.Second

// catchUp replays the rest of the store's changelog into the engine. now must be no later than the
// time at which bounds was fetched.
func (t *Task) catchUp(ctx context.Context, s *Store, bounds cluster.Bounds, now moldau.Timestamp) error {
	if err := s.loadPosition(); err != nil || !s.spec.Changelog {
		return err
	}
	s.batch = &state.Batch{}
	for lookups := 0; ; {
		switch err := t.checkCommittedStore(s, bounds.HighWatermark); {
		case errors.Is(err, errLostState) && lookups < maxLeaderLookups: // a deposed leader may have responded
			lookups++
			from := []cluster.Position{cluster.At(bounds.TopicPartition, s.position)}
			if err := s.instance.retry(ctx, func() error { return s.instance.findLeaders(ctx, from) }); err != nil {
				return err
			}
		case err != nil:
			return err
		default:
			// The position is out of range if the log start offset has passed it during the restore,
			// or if the log is now shorter.
			if err := s.replayChangelog(ctx, bounds, now); cluster.CodeOf(err) != moldau.OffsetOutOfRange {
				return errors.Join(err, s.loadLatestTimestamp())
			}
		}
		current, err := s.instance.fetchBounds(ctx, []moldau.TopicPartition{bounds.TopicPartition})
		if err != nil {
			return err
		}
		bounds = current[bounds.TopicPartition]
	}
}

// maxLeaderLookups is how often a restore looks for a newer leader before it reports that a
// changelog has lost records. Successive lookups go to different brokers.
const maxLeaderLookups = 5

// prepareReplay clears the store if it cannot resume from its position.
func (s *Store) prepareReplay(ctx context.Context, bounds cluster.Bounds, now moldau.Timestamp) error {
	changelog := bounds.TopicPartition
	log, err := s.instance.describe(ctx, changelog.Topic)
	if err != nil {
		return err
	}
	if reason := s.staleReason(bounds, log, now); reason != "" {
		s.instance.log(fmt.Sprintf("rebuilding store %s from changelog %v: %s", s.spec.Name, changelog, reason), nil)
		s.clear()
		if err := s.flush(ctx); err != nil {
			return err
		}
	}
	if s.changelogID = log.ID; s.position == 0 {
		// An interrupted replay can resume: the tombstone of a record that is read after now is
		// retained for the full time from now on.
		s.caughtUpAt = now
	}
	return nil
}

// replayChangelog reads the changelog up to its high watermark. It starts at the store's position,
// or clears a stale store and starts from the beginning.
func (s *Store) replayChangelog(ctx context.Context, bounds cluster.Bounds, now moldau.Timestamp) error {
	if err := s.prepareReplay(ctx, bounds, now); err != nil {
		return err
	}
	changelog := bounds.TopicPartition
	ctx, cancel := context.WithCancel(ctx)
	var pending <-chan fetchResult
	defer func() {
		cancel()
		if pending != nil {
			<-pending
		}
	}()
	var cursor record.Cursor
	var codecs record.Codecs
	lastLogged := time.Now()
	s.batch.Reset() // discard the remains of an interrupted attempt
	remaining := s.instance.stats.restoreRemaining(changelog)
	defer remaining.Store(0)
	for at := max(s.position, bounds.LogStart); at < bounds.HighWatermark; {
		remaining.Store(int64(bounds.HighWatermark - at))
		if time.Since(lastLogged) > progressLogInterval {
			lastLogged = time.Now()
			s.instance.log(fmt.Sprintf("restoring store %s from changelog %v: %d of %d records remaining", s.spec.Name, changelog, bounds.HighWatermark-at, bounds.HighWatermark), nil)
		}
		if pending == nil {
			pending = s.fetchAsync(ctx, cluster.At(changelog, at))
		}
		got := <-pending
		pending = nil
		batches, next, err := got.batches(at)
		if err != nil {
			return err
		}
		if next == at { // a transaction is still open, or the fetch must be retried
			if err := backoff(ctx); err != nil {
				return err
			}
			continue
		}
		if next < bounds.HighWatermark {
			pending = s.fetchAsync(ctx, cluster.At(changelog, next))
		}
		for _, b := range batches {
			if err := readBatch(&cursor, &codecs, b, at, s.restoreRecord); err != nil {
				return err
			}
			s.instance.stats.restored.Add(int64(b.Count()))
		}
		at = next
		if at >= bounds.HighWatermark {
			s.caughtUpAt = now
		} else if s.batch.Size() < restoreBatchBytes {
			continue
		}
		s.setPosition(at)
		if err := s.flush(ctx); err != nil {
			return err
		}
	}
	return nil
}

// restoreBatchBytes is the amount of changelog data per engine write. It is large enough for the
// disk engine to ingest the batch as a file (P-12).
const restoreBatchBytes = 8 << 20

// fetchResult is the outcome of fetching one changelog partition.
type fetchResult struct {
	fetched []cluster.Fetched
	err     error
}

// fetchAsync starts a fetch, which overlaps with applying the previous one. The caller must receive
// the result. The fetch does not long-poll, because the records already exist.
func (s *Store) fetchAsync(ctx context.Context, from cluster.Position) <-chan fetchResult {
	c := make(chan fetchResult, 1)
	go func() { // exits with the response or with ctx
		fetched, err := s.instance.cluster.Fetch(ctx, []cluster.Position{from}, 0)
		c <- fetchResult{fetched, err}
	}()
	return c
}

// batches returns the committed data batches and the next fetch offset. After a retriable error,
// next equals at.
func (a fetchResult) batches(at moldau.Offset) (batches []record.Batch, next moldau.Offset, err error) {
	if a.err == nil && len(a.fetched) > 0 {
		f := &a.fetched[0]
		if a.err = cluster.ErrorFor(f.Code, "read %v", f.TopicPartition); a.err == nil {
			batches, next, err := committedBatches(cluster.At(f.TopicPartition, at), f)
			return batches, next.Offset, err
		}
	}
	if cluster.IsRetriable(a.err) {
		a.err = nil
	}
	return nil, at, a.err
}

// flush applies the store's pending batch to the engine.
func (s *Store) flush(ctx context.Context) error { return s.instance.applyBatch(ctx, s.batch) }

// readBatch calls f for each record of b at or after offset from.
func readBatch(cursor *record.Cursor, codecs *record.Codecs, b record.Batch, from moldau.Offset, f func(*record.Record) error) error {
	if err := cursor.Open(codecs, b); err != nil {
		return err
	}
	var r record.Record
	for {
		more, err := cursor.Next(&r)
		if err != nil || !more {
			return err
		}
		if r.Offset >= from {
			if err := f(&r); err != nil {
				return err
			}
		}
	}
}
