package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A read decides by its own timestamp what has expired, whereas a store deletes by the watermark. A read
// that is behind the watermark may therefore miss what was alive at its timestamp. The store no longer
// knows which keys it had, so every read that may have missed something counts as late.

// lateReads counts those reads for one task.
type lateReads struct {
	task *taskrunner.Task
	last lateRead // several reads for one record count once
	// lookup is set while a stream-table join or a processor reads a table.
	lookup activeLookup
	// scan is set while a processor scans a table, except while it handles a row.
	scan activeLookup
	// scanned is set from the moment that scan has finished with a key-value store until it ends.
	scanned Opt[scannedRange]
	// isCheckingSuppression is set while a lookup behind Suppress checks the table before that.
	isCheckingSuppression bool
	// viewTime is set while a join reads a table that is ahead of it, through a view that hides the
	// table's later updates and deletions. It is the time of the latest update that the view shows.
	viewTime Opt[moldau.Timestamp]
}

// activeLookup is a read of a table. The zero value means that there is none.
type activeLookup struct {
	reader *node
	time   moldau.Timestamp
}

// lateRead identifies the record for which a store was read.
type lateRead struct {
	input    *taskrunner.Input
	offset   moldau.Offset
	readTime moldau.Timestamp
}

// lateReadsKey is the key under which a task holds its lateReads.
type lateReadsKey struct{}

func taskLateReads(task *taskrunner.Task) *lateReads {
	return taskrunner.Once(task, lateReadsKey{}, func() *lateReads { return &lateReads{task: task} })
}

// beginLookup marks the reads until endLookup as a lookup for a record with the timestamp ts.
func (l *lateReads) beginLookup(reader *node, ts moldau.Timestamp) {
	l.lookup = activeLookup{reader: reader, time: ts}
}

func (l *lateReads) endLookup() { l.lookup.reader = nil }

// lookupOrScan returns the read of a table that is in progress, if any.
func (l *lateReads) lookupOrScan() activeLookup {
	if l.lookup.reader != nil {
		return l.lookup
	}
	return l.scan
}

// isLookingUp reports whether a table is being read for an event time. A wall-clock timer has none.
func (l *lateReads) isLookingUp() bool {
	return l.lookup.reader != nil && l.task.IsLookupOrderDefined()
}

// count counts a read at readTime that may have missed state of the given operator.
func (l *lateReads) count(operator string, readTime moldau.Timestamp) {
	if l.task.InTimer() && !l.isLookingUp() { // a timer trails the watermark without any late record
		return
	}
	if l.markLate(readTime) {
		l.task.DropCounters(operator).PartlyLate()
	}
}

// countLookupOutOfOrder counts the current lookup, which may have seen a later update.
func (l *lateReads) countLookupOutOfOrder() {
	if l.markLate(l.lookup.time) {
		l.task.DropCounters(l.lookup.reader.name).OutOfOrder()
	}
}

// countUpdateOutOfOrder counts the current update of a table, which lookups may have missed.
func (l *lateReads) countUpdateOutOfOrder(table string) {
	if l.task.KeepsTimestampOrder() && l.markLate(moldau.NoTimestamp) {
		l.task.DropCounters(table).OutOfOrder()
	}
}

// exemptUpdate keeps the updates that result from the current record from being counted.
func (l *lateReads) exemptUpdate() { l.markLate(moldau.NoTimestamp) }

// markLate notes that the current record is late for a read at readTime, or for an update if that is
// NoTimestamp. It reports whether to count the record.
func (l *lateReads) markLate(readTime moldau.Timestamp) bool {
	isExpiryTombstone := taskDeletionTime(l.task).ok // a table is emitting the deletion of an expired row
	if !l.task.IsLookupOrderDefined() || isExpiryTombstone {
		return false
	}
	in := l.task.In
	if in == nil {
		return true
	}
	previous := l.last
	l.last = lateRead{input: in, offset: in.Offset, readTime: readTime}
	return l.last != previous
}

