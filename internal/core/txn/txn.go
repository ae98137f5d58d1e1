// Package txn implements the transaction coordinator (KIP-98) as a deterministic state machine over
// one partition of __transaction_state. It does no I/O and reads no clock. Each command returns an
// [Output]: the records to append, the replies to send once those records are committed, and
// effects for the caller to perform. Rule IDs such as T-1 refer to docs/internals/contract.md.
//
// # States
//
// Each transactional ID has a producer ID and epoch, a set of partitions and a state:
//
//	Empty -> Ongoing -> PrepareCommit -> CompleteCommit
//	                 -> PrepareAbort  -> CompleteAbort
//
// InitProducerId bumps the epoch, which fences the previous producer, and resets the state to
// Empty. Adding the first partition starts a transaction, from Empty or from either Complete state.
// Ending a transaction is a two-phase commit:
//  1. EndTxn, a timeout or a new producer writes a Prepare record. Once that record is committed,
//     the outcome is final and the client gets its response.
//  2. The coordinator emits a [Markers] effect. The caller writes a marker to each partition and
//     reports the result to [Transactions.OnMarkersWritten]. Failed writes are retried with
//     backoff.
//  3. When every partition has its marker, the coordinator writes a Complete record.
//
// A request for the next transaction that arrives during step 2 is deferred until the markers are
// written, which saves the client a retry. It fails with CONCURRENT_TRANSACTIONS only if the wait
// exceeds [Config.MaxMarkerWait].
//
// # Epochs
//
// With transaction version 1, a producer keeps its epoch from one transaction to the next. With
// version 2 (KIP-890), every EndTxn bumps the epoch, so that a delayed write cannot join the next
// transaction. A client that missed the response to a bump retries with its old epoch; the
// coordinator recognizes the retry and does not fence the client (KIP-360). When the epochs of a
// producer ID are exhausted, the client moves to a new producer ID. The state machine cannot
// allocate one, so it replies with NeedsProducerID and the caller resubmits the request with an
// unused ID.
//
// # Persistence
//
// Each record holds the full state of one transactional ID in Kafka's format, so the log can be
// compacted. Commands do not modify that state directly: they emit a record, and
// [Transactions.Replay] applies it, exactly as it does during loading. Three things are kept only
// in memory: which markers have been written, the deferred requests, and the epoch that a client
// had before InitProducerId bumped it. After a restart, all markers of a prepared transaction are
// written again.
//
// A machine crash can remove acknowledged records from the state log or from data partitions.
// [Transactions.Recover] then fences the affected producers, so that an incomplete transaction is
// never committed (docs/internals/coordinators.md).
package txn

import (
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/ident"
)

// State is the state of a transactional ID (T-1). Its String method returns Kafka's name for it.
type State = kmsg.TransactionState

// The states of a transactional ID.
const (
	Empty          = kmsg.TransactionStateEmpty
	Ongoing        = kmsg.TransactionStateOngoing
	PrepareCommit  = kmsg.TransactionStatePrepareCommit // outcome decided; markers pending
	PrepareAbort   = kmsg.TransactionStatePrepareAbort
	CompleteCommit = kmsg.TransactionStateCompleteCommit // all markers are written
	CompleteAbort  = kmsg.TransactionStateCompleteAbort
)

const (
	// maxClientEpoch is the highest epoch given to a client. The epoch above it is reserved for
	// fencing that client.
	maxClientEpoch ident.ProducerEpoch = math.MaxInt16 - 1
	// transactionV2 is the first transaction version in which every EndTxn bumps the epoch
	// (KIP-890).
	transactionV2 = 2
)

// txn is the state of one transactional ID.
type txn struct {
	// loadedAt is set if the stored start time was in this node's future at the load, because some
	// clock is wrong. The timeout then counts from the load, so that it is not postponed.
	loadedAt time.Time
	// expiryRetryAt is when to try again to expire the ID. An ID expires only once other nodes'
	// clocks agree that its time has passed (Config.Confirms), so that one wrong clock removes
	// none.
	expiryRetryAt time.Time

	id         string
	lastOffset moldau.Offset // offset of its latest record

	// These fields mirror the latest record. stored is false if there is none.
	stored     bool
	producer   rsm.Producer
	previous   ident.ProducerID // ID before the last transition; NoProducer if Recover has fenced it
	next       ident.ProducerID // ID that takes effect once the markers are written
	timeout    time.Duration
	state      State
	partitions []moldau.TopicPartition // sorted
	started    time.Time               // zero if no transaction has started
	updated    time.Time               // the last change, from which the expiration of the ID counts
	version    int16                   // the client's transaction.version

	// bumpedFrom and bumpedTo describe the last epoch bump. The client may have missed the
	// response, so a request from bumpedFrom is a retry as long as bumpedTo is the current
	// producer.
	bumpedFrom, bumpedTo rsm.Producer

	// commit holds the marker epoch and the partitions of the last transaction if that was
	// committed. It is known from the PrepareCommit record, until compaction removes that record.
	// Recover compares it with the partitions, to find a commit whose records or markers were lost.
	// One that its epoch identifies stays until the next commit, for FindOutcomes.
	commit commit

	// missed has the outcomes that deleted topics may have missed. It includes those of uncommitted records.
	missed map[missedKey]missedOutcome
	// topics has the topics of the current transaction as they were when they joined it, or at the load.
	// One that did not exist then is nil.
	topics    map[string]*metadata.Topic
	beganHere bool // the current transaction has begun after the load
	// hasWholeEpoch means that all records since the last InitProducerId were replayed.
	hasWholeEpoch bool

	// inherited means that the transaction was loaded in its Prepare state, so markers may have
	// been sent. PartlyMarked reports it, because some of its partitions may have their marker and
	// others not.
	inherited bool

	// These fields are used only in the Prepare states.
	unmarked []moldau.TopicPartition // partitions whose marker is not confirmed
	inFlight *Markers                // the effect whose result is awaited, or nil
	attempts int                     // failed attempts to write all markers
	retryAt  time.Time               // time of the next attempt
	deferred []deferredRequest       // requests waiting for the markers

	queueEntry rsm.QueueEntry
}

