package txn

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// Markers is an effect that asks the caller to write the markers that end a transaction. The caller
// must report the result to OnMarkersWritten, even if every write failed.
type Markers struct {
	ID            string
	PrepareOffset moldau.Offset // offset of the Prepare record; identifies the transaction
	Producer      rsm.Producer  // the producer ID and epoch for the markers
	Commit        bool
	Version       int16 // the client's transaction version
	Partitions    []moldau.TopicPartition
	Attempt       int // number of earlier attempts
}

// The backoff between attempts to write markers. It doubles with each attempt, up to the maximum.
const (
	minMarkerBackoff = 10 * time.Millisecond
	maxMarkerBackoff = time.Second
)

// sendMarkers emits a Markers effect for the partitions that still need a marker. If there are
// none, it completes the transaction.
func (t *txnOp) sendMarkers() {
	if len(t.unmarked) == 0 {
		t.complete()
		return
	}
	t.sending = true
	t.out.Effects = append(t.out.Effects, &Markers{
		ID: t.id, PrepareOffset: t.lastOffset, Producer: t.producer, Commit: t.state == PrepareCommit, Version: t.version, Partitions: slices.Clone(t.unmarked), Attempt: t.attempts,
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

// OnMarkersWritten reports the result of the effect m. written lists the partitions that have their
// marker or no longer exist. The remaining partitions are retried indefinitely. The reply is
// moldau.None.
func (s *Transactions) OnMarkersWritten(now time.Time, ticket rsm.Ticket, m *Markers, written []moldau.TopicPartition) Output {
	return s.step(s.find(m.ID), now, func(t *txnOp) {
		t.reply(ticket, moldau.None)
		if !t.isPreparing() || t.lastOffset != m.PrepareOffset {
			return // stale result; a later transaction may have the same producer and partitions
		}
		done := make(map[moldau.TopicPartition]struct{}, len(written))
		for _, tp := range written {
			done[tp] = struct{}{}
		}
		t.unmarked = slices.DeleteFunc(t.unmarked, func(tp moldau.TopicPartition) bool { _, ok := done[tp]; return ok })
		if len(t.unmarked) == 0 {
			t.complete()
			return
		}
		t.sending = false
		t.retryAt = t.now.Add(min(minMarkerBackoff<<min(t.attempts, 10), maxMarkerBackoff))
		t.attempts++
	})
}