// markLookups makes the reads of lookup count as those of reader.
func markLookups[K, V any](task *taskrunner.Task, reader *node, lookup rowLookup[K, V]) rowLookup[K, V] {
	late := taskLateReads(task)
	return func(key K, ts moldau.Timestamp) (Opt[V], error) {
		late.beginLookup(reader, ts)
		defer late.endLookup() // a function of a derived table may panic
		return lookup(key, ts)
	}
}

// rowDeletions tells how far a task has deleted the expired rows of a store. The tables that Filter and
// MapTable derive from that store share it.
type rowDeletions struct {
	late     *lateReads
	grace    moldau.Timestamp
	operator string
	clock    *taskrunner.Clock // nil if the rows expire in another task
	until    moldau.Timestamp  // no deleted row has a later expiry
}

// rowDeletionsKey is the key under which a task holds the rowDeletions of a store.
type rowDeletionsKey struct{ *storeSpec }

func taskRowDeletions(task *taskrunner.Task, ttl timeToLive) *rowDeletions {
	return taskrunner.Once(task, rowDeletionsKey{ttl.store}, func() *rowDeletions {
		return &rowDeletions{late: taskLateReads(task), grace: ttl.grace}
	})
}

// record notes the deletion of a row with the given expiry.
func (d *rowDeletions) record(expiry moldau.Timestamp) { d.until = max(d.until, expiry) }

// hasWatermarkPassed reports whether the watermark has passed an expiry by the grace period. An update
// of a row can delete it before that. Clock.Retained is the time up to which the store deletes.
func (d *rowDeletions) hasWatermarkPassed(expiry moldau.Timestamp) bool {
	return d.clock != nil && expiry <= d.clock.Retained()
}

// mayAffect reports whether ts is behind the watermark by more than the grace period, and a row that was
// alive at ts may have been deleted. d is nil for a store without a time to live.
func (d *rowDeletions) mayAffect(ts moldau.Timestamp) bool {
	if d == nil || d.clock == nil || ts == moldau.NoTimestamp {
		return false
	}
	// For a read through a view, the view's time takes the place of the watermark.
	if viewTime, ok := d.late.viewTime.Get(); ok && ts >= viewTime-d.grace {
		return false
	}
	return ts < min(d.until, d.clock.Retained())
}

// countIfLateRead counts a read at readTime if the deletions may affect it.
func (d *rowDeletions) countIfLateRead(readTime moldau.Timestamp) {
	if d.mayAffect(readTime) {
		d.late.count(d.operator, readTime)
	}
}

// countIfLateViewRead is like countIfLateRead for a view that hides the deletions after viewTime.
func (d *rowDeletions) countIfLateViewRead(readTime, viewTime moldau.Timestamp) {
	if d != nil && readTime < viewTime-d.grace {
		d.countIfLateRead(readTime)
	}
}

// A GroupTable, TopN or foreign-key join receives its rows through a repartition topic, so its task
// does not know how far they have been deleted. If it is looked up, the tombstone of each expired row
// therefore has an expiryHeader. Its value is the time of the expiry, or 0 if the row's next update
// has deleted it before the watermark did.
var expiryHeader = []byte("__exp")

// highestDeletedExpiry returns the highest expiry among the rows whose deletion the task has
// applied to the table with the given store. The task commits one time per store with its offsets.
// Such a table keeps this value there, and updates it through the pointer.
func highestDeletedExpiry(task *taskrunner.Task, store *storeSpec) *moldau.Timestamp {
	return task.CommittedTime(store.name)
}

// recordDeletedExpiry makes later reads of the table with the given store count as late if they are
// for a time before expiry, the value of a change's expiryHeader. It does nothing for None.
func recordDeletedExpiry(task *taskrunner.Task, store *storeSpec, expiry Opt[moldau.Timestamp]) {
	if expiry.ok {
		highest := highestDeletedExpiry(task, store)
		*highest = max(*highest, expiry.value)
		taskLateReads(task).exemptUpdate() // lookups ignore an expired row by themselves
	}
}