// deferredRequest is a request that is processed again once the pending markers are written.
type deferredRequest struct {
	ticket       rsm.Ticket
	since        time.Time
	deadline     time.Time // when timeoutReply is sent instead
	retry        func(*txnOp)
	timeoutReply any
}

func newTxn(id string) *txn {
	return &txn{
		id:         id,
		lastOffset: noOffset,
		producer:   rsm.NoProducer(),
		previous:   ident.NoProducer,
		next:       ident.NoProducer,
		bumpedFrom: rsm.NoProducer(),
		bumpedTo:   rsm.NoProducer(),
	}
}

// isPreparing reports whether the outcome is decided and markers are still to be written.
func (tx *txn) isPreparing() bool { return tx.state == PrepareCommit || tx.state == PrepareAbort }

func (tx *txn) isEpochExhausted() bool { return tx.producer.Epoch >= maxClientEpoch }

// needsNewProducerID reports whether [Transactions.Recover] has fenced the transactional ID, which
// it records by clearing the previous producer ID. No client may continue with the current producer
// ID, because it may have a transaction whose state records were lost. Every other record of Moldau
// has a previous ID. A record of Apache Kafka without one reads as fenced too, which is the safe
// direction.
func (tx *txn) needsNewProducerID() bool { return tx.stored && tx.previous == ident.NoProducer }

// isFencedByRecovery reports whether p may be the producer that [Transactions.Recover] fenced. Its
// epoch can be higher than the recorded one, because the record of a bump may have been lost.
func (tx *txn) isFencedByRecovery(p rsm.Producer) bool {
	return tx.needsNewProducerID() && p.ID == tx.producer.ID && p.Epoch >= tx.producer.Epoch
}

// isCurrentProducer reports whether p is the current producer ID and epoch, and a client may use
// it.
func (tx *txn) isCurrentProducer(p rsm.Producer) bool {
	return tx.stored && !tx.needsNewProducerID() && p == tx.producer && p.Epoch <= maxClientEpoch
}

// isRetryOfEpochBump reports whether p is the previous producer ID and epoch: the client may have
// missed the response.
func (tx *txn) isRetryOfEpochBump(p rsm.Producer) bool {
	return p != rsm.NoProducer() && p == tx.bumpedFrom && tx.bumpedTo == tx.producer
}

// isNextProducer reports whether markers are pending and p is the producer ID and epoch for the
// next transaction. The client may already have received p in the EndTxn response.
func (tx *txn) isNextProducer(p rsm.Producer) bool {
	if tx.next != ident.NoProducer {
		return tx.isPreparing() && p == rsm.Producer{ID: tx.next}
	}
	return tx.isPreparing() && tx.isCurrentProducer(p)
}

// hasPartitions reports whether all of the partitions are in the transaction.
func (tx *txn) hasPartitions(partitions ...moldau.TopicPartition) bool {
	for _, tp := range partitions {
		if _, ok := slices.BinarySearchFunc(tx.partitions, tp, moldau.TopicPartition.Compare); !ok {
			return false
		}
	}
	return true
}

// QueueEntry implements rsm.Scheduled.
func (tx *txn) QueueEntry() *rsm.QueueEntry { return &tx.queueEntry }

// scheduledTxn pairs a transactional ID with the config that determines its deadlines.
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
	tx := s.txn
	switch {
	case !tx.stored:
		return at, false
	case tx.isPreparing() && tx.inFlight == nil:
		sooner(tx.retryAt)
	case tx.isPreparing(): // the markers are in flight
	case len(tx.deferred) > 0:
		sooner(tx.deferred[0].since) // the markers are written, so it is due now
	case tx.state == Ongoing:
		sooner(tx.timeoutAt())
	default:
		sooner(tx.expiryAt(s.cfg.Expiration))
	}
	for _, req := range tx.deferred {
		sooner(req.deadline)
	}
	return at, ok
}

