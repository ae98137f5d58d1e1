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
	instance   *Instance
	ctx        context.Context
	producer   *Producer
	batch      state.Batch // what the engine gets once the transaction is committed
	tasks      []*Task
	restoring  *restoring // nil where all tasks are open
	keepers    []kept     // of all tasks, in the order of the engine's keys; nil when that has to be found out
	topics     map[string]*Topic
	letters    map[string]bool       // the topics that dead letters were put into
	suspicions map[TaskID]*suspicion // of records that spoil commits
	member     string                // under which the tasks are owned
	started    bool                  // the producer has an id
	now        moldau.Timestamp
	purgeAt    moldau.Timestamp
	commitAt   time.Time
	once       int           // bytes of rows that are written once, since the last commit
	wake       chan struct{} // there is something to do

	mu struct {
		sync.Mutex
		wanted  []TaskID // that the group has given us; the last word counts
		version int      // of wanted
		settled int      // the version whose tasks are the worker's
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
	w.mu.wanted = tasks
	w.mu.version++
	w.mu.Unlock()
	w.rouse()
}

func (w *Worker) settled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.settled == w.mu.version
}

func (w *Worker) rouse() { signal(w.wake) }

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
		busy, err := w.turn(time.Now())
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
		timer.Reset(w.instance.config.CommitEvery)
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
	if err != nil && w.ctx.Err() == nil && abortable(err) {
		w.instance.note("the last commit was refused", err)
		err = nil
	}
	return errors.Join(err, w.drop())
}

// turn does what there is to do now, and tells whether there may be more.
func (w *Worker) turn(now time.Time) (busy bool, err error) {
	w.now = moldau.Timestamp(now.UnixMilli())
	if err := w.applyAssignment(); err != nil {
		return false, err
	}
	if err := w.keepStep(); err != nil {
		return false, err
	}
	for _, t := range w.tasks {
		t.follow()
	}
	for _, t := range w.tasks {
		if w.instance.paused() {
			break
		}
		n, err := t.round()
		t.taken.Add(int64(n))
		t.since += n
		if t.share() <= 0 {
			w.commitAt = time.Time{}
		}
		if err != nil {
			return false, err
		}
		busy = busy || n > 0
	}
	if now.Before(w.commitAt) && !w.producer.refuses() { // those are kept until the commit
		return busy, nil
	}
	w.commitAt = now.Add(w.instance.config.CommitEvery)
	begun := time.Now()
	if err = w.commit(); err == nil {
		_, err = w.rise()
	}
	if !w.commitAt.IsZero() { // as Hurry leaves it
		w.commitAt = w.commitAt.Add(time.Since(begun)) // there is as much time for records however long commits take
	}
	return busy, err
}

// rise moves the watermarks of the tasks on, and tells whether one did.
func (w *Worker) rise() (rose bool, err error) {
	for _, t := range w.tasks {
		one, err := t.rise()
		if err != nil {
			return false, err
		}
		rose = rose || one
	}
	return rose, nil
}

// applyAssignment closes tasks that the group does not want here any more, has those restored that are new, and opens them once they are.
func (w *Worker) applyAssignment() error {
	w.mu.Lock()
	wanted, version := w.mu.wanted, w.mu.version
	news := w.mu.settled != version
	w.mu.Unlock()
	if news {
		if err := w.settleFor(wanted); err != nil {
			return err
		}
		w.mu.Lock()
		w.mu.settled = version
		w.mu.Unlock()
		signal(w.instance.group.settled)
	}
	if w.restoring == nil && len(w.tasks) < len(wanted) {
		if !w.started {
			if err := w.instance.persist(w.ctx, func() error { return w.producer.begin(saturate.Add(w.instance.config.CommitEvery, commitTimeout)) }); err != nil {
				return err
			}
			w.started = true
		}
		w.restoring = w.restore(slices.DeleteFunc(slices.Clone(wanted), w.runs))
	}
	return w.admit()
}

// commitTimeout is how long a transaction may take beyond the time that is between commits. Brokers abort it then.
const commitTimeout = 10 * time.Second

// runs reports whether a task is open.
func (w *Worker) runs(id TaskID) bool {
	return slices.ContainsFunc(w.tasks, func(t *Task) bool { return t.ID == id })
}

// settleFor gives up the tasks that are not wanted, and those that have other inputs by now, which are opened anew.
func (w *Worker) settleFor(wanted []TaskID) error {
	w.restoring.halt()
	w.restoring = nil
	if m := w.instance.group.member().ID; m != w.member {
		if len(w.tasks) > 0 { // others may have had them since
			return w.lost(m)
		}
		w.member = m
	}
	gone := func(t *Task) bool {
		return !slices.Contains(wanted, t.ID) || len(t.inputs) != len(w.instance.inputs([]TaskID{t.ID}))
	}
	if !slices.ContainsFunc(w.tasks, gone) {
		return nil
	}
	if err := w.commit(); err != nil {
		return err
	}
	w.keepers = nil
	var failed error
	w.tasks = slices.DeleteFunc(w.tasks, func(t *Task) bool {
		if !gone(t) {
			return false
		}
		failed = errors.Join(failed, t.close())
		return true
	})
	return failed
}

// drop forgets all tasks with what they have not committed, in the cluster too.
func (w *Worker) drop() (failed error) {
	w.restoring.halt()
	for _, t := range w.tasks {
		failed = errors.Join(failed, t.close())
	}
	w.producer.abort()
	w.restoring, w.tasks, w.keepers, w.topics, w.started = nil, nil, nil, make(map[string]*Topic), false
	w.batch.Reset()
	w.mu.Lock()
	w.mu.settled = -1 // whose they are is to be looked at again
	w.mu.Unlock()
	return failed
}

// recoverFrom goes back to the last commit where an error allows to go on from there, and returns it where not.
func (w *Worker) recoverFrom(err error) error {
	if failed := w.drop(); failed != nil {
		return errors.Join(err, failed)
	}
	if w.ctx.Err() != nil {
		return w.ctx.Err()
	}
	if by := (*spoiled)(nil); errors.As(err, &by) {
		w.instance.meter.reverts.Add(1)
		return w.suspect(by)
	}
	if !abortable(err) {
		return err
	}
	w.instance.note("going back to the last commit", err)
	w.instance.meter.reverts.Add(1)
	return pause(w.ctx)
}

// lost is what the group itself says to a member that it has gone on without: its tasks may belong to another by now.
func (w *Worker) lost(now string) error {
	return cluster.Refused(moldau.UnknownMemberID, "the group has gone on without this member, whose id was %s and is %q", w.member, now)
}

// abortable reports whether err says that the transaction cannot be committed, and nothing worse.
func abortable(err error) bool {
	switch cluster.CodeOf(err) {
	case moldau.InvalidProducerEpoch, moldau.ProducerFenced, moldau.InvalidProducerIDMapping, moldau.UnknownProducerID, moldau.InvalidTxnState,
		moldau.OutOfOrderSequenceNumber, moldau.TransactionAbortable, moldau.UnknownMemberID, moldau.FencedInstanceID, moldau.IllegalGeneration,
		moldau.RebalanceInProgress:
		return true
	}
	return false
}

// has reports whether a task was given to the worker last time.
func (w *Worker) has(t TaskID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.mu.wanted, t)
}
