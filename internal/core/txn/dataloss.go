package txn

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// DataLoss describes what a machine crash or an unclean election may have removed from the logs of
// one broker. A log is intact if it certainly holds every record that was acknowledged.
type DataLoss struct {
	// ID identifies the loss, so that a repeated report is ignored. The zero ID is never repeated.
	ID ident.UUID
	// StateIntact reports that this partition of __transaction_state is intact.
	StateIntact bool
	// Restored reports that even records written with Output.Sync may be missing from it, as after
	// a restore from a backup or a repair.
	Restored bool
	// Partitions holds the other partitions that are not intact, with the producer state that
	// recovery found in each. The state is nil for a partition that cannot be read.
	Partitions map[moldau.TopicPartition]map[ident.ProducerID]ProducerState
	// ProducerExpiration is the time after which a partition forgets an idle producer.
	ProducerExpiration time.Duration
}

// ProducerState is what a partition knows about one producer.
type ProducerState struct {
	Epoch     ident.ProducerEpoch
	Open      bool             // a transaction has records and no marker
	Timestamp moldau.Timestamp // of the last batch or marker
}

// Recovered is the effect that Recover emits. It runs once the records of Recover are synced.
type Recovered struct {
	Fenced int // number of transactional ids
}

// Recover fences the producers that may have lost acknowledged writes. If the state log is not
// intact, it must be the first command after the load. The reply is errcode.None. See docs/internals/coordinators.md.
//
// A fenced producer's open transaction is aborted, and the producer continues under a new producer
// id. Without that, an incomplete transaction could be committed:
//
//  1. A producer writes to a partition. The crash removes the records, or the state record that
//     added the partition to the transaction.
//  2. The producer continues, and commits.
//  3. The commit is acknowledged without these records.
//
// A decision to commit always stands, and its markers are still written.
func (ts *Transactions) Recover(now time.Time, ticket rsm.Ticket, loss *DataLoss) Output {
	// The reply waits until all earlier records are committed, and the new ones are on disk.
	out := Output{After: ts.lastOffset(), Sync: true, NonAtomic: true}
	if ticket != rsm.NoTicket {
		out.Replies = []rsm.Reply{{To: ticket, Response: errcode.None}}
	}
	if ts.recovered[loss.ID] {
		return out
	}
	ts.recovered[loss.ID] = !loss.ID.IsZero() // a report with the zero ID is never ignored
	open, unreadable := loss.openProducers()
	for _, tx := range ts.sorted() {
		commitLost := tx.confirmsCommit() && loss.affectsCommit(tx, now)
		// If a partition has lost a marker, the earlier transaction is open there again, and would
		// become part of the producer's next one. An unreadable partition might hide such a
		// transaction, but that suspicion alone does not abort an ongoing one.
		markerLost := open[tx.producer.ID] || (unreadable && tx.state != Ongoing)
		affected := !loss.StateIntact || markerLost || slices.ContainsFunc(tx.partitions, loss.affects)
		alreadyFenced := tx.needsNewProducerID() && tx.state != Ongoing
		mustFence := affected && !alreadyFenced
		if !commitLost && !mustFence {
			continue
		}
		after := *tx
		// Every ordinary record has a previous producer ID, even if it equals the current one. A
		// record without one marks its producer as fenced, which needsNewProducerID tests.
		after.previous = ident.NoProducer
		switch {
		case tx.state == Ongoing:
			after.state = PrepareAbort
			after.version = 0             // below transaction version 2, the markers keep the producer's epoch
			after.next = ident.NoProducer // the producer does not move to a new ID after the markers
		case commitLost:
			after.started = time.Time{} // a repeated commit no longer succeeds
			after.partitions = slices.DeleteFunc(slices.Clone(tx.partitions), func(tp moldau.TopicPartition) bool {
				// A commit marker would end an older transaction there, which may have been
				// aborted.
				p := loss.Partitions[tp][tx.producer.ID]
				return p.Open && p.Epoch < tx.commit.dataEpoch()
			})
		}
		out.Records = append(out.Records, Record{tx.id, after.value(now)})
	}
	out.Effects = []any{Recovered{Fenced: len(out.Records)}}
	return out
}

func (l *DataLoss) affects(tp moldau.TopicPartition) bool {
	_, ok := l.Partitions[tp]
	return ok
}

// openProducers returns the producers that have an open transaction in a partition that is not
// intact, and whether some such partition cannot be read.
func (l *DataLoss) openProducers() (open map[ident.ProducerID]bool, unreadable bool) {
	open = map[ident.ProducerID]bool{}
	for _, producers := range l.Partitions { // order does not matter: the result is a set
		unreadable = unreadable || producers == nil
		for id, p := range producers { // order does not matter: the result is a set
			if p.Open {
				open[id] = true
			}
		}
	}
	return open, unreadable
}

// affectsCommit reports whether the loss may include records or markers of tx's committed
// transaction. A retried commit must then not be acknowledged.
func (l *DataLoss) affectsCommit(tx *txn, now time.Time) bool {
	if l.Restored && tx.version < transactionV2 {
		return true // the lost records may have begun a later transaction at the same epoch
	}
	return slices.ContainsFunc(tx.commit.partitions, func(tp moldau.TopicPartition) bool {
		producers := l.Partitions[tp]
		if producers == nil {
			return false // it is intact, or it is unreadable and so shows no loss
		}
		p, ok := producers[tx.commit.marker.ID]
		switch {
		case !ok: // the partition has lost the producer, unless it is old enough to have expired
			return now.Sub(tx.started) < l.ProducerExpiration
		case p.Open && p.Epoch == tx.commit.dataEpoch():
			return tx.state == CompleteCommit // the marker was lost, and is not written again
		case p.Epoch == tx.commit.marker.Epoch && !tx.commit.bumped:
			return int64(p.Timestamp) < tx.started.UnixMilli() // the last marker is that of an earlier transaction
		}
		return p.Epoch < tx.commit.marker.Epoch
	})
}

// commit describes the markers of a committed transaction.
type commit struct {
	marker     rsm.Producer
	bumped     bool // the markers have a higher epoch than the records
	partitions []moldau.TopicPartition
}

// dataEpoch is the producer epoch of the transaction's records.
func (c commit) dataEpoch() ident.ProducerEpoch {
	if c.bumped {
		return c.marker.Epoch - 1
	}
	return c.marker.Epoch
}

// confirmsCommit reports whether the last transaction was committed and a repeated commit may
// succeed. Recover withdraws the confirmation by removing the start time from the record.
func (tx *txn) confirmsCommit() bool {
	return tx.isCommitted() && !(tx.needsNewProducerID() && tx.started.IsZero())
}

func (tx *txn) isCommitted() bool { return tx.state == PrepareCommit || tx.state == CompleteCommit }
