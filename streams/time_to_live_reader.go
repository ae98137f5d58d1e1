package streams

import (
	"errors"
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Expired rows are deleted when the watermark, the event time that all input has reached, passes
// their expiry by a grace period. When that happens depends on timing. A lookup or a processor
// therefore decides by its own timestamp which rows have expired, whether or not they have been
// deleted yet. A read behind the watermark may miss a deleted row that was alive at its timestamp.
// It is counted as a late read.

// readTimeKey is the key under which a task holds its read time.
type readTimeKey struct{}

// taskReadTime returns the event time for which the task's readers decide whether a row has expired.
// A lookup or a processor sets it before each read.
func taskReadTime(task *taskrunner.Task) *moldau.Timestamp {
	return taskrunner.Once(task, readTimeKey{}, func() *moldau.Timestamp { return new(moldau.NoTimestamp) })
}

// deletionTimeKey is the key under which a task holds its deletion time.
type deletionTimeKey struct{}

// taskDeletionTime returns a value that is set while a table of the task emits the tombstone of an
// expired row. It is the expiry plus the Grace of the TimeToLive option, or the time of the row's
// next update if that is earlier.
func taskDeletionTime(task *taskrunner.Task) *Opt[moldau.Timestamp] {
	return taskrunner.Once(task, deletionTimeKey{}, func() *Opt[moldau.Timestamp] { return new(Opt[moldau.Timestamp]) })
}

// openEffectiveTime returns a function that gives the effective time of a change of t: the time
// from which lookups may see it. That is normally its timestamp. For the tombstone of an expired
// row it is the deletion time, because lookups that are out of order by up to the grace period must
// still find the row. Later lookups ignore the row by themselves.
func (t Table[K, V]) openEffectiveTime(task *taskrunner.Task) func(*Record[K, Change[V]]) moldau.Timestamp {
	deletion := taskDeletionTime(task)
	expires := t.expires()
	return func(r *Record[K, Change[V]]) moldau.Timestamp {
		if expires && deletion.ok && !r.Value.New.ok {
			return deletion.value
		}
		return r.Timestamp
	}
}

// withTombstonesAtDeletion returns a handler that passes each change of t to next with its
// effective time as the timestamp. Behind a repartition topic, the timestamp decides the order of
// changes and lookups. The tombstone of an expired row also gets an expiryHeader, by which
// the receiving task recognizes late reads.
func withTombstonesAtDeletion[K, V any](
	t Table[K, V], task *taskrunner.Task, next func(*Record[K, Change[V]]),
) func(*Record[K, Change[V]]) {
	effectiveTime := t.openEffectiveTime(task)
	deletionTime := taskDeletionTime(task)
	deletions := taskRowDeletions(task, t.store.timeToLive)
	out := new(Record[K, Change[V]])
	return func(r *Record[K, Change[V]]) {
		*out = *r
		out.Timestamp = effectiveTime(r)
		isExpiryTombstone := deletionTime.ok && !r.Value.New.ok // its timestamp is the expiry
		if isExpiryTombstone {
			var expiry moldau.Timestamp
			if deletions.hasWatermarkPassed(r.Timestamp) {
				expiry = r.Timestamp
			}
			out.Headers = appendTimeHeader(slices.Clip(r.Headers), expiryHeader, expiry)
		}
		next(out)
	}
}

// expiringReader reads a table whose stored rows may have expired in whole or in part. The embedded
// reader has the rows as of the task's read time. Table joins read the stored rows instead, because
// they receive the tombstones.
type expiringReader[K, V any] struct {
	tableReader[K, V]
	stored tableReader[K, V]
}

func (r expiringReader[K, V]) get(key K, which rowValue) (Opt[V], moldau.Timestamp, error) {
	if which == lastEmittedValue { // table joins and suppressions ask for that
		return r.stored.get(key, lastEmittedValue)
	}
	return r.tableReader.get(key, currentValue)
}

func (r expiringReader[K, V]) scanRange(keys keyRange[K], yield func(KeyValue[K, V], error) bool) {
	scanReaderRange(r.tableReader, keys, yield)
}

func (r expiringReader[K, V]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool) {
	fetchFromReader(r.tableReader, key, from, to, yield)
}

// rowWithoutExpired returns what remains of a stored row at a time, if the rows that it derives from
// expire. It must not modify the stored row.
type rowWithoutExpired[K, V any] = func(key K, stored V, now moldau.Timestamp) (Opt[V], error)

// withoutExpired returns the readerSupplier through which lookups read t, whose rows derive from
// expiring ones in other tasks. It passes each stored row through the function that open returns.
func withoutExpired[K, V any](
	t Table[K, V], open func(*taskrunner.Task) rowWithoutExpired[K, V],
) *readerSupplier[K, V] {
	return &readerSupplier[K, V]{
		prepare: func(rowValue) {}, // a new reader needs nothing from Build
		open: func(task *taskrunner.Task) tableReader[K, V] {
			remainder := open(task)
			readTime := taskReadTime(task)
			cache := t.openCache(task)
			late := taskLateReads(task)
			withoutExpiredParts := func(key K, stored Opt[V]) Opt[V] {
				if !stored.ok || precedesCurrentRow(cache, key, late.lookupOrScan()) {
					return stored
				}
				row, err := remainder(key, stored.value, *readTime)
				if err != nil {
					task.Fail(t.out.node.name, err)
				}
				return row
			}
			// A mappedReader passes each row of another reader through a function.
			rows := mappedReader[K, V, V]{cache, withoutExpiredParts}
			// A read is late if it precedes the highest expiry that a tombstone's header has brought.
			return lateCountingReader[K, V]{
				mappedReader:         rows,
				late:                 late,
				replaced:             cache.replaced,
				operator:             t.out.node.name,
				readTime:             readTime,
				highestDeletedExpiry: highestDeletedExpiry(task, t.store),
			}
		},
	}
}

// precedesCurrentRow reports whether a delayed lookup is older than the last change of key. It then finds
// a replaced row, which has no expired parts, or counts as late.
func precedesCurrentRow[K, V any](c *entryCache[K, V], key K, lookup activeLookup) bool {
	if !c.replaced.serves(lookup) {
		return false
	}
	entry, err := c.find(key)
	if err != nil {
		c.replaced.task.Fail(lookup.reader.name, err)
		return false
	}
	return entry.mayHaveHadOtherRowAt(lookup.time)
}

// groupChangeTime is like aggregateTime for a change of a group. The tombstone of an expired member may
// follow later changes. It is not out of order, because lookups have ignored that member by themselves.
func groupChangeTime[K, V any](
	w *tableWriter[K, V], group *cacheEntry[K, V], ts moldau.Timestamp, isExpiry bool,
) moldau.Timestamp {
	if isExpiry && group.present {
		return max(ts, group.time)
	}
	return w.aggregateTime(group, ts)
}

// warnOfUntrackedRows warns if the store result has rows that are older than the store expiry, from
// which lookups in result learn what has expired. That happens if the time to live or the lookup is
// added to a running application. The missing entries cannot be computed here, because the expiring
// rows are in other tasks.
func warnOfUntrackedRows(task *taskrunner.Task, result, expiry *storeSpec) {
	isEmpty, err := task.Store(result.name).Empty()
	if err != nil {
		task.Fail("store "+result.name, err)
		return
	}
	if isEmpty {
		return
	}
	task.WarnIfNewlyIncomplete(expiry.name, "lookups may find expired rows until those are deleted", errors.New(
		"the rows from before the time to live or the lookup was added have no entry in this store; if that "+
			"matters, write them to the expiring table again or reset the application"))
}

// retainedWindows is the cache of a windowed table.
type retainedWindows[K, V any] interface {
	tableReader[Windowed[K], V]
	// retains reports whether a window is still kept when the windows that end before closeTime
	// have closed.
	retains(key Windowed[K], closeTime moldau.Timestamp) bool
	// hasDeleted reports whether a window is already deleted, although it is retained at closeTime.
	// hasDeletedIn does so for any window that a fetch of [from, to] selects.
	hasDeleted(key Windowed[K], closeTime moldau.Timestamp) bool
	hasDeletedIn(from, to, closeTime moldau.Timestamp) bool
	clock() *taskrunner.Clock // its Node is the operator for which late reads are counted
}

// hideExpiredWindows returns a reader that omits the windows that would have been deleted if the
// watermark were at the read time. lag is how far the windows' close time trails the watermark.
func hideExpiredWindows[K, V any](
	task *taskrunner.Task, windows retainedWindows[K, V], lag moldau.Timestamp,
) tableReader[Windowed[K], V] {
	readTime := taskReadTime(task)
	hasExpired := func(key Windowed[K]) bool { return !windows.retains(key, *readTime-lag) }
	reader := newRetentionReader(windows, hasExpired)
	late := taskLateReads(task)
	reader.countLateGet = func(key Windowed[K]) {
		if windows.hasDeleted(key, *readTime-lag) {
			late.count(windows.clock().Node(), *readTime)
		}
	}
	reader.countLateScan = func(from, to moldau.Timestamp) {
		if windows.hasDeletedIn(from, to, *readTime-lag) {
			late.count(windows.clock().Node(), *readTime)
		}
	}
	return expiringReader[Windowed[K], V]{tableReader: reader, stored: windows}
}

// retentionReader omits the windows that are past their retention at the task's read time.
type retentionReader[K, V any] struct {
	mappedReader[K, V, V]
	hasExpired func(K) bool
	// These count a read if it may have missed a deleted window: one that has not found its key, and one
	// of the windows in [from, to].
	countLateGet  func(K)
	countLateScan func(from, to moldau.Timestamp)
}

func newRetentionReader[K, V any](windows tableReader[K, V], hasExpired func(K) bool) retentionReader[K, V] {
	unlessExpired := func(key K, row Opt[V]) Opt[V] {
		if row.ok && !hasExpired(key) {
			return row
		}
		return None[V]()
	}
	visible := mappedReader[K, V, V]{windows, unlessExpired}
	return retentionReader[K, V]{mappedReader: visible, hasExpired: hasExpired}
}

func (r retentionReader[K, V]) get(key K, which rowValue) (Opt[V], moldau.Timestamp, error) {
	row, ts, err := r.mappedReader.get(key, which)
	if err == nil && !row.ok {
		r.countLateGet(key)
	}
	return row, ts, err
}

func (r retentionReader[K, V]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool) {
	r.countLateScan(from, to)
	r.mappedReader.fetch(key, from, to, yield)
}

func (r retentionReader[K, V]) all(yield func(KeyValue[K, V], error) bool) {
	r.countLateScan(0, math.MaxInt64)
	r.mappedReader.all(yield)
}

func (r retentionReader[K, V]) scanRange(keys keyRange[K], yield func(KeyValue[K, V], error) bool) {
	r.countLateScan(0, math.MaxInt64)
	r.mappedReader.scanRange(keys, yield)
}

// isPastRetention reports whether reader, a tableReader, reads a table that no longer retains the
// window key at the task's read time.
func isPastRetention[K any](reader any, key K) bool {
	windows, ok := reader.(interface{ isPastRetention(K) bool })
	return ok && windows.isPastRetention(key)
}

func (r retentionReader[K, V]) isPastRetention(key K) bool   { return r.hasExpired(key) }
func (r expiringReader[K, V]) isPastRetention(key K) bool    { return isPastRetention(r.tableReader, key) }
func (m mappedReader[K, V, W]) isPastRetention(key K) bool   { return isPastRetention(m.parent, key) }
func (r *suppressedReader[K, V]) isPastRetention(key K) bool { return isPastRetention(r.parent, key) }

func (j *joinedReader[K, L, R, O]) isPastRetention(key K) bool {
	return isPastRetention(j.left, key) || isPastRetention(j.right, key)
}

// retains implements retainedWindows for fixed windows, as the next method does for sessions and
// sliding windows.
func (c *windowCache[K, V]) retains(key Windowed[K], closeTime moldau.Timestamp) bool {
	return key.start() >= c.firstStartContaining(closeTime-c.retention)
}

func (s *spanCache[K, V]) retains(key Windowed[K], closeTime moldau.Timestamp) bool {
	return s.endOfKey(key) >= closeTime-s.retention
}

func (c *windowCache[K, V]) clock() *taskrunner.Clock { return c.closeTime }
func (s *spanCache[K, V]) clock() *taskrunner.Clock   { return s.closeTime }
