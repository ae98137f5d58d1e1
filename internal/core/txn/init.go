package txn

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// Init is an InitProducerId with a transactional id.
type Init struct {
	ID      string
	Timeout time.Duration
	// Expected is the producer that the client goes on as (KIP-360); NoProducer where it begins.
	Expected rsm.Producer
	// NewProducerID is a producer id that nobody has had; NoProducer: none was asked for yet.
	NewProducerID moldau.ProducerID
}

// ProducerReply is the reply to an Init, and to an End: the producer to go on as. With NeedsProducerID set nothing was decided: the
// caller is to ask again with a fresh producer id.
type ProducerReply struct {
	Code            moldau.Code
	Producer        rsm.Producer
	NeedsProducerID bool
}

func errorReply(code moldau.Code) ProducerReply {
	return ProducerReply{Code: code, Producer: rsm.NoProducer()}
}

func needsProducerIDReply() ProducerReply {
	return ProducerReply{Producer: rsm.NoProducer(), NeedsProducerID: true}
}

// InitProducer gives a transactional id to the caller: whoever had it before is fenced, and its transaction aborted (T-3).
// The reply is a Granted.
func (s *Transactions) InitProducer(now time.Time, to rsm.Ticket, q *Init) Output {
	return s.step(s.find(q.ID), now, func(t *txnOp) {
		if q.Timeout <= 0 || q.Timeout > t.cfg.TimeoutMax {
			t.reply(to, errorReply(moldau.InvalidTransactionTimeout))
			return
		}
		t.init(to, q)
	})
}

func (t *txnOp) init(to rsm.Ticket, q *Init) {
	switch {
	case !t.mayInit(q.Expected):
		t.reply(to, errorReply(moldau.ProducerFenced))
	case t.isPreparing(), t.state == Ongoing:
		if t.state == Ongoing {
			t.abortAndFence()
		}
		t.deferRequest(to, errorReply(moldau.ConcurrentTransactions), func(t *txnOp) { t.init(to, q) })
	default:
		t.assignProducer(to, q)
	}
}

// mayInit reports whether a producer that goes on is the one that has the transactional id, as far as it has heard. One that was
// fenced may not abort the transaction of who has fenced it.
func (t *txnOp) mayInit(expected rsm.Producer) bool {
	return !t.stored || expected == rsm.NoProducer() || t.isCurrentProducer(expected) || t.isRetryOfEpochBump(expected) || t.isNextProducer(expected) || t.isFencedByRecovery(expected)
}

// assignProducer gives the transactional id to the caller, as the next epoch or, where there is none, another producer id. One that did not
// hear the answer gets it again.
func (t *txnOp) assignProducer(to rsm.Ticket, q *Init) {
	p := rsm.Producer{ID: t.producer.ID, Epoch: t.producer.Epoch + 1}
	switch {
	case t.isRetryOfEpochBump(q.Expected) && t.producer.Epoch <= maxClientEpoch && !t.needsNewProducerID():
		p = t.producer
	case !t.stored || t.isEpochExhausted() || t.needsNewProducerID():
		if q.NewProducerID == moldau.NoProducer {
			t.reply(to, needsProducerIDReply())
			return
		}
		p = rsm.Producer{ID: q.NewProducerID}
	}
	t.bumpedFrom, t.bumpedTo = q.Expected, p
	t.emitRecord(func(x *txn) {
		x.producer, x.timeout, x.state, x.partitions, x.started = p, q.Timeout, Empty, nil, time.Time{}
		x.previous, x.next = t.producer.ID, moldau.NoProducer
	})
	t.reply(to, ProducerReply{Producer: p})
}
