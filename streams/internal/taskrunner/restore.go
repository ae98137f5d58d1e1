package taskrunner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// restoreJob restores the stores of some tasks to the last commit. It runs in the background, so
// that the worker's open tasks keep processing.
//
// Tasks that read from the same set of leaders are restored one at a time and share their requests.
// Different sets proceed independently, so a hung broker blocks only the tasks that read from it.
type restoreJob struct {
	ids    []TaskID
	cancel context.CancelFunc
	tasks  chan *Task    // restored tasks; closed when the job ends
	err    error         // valid once tasks is closed
	slots  chan struct{} // has an element for each task that is replaying changelogs
}

// maxConcurrentRestores limits the memory of a restoreJob, which is about 8 MiB a task.
const maxConcurrentRestores = 4

// startRestore starts a restoreJob for the tasks.
func (w *Worker) startRestore(ids []TaskID) *restoreJob {
	ctx, cancel := context.WithCancel(w.ctx)
	now := w.now
	r := &restoreJob{
		ids:    ids,
		cancel: cancel,
		tasks:  make(chan *Task, len(ids)),
		slots:  make(chan struct{}, maxConcurrentRestores),
	}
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
		var leaders []ident.BrokerID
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
	var boundsExpiry time.Time
	var prefetchedEnd int // an index of ids
	var lostState error
	for n, id := range ids {
		if n == prefetchedEnd {
			prefetchedEnd += i.prefetchChangelogs(ctx, ids[n:], &prior)
		}
		select {
		case r.slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		t, err := w.restoreTask(ctx, id, prior, now)
		<-r.slots
		// If a changelog has lost records, go on with the other tasks and report that at the end.
		if i.noteLostState(id, err) {
			lostState = cmp.Or(lostState, err)
			continue
		}
		if err != nil {
			return err
		}
		if began := i.now(); began.After(boundsExpiry) {
			if bounds, err = i.fetchBounds(ctx, i.inputs(ids[n:])); err != nil {
				return err
			}
			listed := i.now()
			boundsExpiry = listed.Add(boundsLifetime(listed.Sub(began)))
		}
		t.bounds = bounds
		r.tasks <- t
		w.wakeUp()
	}
	if lostState != nil {
		// The error stops the instance. Other tasks may be able to rewrite their lost changelogs
		// from local rows, so wait for them first.
		i.awaitRefills(ctx)
	}
	return lostState
}

// boundsLifetime returns how long the bounds of inputs are reused, given the time that it took to
// list them. Inputs change during a long restore, but distant brokers must not be asked for each task.
func boundsLifetime(listing time.Duration) time.Duration {
	return min(max(10*listing, 100*time.Millisecond), 5*time.Second)
}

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
		if err := w.addTask(t); err != nil {
			return err
		}
	}
	return nil
}

// addTask opens a restored task. If its changelog has lost records, the task refills it: it writes
// its local rows to the changelog again, in transactions of their own.
func (w *Worker) addTask(t *Task) error {
	refills := t.needsRefill()
	// The refill commits several times, which must not include the pending work of other tasks.
	if refills {
		if err := w.commit(); err != nil {
			return err
		}
	}
	w.tasks = append(w.tasks, t) // added first, so that it is closed even if openTask fails
	w.caches = nil               // the next commit collects them again
	if err := w.openTask(t); err != nil {
		return err
	}
	if slices.ContainsFunc(t.stores, (*Store).IsTrimmed) {
		w.commitAt = time.Time{} // the refill starts after a commit
	}
	if !refills {
		return nil
	}
	return w.commit()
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
			err = w.restoring.err
			w.restoring = nil
		default:
			return tasks, nil
		}
	}
	return tasks, err
}

// restoreTask creates a task and restores its stores.
func (w *Worker) restoreTask(
	ctx context.Context, id TaskID, prior committedState, now moldau.Timestamp,
) (*Task, error) {
	t := &Task{
		ID:                id,
		worker:            w,
		sub:               &w.instance.plan.Subs[id.Sub],
		StreamTime:        moldau.NoTimestamp,
		initialPartitions: prior.initialPartitions,
		singletons:        make(map[any]any),                  // what operators create once per task
		metadata:          make(map[string]*moldau.Timestamp), // the named values (entries) in the offset metadata
		unusedEntries:     make(map[string]bool),              // those for which no operator has asked yet
	}
	for _, p := range w.instance.inputs([]TaskID{id}) {
		if o, ok := prior.offsets[p]; ok {
			t.committed = append(t.committed, o)
			decodeMetadata(o.Metadata, t.restoreEntry)
		}
	}
	t.assumeIncompleteIfErased()
	for _, spec := range t.sub.Stores {
		s := w.instance.stores.Store(spec, id.Partition)
		s.UsePrefetched(prior.prefetched)
		if err := t.restoreStore(ctx, s, prior.changelogs[s.Changelog()], now); err != nil {
			// The state may only seem not to match the offsets, because another instance has taken
			// over the task meanwhile. The error then becomes one that causes a rollback.
			return nil, t.ruleOutTakeover(ctx, fmt.Errorf("restore store %s of task %v: %w", spec.Name, id, err))
		}
		if s.MayLackRows() {
			t.markIncomplete(s)
		}
		if !spec.Changelog {
			if err := t.clearIfStale(ctx, s); err != nil {
				return nil, err
			}
		}
		t.stores = append(t.stores, s)
	}
	// A task has a read position for each upstream task (a lane) of a repartition partition, to
	// merge their records by timestamp. Load those that did not fit into the offset metadata.
	if err := t.loadLanePositions(ctx); err != nil {
		return nil, err
	}
	if err := t.describeTableTopics(ctx); err != nil {
		return nil, err
	}
	return t, t.ruleOutTakeover(ctx, t.checkStateHasOffsets())
}