// lateCountingReader reads such a table, and counts each read that precedes its
// highestDeletedExpiry.
type lateCountingReader[K, V any] struct {
	mappedReader[K, V, V]
	late                 *lateReads
	operator             string
	readTime             *moldau.Timestamp
	highestDeletedExpiry *moldau.Timestamp
	replaced             *replacedRows // may be nil
}

func (r lateCountingReader[K, V]) countIfLate() {
	if r.replaced.covers(r.late.lookupOrScan()) {
		return
	}
	deletedUntil := *r.highestDeletedExpiry
	if viewTime, ok := r.late.viewTime.Get(); ok { // the view hides all later deletions
		deletedUntil = min(deletedUntil, viewTime)
	}
	if *r.readTime != moldau.NoTimestamp && *r.readTime < deletedUntil {
		r.late.count(r.operator, *r.readTime)
	}
}

func (r lateCountingReader[K, V]) get(key K, which rowValue) (Opt[V], moldau.Timestamp, error) {
	r.countIfLate()
	return r.mappedReader.get(key, which)
}

func (r lateCountingReader[K, V]) all(yield func(KeyValue[K, V], error) bool) {
	r.countIfLate()
	r.mappedReader.all(yield)
}

func (r lateCountingReader[K, V]) scanRange(keys keyRange[K], yield func(KeyValue[K, V], error) bool) {
	r.countIfLate()
	r.mappedReader.scanRange(keys, yield)
}

// countExpiredVersion is called if a processor has asked a versioned store for the version at a
// time that its history no longer covers. The read is late if that time is within the retention,
// counted from the processor's own record. An older version would be missing for a punctual record
// too.
func countExpiredVersion(c AnyContext, at, retention moldau.Timestamp) {
	readTime := c.readTime()
	if at >= readTime-retention {
		task, n := c.taskAndNode()
		taskLateReads(task).count(n.name, readTime)
	}
}

// mayHaveHadOtherRowAt reports whether the key may have had another row at ts than it has now.
func (e *cacheEntry[K, V]) mayHaveHadOtherRowAt(ts moldau.Timestamp) bool {
	return !e.present || e.time > ts
}

// hasDeleted reports whether the watermark has deleted the window key, although a reader that is
// behind the watermark should still see it. closeTime is the reader's timestamp minus the grace
// period. visibleFrom is the earliest window start that is not deleted. For a spanCache, which
// holds windows as intervals, it is the earliest end.
func (c *windowCache[K, V]) hasDeleted(key Windowed[K], closeTime moldau.Timestamp) bool {
	return c.retains(key, closeTime) && key.start() < c.visibleFrom()
}

func (s *spanCache[K, V]) hasDeleted(key Windowed[K], closeTime moldau.Timestamp) bool {
	return s.retains(key, closeTime) && s.endOfKey(key) < s.visibleFrom()
}

// hasDeletedIn is like hasDeleted for any window that a fetch of [from, to] selects.
func (c *windowCache[K, V]) hasDeletedIn(from, to, closeTime moldau.Timestamp) bool {
	first := max(from, c.firstStartContaining(closeTime-c.retention))
	last := min(to, c.visibleFrom()-1)
	return first <= last && c.firstStartFrom(first) <= last
}

func (s *spanCache[K, V]) hasDeletedIn(from, to, closeTime moldau.Timestamp) bool {
	lastEnd := s.visibleFrom() - 1
	if s.layout.isTimeWindow { // time windows are selected by their start
		from = saturate.Add(from, s.layout.endOffset) // endOffset leads from a start to its end
		lastEnd = min(lastEnd, saturate.Add(to, s.layout.endOffset))
	}
	return max(from, closeTime-s.retention, 0) <= lastEnd
}
