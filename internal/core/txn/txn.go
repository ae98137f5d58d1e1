// Package txn is the transaction coordinator as a machine over a partition of __transaction_state: transactional ids with
// their producer, their open transaction and how far it is.
//
// All that a restart has to know of a transactional id is in its newest record. What is not written down: which markers were
// written, who waits for them, and who a producer was that went on after an error, and did not hear as whom (KIP-360). Rules
// are cited by the ids of docs/contract.md (T-1 …). KIP-98, KIP-890.
package txn

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// State is how far the transaction of a transactional id is (T-1). Its text is Kafka's word.
type State = kmsg.TransactionState

// The states that a transactional id may be in.
const (
	Empty          = kmsg.TransactionStateEmpty
	Ongoing        = kmsg.TransactionStateOngoing
	PrepareCommit  = kmsg.TransactionStatePrepareCommit // decided; markers are on their way
	PrepareAbort   = kmsg.TransactionStatePrepareAbort
	CompleteCommit = kmsg.TransactionStateCompleteCommit // all markers are written
	CompleteAbort  = kmsg.TransactionStateCompleteAbort
)

const (
	// maxClientEpoch is the highest epoch that a client is given. The one above is for fencing its holder, and nobody's.
	maxClientEpoch moldau.ProducerEpoch = math.MaxInt16 - 1
	// transactionV2 is the transaction version from which on every end raises the epoch (KIP-890).
	transactionV2 = 2
)

// txn is a transactional id.
type txn struct {
	id         string
	lastOffset moldau.Offset // of its newest record

	// What the newest record says.
	stored     bool
	producer   rsm.Producer
	previous   moldau.ProducerID // before the last transition; NoProducer: see doubted
	next       moldau.ProducerID // that the client has been told of, for when the markers are written
	timeout    time.Duration
	state      State
	partitions []moldau.TopicPartition // ascending
	started    time.Time               // zero: not
	updated    time.Time
	version    int16 // of the transactions that the client speaks (transaction.version)

	// A client that went on from one producer to the next may not have heard of it: it is known by what it was, while what it
	// became is the current producer.
	bumpedFrom, bumpedTo rsm.Producer

	// commit is known from the PrepareCommit record, until compaction removes that record.
	commit commit

	// While in a Prepare state.
	unmarked []moldau.TopicPartition // whose markers are not known to be written
	sending  bool                    // the markers are being written
	attempts int                     // that did not write all
	retryAt  time.Time               // then it is tried again
	deferred []deferredRequest       // requests that wait for the markers

	alarm rsm.QueueEntry
}

// deferredRequest is a request that is decided once the markers are written.
type deferredRequest struct {
	to           rsm.Ticket
	since        time.Time
	deadline     time.Time // then it gets the answer late
	retry        func(*txnOp)
	timeoutReply any
}

func newTxn(id string) *txn {
	return &txn{
		id: id, lastOffset: noOffset, producer: rsm.NoProducer(), previous: moldau.NoProducer, next: moldau.NoProducer,
		bumpedFrom: rsm.NoProducer(), bumpedTo: rsm.NoProducer(),
	}
}

// isPreparing reports whether it is decided how the transaction ends, and markers are to be written.
func (x *txn) isPreparing() bool { return x.state == PrepareCommit || x.state == PrepareAbort }

func (x *txn) isEpochExhausted() bool { return x.producer.Epoch >= maxClientEpoch }

// needsNewProducerID reports whether the newest record may not tell the last of the transactional id (Transactions.Recover). Nobody goes on as its producer: that
// may have a transaction of which nothing is known here.
func (x *txn) needsNewProducerID() bool { return x.stored && x.previous == moldau.NoProducer }

// isFencedByRecovery reports whether p may be who had the transactional id when it was doubted, at an epoch that is told or a later one.
func (x *txn) isFencedByRecovery(p rsm.Producer) bool {
	return x.needsNewProducerID() && p.ID == x.producer.ID && p.Epoch >= x.producer.Epoch
}

// isCurrentProducer reports whether p is the current producer, and somebody was told so.
func (x *txn) isCurrentProducer(p rsm.Producer) bool {
	return x.stored && !x.needsNewProducerID() && p == x.producer && p.Epoch <= maxClientEpoch
}

// isRetryOfEpochBump reports whether p is who the client of the current producer was before, so that it may not have heard of that.
func (x *txn) isRetryOfEpochBump(p rsm.Producer) bool {
	return p != rsm.NoProducer() && p == x.bumpedFrom && x.bumpedTo == x.producer
}

// isNextProducer reports whether p is who the client goes on as once the markers are written. It may have heard of that already.
func (x *txn) isNextProducer(p rsm.Producer) bool {
	if x.next != moldau.NoProducer {
		return x.isPreparing() && p == rsm.Producer{ID: x.next}
	}
	return x.isPreparing() && x.isCurrentProducer(p)
}

