package partition

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// VerificationGuard permits one producer to start a transaction on one partition (KIP-890, L-23).
// The broker obtains it before verifying the transaction with the coordinator, and a marker
// invalidates it. This closes the following race:
//  1. A produce request obtains a guard, and the coordinator confirms that the partition is in the
//     transaction.
//  2. The transaction ends, and the coordinator writes its marker to the partition.
//  3. The produce request appends. Its guard is now invalid, so the append is rejected.
//
// Otherwise step 3 would open a transaction that never gets a marker, and the last stable offset
// would never advance again (KAFKA-14402).
type VerificationGuard uint64

// NoGuard is the absence of a guard.
const NoGuard VerificationGuard = 0

// AppendOptions holds the origin of an append and its transaction verification guard (KIP-890).
type AppendOptions struct {
	// ExpectedEpoch, if not nil, makes the append fail with NOT_LEADER_OR_FOLLOWER unless this
	// replica leads in exactly that epoch. It fences a coordinator whose state is out of date.
	ExpectedEpoch *ident.LeaderEpoch
	// Guard is required for the first batch of a transaction.
	Guard VerificationGuard
	// FromCoordinator marks a write by a coordinator, which may be a marker and has no sequence
	// numbers.
	FromCoordinator bool
	// EpochBumped marks a marker whose transaction ended with a producer epoch bump (KIP-890).
	EpochBumped bool
	// Sync makes the batch count as committed only once it is on the leader's disk, whatever
	// flush.messages says. Followers do not sync for it.
	Sync bool
	// IdleSince, if not zero, makes a marker conditional. It is accepted only if a transaction is
	// open in the marker's epoch and its producer has been idle since that time.
	IdleSince time.Time
	// FetchTimes, if not nil, keeps an append with acks=1 from waiting for followers that are busy.
	FetchTimes replica.FetchTimes
	// Commit, if not nil, leaves it to the caller to start the journal's commit.
	Commit *PendingCommit

	// original is set for a retry of a batch that is older than the five that the producer state
	// remembers. Unlike Kafka, the leader then searches the log, and has found the batch here.
	original *commitlog.AppendInfo
	// isSearched is set after that search, whatever its result.
	isSearched bool
	// resolves is set for the marker of an InterruptedTxn.
	resolves bool
}

// verification is the state of a pending transaction verification for one producer epoch.
type verification struct {
	guard          VerificationGuard
	epoch          ident.ProducerEpoch
	lowestSequence ident.Sequence // lowest base sequence awaiting verification; it must be appended first
	transactionV2  bool           // sequences restart at 0 in each transaction
	updatedAt      time.Time
}

// verifyingProducersMax limits the number of producers with a pending verification, and
// verifyingEpochsMax the number of epochs per producer.
const (
	verifyingProducersMax = 10_000
	verifyingEpochsMax    = 4
)

// StartVerification returns a guard for appending the transactional batch b. needed is false if the
// coordinator need not be consulted: the transaction is already open on this partition, or Append
// will reject b or treat it as a duplicate. transactionV2 is true if the client uses transaction
// version 2.
func (p *Partition) StartVerification(b record.Batch, transactionV2 bool) (g VerificationGuard, needed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.Online() {
		return NoGuard, false
	}
	log := p.log.Load()
	if dup, err := log.CheckProducer(b); dup != nil || err != nil {
		return NoGuard, false
	}
	if p.touchOpenTxnLocked(b.ProducerID(), b.ProducerEpoch()) {
		return NoGuard, false
	}
	return p.startVerificationLocked(b.ProducerID(), b.ProducerEpoch(), b.BaseSequence(), transactionV2), true
}

// StartCoordinatorVerification is like StartVerification for a coordinator, which has not built its
// batch yet.
func (p *Partition) StartCoordinatorVerification(
	id ident.ProducerID, epoch ident.ProducerEpoch,
) (g VerificationGuard, needed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.Online() {
		return NoGuard, false
	}
	if p.touchOpenTxnLocked(id, epoch) {
		return NoGuard, false
	}
	return p.startVerificationLocked(id, epoch, 0 /* first */, false /* transactionV2 */), true
}

