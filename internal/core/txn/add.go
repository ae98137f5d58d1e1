package txn

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// Add is an AddPartitionsToTxn for one transactional id, or one that a Produce or TxnOffsetCommit implies (T-7).
type Add struct {
	ID         string
	Producer   rsm.Producer
	Partitions []moldau.TopicPartition
	// VerifyOnly asks whether the partitions are in the transaction, and adds none.
	VerifyOnly bool
	Version    int16 // of the transactions that the client speaks
}

// AddPartitions is Add. The reply is a code for each partition, a []moldau.Code (T-4).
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

// checkProducer says whether the producer may do something with the transaction, and ConcurrentTransactions where it may once the markers
// of the one before are written.
func (t *txnOp) checkProducer(q *Add) moldau.Code {
	switch p := q.Producer; {
	case t.isNextProducer(p):
		return moldau.ConcurrentTransactions
	case t.isCurrentProducer(p):
		return moldau.None
	case t.isFencedByRecovery(p) && q.Version >= transactionV2 && !q.VerifyOnly:
		return moldau.TransactionAbortable // clients of version 1 go on after the next code
	case t.isFencedByRecovery(p):
		return moldau.InvalidProducerIDMapping
	case !t.stored || p.ID != t.producer.ID:
		return moldau.InvalidProducerIDMapping
	}
	return moldau.ProducerFenced
}

// verify answers whether each partition is in the transaction.
func (t *txnOp) verify(partitions []moldau.TopicPartition) []moldau.Code {
	codes := make([]moldau.Code, len(partitions))
	for i, at := range partitions {
		if t.state != Ongoing || !t.hasPartitions(at) {
			codes[i] = moldau.TransactionAbortable
		}
	}
	return codes
}

// addToTransaction takes the partitions into the transaction, which begins with the first of them.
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
