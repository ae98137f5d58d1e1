package partition

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// VerificationGuard is leave to begin the transaction of one producer on one partition: it was asked for before the transaction's
// coordinator was, and a marker takes it away. So nothing is appended to a transaction whose end was decided meanwhile: that
// would never have a marker, and the last stable offset would stand for ever (KAFKA-14402).
//
//	A asks the partition for a guard, and the coordinator whether the transaction has the partition: it has
//	B ends the transaction; the coordinator writes its marker to the partition
//	A appends with its guard, which is not valid any more
//
// KIP-890, L-23.
type VerificationGuard uint64

// NoGuard is no leave.
const NoGuard VerificationGuard = 0

// AppendOptions is for what not everybody may append.
type AppendOptions struct {
	// Guard begins a transaction.
	Guard VerificationGuard
	// Coordinated: a coordinator is the sender. It may write markers, and has no sequences.
	FromCoordinator bool
	// Bumped: a marker is of a transaction whose end has raised the epoch (KIP-890).
	EpochBumped bool
	// Sync: the batch is committed only once it is on disk, whatever flush.messages says.
	Sync bool
	// SilentSince, where it is not zero: a marker ends a transaction that is open at its epoch and whose producer was not heard of since
	// then, and no other.
	IdleSince time.Time
}

// verification is somebody who has asked for leave to begin a transaction.
type verification struct {
	guard          VerificationGuard
	epoch          moldau.ProducerEpoch
	lowestSequence moldau.Sequence // of those who have asked: the others come after it
	transactionV2  bool            // the client's sequences begin with 0 in each transaction (transaction version 2)
	updatedAt      time.Time
}

// verifyingProducersMax bounds the producers that have asked and not appended, and epochsMax their epochs.
const (
	verifyingProducersMax = 10_000
	verifyingEpochsMax    = 4
)

// StartVerification asks for leave to append b, a batch of a transaction. needed is false where none is needed, since the transaction is
// open here or Append is going to answer without: then the coordinator need not be asked. bumps: the client speaks transaction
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

// StartCoordinatorVerification is Enter for a coordinator, which has no batch yet.
func (p *Partition) StartCoordinatorVerification(id moldau.ProducerID, epoch moldau.ProducerEpoch) (g VerificationGuard, needed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.Online() {
		return NoGuard, false
	}
	if p.touchOpenTxnLocked(id, epoch) {
		return NoGuard, false
	}
	return p.startVerificationLocked(id, epoch, 0, false), true
}

// touchOpenTxnLocked reports whether the transaction is open for who is about to append to it. He has no guard, so nobody may take it for one that
// hangs before he has.
func (p *Partition) touchOpenTxnLocked(id moldau.ProducerID, epoch moldau.ProducerEpoch) bool {
	open, _ := p.log.Load().InTransaction(id, epoch)
	if open {
		p.log.Load().TouchProducer(id)
	}
	return open
}

func (p *Partition) startVerificationLocked(id moldau.ProducerID, epoch moldau.ProducerEpoch, first moldau.Sequence, transactionV2 bool) VerificationGuard {
	list := p.mu.verifications[id]
	i := slices.IndexFunc(list, func(e verification) bool { return e.epoch == epoch })
	if i < 0 {
		p.evictVerificationLocked(id)
		p.mu.lastGuard++
		list = append(p.mu.verifications[id], verification{guard: p.mu.lastGuard, epoch: epoch, lowestSequence: first})
		i = len(list) - 1
	}
	e := &list[i]
	e.lowestSequence, e.transactionV2, e.updatedAt = min(e.lowestSequence, first), transactionV2, p.flusher.env.Clock.Now()
	if p.mu.verifications == nil {
		p.mu.verifications = make(map[moldau.ProducerID][]verification)
	}
	p.mu.verifications[id] = list
	return e.guard
}

// findVerificationLocked is the entry of a producer at an epoch. One that claims a later epoch takes nothing from it.
func (p *Partition) findVerificationLocked(id moldau.ProducerID, epoch moldau.ProducerEpoch) (verification, bool) {
	list := p.mu.verifications[id]
	i := slices.IndexFunc(list, func(e verification) bool { return e.epoch == epoch })
	if i < 0 {
		return verification{}, false
	}
	return list[i], true
}

// clearVerificationsLocked ends leave that b, which was appended, has used or takes away. A marker whose epoch was raised bears that of
// the next transaction, which may wait to begin already; leave for that one stays.
func (p *Partition) clearVerificationsLocked(opts AppendOptions, b record.Batch) {
	id, epoch := b.ProducerID(), b.ProducerEpoch()
	if !b.IsTransactional() || p.mu.verifications[id] == nil || plant.Has(plant.LeaveOutlivesMarker) {
		return
	}
	remaining := slices.DeleteFunc(p.mu.verifications[id], func(e verification) bool {
		return e.epoch < epoch || e.epoch == epoch && !(b.IsControl() && opts.EpochBumped)
	})
	if p.mu.verifications[id] = remaining; len(remaining) == 0 {
		delete(p.mu.verifications, id)
	}
}