// touchOpenTxnLocked reports whether the producer has an open transaction, and if so marks the
// producer as active. The caller is about to append without a guard, so the transaction must not be
// aborted as hanging in the meantime.
func (p *Partition) touchOpenTxnLocked(id ident.ProducerID, epoch ident.ProducerEpoch) bool {
	open, _ := p.log.Load().InTransaction(id, epoch)
	if open {
		p.log.Load().TouchProducer(id)
	}
	return open
}

func (p *Partition) startVerificationLocked(
	id ident.ProducerID, epoch ident.ProducerEpoch, first ident.Sequence, transactionV2 bool,
) VerificationGuard {
	list := p.mu.verifications[id]
	i := slices.IndexFunc(list, func(v verification) bool { return v.epoch == epoch })
	if i < 0 {
		p.evictVerificationLocked(id)
		p.mu.lastGuard++
		list = append(p.mu.verifications[id], verification{guard: p.mu.lastGuard, epoch: epoch, lowestSequence: first})
		i = len(list) - 1
	}
	v := &list[i]
	v.lowestSequence = min(v.lowestSequence, first)
	v.transactionV2 = transactionV2
	v.updatedAt = p.flusher().env.Clock.Now()
	if p.mu.verifications == nil {
		p.mu.verifications = make(map[ident.ProducerID][]verification)
	}
	p.mu.verifications[id] = list
	return v.guard
}

// findVerificationLocked returns the pending verification for a producer epoch. Epochs are tracked
// separately, so a request that claims a later epoch does not invalidate it.
func (p *Partition) findVerificationLocked(id ident.ProducerID, epoch ident.ProducerEpoch) (verification, bool) {
	list := p.mu.verifications[id]
	i := slices.IndexFunc(list, func(v verification) bool { return v.epoch == epoch })
	if i < 0 {
		return verification{}, false
	}
	return list[i], true
}

// clearVerificationsLocked removes the verifications that the appended batch b used or invalidated.
// A marker with a bumped epoch carries the epoch of the next transaction, which may already be
// awaiting verification, so that entry is kept.
func (p *Partition) clearVerificationsLocked(opts AppendOptions, b record.Batch) {
	id, epoch := b.ProducerID(), b.ProducerEpoch()
	if !b.IsTransactional() || p.mu.verifications[id] == nil {
		return
	}
	hasNextEpoch := b.IsControl() && opts.EpochBumped
	remaining := slices.DeleteFunc(p.mu.verifications[id], func(v verification) bool {
		return v.epoch < epoch || (v.epoch == epoch && !hasNextEpoch)
	})
	p.mu.verifications[id] = remaining
	if len(remaining) == 0 {
		delete(p.mu.verifications, id)
	}
}

// evictVerificationLocked makes room for a new verification of producer id. At the limit of epochs
// it evicts that producer's oldest entry. At the limit of producers it evicts all entries of the
// one whose first entry is oldest. Their guards become invalid.
func (p *Partition) evictVerificationLocked(id ident.ProducerID) {
	if list := p.mu.verifications[id]; len(list) >= verifyingEpochsMax {
		p.mu.verifications[id] = slices.Delete(list, 0, 1)
		return
	}
	if p.mu.verifications[id] != nil || len(p.mu.verifications) < verifyingProducersMax {
		return
	}
	oldest := ident.NoProducer
	for other, list := range p.mu.verifications {
		if oldest == ident.NoProducer || list[0].updatedAt.Before(p.mu.verifications[oldest][0].updatedAt) {
			oldest = other
		}
	}
	delete(p.mu.verifications, oldest)
}

// CheckAppend runs the producer state checks of AppendWith without appending, and returns the same
// code and error. The result stays valid only for a coordinator that is the partition's sole
// writer.
func (p *Partition) CheckAppend(opts AppendOptions, b record.Batch) (errcode.Code, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if code := p.unavailableCode(); code != errcode.None {
		return code, p.failureLocked()
	}
	if !p.leadsLocked(opts) {
		return errcode.NotLeaderOrFollower, nil
	}
	if _, err := p.checkAppendLocked(opts, b); err != nil {
		return errorCodeFor(err), err
	}
	return errcode.None, nil
}

