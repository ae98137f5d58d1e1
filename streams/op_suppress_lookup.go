package streams

import (
	"iter"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// suppressionOrder checks the lookups in a table that is suppressed for a time limit, in one task. Each
// should find exactly the changes that are due by its timestamp, and otherwise counts as late.
type suppressionOrder struct {
	late    *lateReads
	node    *node
	expiry  *expiryIndex      // of the buffer; set when the operator opens
	clock   *taskrunner.Clock // likewise
	dueTime *moldau.Timestamp // of the change that the task is emitting, or NoTimestamp

	// These are the highest times at which an emitted change was due. They are committed.
	highestDue      *moldau.Timestamp
	highestDeletion *moldau.Timestamp

	dueByKey *keyTimes // like highestDue, from which it starts when the task opens

	// replaced is nil without delayed lookups. It has the prior value of each emitted change, in a span
	// that ends when the change was due. The buffer does not know since when that value was visible, so
	// the span is 1 ms long, and a lookup takes the first one that ends after its timestamp.
	replaced *replacedRows
}

// suppressionOrderKey is the key under which a task holds the suppressionOrder of a buffer.
type suppressionOrderKey struct{ *storeSpec }

// taskSuppressionOrder returns the suppressionOrder of a store, or nil if it needs none.
func taskSuppressionOrder(task *taskrunner.Task, s *storeSpec) *suppressionOrder {
	n := s.suppression
	if n == nil || !n.isBufferLookedUp || n.holdsUntilWindowCloses {
		return nil
	}
	return taskrunner.Once(task, suppressionOrderKey{s}, func() *suppressionOrder {
		o := &suppressionOrder{
			late:            taskLateReads(task),
			node:            n,
			dueTime:         taskDueTime(task),
			highestDue:      task.LookupEntry(s.name + "/due"),
			highestDeletion: task.LookupEntry(s.name + "/due-deletion"),
		}
		o.dueByKey = newKeyTimes(*o.highestDue)
		return o
	})
}

// useReplacedRows is called when the operator opens. replaced may be nil.
func (o *suppressionOrder) useReplacedRows(buffer *storeSpec, replaced *replacedRows) {
	o.replaced = replaced
	if order := taskLookupOrder(o.late.task, buffer); order != nil {
		order.replaced = replaced
	}
	if replaced != nil && replaced.lacksEarlierRows() {
		replaced.extendGap(*o.highestDue) // it may be ahead of all records
	}
}

// coversLookup reports whether o.replaced has all changes that were due after the current lookup or
// scan. o may be nil.
func (o *suppressionOrder) coversLookup() bool {
	return o != nil && o.replaced.covers(o.late.lookupOrScan())
}

// recordEmission notes the change that the task is emitting. o may be nil.
func (o *suppressionOrder) recordEmission(rawKey string, change suppressedRecord) {
	if o == nil {
		return
	}
	o.late.raiseBound(o.highestDue, *o.dueTime)
	o.dueByKey.raise([]byte(rawKey), *o.dueTime)
	if change.new == nil {
		o.late.raiseBound(o.highestDeletion, *o.dueTime)
	}
	if o.replaced != nil && o.replaced.admit(*o.dueTime) {
		o.keepPriorValue(rawKey, change, *o.dueTime)
	}
}

func (o *suppressionOrder) keepPriorValue(rawKey string, change suppressedRecord, due moldau.Timestamp) {
	// Even an update may stand for a deletion and a new row. A scan between the two does not find the
	// key in the table before the suppression.
	if change.prior != nil {
		o.replaced.recordDeletion(rawKey, due)
	}
	kept := suppressedRecord{prior: change.prior, time: change.time}
	size := indexOverhead + len(rawKey) + len(kept.append(nil))
	if err := o.replaced.addUnlessKept(rawKey, timeRange{due - 1, due}, kept, size); err != nil {
		o.late.task.Fail(o.node.name, err)
	}
}

// checkUpdate counts an update of an unbuffered key as late if it may belong to a change that has
// been emitted already. o may be nil.
func (o *suppressionOrder) checkUpdate(rawKey string, ts moldau.Timestamp, replacesRow bool) {
	if o == nil {
		return
	}
	lastDue := *o.highestDeletion
	if replacesRow {
		lastDue = *o.highestDue
	}
	if ts < lastDue && ts < o.dueBound(rawKey) {
		o.late.countUpdateOutOfOrder(o.node.name)
	}
}

// dueBound returns a time by which all changes of an unbuffered key were due. Only an update of the key
// emits a change ahead of the clock, and that update then stays in the buffer unless that is full.
func (o *suppressionOrder) dueBound(rawKey string) moldau.Timestamp {
	due := o.dueByKey.get([]byte(rawKey))
	if o.node.hasMaxRecords {
		return due
	}
	return min(due, o.clock.Now())
}

// isChecking reports whether a lookup is in progress that must be checked. o may be nil.
func (o *suppressionOrder) isChecking() bool {
	return o != nil && o.late.isLookingUp() && o.late.task.KeepsTimestampOrder()
}

// latestDueTime returns when the last emitted change of a key may have been due. updatedAt is the
// timestamp of its row, or 0 if the table has none and does not remember its deletion.
func (o *suppressionOrder) latestDueTime(rawKey string, updatedAt moldau.Timestamp) moldau.Timestamp {
	if updatedAt <= 0 {
		return min(*o.highestDeletion, o.dueBound(rawKey))
	}
	return min(*o.highestDue, o.dueBound(rawKey), saturate.Add(updatedAt, o.node.maxOutputDelay))
}

// isLookupBefore reports whether the current lookup is too old for an emitted change, because it was
// delayed or is out of order.
func (o *suppressionOrder) isLookupBefore(due moldau.Timestamp) bool {
	if viewTime, ok := o.late.viewTime.Get(); ok { // the view hides all later changes
		due = min(due, viewTime)
	}
	// A lookup that results from an emitted change happens when that is due.
	return due > max(o.late.lookup.time, *o.dueTime)
}

// mayHoldDueChange reports whether the buffer may have a change that is due for the current lookup.
func (o *suppressionOrder) mayHoldDueChange() bool {
	earliest, ok, err := o.expiry.peek()
	if err != nil {
		o.late.task.Fail(o.node.name, err)
	}
	return ok && expiryTime(earliest) <= o.late.lookup.time-o.node.maxOutputDelay
}

// checkLookup checks the current lookup of key, if any.
func (r *suppressedReader[K, V]) checkLookup(key K, which rowValue) error {
	order := r.buffer.order
	if which != currentValue || !order.isChecking() {
		return nil
	}
	precedesSuppression := r.late.isCheckingSuppression
	r.late.isCheckingSuppression = true
	defer func() { r.late.isCheckingSuppression = precedesSuppression }()
	// This read makes the parent check the order of the lookup and its own updates.
	_, updatedAt, err := r.parent.get(key, currentValue)
	if err != nil || order.coversLookup() {
		return err
	}
	row, err := r.buffer.cache.find(key)
	if err != nil {
		return err
	}
	// A later suppression sees only what this one has emitted.
	missesChange := precedesSuppression && row.present && r.buffer.isDueForReader(row.value)
	seesChangeEarly := !row.present && order.isLookupBefore(order.latestDueTime(row.rawKey, updatedAt))
	if order.replaced.serves(r.late.lookup) { // the parent may have hidden its later updates
		seesChangeEarly = order.dueByKey.get([]byte(row.rawKey)) > r.late.lookup.time
	}
	if missesChange || seesChangeEarly {
		r.late.countLookupOutOfOrder()
	}
	return nil
}

// withDeletedKeys adds the keys to rows whose deletion may have been held back at the time of a delayed scan.
func (r *suppressedReader[K, V]) withDeletedKeys(
	rows iter.Seq2[KeyValue[K, V], error], keys keyRange[K],
) iter.Seq2[KeyValue[K, V], error] {
	if !r.buffer.order.coversLookup() {
		return rows
	}
	raw, err := keys.encode(r.buffer.cache.keys)
	if err != nil || raw.isEmpty() {
		return rows // they yield the same error
	}
	rawKeys := r.buffer.order.replaced.deletedAfter(r.late.scan.time, raw)
	if keys.reverse {
		slices.Reverse(rawKeys)
	}
	deleted := func(yield func(KeyValue[K, suppressedRecord], error) bool) {
		for _, rawKey := range rawKeys {
			key, err := r.buffer.cache.keys.Decode([]byte(rawKey))
			if !yield(KeyValue[K, suppressedRecord]{Key: key}, err) {
				return
			}
		}
	}
	return func(yield func(KeyValue[K, V], error) bool) { r.union(rows, deleted, keys.reverse, yield) }
}

// tableSuppressions has the suppressions through which a table is read.
type tableSuppressions struct {
	all   []*suppressionOrder
	inner []*suppressionOrder // those that precede another one
}

func (t Table[K, V]) openSuppressions(task *taskrunner.Task) (s tableSuppressions) {
	var inputs []*node
	for _, store := range t.backingStores() {
		if order := taskSuppressionOrder(task, store); order != nil {
			s.all = append(s.all, order)
			inputs = append(inputs, order.node.parents...)
		}
	}
	for _, order := range s.all {
		if slices.Contains(ancestorsInTask(inputs...), order.node) {
			s.inner = append(s.inner, order)
		}
	}
	return s
}

// checkScan checks the current lookup, if any, as if it had read all keys.
func (s tableSuppressions) checkScan() {
	for _, o := range s.all {
		if !o.isChecking() {
			return
		}
		missesChange := slices.Contains(s.inner, o) && o.mayHoldDueChange()
		seesChangeEarly := !o.coversLookup() && o.isLookupBefore(*o.highestDue)
		if missesChange || seesChangeEarly {
			o.late.countLookupOutOfOrder()
		}
	}
}
