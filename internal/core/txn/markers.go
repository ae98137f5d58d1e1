package txn

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Markers is an effect that asks the caller to write the markers that end a transaction. The caller
// must report the result to OnMarkersWritten, even if every write failed.
type Markers struct {
	ID         string
	Producer   rsm.Producer // the producer ID and epoch for the markers
	Commit     bool
	Version    int16 // the client's transaction version
	Partitions []moldau.TopicPartition
	Attempt    int // number of earlier attempts
}

// MarkerRoute lists the partitions whose markers go to one broker.
type MarkerRoute struct {
	Broker     ident.BrokerID
	Partitions []moldau.TopicPartition
}

// Route groups the partitions by their leaders in im, in the order of the broker IDs, and returns
// those that need no marker because their topic was deleted. A partition without a leader is in
// neither result. The coordinator leads partition index of __transaction_state in epoch.
//
// Only an image that includes the coordinator's election proves a deletion. It includes every topic
// that an earlier coordinator added to a transaction, whereas an older image, or the image of
// another broker, may just not know the topic yet.
func (m *Markers) Route(
	im *metadata.Image, index int32, epoch ident.LeaderEpoch,
) (routes []MarkerRoute, deleted []moldau.TopicPartition) {
	own := im.Partition(moldau.TopicPartition{Topic: ident.TransactionTopic, Partition: index})
	includesElection := own != nil && own.LeaderEpoch >= epoch
	for _, tp := range m.Partitions {
		p := im.Partition(tp)
		if p == nil && includesElection {
			deleted = append(deleted, tp)
		}
		if p == nil || p.Leader == ident.NoBroker {
			continue
		}
		i, found := slices.BinarySearchFunc(routes, p.Leader, func(r MarkerRoute, id ident.BrokerID) int {
			return cmp.Compare(r.Broker, id)
		})
		if !found {
			routes = slices.Insert(routes, i, MarkerRoute{Broker: p.Leader})
		}
		routes[i].Partitions = append(routes[i].Partitions, tp)
	}
	return routes, deleted
}

// IsMarkerWritten reports whether a partition whose leader responded to a marker with code needs no
// further attempt. That includes a partition with a newer producer epoch: while a transaction is
// open there, it accepts a newer epoch only from the coordinator.
//
// UNKNOWN_TOPIC_OR_PARTITION is retried, because the leader may not know the topic yet. So is
// TRANSACTION_COORDINATOR_FENCED, until the coordinator learns that it has a successor and resigns.
func IsMarkerWritten(code errcode.Code) bool {
	return code == errcode.None || code == errcode.InvalidProducerEpoch
}

// The backoff between attempts to write markers. It doubles with each attempt, up to the maximum.
const (
	minMarkerBackoff = 10 * time.Millisecond
	maxMarkerBackoff = time.Second
	maxDoublings     = 10 // keeps the shift from overflowing
)

// sendMarkers emits a Markers effect for the partitions that still need a marker. If there are
// none, it completes the transaction.
func (t *txnOp) sendMarkers() {
	if len(t.unmarked) == 0 {
		t.complete()
		return
	}
	t.inFlight = &Markers{
		ID:         t.id,
		Producer:   t.producer,
		Commit:     t.state == PrepareCommit,
		Version:    t.version,
		Partitions: slices.Clone(t.unmarked),
		Attempt:    t.attempts,
	}
	t.out.Effects = append(t.out.Effects, t.inFlight)
}

// complete records that all markers are written (T-9).
func (t *txnOp) complete() {
	t.emitRecord(func(tx *txn) {
		tx.state = completeState(tx.state == PrepareCommit)
		tx.partitions = nil
		// If the epochs were exhausted, the new producer ID takes effect now.
		if tx.next != ident.NoProducer {
			tx.producer = rsm.Producer{ID: tx.next}
			tx.next = ident.NoProducer
		}
	})
}

// OnMarkersWritten reports the result of the effect m. written lists the partitions that have their
// marker or no longer exist. The remaining partitions are retried indefinitely. The reply is
// errcode.None.
//
// m must be the pointer that this state machine emitted last. Any other result is ignored: if it
// completed the transaction, a marker that is still in flight could end the next one.
func (ts *Transactions) OnMarkersWritten(
	now time.Time, ticket rsm.Ticket, m *Markers, written []moldau.TopicPartition,
) Output {
	return ts.step(ts.find(m.ID), now, func(t *txnOp) {
		t.reply(ticket, errcode.None)
		if t.inFlight != m {
			return
		}
		done := make(map[moldau.TopicPartition]struct{}, len(written))
		for _, tp := range written {
			done[tp] = struct{}{}
		}
		t.unmarked = slices.DeleteFunc(t.unmarked, func(tp moldau.TopicPartition) bool {
			_, ok := done[tp]
			return ok
		})
		if len(t.unmarked) == 0 {
			t.complete() // the replay of its record clears inFlight and attempts
			return
		}
		t.inFlight = nil
		backoff := min(minMarkerBackoff<<min(t.attempts, maxDoublings), maxMarkerBackoff)
		t.retryAt = t.now.Add(backoff)
		t.attempts++
	})
}
