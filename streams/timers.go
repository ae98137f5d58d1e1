package streams

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Timers declares per-key timers for processors. Each key has at most one timer. Timers are kept in
// a state store, so they survive restarts and move with their task. Declare them once, connect them
// to one processor with WithStores, and call Open in its Init:
//
//	var unanswered = streams.NewTimers("unanswered", serde.String)
//
// By default a timer fires when the watermark (the event time that all input has reached) reaches
// its time, so it does not fire while the input is idle, unless Config.AdvanceWhenIdle is set. It
// fires earlier if the processor is about to receive a record with the timer's key, of the same Go
// type, and a timestamp at or after its time. A record that is older than a deadline that the
// watermark has passed might have cancelled that timer, so it is counted as late, and still
// processed. See also Timers.WallClock.
type Timers[K any] struct {
	store     *storeSpec
	keys      serde.Serde[K]
	wallClock bool
}

// NewTimers declares stream-time timers that are kept in a store with the given name.
func NewTimers[K any](name string, keys serde.Serde[K]) Timers[K] {
	spec := &storeSpec{name: name, changelog: true, holdsTimers: true, appendExpiryKey: appendTimerExpiryKey}
	return Timers[K]{store: setStoreFormat(spec, timersLayoutName, keys, serde.Int64), keys: keys}
}

// WallClock returns the same timers, driven by the wall clock instead of stream time.
func (t Timers[K]) WallClock() Timers[K] {
	t.wallClock = true
	return t
}

// connectTo rejects a second processor, because a stored timer does not say whose function it calls.
func (t Timers[K]) connectTo(b *Builder, n *node) {
	isOtherUser := func(other *node) bool { return other != n && slices.Contains(other.stores, t.store) }
	if at := slices.IndexFunc(b.nodes, isOtherUser); at >= 0 {
		b.addError("%s and %s share the timers %s, so it would depend on timing in which of them a timer fires: "+
			"merge their streams into one processor, or declare timers for each",
			b.nodes[at].name, n.name, t.store.name)
	}
	n.hasStreamTimeTimers = n.hasStreamTimeTimers || !t.wallClock
	b.addStore(n, t.store)
}

// Open returns the handle for the processor's task. f is called with the key and the time of each
// timer that fires. The timer has been removed by then, and f may set it again.
//
// Call Open once, in Init. Otherwise, or if the timers were not connected with WithStores, it fails the
// task and returns nil.
func (t Timers[K]) Open(c AnyContext, f func(key K, at time.Time) error) *TimersHandle[K] {
	task, n, ok := t.store.resolve(c)
	if !ok {
		return nil
	}
	isOpen := taskrunner.Once(task, timersOpenKey{t.store}, func() *bool { return new(bool) })
	if *isOpen || c.isInitialized() {
		task.Fail(n.name, fmt.Errorf("timers %s must be opened once, in the processor's Init, so that they "+
			"fire without a record and have one function", t.store.name))
		return nil
	}
	*isOpen = true
	handle := &TimersHandle[K]{
		deadlines: KeyValueHandle[K, int64]{
			task:  task,
			cache: openEntryCache(task, t.store, t.keys, serde.Int64, n /* owner */),
		},
	}
	handle.f = func(key K, at time.Time) error {
		// Records that f forwards get the timer's time.
		c.setTimestamp(timestamp(at))
		return f(key, at)
	}
	handle.expiry = openExpiryIndex(handle.deadlines.cache.store, "" /* from */)
	task.RegisterCache(n.index, handle.expiry.store, timerIndexCommitter{&handle.expiry})
	handle.alarm = task.NewAlarm(n.name, t.wallClock, handle.fireExpired)
	handle.alarm.Last = handle.lastDeadline // App.RunToEnd fires the alarm up to that time
	if !t.wallClock {
		handle.passedDeadline = task.CommittedTime(t.store.name)
		handle.late = taskLateReads(task)
		handle.operator = n.name
		c.addTimers(handle) // for prepareTimers
	}
	if err := handle.resetAlarm(); err != nil {
		task.Fail(n.name, err)
	}
	return handle
}

// timersOpenKey is the key under which a task notes that a timer store has been opened.
type timersOpenKey struct{ *storeSpec }

// TimersHandle sets and cancels the timers of one task.
type TimersHandle[K any] struct {
	deadlines KeyValueHandle[K, int64] // by key, in Unix milliseconds
	expiry    expiryIndex              // the same timers, ordered by deadline
	alarm     *taskrunner.Alarm        // the task's one-shot timer, set to the earliest deadline
	f         func(K, time.Time) error

	// These are set only for timers on stream time.
	passedDeadline *moldau.Timestamp // the latest deadline that the watermark has passed; it is committed
	late           *lateReads        // counts late records, as it does late reads of a store
	operator       string
}

