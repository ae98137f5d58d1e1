package txn

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/plant"
)

// Markers is an effect: the markers that are to be written to end a transaction. Whoever writes them tells Marked the outcome,
// whatever it is.
type Markers struct {
	ID         string
	At         moldau.Offset // of the record that has decided the end: which transaction it is
	Producer   rsm.Producer  // with the epoch that the markers bear
	Commit     bool
	Version    int16 // of the transactions that the client speaks
	Partitions []moldau.TopicPartition
	Attempt    int // how often it was tried before
}

// Pause between two attempts to write the markers of a transaction, doubled with each up to the second.
const (
	minMarkerBackoff = 10 * time.Millisecond
	maxMarkerBackoff = time.Second
)

// sendMarkers has the markers written that are missing; without any the transaction is over.
func (t *txnOp) sendMarkers() {
	if len(t.unmarked) == 0 {
		t.complete()
		return
	}
	t.sending = true
	t.out.Effects = append(t.out.Effects, &Markers{
		ID: t.id, At: t.lastOffset, Producer: t.producer, Commit: t.state == PrepareCommit, Version: t.version, Partitions: slices.Clone(t.unmarked), Attempt: t.attempts,
	})
}

// complete records that all markers are written (T-9).
func (t *txnOp) complete() {
	t.emitRecord(func(x *txn) {
		x.state, x.partitions = completeState(x.state == PrepareCommit), nil
		if x.next != moldau.NoProducer {
			x.producer, x.next = rsm.Producer{ID: x.next}, moldau.NoProducer
		}
	})
}

// OnMarkersWritten tells which of the markers m are written, or not needed since their partition is gone. What is missing is tried
// again until it is there. The reply is moldau.None.
func (s *Transactions) OnMarkersWritten(now time.Time, to rsm.Ticket, m *Markers, written []moldau.TopicPartition) Output {
	return s.step(s.find(m.ID), now, func(t *txnOp) {
		t.reply(to, moldau.None)
		if !t.isPreparing() || t.lastOffset != m.At && !plant.Has(plant.LateMarkersCount) {
			return // of a transaction that is over; the next may have the same producer and partitions
		}
		done := make(map[moldau.TopicPartition]struct{}, len(written))
		for _, at := range written {
			done[at] = struct{}{}
		}
		t.unmarked = slices.DeleteFunc(t.unmarked, func(at moldau.TopicPartition) bool { _, ok := done[at]; return ok })
		if len(t.unmarked) == 0 {
			t.complete()
			return
		}
		t.sending = false
		t.retryAt = t.now.Add(min(minMarkerBackoff<<min(t.attempts, 10), maxMarkerBackoff))
		t.attempts++
	})
}
