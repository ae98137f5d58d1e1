package commitlog

import (
	"cmp"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// txnTracker follows the transactions of a log from batch to batch, over all segments of a pass (KAFKA-8351): which data was
// aborted, and which markers have no data left (L-63).
type txnTracker struct {
	upcoming       []AbortedTxn // that no batch has reached yet, ascending by first offset
	aborted        map[moldau.ProducerID]*ongoingAbortedTxn
	committed      map[moldau.ProducerID]struct{} // with data, and their marker to come
	skippedBatches bool                           // batches were passed over: any transaction may have had data among them
	index          []AbortedTxn                   // with data so far, and a marker: the transaction index of the segment that is written
}

// ongoingAbortedTxn is an aborted transaction between its first batch and its marker.
type ongoingAbortedTxn struct {
	AbortedTxn
	seen bool // a batch of it was there
}

// newTxnTracker begins before the first batch. all is the aborted transactions that lie ahead.
func newTxnTracker(all []AbortedTxn) txnTracker {
	slices.SortFunc(all, func(a, b AbortedTxn) int { return cmp.Compare(a.First, b.First) })
	return txnTracker{upcoming: all, aborted: make(map[moldau.ProducerID]*ongoingAbortedTxn), committed: make(map[moldau.ProducerID]struct{})}
}

// advanceTo notes the aborted transactions that have begun at last or before.
func (t *txnTracker) advanceTo(last moldau.Offset) {
	for len(t.upcoming) > 0 && t.upcoming[0].First <= last {
		a := t.upcoming[0]
		t.upcoming = t.upcoming[1:]
		if old := t.aborted[a.Producer]; old == nil || old.Last < a.First {
			t.aborted[a.Producer] = &ongoingAbortedTxn{AbortedTxn: a}
		}
	}
}

// onDataBatch takes a batch that is no marker, and reports whether its records were aborted.
func (t *txnTracker) onDataBatch(b record.Batch) bool {
	t.advanceTo(b.LastOffset())
	if !b.IsTransactional() {
		return false
	}
	id := b.ProducerID()
	if a := t.aborted[id]; a != nil {
		if b.BaseOffset() < a.Last {
			a.seen = true
			return true
		}
		delete(t.aborted, id) // its marker is not there any more
	}
	t.committed[id] = struct{}{}
	return false
}

// onControlBatch takes a control batch, and reports whether its transaction has no data left, so that it may go. An aborted one that has some
// is entered into the index.
func (t *txnTracker) onControlBatch(b record.Batch) (noDataLeft bool) {
	t.advanceTo(b.LastOffset())
	if b.Count() == 0 {
		return true
	}
	id := b.ProducerID()
	m, err := b.Marker()
	if err != nil {
		return false // a control record that ends no transaction stays
	}
	if m.Commit {
		_, seen := t.committed[id]
		delete(t.committed, id)
		return !seen && !t.skippedBatches
	}
	a := t.aborted[id]
	if a == nil || a.Last != b.LastOffset() {
		return !t.skippedBatches
	}
	delete(t.aborted, id)
	if a.seen || t.skippedBatches {
		t.index = append(t.index, a.AbortedTxn)
	}
	return !a.seen && !t.skippedBatches
}
