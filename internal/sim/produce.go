package sim

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
)

// produceRequest is one batch of a Produce request with acks=all.
type produceRequest struct {
	partition       moldau.TopicPartition
	batch           record.Batch
	transactionalID string
}

// produce appends a batch. The first batch of a transaction is verified with the coordinator first.
func (b *broker) produce(request produceRequest, respond func(moldau.Offset, errcode.Code)) {
	r := b.replica(request.partition)
	batch := slices.Clone(request.batch)
	// A leader abandons a partition if another replica has probably taken over.
	if r == nil || !r.IsLeader() || b.abandons(r.Name) {
		respond(-1, errcode.NotLeaderOrFollower)
		return
	}
	var options partition.AppendOptions
	verify := false
	if batch.IsTransactional() {
		// The guard is Kafka's verification guard (KIP-890), which the append must present.
		options.Guard, verify = r.StartVerification(batch, !b.sim.plan.transactionV1)
	}
	if !verify {
		r.append(options, batch, respond)
		return
	}
	b.addToTransaction(request.transactionalID, rsm.Producer{
		ID:    batch.ProducerID(),
		Epoch: batch.ProducerEpoch(),
	}, r.Name, func(code errcode.Code) {
		if code == errcode.None {
			r.append(options, batch, respond)
		} else {
			respond(-1, code)
		}
	})
}

func (b *broker) leads(tp moldau.TopicPartition) bool {
	r := b.replica(tp)
	return r != nil && r.IsLeader()
}

// produceWithoutAck appends a batch with acks=0, if the broker is the leader.
func (b *broker) produceWithoutAck(tp moldau.TopicPartition, batch record.Batch) {
	if r := b.replica(tp); r != nil {
		// The producer does not learn of errors.
		_, _, _ = r.Append(slices.Clone(batch), false /* acksAll */, nil /* waiter */, waiterIndex)
	}
}

// append appends a batch with acks=all.
func (r *localReplica) append(
	options partition.AppendOptions, batch record.Batch, respond func(moldau.Offset, errcode.Code),
) {
	r.broker.afterSlowOrHungDisk(func() {
		w := &appendWaiter{respond: respond}
		options.Commit = new(partition.PendingCommit)
		// The error is dropped, because code describes it.
		result, code, _ := r.AppendWith(options, batch, true /* acksAll */, w, waiterIndex)
		w.base = result.Base
		if !result.Pending {
			respond(result.Base, code)
		}
		r.broker.finishCommit(options.Commit, (*partition.PendingCommit).RunHereIfAlone)
	})
}

// waiterIndex is the number that an append passes back to its waiter, so that one waiter can serve
// all batches of a request. Here each batch has its own.
const waiterIndex = 0

// appendWaiter implements partition.Waiter: it responds once a pending append is committed or has
// failed.
type appendWaiter struct {
	base    moldau.Offset
	respond func(moldau.Offset, errcode.Code)
}

func (w *appendWaiter) Committed(_ int, code errcode.Code) { w.respond(w.base, code) }