// checkAppendLocked validates b against the producer state and the verification guard. dup is the
// original append if b is a duplicate.
func (p *Partition) checkAppendLocked(opts AppendOptions, b record.Batch) (dup *commitlog.AppendInfo, err error) {
	log := p.log.Load()
	isIdleTxn := func(o commitlog.OpenTransaction) bool {
		return o.ID == b.ProducerID() && o.Epoch == b.ProducerEpoch() && o.IsIdleSince(opts.IdleSince)
	}
	if !opts.IdleSince.IsZero() && !slices.ContainsFunc(log.OpenTransactions(), isIdleTxn) {
		return nil, fmt.Errorf("producer %d in %v: %w: no idle transaction is open",
			b.ProducerID(), p.Name, commitlog.ErrInvalidTxnState)
	}
	if opts.FromCoordinator {
		err = log.CheckCoordinatorBatch(b, opts.EpochBumped)
	} else {
		dup, err = log.CheckProducer(b)
		if _, needsSearch := log.MayRepeatForgotten(b, p.Settings().LogAppendTime); needsSearch && !opts.isSearched {
			err = commitlog.ErrOutOfOrderSequence // leads to appendLateRetry
		}
	}
	// The batch is in the log, so it is a duplicate although its sequence looks out of order. A
	// producer that was fenced meanwhile must still learn of that.
	if opts.original != nil && !errors.Is(err, commitlog.ErrStaleProducerEpoch) {
		return opts.original, nil
	}
	if err != nil {
		return nil, err
	}
	if dup != nil || !b.IsTransactional() || b.IsControl() { // only new transactional data needs a guard
		return dup, nil
	}
	open, known := log.InTransaction(b.ProducerID(), b.ProducerEpoch()) // known: the producer has state here
	if open {
		return nil, nil
	}
	v, ok := p.findVerificationLocked(b.ProducerID(), b.ProducerEpoch())
	switch {
	case !ok || v.guard != opts.Guard:
		return nil, fmt.Errorf("producer %d in %v: %w: batch is not part of an ongoing transaction",
			b.ProducerID(), p.Name, commitlog.ErrInvalidTxnState)
	case opts.FromCoordinator: // its batches have no sequence numbers
	case b.BaseSequence() > v.lowestSequence:
		return nil, fmt.Errorf("producer %d in %v: %w: got sequence %d while sequence %d is awaiting verification",
			b.ProducerID(), p.Name, commitlog.ErrOutOfOrderSequence,
			b.BaseSequence(), v.lowestSequence)
	case v.transactionV2 && !known && b.BaseSequence() != 0:
		return nil, fmt.Errorf("producer %d in %v: %w: transaction starts at sequence %d instead of 0",
			b.ProducerID(), p.Name, commitlog.ErrOutOfOrderSequence,
			b.BaseSequence())
	}
	return nil, nil
}

// LateTransactions returns the open transactions whose producers have been idle since before
// (L-30).
func (p *Partition) LateTransactions(before time.Time) []commitlog.OpenTransaction {
	return p.openTransactions(func(o commitlog.OpenTransaction) bool { return o.IsIdleSince(before) })
}

// InheritedTransactions returns the open transactions that started before the current leader epoch.
func (p *Partition) InheritedTransactions() []commitlog.OpenTransaction {
	epochStart := moldau.Offset(p.offsets.epochStart.Load())
	return p.openTransactions(func(o commitlog.OpenTransaction) bool { return o.TxnStart < epochStart })
}

// openTransactions returns the open transactions that satisfy match. It avoids the mutex if no
// transaction is open. Those that a mirror has copied are for the source to end, so it returns none.
func (p *Partition) openTransactions(match func(commitlog.OpenTransaction) bool) (open []commitlog.OpenTransaction) {
	if log := p.Log(); log == nil || p.LastStableOffset() == log.End() || p.Settings().Mirror.ReadOnly() {
		return nil
	}
	_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has none
		open = slices.DeleteFunc(log.OpenTransactions(), func(o commitlog.OpenTransaction) bool { return !match(o) })
		return nil
	})
	return open
}
