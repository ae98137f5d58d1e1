package txn

import (
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Init is an InitProducerId request with a transactional ID.
type Init struct {
	ID      string
	Timeout time.Duration
	// Expected is the client's current producer ID and epoch (KIP-360), or NoProducer for a new
	// client.
	Expected rsm.Producer
	// NewProducerID is an unused producer ID, or NoProducer if the caller has not allocated one
	// yet.
	NewProducerID ident.ProducerID
}

// ProducerReply is the reply to an Init or an End. Producer is the ID and epoch that the client
// must use next. If NeedsProducerID is set, nothing has changed, and the caller must resubmit the
// request with NewProducerID set.
type ProducerReply struct {
	Code            errcode.Code
	Producer        rsm.Producer
	NeedsProducerID bool
}

func errorReply(code errcode.Code) ProducerReply {
	return ProducerReply{Code: code, Producer: rsm.NoProducer()}
}

func needsProducerIDReply() ProducerReply {
	return ProducerReply{Producer: rsm.NoProducer(), NeedsProducerID: true}
}

// InitProducer assigns the transactional ID to the requesting client. It fences the previous
// producer and aborts its ongoing transaction (T-3). The reply is a ProducerReply.
func (ts *Transactions) InitProducer(now time.Time, ticket rsm.Ticket, req *Init) Output {
	return ts.step(ts.find(req.ID), now, func(t *txnOp) {
		if req.Timeout <= 0 || req.Timeout > t.cfg.TimeoutMax {
			t.reply(ticket, errorReply(errcode.InvalidTransactionTimeout))
			return
		}
		t.init(ticket, req)
		t.proveLeadership() // the reply waits for a write, which a deposed coordinator cannot commit
	})
}

func (t *txnOp) init(ticket rsm.Ticket, req *Init) {
	switch {
	case !t.mayInit(req.Expected):
		t.reply(ticket, errorReply(errcode.ProducerFenced))
	case t.isPreparing(), t.state == Ongoing:
		if t.state == Ongoing {
			t.abortAndFence()
		}
		// Try again once the markers are written, or reply with the error if the wait times out.
		t.deferRequest(ticket, t.cfg.MaxMarkerWait, errorReply(errcode.ConcurrentTransactions), func(t *txnOp) {
			t.init(ticket, req)
		})
	default:
		t.assignProducer(ticket, req)
	}
}

// mayInit reports whether a client that presents expected may initialize: it must be a new client
// or the current owner of the transactional ID. A producer that was fenced by another must not
// abort its successor's transaction. One that was fenced by recovery, because a crash may have lost
// its writes, has no successor.
func (t *txnOp) mayInit(expected rsm.Producer) bool {
	isNewClient := !t.stored || expected == rsm.NoProducer()
	// The next producer is the ID and epoch that EndTxn has returned while its markers are pending.
	isOwner := t.isCurrentProducer(expected) || t.isRetryOfEpochBump(expected) || t.isNextProducer(expected)
	return isNewClient || isOwner || t.isFencedByRecovery(expected)
}

// assignProducer gives the client the next epoch, or a new producer ID if the current one cannot be
// used. A client that missed the previous response gets the same producer ID and epoch again.
func (t *txnOp) assignProducer(ticket rsm.Ticket, req *Init) {
	p := rsm.Producer{ID: t.producer.ID, Epoch: t.producer.Epoch + 1}
	// needsNewProducerID is true after recovery has fenced the producer. A client may use
	// maxClientEpoch, but the epochs are then exhausted, because it cannot get the next. Only the
	// abort that fences it goes beyond.
	isUsable := t.producer.Epoch <= maxClientEpoch && !t.needsNewProducerID()
	switch {
	case t.isRetryOfEpochBump(req.Expected) && isUsable:
		p = t.producer
	case !t.stored || t.isEpochExhausted() || t.needsNewProducerID():
		if req.NewProducerID == ident.NoProducer {
			t.reply(ticket, needsProducerIDReply())
			return
		}
		p = rsm.Producer{ID: req.NewProducerID}
	}
	t.bumpedFrom, t.bumpedTo = req.Expected, p // lets isRetryOfEpochBump recognize a retry
	t.emitRecord(func(tx *txn) {
		tx.producer = p
		tx.timeout = req.Timeout
		tx.state = Empty
		tx.partitions = nil
		tx.started = time.Time{}
		tx.previous = t.producer.ID // also if the ID stays, because NoProducer means fenced by recovery
		tx.next = ident.NoProducer
	})
	t.reply(ticket, ProducerReply{Producer: p})
}