// timeoutAt returns when the ongoing transaction is aborted.
func (tx *txn) timeoutAt() time.Time {
	if !tx.loadedAt.IsZero() {
		return tx.loadedAt.Add(tx.timeout)
	}
	return tx.started.Add(tx.timeout)
}

// expiryAt returns when the transactional ID is removed if it stays unused.
func (tx *txn) expiryAt(expiration time.Duration) time.Time {
	at := tx.updated.Add(expiration)
	if at.Before(tx.expiryRetryAt) {
		return tx.expiryRetryAt
	}
	return at
}

// replay sets the state from a record.
func (tx *txn) replay(v *kmsg.TxnMetadataValue) {
	if v.StartTimestamp != tx.started.UnixMilli() {
		tx.loadedAt = time.Time{}
	}
	tx.stored = true
	tx.inherited = tx.inherited && tx.isPreparing() && tx.state == v.State
	tx.producer = rsm.Producer{ID: ident.ProducerID(v.ProducerID), Epoch: ident.ProducerEpoch(v.ProducerEpoch)}
	tx.previous = ident.ProducerID(v.PreviousProducerID)
	tx.next = ident.ProducerID(v.NextProducerID)
	tx.timeout = time.Duration(v.TimeoutMillis) * time.Millisecond
	tx.state = v.State
	tx.updated = time.UnixMilli(v.LastUpdateTimestamp)
	tx.started = time.Time{}
	tx.version = v.ClientTransactionVersion
	if v.StartTimestamp >= 0 {
		tx.started = time.UnixMilli(v.StartTimestamp)
	}
	tx.partitions = nil
	for _, t := range v.Topics {
		for _, p := range t.Partitions {
			tx.partitions = append(tx.partitions, moldau.TopicPartition{Topic: t.Topic, Partition: p})
		}
	}
	slices.SortFunc(tx.partitions, moldau.TopicPartition.Compare)
	tx.unmarked = nil
	tx.inFlight = nil
	tx.attempts = 0
	tx.retryAt = time.Time{}
	if tx.isPreparing() {
		tx.unmarked = slices.Clone(tx.partitions)
	}
	if tx.state == PrepareCommit {
		tx.commit = commit{marker: tx.producer, bumped: tx.version >= transactionV2, partitions: tx.partitions}
	} else if tx.state != CompleteCommit && !tx.commit.bumped {
		tx.commit = commit{}
	}
	// Under version 2, the record of an ended transaction implies the epoch bump that ended it.
	switch {
	case tx.state == Ongoing:
		tx.bumpedFrom = rsm.NoProducer() // the client has used its new epoch
	case tx.state == Empty || tx.version < transactionV2: // the record implies no bump
	case tx.producer.Epoch > 0:
		tx.bumpedFrom = rsm.Producer{ID: tx.producer.ID, Epoch: tx.producer.Epoch - 1}
		tx.bumpedTo = tx.producer
	case tx.bumpedTo != tx.producer: // epoch 0: the previous ID ran out of epochs, and that is not noted yet
		tx.bumpedFrom = rsm.Producer{ID: tx.previous, Epoch: maxClientEpoch}
		tx.bumpedTo = tx.producer
	}
}

// value encodes the current state as a record value.
func (tx *txn) value(now time.Time) *kmsg.TxnMetadataValue {
	v := kmsg.NewTxnMetadataValue()
	v.Version = valueVersion
	v.ProducerID = int64(tx.producer.ID)
	v.ProducerEpoch = int16(tx.producer.Epoch)
	v.PreviousProducerID = int64(tx.previous)
	v.NextProducerID = int64(tx.next)
	v.TimeoutMillis = int32(tx.timeout.Milliseconds())
	v.State = tx.state
	v.LastUpdateTimestamp = now.UnixMilli()
	v.StartTimestamp = -1
	v.ClientTransactionVersion = tx.version
	if !tx.started.IsZero() {
		v.StartTimestamp = tx.started.UnixMilli()
	}
	if tx.state != Empty {
		v.Topics = groupByTopic(tx.partitions)
	}
	if tx.stored {
		setPreviousOffset(&v, tx.lastOffset)
	}
	return &v
}

// groupByTopic groups sorted partitions by topic. The result is never nil.
func groupByTopic(partitions []moldau.TopicPartition) []kmsg.TxnMetadataValueTopic {
	topics := []kmsg.TxnMetadataValueTopic{}
	for _, tp := range partitions {
		if n := len(topics); n == 0 || topics[n-1].Topic != tp.Topic {
			topics = append(topics, kmsg.TxnMetadataValueTopic{Topic: tp.Topic})
		}
		t := &topics[len(topics)-1]
		t.Partitions = append(t.Partitions, tp.Partition)
	}
	return topics
}
