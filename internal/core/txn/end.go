package txn

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// End is an EndTxn.
type End struct {
	ID            string
	Producer      rsm.Producer
	Commit        bool
	Version       int16             // of the transactions that the client speaks
	NewProducerID moldau.ProducerID // as in Init
	// Renews: a client of version 1 asks for another producer when its abort is refused, as librdkafka does. Java clients fail then, and ask later.
	ReinitsOnAbortError bool
}

// EndTransaction commits or aborts. Once the reply, a Granted, is released the outcome stands; the markers follow (T-5, T-6,
// T-9).
func (s *Transactions) EndTransaction(now time.Time, to rsm.Ticket, q *End) Output {
	return s.step(s.find(q.ID), now, func(t *txnOp) {
		switch {
		case !t.stored:
			t.reply(to, errorReply(moldau.InvalidProducerIDMapping))
		case q.Version < transactionV2:
			t.endV1(to, q)
		default:
			t.endV2(to, q)
		}
	})
}

// endV1 is EndTxn of a client that keeps its epoch (T-5).
func (t *txnOp) endV1(to rsm.Ticket, q *End) {
	switch code := t.repeatedEndCode(q.Commit); {
	case q.Commit && t.version >= transactionV2 && t.isCommitted() && t.isRetryOfEpochBump(q.Producer):
		// Flink commits with EndTxn v5, and repeats the commit with v4 when it restores a checkpoint.
		t.handleRepeatedEnd(to, q)
	case q.Commit && t.version < transactionV2 && t.confirmsCommit() && t.isFencedByRecovery(q.Producer) && q.Producer == t.producer:
		t.handleRepeatedEnd(to, q)
	case q.Producer.ID != t.producer.ID, t.isFencedByRecovery(q.Producer) && (q.Commit || q.ReinitsOnAbortError):
		t.reply(to, errorReply(moldau.InvalidProducerIDMapping))
	case t.isFencedByRecovery(q.Producer):
		t.reply(to, ProducerReply{Producer: t.producer}) // whatever it had is aborted; it hears the rest when it begins the next
	case !t.isCurrentProducer(q.Producer):
		t.reply(to, errorReply(moldau.ProducerFenced))
	case t.state == Ongoing:
		t.emitRecord(func(x *txn) { x.state, x.version, x.next = prepareState(q.Commit), q.Version, moldau.NoProducer })
		t.reply(to, ProducerReply{Producer: t.producer})
	case code == moldau.None:
		t.reply(to, ProducerReply{Producer: t.producer})
	default:
		t.reply(to, errorReply(code))
	}
}

// endV2 is EndTxn of a client that goes on with the epoch that the answer tells (T-6). A request that is sent again bears
// the epoch before.
func (t *txnOp) endV2(to rsm.Ticket, q *End) {
	switch {
	case t.isNextProducer(q.Producer):
		// Nothing has joined its transaction, which waits for the markers of the one before; there may be a Produce that does.
		t.deferRequest(to, errorReply(moldau.ConcurrentTransactions), func(t *txnOp) { t.endV2(to, q) })
	case t.state != Empty && t.isRetryOfEpochBump(q.Producer):
		t.handleRepeatedEnd(to, q)
	case t.isRetryOfEpochBump(q.Producer) && q.Producer.ID != t.producer.ID && !q.Commit:
		t.reply(to, ProducerReply{Producer: t.producer}) // a retry of the abort that gave this client a new producer id
	case t.isFencedByRecovery(q.Producer) && q.Commit:
		t.reply(to, errorReply(moldau.TransactionAbortable))
	case t.isFencedByRecovery(q.Producer):
		t.init(to, &Init{ID: q.ID, Timeout: t.timeout, Expected: q.Producer, NewProducerID: q.NewProducerID})
	case q.Producer.ID != t.producer.ID:
		t.reply(to, errorReply(moldau.InvalidProducerIDMapping))
	case !t.isCurrentProducer(q.Producer):
		t.reply(to, errorReply(moldau.ProducerFenced))
	case t.state == Ongoing, !q.Commit:
		t.endAndBumpEpoch(to, q)
	default:
		t.reply(to, errorReply(moldau.InvalidTxnState))
	}
}

// handleRepeatedEnd answers an end that comes again, or to a transaction that has timed out.
func (t *txnOp) handleRepeatedEnd(to rsm.Ticket, q *End) {
	code, p := t.repeatedEndCode(q.Commit), t.producer
	if code != moldau.None {
		t.reply(to, errorReply(code))
		return
	}
	if q.Commit && !t.confirmsCommit() {
		t.reply(to, errorReply(moldau.InvalidTxnState))
		return
	}
	// A repeated commit changes nothing, so that it can be repeated again after any restart.
	if !q.Commit && (p.Epoch > maxClientEpoch || t.needsNewProducerID()) { // a time-out had no other id to go on with
		if q.NewProducerID == moldau.NoProducer {
			t.reply(to, needsProducerIDReply())
			return
		}
		p = rsm.Producer{ID: q.NewProducerID}
		t.bumpedFrom, t.bumpedTo = q.Producer, p
		t.emitRecord(func(x *txn) { x.producer, x.previous = p, t.producer.ID })
	}
	t.reply(to, ProducerReply{Producer: p})
}

// repeatedEndCode is the answer to an end that comes again.
func (t *txnOp) repeatedEndCode(commit bool) moldau.Code {
	switch t.state {
	case prepareState(commit):
		return moldau.ConcurrentTransactions
	case completeState(commit):
		return moldau.None
	}
	return moldau.InvalidTxnState
}

// endAndBumpEpoch records how the transaction ends, and the epoch to go on with; that of an id whose epochs are used up is the first of
// another id, once the markers are written. An abort needs no open transaction: there may be a Produce whose answer was lost.
func (t *txnOp) endAndBumpEpoch(to rsm.Ticket, q *End) {
	granted := rsm.Producer{ID: t.producer.ID, Epoch: t.producer.Epoch + 1}
	next := moldau.NoProducer
	if t.isEpochExhausted() {
		if q.NewProducerID == moldau.NoProducer {
			t.reply(to, needsProducerIDReply())
			return
		}
		next, granted = q.NewProducerID, rsm.Producer{ID: q.NewProducerID}
	}
	t.prepare(prepareState(q.Commit), q.Version, next)
	t.reply(to, ProducerReply{Producer: granted})
}

// abortAndFence aborts the open transaction of a producer that is not to go on as it is: it has timed out, or another one has come
// (T-3, T-8). The epoch rises, whatever the client speaks.
func (t *txnOp) abortAndFence() { t.prepare(PrepareAbort, transactionV2, moldau.NoProducer) }

// prepare records how the transaction ends, at the next epoch.
func (t *txnOp) prepare(state State, version int16, next moldau.ProducerID) {
	t.emitRecord(func(x *txn) {
		if x.state != Ongoing {
			x.started, x.partitions = t.now, nil
		}
		x.state, x.version, x.next = state, version, next
		x.producer.Epoch++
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
