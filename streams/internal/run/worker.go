package run

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// Worker is a loop that processes the records of some tasks and commits them together.
type Worker struct {
	instance         *Instance
	ctx              context.Context
	producer         *Producer
	batch            state.Batch // what the engine gets once the transaction is committed
	tasks            []*Task
	restoring        *restoreJob       // nil where all tasks are open
	caches           []registeredCache // of all tasks, in the order of the engine's keys; nil when that has to be found out
	topics           map[string]*Topic
	deadLetterTopics map[string]bool                // the topics that dead letters were put into
	searches         map[TaskID]*poisonRecordSearch // of records that spoil commits
	member           string                         // under which the tasks are owned
	producerReady    bool                           // the producer has an id
	now              moldau.Timestamp
	purgeAt          moldau.Timestamp
	commitAt         time.Time
	writeOnceBytes   int           // bytes of rows that are written once, since the last commit
	wake             chan struct{} // there is something to do

	mu struct {
		sync.Mutex
		assigned       []TaskID // that the group has given us; the last word counts
		version        int      // of wanted
		appliedVersion int      // the version whose tasks are the worker's
	}
}

func newWorker(ctx context.Context, i *Instance, transactionalID string) *Worker {
	w := &Worker{instance: i, ctx: ctx, wake: make(chan struct{}, 1), topics: make(map[string]*Topic)}
	w.producer = newProducer(ctx, i, transactionalID)
	return w
}

// assign says which tasks are the worker's from now on. They are, and no others, once it has settled.
func (w *Worker) assign(tasks []TaskID) {
	w.mu.Lock()
	w.mu.assigned = tasks
	w.mu.version++
	w.mu.Unlock()
	w.wakeUp()
}

func (w *Worker) assignmentApplied() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.appliedVersion == w.mu.version
}

func (w *Worker) wakeUp() { signal(w.wake) }

// signal wakes whoever waits at c, or will.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run works until the context ends, and then commits a last time.
func (w *Worker) run(stop <-chan struct{}) error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		busy, err := w.runOnce(time.Now())
		if err != nil {
			if err = w.recoverFrom(err); err != nil {
				return err
			}
			continue
		}
		select {
		case <-stop:
			return w.drain()
		default:
		}
		if busy {
			continue
		}
		timer.Reset(w.instance.config.CommitInterval)
		select {
		case <-w.wake:
		case <-timer.C:
		case <-stop:
		}
	}
}

// drain commits a last time. What the group or a broker does not let it commit is done again by whoever comes next.
func (w *Worker) drain() error {
	err := w.commit()
	if err != nil && w.ctx.Err() == nil && isAbortable(err) {
		w.instance.log("the last commit was refused", err)
		err = nil
	}
	return errors.Join(err, w.discardTasks())
}

// runOnce does what there is to do now, and tells whether there may be more.
func (w *Worker) runOnce(now time.Time) (busy bool, err error) {
	w.now = moldau.Timestamp(now.UnixMilli())
	if err := w.applyAssignment(); err != nil {
		return false, err
	}
	if err := w.alignTasks(); err != nil {
		return false, err
	}
	for _, t := range w.tasks {
		t.maybeEnableWatermark()
	}
	for _, t := range w.tasks {
		if w.instance.paused() {
			break
		}
		n, err := t.runRound()
		t.processed.Add(int64(n))
		t.uncommitted += n
		if t.recordBudget() <= 0 {
			w.commitAt = time.Time{}
		}
		if err != nil {
			return false, err
		}
		busy = busy || n > 0
	}
	if now.Before(w.commitAt) && !w.producer.hasRejected() { // those are kept until the commit
		return busy, nil
	}
	w.commitAt = now.Add(w.instance.config.CommitInterval)
	begun := time.Now()
	if err = w.commit(); err == nil {
		_, err = w.advanceWatermarks()
	}
	if !w.commitAt.IsZero() { // as Hurry leaves it
		w.commitAt = w.commitAt.Add(time.Since(begun)) // there is as much time for records however long commits take
	}
	return busy, err
}

// advanceWatermarks moves the watermarks of the tasks on, and tells whether one did.
func (w *Worker) advanceWatermarks() (advanced bool, err error) {
	for _, t := range w.tasks {
		moved, err := t.maybeAdvanceWatermark()
		if err != nil {
			return false, err
		}
		advanced = advanced || moved
	}
	return advanced, nil
}