// progressLogInterval is how often a long restore logs its progress.
const progressLogInterval = 5 * time.Second

// restoreStore restores s to the task's last commit.
//
// A task commits a checkpoint of each store in its offset metadata. If that is missing, the task
// has run without the store, which has missed updates. An auxiliary store, which is one that is
// valid when empty, is then emptied. Any other store gets a warning. Both are marked as incomplete.
func (t *Task) restoreStore(ctx context.Context, s *Store, changelog cluster.Bounds, now moldau.Timestamp) error {
	entries := committedEntries(committedByTasks(t.committed))
	spec := s.Spec()
	if t.sub.isSortStore(spec.Name) { // it needs no input that was processed without it
		return s.Restore(ctx, entries, changelog, now)
	}
	hasRecords := spec.Changelog && changelog.HighWatermark > 0
	// Only the inputs that update the store count. Another input may be new to the task and never
	// have had the checkpoint. An input that was removed and added again together with the store
	// still has it, so the store is rightly kept: no update was processed meanwhile.
	ownInputs := committedByTasks(t.offsetsOf(t.sub.AuxiliaryInputs[spec.Name]))
	if hasRecords && spec.Auxiliary && s.LacksCheckpoint(committedEntries(ownInputs)) {
		t.markIncomplete(s)
		return s.Discard(ctx, entries, changelog, now)
	}
	hasCheckpoint := slices.ContainsFunc(entries, func(input []store.CommittedEntry) bool { return len(input) > 0 })
	ranWithoutStore := spec.Changelog && hasCheckpoint && s.LacksCheckpoint(entries)
	// Kafka Streams commits no checkpoints, so only an empty changelog shows that it had no store.
	startsEmpty := spec.Changelog && !hasRecords && s.LacksCheckpoint(entries)
	if (ranWithoutStore || startsEmpty) && t.consumedInput().Sum > 0 {
		t.markIncomplete(s)
	}
	if ranWithoutStore && !hasRecords && !spec.Auxiliary {
		t.worker.instance.log("new store lacks the input that was processed before",
			missedInputHint(spec.NeedsTableRows), "task", t.ID, "store", spec.Name)
	}
	if ranWithoutStore && hasRecords {
		t.worker.instance.log("store may have missed updates",
			missedInputHint(spec.NeedsTableRows), "task", t.ID, "store", spec.Name)
	}
	return s.Restore(ctx, entries, changelog, now)
}

// missedInputHint explains what follows if the application has run without an operator or its store.
func missedInputHint(needsTableRows bool) error {
	if needsTableRows {
		return errors.New("its results omit the rows that its table got while the application ran without it; " +
			"unless the table is new too, " + store.ReloadTableRemedy)
	}
	return errors.New("its results omit the records that were processed without it, " +
		"as expected after adding or replacing a store, or after a rollback")
}

// committedByTasks returns the offsets whose metadata a task has written. It omits those whose
// metadata a tool has erased, even if they were accepted since.
func committedByTasks(offsets []cluster.Offset) []cluster.Offset {
	return slices.DeleteFunc(slices.Clone(offsets), func(o cluster.Offset) bool {
		return !offsetmeta.IsValid(o.Metadata) || offsetmeta.IsPlaceholder(o.Metadata)
	})
}

// offsetsOf returns the committed offsets of the task's inputs that belong to the sources that
// flows describes.
func (t *Task) offsetsOf(flows []*Flow) []cluster.Offset {
	var topics []string
	for _, source := range t.sub.Sources {
		if slices.Contains(flows, source.Flow) {
			topics = append(topics, t.worker.instance.topicsOf(source)...)
		}
	}
	isOfOtherTopic := func(o cluster.Offset) bool { return !slices.Contains(topics, o.Topic) }
	return slices.DeleteFunc(slices.Clone(t.committed), isOfOtherTopic)
}
