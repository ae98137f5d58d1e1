package streams

import (
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A lookup gives the batch answer if it comes after the earlier updates of its key, and before the
// later ones. A task cannot ensure that if a partition is out of order or a producer lags. Of a
// lookup and an update in the wrong order, the second one then counts as late. See docs/adr/0093.

// lookupOrder checks that order for the store of a table in one task.
//
// The cache entry of a key has the times of its update and its lookups. The fields below are upper
// bounds for what no entry tells, so the check may count too many records. It can miss some beyond
// maxOrderLead, or after a restart if the offset metadata had no room for the bounds.
type lookupOrder struct {
	late     *lateReads
	table    string        // the operator for which late updates are counted
	replaced *replacedRows // nil unless the table has delayed lookups

	mergesTopics bool // offsets do not order all updates of a key

	// These cover all keys, and are committed with the offsets.
	highestLookup   *moldau.Timestamp
	highestUpdate   *moldau.Timestamp
	highestDeletion *moldau.Timestamp

	restoredLookup  moldau.Timestamp // the highest one before the task was opened
	restoredUpdate  moldau.Timestamp // likewise
	evictedLookup   moldau.Timestamp // the highest one of a key that is no longer cached
	evictedDeletion moldau.Timestamp // likewise
	highestScan     moldau.Timestamp // the highest lookup that may have read any key

	recentScans []scannedRange // those that highestScan does not cover, the oldest first
}

// lookupOrderKey is the key under which a task holds the lookupOrder of a store.
type lookupOrderKey struct{ *storeSpec }

// taskLookupOrder returns the lookupOrder of a store, or nil if it needs none.
func taskLookupOrder(task *taskrunner.Task, s *storeSpec) *lookupOrder {
	if s.lookedUpTable == nil || !task.KeepsTimestampOrder() {
		return nil
	}
	return taskrunner.Once(task, lookupOrderKey{s}, func() *lookupOrder {
		o := &lookupOrder{
			late:            taskLateReads(task),
			table:           s.lookedUpTable.name,
			mergesTopics:    s.lookedUpTable.mergesTopics,
			highestLookup:   task.LookupEntry(s.name + "/lookup"),
			highestUpdate:   task.LookupEntry(s.name + "/update"),
			highestDeletion: task.LookupEntry(s.name + "/deletion"),
		}
		o.restoredLookup = *o.highestLookup
		o.restoredUpdate = *o.highestUpdate
		o.evictedLookup = *o.highestLookup
		o.evictedDeletion = *o.highestDeletion
		return o
	})
}

// maxOrderLead is how far, in milliseconds, a bound may be ahead of the wall clock. Brokers accept as
// much by default. Without a limit, one wrong timestamp would inflate the count forever.
const maxOrderLead = 3_600_000

// raiseBound raises bound to ts, within maxOrderLead.
func (l *lateReads) raiseBound(bound *moldau.Timestamp, ts moldau.Timestamp) {
	if ts > *bound {
		*bound = max(*bound, min(ts, l.task.Present()+maxOrderLead))
	}
}

// recordLookup notes a lookup at ts. lookedUpAt is the field of the key's cache entry.
func (o *lookupOrder) recordLookup(lookedUpAt *moldau.Timestamp, ts moldau.Timestamp) {
	*lookedUpAt = max(*lookedUpAt, ts)
	o.late.raiseBound(o.highestLookup, ts)
}

// checkUpdate counts an update at ts as late if a lookup has missed it. lookedUpAt is the highest
// lookup of its key. Equal timestamps have no defined order.
func (o *lookupOrder) checkUpdate(rawKey string, ts, lookedUpAt moldau.Timestamp) {
	o.late.raiseBound(o.highestUpdate, ts)
	if ts < max(lookedUpAt, o.highestScan) || o.wasScannedAfter(rawKey, ts) {
		o.late.countUpdateOutOfOrder(o.table)
	}
}

// checkLookup counts the current lookup as late if it may see an update up to updatedAt.
func (o *lookupOrder) checkLookup(updatedAt moldau.Timestamp) {
	if viewTime, ok := o.late.viewTime.Get(); ok { // the view hides all later updates
		updatedAt = min(updatedAt, viewTime)
	}
	if updatedAt > o.late.lookup.time {
		o.late.countLookupOutOfOrder()
	}
}

// lookUpRow returns the row that the current lookup finds for the key of entry, and its timestamp.
func (c *entryCache[K, V]) lookUpRow(entry *cacheEntry[K, V]) (Opt[V], moldau.Timestamp, error) {
	lookup := c.order.late.lookup
	c.order.recordLookup(&entry.lookedUpAt, lookup.time)
	if update := c.stragglers.find(entry.rawKey, lookup.time); update != nil {
		return update.value, update.time, nil
	}
	if entry.mayHaveHadOtherRowAt(lookup.time) && c.replaced.serves(lookup) {
		row, ts, err := c.replacedRow(entry.rawKey, lookup.time)
		if err != nil || row.ok || c.replaced.covers(lookup) {
			return row, ts, err
		}
	}
	c.order.checkLookup(c.lastChange(entry))
	return Opt[V]{entry.value, entry.present}, entry.time, nil
}

// lastChange returns the timestamp of the last update or deletion of the key of entry. The store has
// no tombstones, so the result for an absent key is an upper bound. c.order must be set.
func (c *entryCache[K, V]) lastChange(entry *cacheEntry[K, V]) moldau.Timestamp {
	if entry.present || entry.dirty {
		return entry.time
	}
	return max(entry.time, c.order.evictedDeletion)
}

// recordDecision notes that the table's own operator has acted on the row as it was at ts, in a way
// that the row's timestamp may not show. Like a lookup, that makes earlier updates late.
func (c *entryCache[K, V]) recordDecision(entry *cacheEntry[K, V], ts moldau.Timestamp) {
	if c.order != nil {
		c.order.recordLookup(&entry.lookedUpAt, ts)
	}
}

// checkUpdateOrder checks an update of entry with the timestamp ts. If that is out of order, it also
// discards the replaced rows that lack it.
func (c *entryCache[K, V]) checkUpdateOrder(entry *cacheEntry[K, V], ts moldau.Timestamp) {
	c.discardOutdatedRows(entry, ts)
	if c.order == nil {
		return
	}
	lookedUpAt := entry.lookedUpAt
	if c.stragglers != nil && c.stragglers.hasShownCurrentRecord(lookedUpAt) {
		lookedUpAt = moldau.NoTimestamp
	}
	c.order.checkUpdate(entry.rawKey, ts, lookedUpAt)
}

// forgetOrder moves the times of an entry that leaves the cache into the bounds.
func (c *entryCache[K, V]) forgetOrder(entry *cacheEntry[K, V]) {
	c.order.late.raiseBound(&c.order.evictedLookup, entry.lookedUpAt)
	if !entry.present {
		c.order.late.raiseBound(&c.order.evictedDeletion, entry.time)
	}
}

// checkReplacement counts a record that replaces a row or a tombstone with a higher timestamp. A
// producer may intend that, but among topics, or the tasks that write one, it is a matter of timing.
func (c *entryCache[K, V]) checkReplacement(row *cacheEntry[K, V], ts moldau.Timestamp) {
	if c.order == nil || ts >= c.lastChange(row) {
		return
	}
	if c.order.mergesTopics || c.order.late.task.IsRecordFromTask() {
		c.order.late.countUpdateOutOfOrder(c.order.table)
	}
}

// tableOrder has the lookupOrder of each store of a table.
type tableOrder []*lookupOrder

func (t Table[K, V]) openOrder(task *taskrunner.Task) (all tableOrder) {
	for _, s := range t.backingStores() {
		if order := taskLookupOrder(task, s); order != nil {
			all = append(all, order)
		}
	}
	return all
}

// checkScan checks the current lookup, if any, as if it had read all keys.
func (t tableOrder) checkScan() { t.checkScanUntil(math.MaxInt64) }

// checkProcessorScan is like checkScan, but ignores the updates that the views of the processor hide.
func (t tableOrder) checkProcessorScan(late *lateReads) {
	if !late.isLookingUp() {
		return
	}
	for _, view := range late.lookup.reader.viewStores {
		visibleTime := *late.task.CommittedTime(view.name)
		late.viewTime = Some(max(late.viewTime.value, visibleTime))
	}
	t.checkScan()
	late.viewTime = None[moldau.Timestamp]()
}

// checkScanUntil is like checkScan for windows, which records after their end do not change.
func (t tableOrder) checkScanUntil(end moldau.Timestamp) {
	for _, o := range t {
		if !o.late.isLookingUp() {
			return
		}
		o.late.raiseBound(&o.highestScan, min(o.late.lookup.time, end))
		o.late.raiseBound(o.highestLookup, o.highestScan)
		if !o.replaced.covers(o.late.lookup) {
			o.checkLookup(min(*o.highestUpdate, end))
		}
	}
}

// hasReplacedRows reports whether the current lookup finds the earlier rows of all stores.
func (t tableOrder) hasReplacedRows() bool {
	lacksThem := func(o *lookupOrder) bool { return !o.replaced.serves(o.late.lookup) }
	return len(t) > 0 && !slices.ContainsFunc(t, lacksThem)
}

// openWindowOrderCheck returns the check for a lookup of a key in t. It does nothing unless t is
// windowed, because other tables have that check in their cache.
func (t Table[K, V]) openWindowOrderCheck(task *taskrunner.Task) func(K) {
	if !t.isWindowed() {
		return func(K) {}
	}
	order := t.openOrder(task)
	scratch := new(K) // converting each key to an interface would allocate
	window := any(scratch).(interface{ end() moldau.Timestamp })
	return func(key K) {
		*scratch = key
		order.checkScanUntil(window.end())
	}
}

// openViewOrderCheck returns the check for a lookup that finds a replaced row in a view of t. visibleAt
// bounds the updates of the key that the view has shown since the task was opened.
func (t Table[K, V]) openViewOrderCheck(task *taskrunner.Task) func(key K, visibleAt moldau.Timestamp) error {
	order := t.openOrder(task)
	if !t.readsOnlyItsCache() || len(order) == 0 {
		return func(K, moldau.Timestamp) error {
			order.checkScan()
			return nil
		}
	}
	return t.openCache(task).checkViewLookup
}

func (c *entryCache[K, V]) checkViewLookup(key K, visibleAt moldau.Timestamp) error {
	o := c.order
	if !o.late.isLookingUp() {
		return nil
	}
	entry, err := c.find(key)
	if err != nil {
		return err
	}
	lookup := o.late.lookup
	o.recordLookup(&entry.lookedUpAt, lookup.time)
	if c.stragglers.find(entry.rawKey, lookup.time) != nil { // the view does not show it
		o.late.countLookupOutOfOrder()
		return nil
	}
	updatedAt := max(visibleAt, o.restoredUpdate)
	o.checkLookup(min(updatedAt, *o.highestUpdate))
	return nil
}

// withWindowOrderCheck wraps the handler of an aggregation with the given store of windows.
func withWindowOrderCheck[K, V any](
	s *storeSpec, open func(*taskrunner.Task) func(*Record[K, V]),
) func(*taskrunner.Task) func(*Record[K, V]) {
	return func(task *taskrunner.Task) func(*Record[K, V]) {
		aggregate := open(task)
		order := taskLookupOrder(task, s)
		if order == nil {
			return aggregate
		}
		return func(r *Record[K, V]) {
			order.checkUpdate("" /* rawKey */, r.Timestamp, order.evictedLookup) // windows are not checked by key
			aggregate(r)
		}
	}
}

// aggregateTime returns the timestamp of the aggregate in row once it includes a record at ts. That
// is the higher of the two (ST-13), so it does not show whether lookups have missed the record.
func (w *tableWriter[K, V]) aggregateTime(row *cacheEntry[K, V], ts moldau.Timestamp) moldau.Timestamp {
	if !row.present || ts >= row.time {
		return ts
	}
	w.cache.checkUpdateOrder(row, ts)
	// A batch job may have started the aggregate again after this record.
	mayPrecedeRestart := w.node.restartsAggregates && w.cache.timeToLive.hasExpired(ts, row.time)
	if w.node.feedsLookedUpStore || mayPrecedeRestart {
		taskLateReads(w.task).countUpdateOutOfOrder(w.node.name)
	}
	return row.time
}

// checkDeletion must be called before a record at ts deletes the aggregate in row. The next
// aggregate of the key starts empty, so each record must be on the right side of the deletion.
func (w *tableWriter[K, V]) checkDeletion(row *cacheEntry[K, V], ts moldau.Timestamp) {
	if row.present {
		w.cache.recordDecision(row, row.time)
	}
	w.cache.checkUpdateOrder(row, ts)
	w.cache.recordDecision(row, ts)
}

// joinOrder checks the order of the two sides of a table join whose results are stored and looked
// up. A change that follows a later one of the other side has no result with its own timestamp, so
// that store cannot tell that lookups have missed it. A nil joinOrder checks nothing.
type joinOrder struct{ lookupOrder }

// openJoinOrder returns the joinOrder of the node that emits the results. It is nil unless the node
// side, which precedes that, feedsLookedUpStore.
func openJoinOrder(task *taskrunner.Task, join, side *node) *joinOrder {
	if !side.feedsLookedUpStore {
		return nil
	}
	return &joinOrder{lookupOrder{
		late:            taskLateReads(task),
		table:           join.name,
		highestDeletion: task.LookupEntry(join.name + "/join"),
	}}
}

func (j *joinOrder) recordChange(ts moldau.Timestamp, hasRow bool) {
	if j != nil && !hasRow {
		j.late.raiseBound(j.highestDeletion, ts)
	}
}

// checkChange checks a change at ts, given the other side's row.
func (j *joinOrder) checkChange(ts moldau.Timestamp, hasOther bool, otherTime moldau.Timestamp) {
	if j == nil {
		return
	}
	if !hasOther {
		otherTime = *j.highestDeletion
	}
	if ts < otherTime {
		j.late.countUpdateOutOfOrder(j.table)
	}
}