// evictVerificationLocked makes room for an entry of a producer in the place of the oldest, whose guard is not valid any more.
func (p *Partition) evictVerificationLocked(id moldau.ProducerID) {
	if list := p.mu.verifications[id]; len(list) >= verifyingEpochsMax {
		p.mu.verifications[id] = slices.Delete(list, 0, 1)
		return
	}
	if p.mu.verifications[id] != nil || len(p.mu.verifications) < verifyingProducersMax {
		return
	}
	oldest := moldau.NoProducer
	for other, list := range p.mu.verifications {
		if oldest == moldau.NoProducer || list[0].updatedAt.Before(p.mu.verifications[oldest][0].updatedAt) {
			oldest = other
		}
	}
	delete(p.mu.verifications, oldest)
}

// CheckAppend says whether AppendWith would take b, as far as its producer is concerned: nil, or an error as of AppendWith with its
// code. It is for a coordinator that is the only one to append.
func (p *Partition) CheckAppend(opts AppendOptions, b record.Batch) (moldau.Code, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if code := p.unavailableCode(); code != moldau.None {
		return code, p.failureLocked()
	}
	if _, err := p.checkAppendLocked(opts, b); err != nil {
		return errorCodeFor(err), err
	}
	return moldau.None, nil
}

// checkAppendLocked compares b with what its producer sent before, and with the leave that it needs. dup is as of CheckProducer.
func (p *Partition) checkAppendLocked(opts AppendOptions, b record.Batch) (dup *commitlog.AppendInfo, err error) {
	log := p.log.Load()
	if !opts.IdleSince.IsZero() && !slices.ContainsFunc(log.OpenTransactions(), func(o commitlog.OpenTransaction) bool {
		return o.ID == b.ProducerID() && o.Epoch == b.ProducerEpoch() && o.IsIdleSince(opts.IdleSince)
	}) {
		return nil, fmt.Errorf("producer %d in %v: %w: none is open that is silent", b.ProducerID(), p.Name, commitlog.ErrInvalidTxnState)
	}
	if opts.FromCoordinator {
		err = log.CheckCoordinatorBatch(b, opts.EpochBumped)
	} else {
		dup, err = log.CheckProducer(b)
	}
	if err != nil || dup != nil || !b.IsTransactional() || b.IsControl() {
		return dup, err
	}
	open, known := log.InTransaction(b.ProducerID(), b.ProducerEpoch())
	if open {
		return nil, nil
	}
	e, ok := p.findVerificationLocked(b.ProducerID(), b.ProducerEpoch())
	switch {
	case !ok || e.guard != opts.Guard:
		return nil, fmt.Errorf("producer %d in %v: %w: it is not part of an open one", b.ProducerID(), p.Name, commitlog.ErrInvalidTxnState)
	case opts.FromCoordinator:
	case b.BaseSequence() > e.lowestSequence:
		return nil, fmt.Errorf("producer %d in %v: %w: %d, and %d waits to be verified", b.ProducerID(), p.Name, commitlog.ErrOutOfOrderSequence,
			b.BaseSequence(), e.lowestSequence)
	case e.transactionV2 && !known && b.BaseSequence() != 0:
		return nil, fmt.Errorf("producer %d in %v: %w: %d is the first of a transaction", b.ProducerID(), p.Name, commitlog.ErrOutOfOrderSequence,
			b.BaseSequence())
	}
	return nil, nil
}

// LateTransactions lists the transactions that are open here and whose producers were not heard of since before (L-30).
func (p *Partition) LateTransactions(before time.Time) []commitlog.OpenTransaction {
	return p.openTransactions(func(o commitlog.OpenTransaction) bool { return o.IsIdleSince(before) })
}

// InheritedTransactions lists the transactions that were open when this leadership began, and are.
func (p *Partition) InheritedTransactions() []commitlog.OpenTransaction {
	epochStart := moldau.Offset(p.epochStartOffset.Load())
	return p.openTransactions(func(o commitlog.OpenTransaction) bool { return o.TxnStart < epochStart })
}

// openTransactions lists the open transactions that count. Where none is open it costs next to nothing.
func (p *Partition) openTransactions(match func(commitlog.OpenTransaction) bool) (open []commitlog.OpenTransaction) {
	if log := p.Log(); log == nil || p.LastStableOffset() == log.End() {
		return nil
	}
	_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has none
		open = slices.DeleteFunc(log.OpenTransactions(), func(o commitlog.OpenTransaction) bool { return !match(o) })
		return nil
	})
	return open
}
