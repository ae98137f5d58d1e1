package run

import (
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Task is one partition of a sub-topology at work. The worker's goroutine alone uses it.
type Task struct {
	ID TaskID
	// In is the input of the record that is being processed; nil while something else goes on, such as a commit.
	In *Input
	// StreamTime is the highest time that was processed. (S-4)
	StreamTime moldau.Timestamp

	worker           *Worker
	sub              *Subtopology
	committed        []cluster.Offset // where the inputs begin
	inputs           []*Input
	stores           []*Store
	caches           []registeredCache
	singletons       map[any]any                  // by Once
	metadata         map[string]*moldau.Timestamp // that are committed with the offsets
	clocks           []*Clock                     // in the order of building
	watermark        moldau.Timestamp             // no clock goes beyond it; never where nothing holds them back
	snapshot         *progressSnapshot            // that raises it once what was there then is processed
	interleavedUntil moldau.Timestamp             // up to there others have written; never while they do
	timers           []*Timer
	nextTimer        moldau.Timestamp // when stream time wakes the next of them
	alarms           []*Alarm
	nextAlarm        moldau.Timestamp // when stream time sets off the next of these
	closers          []closer
	closed           bool
	emittingBuffered bool                // what was held back is being sent on
	commitNeeded     bool                // something was done since the last commit
	processed        *atomic.Int64       // how many records were processed in all, for the metrics
	uncommitted      int                 // how many records were processed since the last commit
	last             *Input              // the input of the record that was processed last
	wallClockFired   bool                // whether a timer that follows the clock was called since the last commit
	search           *poisonRecordSearch // nil for none
	poisonHandled    bool                // the record that it is about was put to the user
	processUntil     moldau.Timestamp    // records behind it wait for those of other tasks

	err        error // of the current record
	fatal      error // ends the application
	failedNode string
}

// Store is the one with a name, among those of the sub-topology.
func (t *Task) Store(name string) *Store {
	for _, s := range t.stores {
		if s.spec.Name == name {
			return s
		}
	}
	return nil
}

// registeredCache is a keeper with its store and its place in the order of commits.
type registeredCache struct {
	StoreCache
	store *Store
	task  *Task
	order int
}

// RegisterCache registers what keeps the values of a store, which is there once. What feeds another has the lower order.
func (t *Task) RegisterCache(order int, s *Store, k StoreCache) {
	t.caches = append(t.caches, registeredCache{k, s, t, order})
}

// closer is what a node has done when the task ends.
type closer struct {
	node string
	f    func() error
}

// OnClose has something done when the task ends. An error is told to a person, who can do no more about it.
func (t *Task) OnClose(node string, f func() error) { t.closers = append(t.closers, closer{node, f}) }

// AssertOpen panics once the task has ended. What it did from then on would be lost, or be committed with the work of others.
func (t *Task) AssertOpen() {
	if t.closed {
		panic("the task of this processor has ended: Close, and whoever still has its Context, can send on and store nothing")
	}
}

// Trace is that of the configuration, nil for none.
func (t *Task) Trace() func(node string, record any) { return t.worker.instance.config.Trace }

// Once makes something when it is first asked for in a task, and returns the same thing for the same key from then on.
func Once[T any](t *Task, key any, create func() T) T {
	if v, ok := t.singletons[key]; ok {
		return v.(T)
	}
	v := create()
	t.singletons[key] = v
	return v
}

// A task processes so many records before others have their turn, and a commit; or fewer, where functions take long.
const (
	maxRoundRecords = 4096
	maxRoundTime    = 10 * time.Millisecond
)

// runRound processes what is there, up to a bound, and tells how many records that were.
func (t *Task) runRound() (n int, err error) {
	if err := t.fireWallClock(); err != nil {
		return 0, err
	}
	began, limit := time.Now(), t.recordBudget()
	for chunk := 1; n < limit && time.Since(began) < maxRoundTime; chunk *= 2 { // so that the clock is asked seldom
		most := min(chunk, limit-n)
		in, done, err := t.process(most)
		n += done
		t.commitNeeded = t.commitNeeded || done > 0
		if err != nil || in == nil && done < most {
			return n, err
		}
		if in == nil {
			continue
		}
		if err := t.handleFailure(in); err != nil { // the chain was left in the middle
			return n, err
		}
		in.advance()
		n++
	}
	return n, nil
}

// process does up to most records. It stops early with the input of a record with which something went wrong, or with none where nothing
// is left.
func (t *Task) process(limit int) (failed *Input, n int, err error) {
	defer func() {
		if p := recover(); p != nil {
			t.failWithPanic("a function", p)
			if failed = t.In; failed == nil { // it was about the keys that come next
				err = t.handleFailure(nil)
			}
		}
		t.In = nil
	}()
	for ; n < limit; n++ {
		in, err := t.nextInput()
		if in == nil || err != nil || in.Time > t.processUntil {
			return nil, n, err
		}
		t.StreamTime = max(t.StreamTime, in.Time)
		if t.StreamTime >= t.nextAlarm {
			if err := t.fireAlarms(false, t.StreamTime); err != nil {
				return nil, n, err
			}
		}
		t.In, t.last = in, in
		in.time = max(in.time, in.Time)
		in.handler.Process()
		t.In = nil
		if t.err != nil {
			return in, n, nil
		}
		if t.fatal != nil {
			return nil, n, t.fatal
		}
		in.advance()
		if t.StreamTime >= t.nextAlarm {
			if err := t.fireAlarms(false, t.StreamTime); err != nil {
				return nil, n + 1, err
			}
		}
		if t.StreamTime >= t.nextTimer {
			if err := t.fireTimers(false, t.StreamTime); err != nil {
				return nil, n + 1, err
			}
		}
	}
	return nil, n, nil
}

// nextInput is the input whose record is the oldest. While one is empty that may have more, the others wait for it: its records could
// be older. (S-7)
func (t *Task) nextInput() (*Input, error) {
	if len(t.inputs) == 1 {
		in := t.inputs[0]
		if !in.ready {
			if err := t.loadNext(in); err != nil || !in.ready {
				return nil, err
			}
		}
		return in, nil
	}
	var oldest *Input
	for _, in := range t.inputs {
		if err := t.loadNext(in); err != nil {
			return nil, err
		}
		if !in.ready {
			if t.poisonHandled || in.queue.mayHaveMore() {
				return nil, nil
			}
			continue
		}
		if oldest == nil || in.Time < oldest.Time {
			oldest = in
		}
	}
	return oldest, nil
}

// EmittingBuffered reports whether the task sends on what it has held back for a commit, or until its watermark has risen. That is of all the time since the
// last commit: who looks something up for it has to find what was there then. Timers and Init have no record at hand either, and are of now.
func (t *Task) EmittingBuffered() bool { return t.emittingBuffered }

// emitBuffered sends on what keepers held back, those first that feed others.
func (t *Task) emitBuffered() error {
	t.emittingBuffered = true
	defer func() { t.emittingBuffered = false }()
	for _, k := range t.caches {
		if k.Emit(); t.fatal != nil {
			return t.fatal
		}
	}
	return nil
}

// RunIsolated is how a change is sent on that was held back: until the commit, or until its time was over. The record that is being processed, if there
// is one, has no part in it, so what goes wrong is judged by itself: after it the next one has its turn, or nothing has.
func (t *Task) RunIsolated(node string, send func()) {
	if t.fatal != nil {
		return
	}
	err, failedNode := t.err, t.failedNode // of the record
	t.err = nil
	if fatal := t.runCallback(node, func(moldau.Timestamp) error { send(); return nil }, 0); t.fatal == nil {
		t.fatal = fatal
	}
	t.err, t.failedNode = err, failedNode
}
