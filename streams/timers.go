package streams

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// Timers call a processor back for single keys, each of which has at most one timer. They are a store: whoever has the task next has them too.
// They are declared once, given to processors by Uses, and found by In when these begin:
//
//	var unanswered = streams.NewTimers("unanswered", serde.String)
//
// They follow the time of the records. A timer is called before a record of its time or a later one is processed, and so waits for one to
// come; those that follow the clock do not.
type Timers[K any] struct {
	store     *storeSpec
	keys      serde.Serde[K]
	wallClock bool
}

// NewTimers declares timers.
func NewTimers[K any](name string, keys serde.Serde[K]) Timers[K] {
	return Timers[K]{store: &storeSpec{name: name, changelog: true, timers: true, appendExpiryKey: appendTimerExpiryKey}, keys: keys}
}

// WallClock are the same timers, which follow the clock.
func (t Timers[K]) WallClock() Timers[K] {
	t.wallClock = true
	return t
}

func (t Timers[K]) connectTo(b *Builder, n *node) { b.addStore(n, t.store) }

// Open are the timers as a processor's task has them. f is called with the key and the time of each that is due, which is over by then and may
// be set again.
func (t Timers[K]) Open(c AnyContext, f func(key K, at time.Time) error) *TimersHandle[K] {
	task, n, ok := t.store.resolve(c)
	if !ok {
		return nil
	}
	k := &TimersHandle[K]{deadlines: KeyValueHandle[K, int64]{task: task, cache: openEntryCache(task, t.store, t.keys, serde.Int64, n.index)}, f: f}
	k.expiry = run.Once(task, timerIndexKey{t.store}, func() *expiryIndex {
		a := openExpiryIndex(k.deadlines.cache.store, "")
		task.RegisterCache(n.index, a.store, timerIndexCommitter{&a})
		return &a
	})
	k.alarm = task.NewAlarm(n.name, t.wallClock, k.fireExpired)
	if err := k.resetAlarm(); err != nil {
		task.Fail(n.name, err)
	}
	return k
}

// timerIndexKey names the agenda of a store in a task.
type timerIndexKey struct{ *storeSpec }

// TimersHandle are the timers of a task.
type TimersHandle[K any] struct {
	deadlines KeyValueHandle[K, int64] // when each key is due, in milliseconds
	expiry    *expiryIndex             // the same times, and the keys
	alarm     *run.Alarm               // at the first of them
	f         func(K, time.Time) error
}

// appendTimerExpiryKey is when a row is due, and its key.
func appendTimerExpiryKey(dst, key, value []byte) []byte {
	return append(append(dst, value...), key...)
}

// Set has the key's timer call at a time, instead of the one that was set before.
func (t *TimersHandle[K]) Set(key K, at time.Time) error {
	if err := t.deadlines.Put(key, at.UnixMilli()); err != nil {
		return err
	}
	row, err := t.deadlines.cache.find(key)
	if err != nil {
		return err
	}
	t.expiry.add(expiryPrefix(moldau.Timestamp(row.value)) + row.rawKey)
	return t.resetAlarm()
}

// Cancel ends the key's timer, if it has one.
func (t *TimersHandle[K]) Cancel(key K) error { return t.deadlines.Delete(key) }

// resetAlarm sets the alarm to the first time that there is.
func (t *TimersHandle[K]) resetAlarm() error {
	expiryKey, ok, err := t.expiry.peek()
	if ok {
		t.alarm.Set(expiryTime(expiryKey))
	}
	return err
}

func (t *TimersHandle[K]) fireExpired(now moldau.Timestamp) (err error) {
	defer func() { // also where a function fails, which is not to silence the others
		if e := t.resetAlarm(); err == nil {
			err = e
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
		row, err := t.deadlines.cache.lookupBytes([]byte(expiryKey[8:]))
		if err != nil {
			return err
		}
		if !row.present || expiryPrefix(moldau.Timestamp(row.value)) != expiryKey[:8] { // it was stopped, or set to another time
			continue
		}
		key, at := row.key, row.value
		if err := t.Cancel(key); err != nil {
			return err
		}
		if err := t.f(key, time.UnixMilli(at)); err != nil {
			return err
		}
	}
}

// timerIndexCommitter has the agenda committed beside the rows.
type timerIndexCommitter struct{ *expiryIndex }

func (timerIndexCommitter) Emit() {}

func (k timerIndexCommitter) Save() error {
	k.expiryIndex.Save()
	return nil
}