// streamTimers is a TimersHandle on stream time, with any type of key.
type streamTimers interface {
	countIfLate(recordTime moldau.Timestamp)
}

func (t *TimersHandle[K]) countIfLate(recordTime moldau.Timestamp) {
	if recordTime < *t.passedDeadline {
		t.late.count(t.operator, recordTime)
	}
}

// appendTimerExpiryKey appends the expiry key of a timer: its deadline, then its key.
func appendTimerExpiryKey(dst, key, value []byte) []byte {
	return append(append(dst, value...), key...)
}

// Set schedules the timer of key for the given time, replacing any previous timer of that key.
func (t *TimersHandle[K]) Set(key K, at time.Time) error {
	if err := t.deadlines.Put(key, at.UnixMilli()); err != nil {
		return err
	}
	row, err := t.deadlines.cache.find(key)
	if err != nil {
		return err
	}
	// expiryPrefix encodes the time so that byte order is time order. The key of an earlier
	// deadline stays in the index, and fireExpired skips it.
	t.expiry.add(expiryPrefix(moldau.Timestamp(row.value)) + row.rawKey)
	return t.resetAlarm()
}

// Cancel removes the timer of key, if there is one.
func (t *TimersHandle[K]) Cancel(key K) error { return t.deadlines.Delete(key) }

// resetAlarm sets the alarm to the earliest deadline.
func (t *TimersHandle[K]) resetAlarm() error {
	expiryKey, ok, err := t.expiry.peek()
	if ok {
		t.alarm.Set(expiryTime(expiryKey))
	}
	return err
}

// lastDeadline returns the latest deadline of any timer, or NoTimestamp.
func (t *TimersHandle[K]) lastDeadline() (moldau.Timestamp, error) {
	last := moldau.NoTimestamp
	for timer, err := range t.deadlines.cache.all {
		if err != nil {
			return last, err
		}
		last = max(last, moldau.Timestamp(timer.Value))
	}
	return last, nil
}

func (t *TimersHandle[K]) fireExpired(now moldau.Timestamp) (err error) {
	defer func() { // a failing callback must not disable the remaining timers
		resetErr := t.resetAlarm()
		if err == nil {
			err = resetErr
		}
	}()
	for limit := expiryPrefix(now + 1); ; {
		expiryKey, ok, err := t.expiry.popBefore(limit)
		if err != nil {
			return err
		}
		if !ok {
			return nil
		}
		// This includes the deadlines of timers that no longer exist. The index cannot tell a
		// cancelled timer from one that a record of its key has fired early, so a record may count
		// as late needlessly.
		if t.passedDeadline != nil {
			*t.passedDeadline = max(*t.passedDeadline, expiryTime(expiryKey))
		}
		row, err := t.deadlines.cache.lookupBytes([]byte(expiryKey[expiryTimeBytes:]))
		if err != nil {
			return err
		}
		isRescheduled := expiryPrefix(moldau.Timestamp(row.value)) != expiryKey[:expiryTimeBytes]
		if !row.present || isRescheduled {
			continue
		}
		key := t.deadlines.cache.copyKey(row.key)
		at := row.value
		if err := t.Cancel(key); err != nil {
			return err
		}
		if err := t.f(key, time.UnixMilli(at)); err != nil {
			return err
		}
	}
}

// prepareTimers must be called before a processor receives r. It counts r if it is late for a timer. It
// also fires the timers of r's key whose time r has reached, although the watermark has not. Otherwise
// the order of a key's records and timers would depend on the other partitions.
func prepareTimers[K, V any](handles []streamTimers, r *Record[K, V]) error {
	for _, handle := range handles {
		handle.countIfLate(r.Timestamp)
		timers, ok := handle.(*TimersHandle[K])
		if !ok || r.NullKey {
			continue
		}
		for timers.alarm.IsDue(r.Timestamp) {
			row, err := timers.deadlines.cache.find(r.Key)
			if err != nil {
				return err
			}
			if !row.present || moldau.Timestamp(row.value) > r.Timestamp {
				break
			}
			key := timers.deadlines.cache.copyKey(row.key)
			at := time.UnixMilli(row.value)
			if err := timers.Cancel(key); err != nil {
				return err
			}
			// The callback runs without a current record. RunEarly returns false if the task has
			// failed.
			if !timers.alarm.RunEarly(func() error { return timers.f(key, at) }) {
				return nil
			}
		}
	}
	return nil
}

// timerIndexCommitter enrolls the timers' expiry index in the task's commits.
type timerIndexCommitter struct{ *expiryIndex }

// Emit does nothing, because the index has no updates to forward at a commit.
func (timerIndexCommitter) Emit() {}

func (c timerIndexCommitter) Save() error {
	c.expiryIndex.Save()
	return nil
}
