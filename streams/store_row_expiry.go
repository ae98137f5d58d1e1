package streams

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// maxRemovalsPerCommit limits the memory and the duration of a transaction when very many rows
// expire at once, as when a time to live is added to a large store.
const maxRemovalsPerCommit = 20_000

// indexRetryDelay is the time, in milliseconds, after which an index that failed is read again.
const indexRetryDelay = 1000

// rowExpiry removes the rows of a key-value store when a clock passes their expiry. The clock has
// the event time of its operator minus the grace period of the time to live. Rows are removed by
// clock.Retained, which is that time, or an earlier one while readers of the store are behind it.
// The store must have an index of its rows by timestamp.
//
// Removals that are due may be postponed, by maxRemovalsPerCommit or by the wall clock. They are then
// the clock's backlog, for which the operator's output watermark waits.
//
// Every dated row has a key in the index whose time is at most its timestamp. An update that makes
// a row younger therefore costs nothing: the row is scheduled again when its old key comes up. An
// index key is the encoded time (expiryPrefix), followed by the row's serialized key.
type rowExpiry[K, V any] struct {
	task      *taskrunner.Task
	cache     *entryCache[K, V]
	index     expiryIndex
	ttl       timeToLive
	clock     *taskrunner.Clock
	remove    func(*cacheEntry[K, V])
	deletions *rowDeletions     // tells readers how far rows are deleted, so that they can count late reads
	nextDue   moldau.Timestamp  // no row expires earlier
	undated   map[string]bool   // the serialized keys of the rows that may be undated; nil if there are none
	removals  int               // attempted since the last commit
	resume    *taskrunner.Alarm // a wall-clock timer that continues postponed removals
	heldSince moldau.Timestamp  // the wall-clock time since which removals wait for the wall clock, or 0
	hasWarned bool              // a long wait has been logged
}

// openRowExpiry returns the rowExpiry of a cache that belongs to node n. The caller must call
// removeDue when the clock advances.
func openRowExpiry[K, V any](
	task *taskrunner.Task,
	n *node,
	cache *entryCache[K, V],
	ttl timeToLive,
	clock *taskrunner.Clock,
	remove func(*cacheEntry[K, V]),
) *rowExpiry[K, V] {
	e := &rowExpiry[K, V]{
		task:      task,
		cache:     cache,
		index:     openExpiryIndex(cache.store, "" /* from */),
		ttl:       ttl,
		clock:     clock,
		remove:    remove,
		deletions: taskRowDeletions(task, ttl),
	}
	e.deletions.operator = n.name
	e.deletions.clock = clock
	// Earlier runs may have deleted the rows that expired by the clock's time, unless that is ahead
	// of the wall clock.
	e.deletions.record(min(clock.Retained(), task.Present()))
	e.resume = task.NewAlarm(n.name, true /* wallClock */, func(moldau.Timestamp) error { return e.removeDue() })
	task.RegisterCache(n.index, cache.store, e)
	if err := errors.Join(e.findNextDue(), e.findUndatedRows()); err != nil {
		task.Fail(n.name, err)
	}
	if e.nextDue <= e.now() { // the removals were interrupted, or the time to live is shorter now
		clock.SetBacklog(e.nextDue, true /* awaitsCommit */)
		e.resumeAtOnce()
	}
	return e
}

// beforeWrite must be called before entry gets a value with the timestamp ts.
func (e *rowExpiry[K, V]) beforeWrite(entry *cacheEntry[K, V], ts moldau.Timestamp) {
	isScheduled := entry.present && entry.time >= 0
	if ts < 0 {
		e.trackUndated(entry.rawKey)
	} else if !isScheduled || ts < entry.time {
		e.schedule(entry.rawKey, ts)
	}
}

func (e *rowExpiry[K, V]) schedule(rawKey string, ts moldau.Timestamp) {
	e.index.add(expiryPrefix(ts) + rawKey)
	e.nextDue = min(e.nextDue, e.ttl.expiryOf(ts))
}

func (e *rowExpiry[K, V]) findNextDue() error {
	key, ok, err := e.index.peek()
	if err != nil {
		return err
	}
	e.nextDue = math.MaxInt64
	if ok {
		e.nextDue = e.ttl.expiryOf(expiryTime(key))
	}
	return nil
}

// now returns the time up to which rows are due. Its limit prevents an overflow in removeUntil.
func (e *rowExpiry[K, V]) now() moldau.Timestamp { return min(e.clock.Retained(), maxEventTime) }

func (e *rowExpiry[K, V]) resumeAtOnce() { e.resume.Set(0) } // a time in the past

func (e *rowExpiry[K, V]) isCommitFull() bool { return e.removals >= maxRemovalsPerCommit }

