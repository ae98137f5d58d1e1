package txn

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// Add is an AddPartitionsToTxn request for one transactional ID. A Produce or TxnOffsetCommit
// request can also imply one (T-7).
type Add struct {
	ID         string
	Producer   rsm.Producer
	Partitions []moldau.TopicPartition
	// VerifyOnly checks that the partitions are in the transaction without adding them.
	VerifyOnly bool
	Version    int16 // the client's transaction version
}

// AddPartitions handles an Add request. The reply is a []moldau.Code with one code per partition
// (T-4).
func (s *Transactions) AddPartitions(now time.Time, to rsm.Ticket, q *Add) Output {
	return s.step(s.find(q.ID), now, func(t *txnOp) { t.add(to, q) })
}

func (t *txnOp) add(to rsm.Ticket, q *Add) {
	all := func(code moldau.Code) []moldau.Code { return slices.Repeat([]moldau.Code{code}, len(q.Partitions)) }
	code := t.checkProducer(q)
	switch {
	case code == moldau.ConcurrentTransactions && !q.VerifyOnly:
		t.deferRequest(to, all(code), func(t *txnOp) { t.add(to, q) })
	case code != moldau.None:
		t.reply(to, all(code))
	case q.VerifyOnly:
		t.reply(to, t.verify(q.Partitions))
	case t.state == Ongoing && t.hasPartitions(q.Partitions...):
		t.reply(to, all(moldau.None))
	default:
		t.addToTransaction(q)
		t.reply(to, all(moldau.None))
	}
}

// checkProducer returns None if the request's producer may use the transaction. It returns
// ConcurrentTransactions if the producer must first wait for the markers of the previous
// transaction.
func (t *txnOp) checkProducer(q *Add) moldau.Code {
	switch p := q.Producer; {
	case t.isNextProducer(p):
		return moldau.ConcurrentTransactions
	case t.isCurrentProducer(p):
		return moldau.None
	case t.isFencedByRecovery(p) && q.Version >= transactionV2 && !q.VerifyOnly:
		return moldau.TransactionAbortable // version 1 clients recover from the code below instead
	case t.isFencedByRecovery(p):
		return moldau.InvalidProducerIDMapping
	case !t.stored || p.ID != t.producer.ID:
		return moldau.InvalidProducerIDMapping
	}
	return moldau.ProducerFenced
}

// verify returns None for each partition that is in the ongoing transaction, and
// TransactionAbortable for the others.
func (t *txnOp) verify(partitions []moldau.TopicPartition) []moldau.Code {
	codes := make([]moldau.Code, len(partitions))
	for i, at := range partitions {
		if t.state != Ongoing || !t.hasPartitions(at) {
			codes[i] = moldau.TransactionAbortable
		}
	}
	return codes
}

// addToTransaction adds the partitions, and starts a transaction if none is ongoing.
func (t *txnOp) addToTransaction(q *Add) {
	// A version 1 client uses the epoch of a committed transaction again. If a crash removed this
	// record, the commit of the new transaction would look like a retry, and markers of the old one
	// could commit a part of the new one.
	t.out.Sync = t.state == CompleteCommit && t.version < transactionV2
	t.emitRecord(func(x *txn) {
		if x.state != Ongoing {
			x.started, x.partitions = t.now, nil
		}
		x.state, x.version = Ongoing, q.Version
		x.partitions = slices.Concat(x.partitions, q.Partitions)
		slices.SortFunc(x.partitions, comparePartitions)
		x.partitions = slices.Compact(x.partitions)
	})
}
