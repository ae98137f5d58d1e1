package commitlog

import (
	"cmp"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// txnTracker tracks transactions across all segments of a compaction pass (KAFKA-8351). It
// determines which batches were aborted and which markers have no data left (L-63). Kafka's
// counterpart is CleanedTransactionMetadata.
type txnTracker struct {
	upcoming       []AbortedTxn // aborted transactions not reached yet, by first offset
	aborted        map[ident.ProducerID]*ongoingAbortedTxn
	committed      map[ident.ProducerID]struct{} // producers with unaborted data that awaits its marker
	skippedBatches bool                          // the pass has left batches unread, so any transaction may have data
	outputTxnIndex []AbortedTxn                  // the transaction index of the segment being written
}

// ongoingAbortedTxn is an aborted transaction whose marker has not been reached yet.
type ongoingAbortedTxn struct {
	AbortedTxn
	seen bool // one of its batches was read
}

// newTxnTracker returns a tracker for a range with the given aborted transactions, which it sorts
// in place. Each has the offsets of its first record (First) and of its marker (Last).
func newTxnTracker(all []AbortedTxn) txnTracker {
	slices.SortFunc(all, func(a, b AbortedTxn) int { return cmp.Compare(a.First, b.First) })
	return txnTracker{
		upcoming:  all,
		aborted:   make(map[ident.ProducerID]*ongoingAbortedTxn),
		committed: make(map[ident.ProducerID]struct{}),
	}
}

// advanceTo activates the aborted transactions that begin at or before offset last.
func (t *txnTracker) advanceTo(last moldau.Offset) {
	for len(t.upcoming) > 0 && t.upcoming[0].First <= last {
		a := t.upcoming[0]
		t.upcoming = t.upcoming[1:]
		// A producer has one transaction at a time, so an entry that begins before the marker of
		// its current one is not a new transaction.
		if old := t.aborted[a.Producer]; old == nil || old.Last < a.First {
			t.aborted[a.Producer] = &ongoingAbortedTxn{AbortedTxn: a}
		}
	}
}

// onDataBatch tracks a data batch and reports whether it was aborted.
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
		delete(t.aborted, id) // its marker has already been removed
	}
	t.committed[id] = struct{}{}
	return false
}

// onControlBatch tracks a control batch and reports whether its transaction has no data left, which
// makes the marker removable. An aborted transaction that still has data is added to
// outputTxnIndex.
func (t *txnTracker) onControlBatch(b record.Batch) (noDataLeft bool) {
	t.advanceTo(b.LastOffset())
	if b.Count() == 0 { // an earlier pass has removed the marker and kept the empty batch
		return true
	}
	id := b.ProducerID()
	m, err := b.Marker()
	if err != nil {
		return false // keep control records that are not transaction markers
	}
	// This also counts for an abort marker, because the transaction index may lack its entry.
	_, hasUnabortedData := t.committed[id]
	delete(t.committed, id)
	mayHaveData := hasUnabortedData || t.skippedBatches
	a := t.aborted[id]
	// No index entry ends at an abort marker if the transaction wrote nothing to this log, or if an
	// earlier pass has removed all of its data.
	if m.Commit || a == nil || a.Last != b.LastOffset() {
		return !mayHaveData
	}
	delete(t.aborted, id)
	if a.seen || mayHaveData {
		t.outputTxnIndex = append(t.outputTxnIndex, a.AbortedTxn)
		return false
	}
	return true
}