// removeDue removes the rows whose expiry the clock has reached, the oldest first. It invalidates
// pointers to cache entries.
func (e *rowExpiry[K, V]) removeDue() error {
	now := e.now()
	if e.nextDue > now {
		return nil
	}
	err := e.removeUntil(now)
	if e.nextDue > now {
		e.clock.ClearBacklog()
		e.heldSince = 0
	} else {
		e.clock.SetBacklog(e.nextDue, e.isCommitFull())
	}
	return err
}

// removeUntil removes the rows that have expired by now, unless it has to postpone them.
func (e *rowExpiry[K, V]) removeUntil(now moldau.Timestamp) error {
	previous := ""
	for e.nextDue <= now {
		// Present is the wall-clock time, or no limit if a test simulates the clock.
		if at := e.earliestRemoval(); at > e.task.Present() {
			e.resume.Set(at)
			e.warnOfLongHold(at)
			return nil
		}
		if e.isCommitFull() {
			e.cache.store.RequestCommit() // Committed resumes the removals
			return nil
		}
		key, ok, err := e.index.popBefore(expiryPrefix(now - e.ttl.length + 1))
		if ok && key != previous { // the index may have a key twice
			previous = key
			e.removals++
			err = e.removeOrPostpone(key)
		}
		// Config.OnFailure may skip an error. The other rows must then not wait for more input.
		if indexErr := e.findNextDue(); indexErr != nil {
			e.resume.Set(e.task.Now() + indexRetryDelay)
			return cmp.Or(err, indexErr)
		}
		if err != nil {
			e.resumeAtOnce()
			return err
		}
	}
	return nil
}

// maxSilentHold is how long, in milliseconds, removals may wait for the wall clock without a warning.
const maxSilentHold = 30_000

// warnOfLongHold logs once if the backlog holds the watermark for long. Its next row is removed at
// the wall-clock time release.
func (e *rowExpiry[K, V]) warnOfLongHold(release moldau.Timestamp) {
	if e.heldSince == 0 {
		e.heldSince = e.task.Now()
	}
	if e.hasWarned || release-e.heldSince <= maxSilentHold {
		return
	}
	e.hasWarned = true
	e.task.Warn("expired rows hold the watermark until the wall clock allows their deletion",
		errors.New("event time is ahead of the wall clock, so downstream windows close late; "+
			"correct the timestamps of the input, or set Config.MaxTimestampLead"),
		"store", e.cache.store.Spec().Name, "next_release", time.UnixMilli(int64(release)).UTC())
}

// maxRemovalLead is how far, in milliseconds, removals may be ahead of the wall clock. Within it, the
// tombstones for a producer with a slightly fast clock are not delayed.
const maxRemovalLead = 60_000

// earliestRemoval returns the wall-clock time from which the next row may be removed. Wrong
// timestamps can move event time far into the future, and it never moves back. Without this limit,
// every row would then be removed at once.
func (e *rowExpiry[K, V]) earliestRemoval() moldau.Timestamp {
	// UnrelatedClockLead is one day.
	if rowTime := e.nextDue - e.ttl.length; rowTime > e.task.Now()+taskrunner.UnrelatedClockLead {
		return 0 // the row is so far ahead that the input has a time of its own, as in a simulation
	}
	// Unlike e.clock, the wall clock does not have the grace period subtracted.
	return saturate.Add(e.nextDue, e.ttl.grace) - maxRemovalLead
}

// removeOrPostpone handles a key of the index that is due.
func (e *rowExpiry[K, V]) removeOrPostpone(key string) error {
	entry, err := e.cache.lookupBytes([]byte(key[expiryTimeBytes:]))
	switch {
	case err != nil:
	case !entry.present: // it was deleted already
	case entry.time < 0: // dateRows is going to schedule it
	case entry.time > expiryTime(key): // it was updated since it was scheduled
		e.schedule(entry.rawKey, entry.time)
	default:
		e.deletions.record(e.ttl.expiryOf(entry.time))
		e.remove(entry)
	}
	return err
}

// Emit, Save and Committed are the steps of a commit.
func (e *rowExpiry[K, V]) Emit() {}

func (e *rowExpiry[K, V]) Save() error {
	if e.undated == nil { // otherwise findUndatedRows needs the first keys of the index after a restart
		e.index.Save()
	}
	return nil
}

func (e *rowExpiry[K, V]) Committed() {
	if e.isCommitFull() {
		e.resumeAtOnce()
	}
	e.removals = 0
	e.index.Committed()
}

// CachedBytes implements taskrunner.StoreCache.
func (e *rowExpiry[K, V]) CachedBytes() int { return e.index.size }

// remove deletes an entry without emitting anything. The cache must not emit at commit.
func (c *entryCache[K, V]) remove(entry *cacheEntry[K, V]) {
	var none V
	c.markDirty(entry)
	entry.value = none
	entry.present = false
}
