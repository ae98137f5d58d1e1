package txn

import (
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// End is an EndTxn request.
type End struct {
	ID            string
	Producer      rsm.Producer
	Commit        bool
	Version       int16            // the client's transaction version
	NewProducerID ident.ProducerID // an unused producer ID, or NoProducer if none is allocated yet
	// ReinitsOnAbortError is true for a version 1 client that calls InitProducerId when its abort
	// is rejected, as librdkafka does. The Java client fails instead, so its abort must succeed; it
	// reinitializes later.
	ReinitsOnAbortError bool
}

// EndTransaction commits or aborts a transaction. The reply is a ProducerReply. Once it is sent,
// the outcome is final; the markers are written afterwards (T-5, T-6, T-9).
func (ts *Transactions) EndTransaction(now time.Time, ticket rsm.Ticket, req *End) Output {
	return ts.step(ts.find(req.ID), now, func(t *txnOp) {
		switch {
		case !t.stored: // the transactional ID is unknown
			t.reply(ticket, errorReply(errcode.InvalidProducerIDMapping))
		case req.Version < transactionV2:
			t.endV1(ticket, req)
		default:
			t.endV2(ticket, req)
		}
		t.proveLeadership() // the reply waits for a write, which a deposed coordinator cannot commit
	})
}

// endV1 handles EndTxn under transaction version 1, in which the client keeps its epoch (T-5).
func (t *txnOp) endV1(ticket rsm.Ticket, req *End) {
	code := t.repeatedEndCode(req.Commit)
	fencedByRecovery := t.isFencedByRecovery(req.Producer) // a crash may have lost some of its writes
	// Flink commits with EndTxn v5, and repeats the commit with v4 when it restores a checkpoint.
	committedWithV2 := t.version >= transactionV2 && t.isCommitted() && t.isRetryOfEpochBump(req.Producer)
	// confirmsCommit is false if a crash may have lost part of the committed transaction.
	committedWithV1 := t.version < transactionV2 && t.confirmsCommit() && req.Producer == t.producer
	committedBeforeRecovery := committedWithV1 && fencedByRecovery
	switch {
	case req.Commit && (committedWithV2 || committedBeforeRecovery):
		t.handleRepeatedEnd(ticket, req)
	case req.Producer.ID != t.producer.ID:
		t.reply(ticket, errorReply(errcode.InvalidProducerIDMapping))
	case fencedByRecovery && (req.Commit || req.ReinitsOnAbortError):
		t.reply(ticket, errorReply(errcode.InvalidProducerIDMapping))
	case fencedByRecovery:
		// Recovery has already aborted the transaction. The client's next one gets the error.
		t.reply(ticket, ProducerReply{Producer: t.producer})
	case !t.isCurrentProducer(req.Producer):
		t.reply(ticket, errorReply(errcode.ProducerFenced))
	case t.state == Ongoing:
		t.emitRecord(func(tx *txn) {
			tx.state = prepareState(req.Commit)
			tx.version = req.Version
			tx.next = ident.NoProducer // the producer ID stays the same
		})
		t.reply(ticket, ProducerReply{Producer: t.producer})
	case code == errcode.None:
		t.reply(ticket, ProducerReply{Producer: t.producer})
	default:
		t.reply(ticket, errorReply(code))
	}
}

// endV2 handles EndTxn under transaction version 2, in which the response gives the client a new
// epoch (T-6). A retried request carries the previous epoch. A producer is fenced by recovery if a
// crash may have lost some of its writes.
func (t *txnOp) endV2(ticket rsm.Ticket, req *End) {
	switch {
	case t.isNextProducer(req.Producer):
		// This ends the next transaction, which has no partitions yet because it waits for the
		// previous markers. A deferred Produce may still add one, so this request waits too.
		t.deferRequest(ticket, t.cfg.MaxMarkerWait, errorReply(errcode.ConcurrentTransactions), func(t *txnOp) {
			t.endV2(ticket, req)
		})
	// The request has the producer ID and epoch from before the last bump. In state Empty that bump
	// was an InitProducerId, so there is no EndTxn to repeat.
	case t.state != Empty && t.isRetryOfEpochBump(req.Producer):
		t.handleRepeatedEnd(ticket, req)
	case t.isRetryOfEpochBump(req.Producer) && req.Producer.ID != t.producer.ID && !req.Commit:
		// This is a retry of the abort that gave the client a new producer ID.
		t.reply(ticket, ProducerReply{Producer: t.producer})
	case t.isFencedByRecovery(req.Producer) && req.Commit:
		t.reply(ticket, errorReply(errcode.TransactionAbortable))
	case t.isFencedByRecovery(req.Producer):
		// Recovery has aborted the transaction. The client continues as after InitProducerId.
		t.init(ticket, &Init{ID: req.ID, Timeout: t.timeout, Expected: req.Producer, NewProducerID: req.NewProducerID})
	case req.Producer.ID != t.producer.ID:
		t.reply(ticket, errorReply(errcode.InvalidProducerIDMapping))
	case !t.isCurrentProducer(req.Producer):
		t.reply(ticket, errorReply(errcode.ProducerFenced))
	case t.state == Ongoing, !req.Commit:
		t.endAndBumpEpoch(ticket, req)
	default:
		t.reply(ticket, errorReply(errcode.InvalidTxnState))
	}
}

// handleRepeatedEnd responds to a retried EndTxn, or to one for a transaction that has timed out.
func (t *txnOp) handleRepeatedEnd(ticket rsm.Ticket, req *End) {
	code := t.repeatedEndCode(req.Commit)
	p := t.producer
	if code != errcode.None {
		t.reply(ticket, errorReply(code))
		return
	}
	if req.Commit && !t.confirmsCommit() { // a crash may have lost part of the committed transaction
		t.reply(ticket, errorReply(errcode.InvalidTxnState))
		return
	}
	// A repeated commit changes nothing, so that it can be repeated again after any restart. An
	// abort by a timeout or by recovery could not allocate a new producer ID, so that happens here.
	// One is needed if the epochs are exhausted, or if recovery has fenced the producer.
	if !req.Commit && (p.Epoch > maxClientEpoch || t.needsNewProducerID()) {
		if req.NewProducerID == ident.NoProducer {
			t.reply(ticket, needsProducerIDReply())
			return
		}
		p = rsm.Producer{ID: req.NewProducerID}
		// If the response is lost, these make the next request count as a retry.
		t.bumpedFrom, t.bumpedTo = req.Producer, p
		t.emitRecord(func(tx *txn) { tx.producer, tx.previous = p, t.producer.ID })
	}
	t.reply(ticket, ProducerReply{Producer: p})
}

// repeatedEndCode returns the error code for a retried EndTxn with the given outcome.
func (t *txnOp) repeatedEndCode(commit bool) errcode.Code {
	switch t.state {
	case prepareState(commit):
		return errcode.ConcurrentTransactions
	case completeState(commit):
		return errcode.None
	}
	return errcode.InvalidTxnState
}

// endAndBumpEpoch records the outcome and replies with the next epoch. If the epochs are exhausted,
// it replies with epoch 0 of a new producer ID, which takes effect once the markers are written. An
// abort is valid even without an ongoing transaction, because the client cannot know whether a
// Produce without a response started one.
func (t *txnOp) endAndBumpEpoch(ticket rsm.Ticket, req *End) {
	granted := rsm.Producer{ID: t.producer.ID, Epoch: t.producer.Epoch + 1}
	next := ident.NoProducer
	if t.isEpochExhausted() {
		if req.NewProducerID == ident.NoProducer {
			t.reply(ticket, needsProducerIDReply())
			return
		}
		next = req.NewProducerID
		granted = rsm.Producer{ID: req.NewProducerID}
	}
	t.prepare(prepareState(req.Commit), req.Version, next)
	t.reply(ticket, ProducerReply{Producer: granted})
}

// abortAndFence aborts the ongoing transaction because it timed out or a new producer took over
// (T-3, T-8). It bumps the epoch regardless of the client's transaction version.
func (t *txnOp) abortAndFence() { t.prepare(PrepareAbort, transactionV2, ident.NoProducer) }

// prepare emits a Prepare record with the next epoch. next is the producer ID that takes effect
// once the markers are written, or NoProducer.
func (t *txnOp) prepare(state State, version int16, next ident.ProducerID) {
	t.emitRecord(func(tx *txn) {
		if tx.state != Ongoing {
			tx.started, tx.partitions = t.now, nil
		}
		tx.state = state
		tx.version = version
		tx.next = next
		tx.producer.Epoch++
	})
}

func prepareState(commit bool) State {
	if commit {
		return PrepareCommit
	}
	return PrepareAbort
}

func completeState(commit bool) State {
	if commit {
		return CompleteCommit
	}
	return CompleteAbort
}