// hasPartitions reports whether all partitions are in the transaction.
func (x *txn) hasPartitions(partitions ...moldau.TopicPartition) bool {
	for _, at := range partitions {
		if _, ok := slices.BinarySearchFunc(x.partitions, at, comparePartitions); !ok {
			return false
		}
	}
	return true
}

func comparePartitions(a, b moldau.TopicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// QueueEntry implements rsm.Scheduled.
func (x *txn) QueueEntry() *rsm.QueueEntry { return &x.alarm }

// scheduledTxn is a transactional id with what settings say of its deadlines.
type scheduledTxn struct {
	*txn
	cfg *Config
}

// Due implements rsm.Scheduled.
func (s scheduledTxn) Due() (at time.Time, ok bool) {
	sooner := func(t time.Time) {
		if !ok || t.Before(at) {
			at, ok = t, true
		}
	}
	x := s.txn
	switch {
	case !x.stored:
		return at, false
	case x.isPreparing() && !x.sending:
		sooner(x.retryAt)
	case x.isPreparing():
	case len(x.deferred) > 0:
		sooner(x.deferred[0].since) // the markers are written
	case x.state == Ongoing:
		sooner(x.started.Add(x.timeout))
	default:
		sooner(x.updated.Add(s.cfg.Expiration))
	}
	for _, h := range x.deferred {
		sooner(h.deadline)
	}
	return at, ok
}

// replay makes the transactional id what its record says.
func (x *txn) replay(v *kmsg.TxnMetadataValue) {
	x.stored = true
	x.producer = rsm.Producer{ID: moldau.ProducerID(v.ProducerID), Epoch: moldau.ProducerEpoch(v.ProducerEpoch)}
	x.previous, x.next = moldau.ProducerID(v.PreviousProducerID), moldau.ProducerID(v.NextProducerID)
	x.timeout, x.state = time.Duration(v.TimeoutMillis)*time.Millisecond, v.State
	x.updated, x.started, x.version = time.UnixMilli(v.LastUpdateTimestamp), time.Time{}, v.ClientTransactionVersion
	if v.StartTimestamp >= 0 {
		x.started = time.UnixMilli(v.StartTimestamp)
	}
	x.partitions = nil
	for _, t := range v.Topics {
		for _, p := range t.Partitions {
			x.partitions = append(x.partitions, moldau.TopicPartition{Topic: t.Topic, Partition: p})
		}
	}
	slices.SortFunc(x.partitions, comparePartitions)
	x.unmarked, x.sending, x.attempts, x.retryAt = nil, false, 0, time.Time{}
	if x.isPreparing() {
		x.unmarked = slices.Clone(x.partitions)
	}
	if x.state == PrepareCommit {
		x.commit = commit{x.producer, x.version >= transactionV2, x.partitions}
	} else if x.state != CompleteCommit {
		x.commit = commit{}
	}
	switch {
	case x.state == Ongoing:
		x.bumpedFrom = rsm.NoProducer() // whoever began it knows who it is
	case x.state == Empty || x.version < transactionV2:
	case x.producer.Epoch > 0:
		x.bumpedFrom, x.bumpedTo = rsm.Producer{ID: x.producer.ID, Epoch: x.producer.Epoch - 1}, x.producer
	case x.bumpedTo != x.producer: // else it is known who he was
		x.bumpedFrom, x.bumpedTo = rsm.Producer{ID: x.previous, Epoch: maxClientEpoch}, x.producer
	}
}

// value is the record of the transactional id as it is.
func (x *txn) value(now time.Time) *kmsg.TxnMetadataValue {
	v := kmsg.NewTxnMetadataValue()
	v.Version = valueVersion
	v.ProducerID, v.ProducerEpoch = int64(x.producer.ID), int16(x.producer.Epoch)
	v.PreviousProducerID, v.NextProducerID = int64(x.previous), int64(x.next)
	v.TimeoutMillis, v.State = int32(x.timeout.Milliseconds()), x.state
	v.LastUpdateTimestamp, v.StartTimestamp, v.ClientTransactionVersion = now.UnixMilli(), -1, x.version
	if !x.started.IsZero() {
		v.StartTimestamp = x.started.UnixMilli()
	}
	if x.state != Empty {
		v.Topics = groupByTopic(x.partitions)
	}
	return &v
}

// groupByTopic gathers ascending partitions by topic; never nil.
func groupByTopic(partitions []moldau.TopicPartition) []kmsg.TxnMetadataValueTopic {
	topics := []kmsg.TxnMetadataValueTopic{}
	for _, at := range partitions {
		if n := len(topics); n == 0 || topics[n-1].Topic != at.Topic {
			topics = append(topics, kmsg.TxnMetadataValueTopic{Topic: at.Topic})
		}
		t := &topics[len(topics)-1]
		t.Partitions = append(t.Partitions, at.Partition)
	}
	return topics
}
