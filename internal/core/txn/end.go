package txn

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// End is an EndTxn.
type End struct {
	ID       string
	Producer rsm.Producer
	Commit   bool
	Version  int16             // of the transactions that the client speaks
	Fresh    moldau.ProducerID // as in Init
	// Renews: a client of version 1 asks for another producer when its abort is refused, as librdkafka does. Java clients fail then, and ask later.
	Renews bool
}

// EndTransaction commits or aborts. Once the reply, a Granted, is released the outcome stands; the markers follow (T-5, T-6,
// T-9).
func (s *Transactions) EndTransaction(now time.Time, to rsm.Ticket, q *End) Output {
	return s.step(s.find(q.ID), now, func(t *turn) {
		switch {
		case !t.stored:
			t.reply(to, refused(moldau.InvalidProducerIDMapping))
		case q.Version < bumping:
			t.endAtEpoch(to, q)
		default:
			t.endAndBump(to, q)
		}
	})
}

// endAtEpoch is EndTxn of a client that keeps its epoch (T-5).
func (t *turn) endAtEpoch(to rsm.Ticket, q *End) {
	switch code := t.repeated(q.Commit); {
	case q.Commit && t.version >= bumping && t.isCommitted() && t.unaware(q.Producer):
		// Flink commits with EndTxn v5, and repeats the commit with v4 when it restores a checkpoint.
		t.endAgain(to, q)
	case q.Commit && t.version < bumping && t.confirmsCommit() && t.stray(q.Producer) && q.Producer == t.producer:
		t.endAgain(to, q)
	case q.Producer.ID != t.producer.ID, t.stray(q.Producer) && (q.Commit || q.Renews):
		t.reply(to, refused(moldau.InvalidProducerIDMapping))
	case t.stray(q.Producer):
		t.reply(to, Granted{Producer: t.producer}) // whatever it had is aborted; it hears the rest when it begins the next
	case !t.holds(q.Producer):
		t.reply(to, refused(moldau.ProducerFenced))
	case t.state == Ongoing:
		t.store(func(x *txn) { x.state, x.version, x.next = prepared(q.Commit), q.Version, moldau.NoProducer })
		t.reply(to, Granted{Producer: t.producer})
	case code == moldau.None:
		t.reply(to, Granted{Producer: t.producer})
	default:
		t.reply(to, refused(code))
	}
}

// endAndBump is EndTxn of a client that goes on with the epoch that the answer tells (T-6). A request that is sent again bears
// the epoch before.
func (t *turn) endAndBump(to rsm.Ticket, q *End) {
	switch {
	case t.promised(q.Producer):
		// Nothing has joined its transaction, which waits for the markers of the one before; there may be a Produce that does.
		t.hold(to, refused(moldau.ConcurrentTransactions), func(t *turn) { t.endAndBump(to, q) })
	case t.state != Empty && t.unaware(q.Producer):
		t.endAgain(to, q)
	case t.unaware(q.Producer) && q.Producer.ID != t.producer.ID && !q.Commit:
		t.reply(to, Granted{Producer: t.producer}) // a retry of the abort that gave this client a new producer id
	case t.stray(q.Producer) && q.Commit:
		t.reply(to, refused(moldau.TransactionAbortable))
	case t.stray(q.Producer):
		t.init(to, &Init{ID: q.ID, Timeout: t.timeout, Expected: q.Producer, Fresh: q.Fresh})
	case q.Producer.ID != t.producer.ID:
		t.reply(to, refused(moldau.InvalidProducerIDMapping))
	case !t.holds(q.Producer):
		t.reply(to, refused(moldau.ProducerFenced))
	case t.state == Ongoing, !q.Commit:
		t.endNow(to, q)
	default:
		t.reply(to, refused(moldau.InvalidTxnState))
	}
}

// endAgain answers an end that comes again, or to a transaction that has timed out.
func (t *turn) endAgain(to rsm.Ticket, q *End) {
	code, p := t.repeated(q.Commit), t.producer
	if code != moldau.None {
		t.reply(to, refused(code))
		return
	}
	if q.Commit && !t.confirmsCommit() {
		t.reply(to, refused(moldau.InvalidTxnState))
		return
	}
	// A repeated commit changes nothing, so that it can be repeated again after any restart.
	if !q.Commit && (p.Epoch > epochLast || t.doubted()) { // a time-out had no other id to go on with
		if q.Fresh == moldau.NoProducer {
			t.reply(to, needsFresh())
			return
		}
		p = rsm.Producer{ID: q.Fresh}
		t.was, t.became = q.Producer, p
		t.store(func(x *txn) { x.producer, x.previous = p, t.producer.ID })
	}
	t.reply(to, Granted{Producer: p})
}

// repeated is the answer to an end that comes again.
func (t *turn) repeated(commit bool) moldau.Code {
	switch t.state {
	case prepared(commit):
		return moldau.ConcurrentTransactions
	case completed(commit):
		return moldau.None
	}
	return moldau.InvalidTxnState
}

// endNow records how the transaction ends, and the epoch to go on with; that of an id whose epochs are used up is the first of
// another id, once the markers are written. An abort needs no open transaction: there may be a Produce whose answer was lost.
func (t *turn) endNow(to rsm.Ticket, q *End) {
	granted := rsm.Producer{ID: t.producer.ID, Epoch: t.producer.Epoch + 1}
	next := moldau.NoProducer
	if t.exhausted() {
		if q.Fresh == moldau.NoProducer {
			t.reply(to, needsFresh())
			return
		}
		next, granted = q.Fresh, rsm.Producer{ID: q.Fresh}
	}
	t.prepare(prepared(q.Commit), q.Version, next)
	t.reply(to, Granted{Producer: granted})
}

// fence aborts the open transaction of a producer that is not to go on as it is: it has timed out, or another one has come
// (T-3, T-8). The epoch rises, whatever the client speaks.
func (t *turn) fence() { t.prepare(PrepareAbort, bumping, moldau.NoProducer) }

// prepare records how the transaction ends, at the next epoch.
func (t *turn) prepare(state State, version int16, next moldau.ProducerID) {
	t.store(func(x *txn) {
		if x.state != Ongoing {
			x.started, x.partitions = t.now, nil
		}
		x.state, x.version, x.next = state, version, next
		x.producer.Epoch++
	})
}

func prepared(commit bool) State {
	if commit {
		return PrepareCommit
	}
	return PrepareAbort
}

func completed(commit bool) State {
	if commit {
		return CompleteCommit
	}
	return CompleteAbort
}
