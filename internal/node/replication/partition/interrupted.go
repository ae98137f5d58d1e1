package partition

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// InterruptedTxn is a transaction that has been open since before the topic was deleted and restored.
// The leader accepts no record or marker of its producer until it is resolved. Otherwise aborted
// records could become visible:
//  1. The producer aborts while the topic is deleted, so the partition gets no marker.
//  2. The topic is restored, and the producer's next transaction writes to the partition.
//  3. The commit marker of that transaction also commits the aborted records.
type InterruptedTxn struct {
	txn.Interrupted
	leader           *Partition
	leaderEpoch      ident.LeaderEpoch
	coordinatorEpoch int32
	first, last      moldau.Offset // its records lie in this range
}

// AbortedTxn is an InterruptedTxn that the leader has aborted.
type AbortedTxn struct {
	Producer    ident.ProducerID
	First, Last moldau.Offset // its records lie in this range, possibly between those of other producers
	IsUnknown   bool          // no coordinator knew its outcome
}

// interruptedTxns belongs to one leader epoch. The next leader asks the coordinators again.
type interruptedTxns struct {
	unresolved []InterruptedTxn
	aborted    []AbortedTxn
}

func (t *interruptedTxns) has(id ident.ProducerID) bool {
	return t != nil && slices.ContainsFunc(t.unresolved, func(i InterruptedTxn) bool { return i.Producer.ID == id })
}

// findInterruptedLocked must be called at the start of a leader epoch.
func (p *Partition) findInterruptedLocked(epoch ident.LeaderEpoch) {
	p.mu.interrupted = nil
	r := p.Settings().Restoration
	if r == nil || p.Name.Partition >= r.Partitions || p.Settings().Mirror.ReadOnly() {
		return
	}
	p.mu.interrupted = new(interruptedTxns)
	log := p.log.Load()
	deletedMs := r.DeletedMs
	if r.IsTruncated(p.Name.Partition) {
		deletedMs = 0
	}
	for _, open := range log.OpenTransactions() {
		if max(log.EpochAt(open.TxnStart), p.RemoteLog().EpochAt(open.TxnStart)) >= r.Epoch {
			continue
		}
		producer := rsm.Producer{ID: open.ID, Epoch: open.Epoch}
		p.mu.interrupted.unresolved = append(p.mu.interrupted.unresolved, InterruptedTxn{
			Interrupted:      txn.Interrupted{Producer: producer, Partition: p.Name, DeletedMs: deletedMs},
			leader:           p,
			leaderEpoch:      epoch,
			coordinatorEpoch: max(open.CoordinatorEpoch, 0), // -1 if the producer has no marker yet
			first:            open.TxnStart,
			last:             max(open.TxnStart, open.LastOffset),
		})
	}
}

// InterruptedTxns returns the transactions that the leader has yet to resolve.
func (p *Partition) InterruptedTxns() []InterruptedTxn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.interrupted == nil || p.mu.leader == nil || !p.Online() {
		return nil
	}
	return slices.Clone(p.mu.interrupted.unresolved)
}

// AbortedTxns returns the interrupted transactions that were aborted in this leader epoch.
func (p *Partition) AbortedTxns() []AbortedTxn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.interrupted == nil {
		return nil
	}
	return slices.Clone(p.mu.interrupted.aborted)
}

// Resolve appends the marker that the partition has missed, if any, and admits the producer again.
// After a failure, InterruptedTxns still lists t. Only one goroutine may list and resolve transactions.
func (t InterruptedTxn) Resolve(outcome txn.Outcome) {
	p := t.leader
	opts := AppendOptions{ExpectedEpoch: &t.leaderEpoch, FromCoordinator: true, resolves: true}
	if outcome != txn.OutcomePending {
		now := moldau.Timestamp(p.clusterClock().Now().UnixMilli())
		marker := record.Marker{Commit: outcome == txn.OutcomeCommitted, CoordinatorEpoch: t.coordinatorEpoch}
		batch := record.BuildMarker(0 /* base offset */, now, t.Producer.ID, t.Producer.Epoch, marker)
		if _, code, _ := p.AppendWith(opts, batch, false /* acksAll */, nil, 0); code != errcode.None {
			return
		}
	}
	if outcome == txn.OutcomeUnknown {
		p.flusher().logger.Warn("aborted a transaction that ended while its topic was deleted; its outcome is unknown",
			"partition", p.Name.String(), "producer", int64(t.Producer.ID),
			"first_offset", int64(t.first), "last_offset", int64(t.last))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.leadsLocked(opts) {
		return
	}
	all := p.mu.interrupted
	all.unresolved = slices.DeleteFunc(all.unresolved, func(other InterruptedTxn) bool { return other == t })
	if outcome == txn.OutcomeUnknown || outcome == txn.OutcomeAborted {
		all.aborted = append(all.aborted, AbortedTxn{t.Producer.ID, t.first, t.last, outcome == txn.OutcomeUnknown})
	}
}