// applyAssignment closes tasks that the group does not want here any more, has those restored that are new, and opens them once they are.
func (w *Worker) applyAssignment() error {
	w.mu.Lock()
	assigned, version := w.mu.assigned, w.mu.version
	changed := w.mu.appliedVersion != version
	w.mu.Unlock()
	if changed {
		if err := w.revokeTasks(assigned); err != nil {
			return err
		}
		w.mu.Lock()
		w.mu.appliedVersion = version
		w.mu.Unlock()
		signal(w.instance.group.applied)
	}
	if w.restoring == nil && len(w.tasks) < len(assigned) {
		if !w.producerReady {
			if err := w.instance.retry(w.ctx, func() error {
				return w.producer.initProducerID(saturate.Add(w.instance.config.CommitInterval, commitTimeout))
			}); err != nil {
				return err
			}
			w.producerReady = true
		}
		w.restoring = w.startRestore(slices.DeleteFunc(slices.Clone(assigned), w.isOpen))
	}
	return w.openRestored()
}

// commitTimeout is how long a transaction may take beyond the time that is between commits. Brokers abort it then.
const commitTimeout = 10 * time.Second

// isOpen reports whether a task is open.
func (w *Worker) isOpen(id TaskID) bool {
	return slices.ContainsFunc(w.tasks, func(t *Task) bool { return t.ID == id })
}

// revokeTasks gives up the tasks that are not wanted, and those that have other inputs by now, which are opened anew.
func (w *Worker) revokeTasks(assigned []TaskID) error {
	w.restoring.stop()
	w.restoring = nil
	if m := w.instance.group.member().ID; m != w.member {
		if len(w.tasks) > 0 { // others may have had them since
			return w.memberLostError(m)
		}
		w.member = m
	}
	mustClose := func(t *Task) bool {
		return !slices.Contains(assigned, t.ID) || len(t.inputs) != len(w.instance.inputs([]TaskID{t.ID}))
	}
	if !slices.ContainsFunc(w.tasks, mustClose) {
		return nil
	}
	if err := w.commit(); err != nil {
		return err
	}
	w.caches = nil
	var failed error
	w.tasks = slices.DeleteFunc(w.tasks, func(t *Task) bool {
		if !mustClose(t) {
			return false
		}
		failed = errors.Join(failed, t.close())
		return true
	})
	return failed
}

// discardTasks forgets all tasks with what they have not committed, in the cluster too.
func (w *Worker) discardTasks() (failed error) {
	w.restoring.stop()
	for _, t := range w.tasks {
		failed = errors.Join(failed, t.close())
	}
	w.producer.abort()
	w.restoring, w.tasks, w.caches, w.topics, w.producerReady = nil, nil, nil, make(map[string]*Topic), false
	w.batch.Reset()
	w.mu.Lock()
	w.mu.appliedVersion = -1 // whose they are is to be looked at again
	w.mu.Unlock()
	return failed
}

// recoverFrom goes back to the last commit where an error allows to go on from there, and returns it where not.
func (w *Worker) recoverFrom(err error) error {
	if failed := w.discardTasks(); failed != nil {
		return errors.Join(err, failed)
	}
	if w.ctx.Err() != nil {
		return w.ctx.Err()
	}
	if storeErr := (*storeCommitError)(nil); errors.As(err, &storeErr) {
		w.instance.stats.rollbacks.Add(1)
		return w.narrowSearch(storeErr)
	}
	if !isAbortable(err) {
		return err
	}
	w.instance.log("going back to the last commit", err)
	w.instance.stats.rollbacks.Add(1)
	return backoff(w.ctx)
}

// memberLostError is what the group itself says to a member that it has gone on without: its tasks may belong to another by now.
func (w *Worker) memberLostError(currentID string) error {
	return cluster.ErrorFor(moldau.UnknownMemberID, "the group has gone on without this member, whose id was %s and is %q", w.member, currentID)
}

// isAbortable reports whether err says that the transaction cannot be committed, and nothing worse.
func isAbortable(err error) bool {
	switch cluster.CodeOf(err) {
	case moldau.InvalidProducerEpoch, moldau.ProducerFenced, moldau.InvalidProducerIDMapping, moldau.UnknownProducerID, moldau.InvalidTxnState,
		moldau.OutOfOrderSequenceNumber, moldau.TransactionAbortable, moldau.UnknownMemberID, moldau.FencedInstanceID, moldau.IllegalGeneration,
		moldau.RebalanceInProgress:
		return true
	}
	return false
}

// isAssigned reports whether a task was given to the worker last time.
func (w *Worker) isAssigned(t TaskID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.mu.assigned, t)
}
