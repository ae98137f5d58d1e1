package api

import (
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator/transactions"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
)

// implicitAddPartitionsVersion is the first Produce version in which the first batch adds its
// partition to the transaction. Older clients send AddPartitionsToTxn first (T-7).
const implicitAddPartitionsVersion = 12

// unverifiedBatch is the first batch of a transaction in a partition. It is appended only after the
// coordinator confirms that the partition is in the transaction.
type unverifiedBatch struct {
	index int // into produceOp.results
	topic *metadata.Topic
	part  *partition.Partition
	batch record.Batch
	opts  partition.AppendOptions // has a token that fails the append if the transaction has ended
}

// verifyAndAppend asks the transaction coordinator to add the partitions of the unverified batches,
// or for older clients only to verify them, and then appends the batches. It blocks, so that later
// requests on the connection cannot overtake these batches. Other connections are not affected.
func (p *produceOp) verifyAndAppend(c *server.Call) {
	if len(p.unverified) == 0 {
		return
	}
	first := p.unverified[0].batch // all batches have the same producer
	// The transaction version takes effect only when a partition is added. The requests of older
	// clients only verify, so V2 does not change their transactions.
	add := &txn.Add{
		ID:         string(p.txnID),
		Producer:   rsm.Producer{ID: first.ProducerID(), Epoch: first.ProducerEpoch()},
		VerifyOnly: p.version < implicitAddPartitionsVersion,
		Version:    transactions.V2, // transaction version 2 (KIP-890)
	}
	for _, u := range p.unverified {
		add.Partitions = append(add.Partitions, u.part.Name)
	}
	for i, code := range p.addPartitions(c, add) {
		p.finishVerification(p.unverified[i], code)
	}
	clear(p.unverified) // the batches alias the request frame, which will be released
	p.unverified = p.unverified[:0]
}

// minVerifyWait is the minimum time to wait for the coordinator. The Produce timeout is meant for
// replication and may be zero.
const minVerifyWait = time.Second

// addPartitions sends add to the coordinator and waits until the request's deadline.
func (p *produceOp) addPartitions(c *server.Call, add *txn.Add) []errcode.Code {
	timeout := make(chan struct{})
	clock := p.handlers.Env.Clock
	wait := max(p.deadline.Sub(clock.Now()), minVerifyWait)
	timer := clock.AfterFunc(wait, func() { close(timeout) })
	defer timer.Stop()
	return p.handlers.addToTransaction(add, c.PrepareToBlock(), timeout)
}

// finishVerification appends or rejects a batch according to the coordinator's code. Coordinator
// errors become NOT_ENOUGH_REPLICAS, so that the client retries without looking for a new partition
// leader (L-24).
func (p *produceOp) finishVerification(u unverifiedBatch, code errcode.Code) {
	switch code {
	case errcode.None:
		p.appendBatch(u.index, u.topic, u.part, u.batch, u.opts)
		return
	case errcode.ProducerFenced:
		// A Produce response never has PRODUCER_FENCED (L-22).
		code = errcode.InvalidProducerEpoch
	case errcode.TransactionAbortable:
		const abortableVersion = 11                             // the first that knows TRANSACTION_ABORTABLE
		code = abortableCode(code, p.version, abortableVersion) // INVALID_TXN_STATE in older versions
	// These are no failures of the coordinator, so the client gets them unchanged.
	case errcode.InvalidProducerIDMapping, errcode.InvalidTxnState, errcode.InvalidRequest:
	default:
		u.part.Stats().CountFailed(errcode.NotEnoughReplicas)
		p.reject(&p.results[u.index], u.topic, errcode.NotEnoughReplicas,
			"the transaction coordinator is unavailable: "+code.String())
		return
	}
	u.part.Stats().CountFailed(code)
	p.reject(&p.results[u.index], u.topic, code, "the partition is not part of the transaction: "+code.String())
}
