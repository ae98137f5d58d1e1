package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Size limits of the producer. Topics accept 1 MiB batches by default; the batch size shrinks for a
// topic that rejects ours.
const (
	maxBatchBytes       = 128 << 10 // each output partition has one open batch and one in flight
	maxQueuedBatchBytes = 2 << 20   // unacknowledged bytes above which the worker blocks
)

// Producer builds, sequences and sends the batches of one worker, in consecutive transactions.
//
// The worker goroutine builds the batches. Each leader has at most one produce call in flight, on
// its own goroutine, so a slow broker does not delay the batches for the others. A partition has at
// most one batch in flight, which is retried unchanged. That preserves its order and its sequence
// numbers.
type Producer struct {
	instance      *Instance
	cluster       cluster.Cluster
	ctx           context.Context // of the worker
	id            string          // transactional ID; empty without transactions
	identity      cluster.Identity
	codecs        record.Codecs
	buffers       map[moldau.TopicPartition]*PartitionBuffer
	order         []*PartitionBuffer // the values of buffers, in creation order
	inTransaction bool               // a transaction may be open on the broker

	mu struct {
		sync.Mutex
		idle     sync.Cond
		ready    []*PartitionBuffer // buffers with queued batches and none in flight
		bytes    int
		sending  map[moldau.BrokerID]bool // leaders with a produce call in flight
		err      error                    // the first error, which stops the senders
		rejected []rejectedRecord         // since the last flush
	}
}

// PartitionBuffer accumulates the records for one output partition.
type PartitionBuffer struct {
	moldau.TopicPartition
	producer      *Producer
	builder       *record.Builder
	writer        *orderedSink    // of the last record, in an ordered repartition topic
	batchBytes    int             // current batch size limit
	buildSequence moldau.Sequence // of the next batch that is built
	sendSequence  moldau.Sequence // of the next batch sent; lower after rejected records
	addedToTxn    bool            // transaction version 1 only
	batches       []record.Batch  // guarded by the producer's mu
	shrink        bool            // halve batchBytes at the next flush; guarded by the producer's mu
	written       *atomic.Int64   // records
	end           moldau.Offset   // one past the last acknowledged record; read only after a flush
}

func newProducer(ctx context.Context, i *Instance, transactionalID string) *Producer {
	p := &Producer{instance: i, cluster: i.cluster, ctx: ctx, id: transactionalID, buffers: make(map[moldau.TopicPartition]*PartitionBuffer)}
	p.mu.idle.L, p.mu.sending = &p.mu, make(map[moldau.BrokerID]bool)
	return p
}

// initProducerID obtains a producer ID and epoch, which aborts any transaction that a previous run
// left open. If the producer was in use, abort must be called first.
func (p *Producer) initProducerID(timeout time.Duration) error {
	identity, err := p.cluster.InitProducer(p.ctx, p.id, timeout)
	if cluster.CodeOf(err) == moldau.InvalidTransactionTimeout {
		return fmt.Errorf("brokers reject a transaction timeout of %v; lower TransactionTimeout and CommitInterval, or raise transaction.max.timeout.ms: %w", timeout, err)
	}
	if err != nil {
		return err
	}
	p.identity = identity
	p.buffers, p.order = make(map[moldau.TopicPartition]*PartitionBuffer), nil
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.err = nil
	return nil
}

// errAborted stops the sender when the transaction is aborted.
var errAborted = errors.New("transaction aborted")

// abort discards the queued batches and aborts the transaction. Otherwise read_committed consumers
// would block until it timed out.
func (p *Producer) abort() {
	p.mu.Lock()
	if p.mu.err == nil {
		p.mu.err = errAborted
	}
	for len(p.mu.sending) > 0 {
		p.mu.idle.Wait()
	}
	p.mu.ready, p.mu.bytes, p.mu.rejected = nil, 0, nil
	p.mu.Unlock()
	if p.inTransaction && p.id != "" {
		_ = p.instance.retry(p.ctx, func() error { // a rejection means that no transaction of ours is open
			_, err := p.cluster.EndTransaction(p.ctx, p.transaction(), false)
			return err
		})
	}
	p.inTransaction = false
}

// Buffer returns the buffer for a partition. Only the worker goroutine may use it.
func (p *Producer) Buffer(to moldau.TopicPartition) *PartitionBuffer {
	o, ok := p.buffers[to]
	if !ok {
		o = &PartitionBuffer{TopicPartition: to, producer: p, builder: record.NewBuilder(0), batchBytes: maxBatchBytes,
			written: p.instance.stats.writtenTo(to.Topic)}
		p.buffers[to], p.order = o, append(p.order, o)
	}
	return o
}

// Add copies r into the open batch.
func (o *PartitionBuffer) Add(r *record.Record) {
	o.makeRoom(r)
	o.builder.Add(*r)
}

// makeRoom starts a new batch if r does not fit into the open one.
func (o *PartitionBuffer) makeRoom(r *record.Record) {
	if o.builder.Count() > 0 && o.builder.Size()+len(r.Key)+len(r.Value)+32 > o.batchBytes {
		o.sealBatch(true)
	}
}

// sealBatch finishes the open batch and queues it. It blocks while the queue is full. Unless send
// is set, the caller must start the senders.
func (o *PartitionBuffer) sealBatch(send bool) {
	p, b := o.producer, o.builder
	batch, err := p.build(b, o.buildSequence, &p.codecs)
	o.buildSequence = (o.buildSequence + moldau.Sequence(b.Count())) & 0x7fffffff // L-21
	o.written.Add(int64(b.Count()))
	b.Reset(0)
	p.inTransaction = true

	p.mu.Lock()
	defer p.mu.Unlock()
	for p.mu.bytes > maxQueuedBatchBytes && p.mu.err == nil {
		p.startSendersLocked()
		p.mu.idle.Wait()
	}
	if err != nil && p.mu.err == nil {
		p.mu.err = err
	}
	if len(o.batches) == 0 {
		p.mu.ready = append(p.mu.ready, o)
	}
	o.batches = append(o.batches, batch)
	p.mu.bytes += len(batch)
	if send {
		p.startSendersLocked()
	}
}

func (p *Producer) build(b *record.Builder, first moldau.Sequence, codecs *record.Codecs) (record.Batch, error) {
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = p.identity.ID, p.identity.Epoch, first
	b.Transactional, b.Compression = p.id != "", p.instance.config.Compression
	return b.Build(codecs)
}

// startSendersLocked starts a produce call for each leader that has ready buffers and no call in
// flight.
func (p *Producer) startSendersLocked() {
	if p.mu.err != nil {
		return
	}
	byLeader := make(map[moldau.BrokerID][]*PartitionBuffer)
	p.mu.ready = slices.DeleteFunc(p.mu.ready, func(o *PartitionBuffer) bool {
		leader := p.cluster.Leader(o.TopicPartition)
		if !p.mu.sending[leader] {
			byLeader[leader] = append(byLeader[leader], o)
		}
		return !p.mu.sending[leader]
	})
	for leader, buffers := range byLeader {
		batches := make([]cluster.Batch, len(buffers))
		for i, o := range buffers {
			if o.batches[0].BaseSequence() != o.sendSequence { // earlier records were rejected
				o.batches[0].SetBaseSequence(o.sendSequence)
			}
			batches[i] = cluster.Batch{TopicPartition: o.TopicPartition, Records: o.batches[0]}
		}
		p.mu.sending[leader] = true
		go p.send(leader, buffers, batches) // flush and abort wait for it
	}
}

// send produces the first batch of each buffer and then starts the next calls.
func (p *Producer) send(leader moldau.BrokerID, buffers []*PartitionBuffer, batches []cluster.Batch) {
	err := p.produce(buffers, batches)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range buffers {
		p.mu.bytes -= len(o.batches[0])
		if o.batches = o.batches[1:]; len(o.batches) > 0 {
			p.mu.ready = append(p.mu.ready, o)
		}
	}
	if err != nil && p.mu.err == nil {
		p.mu.err = err
	}
	delete(p.mu.sending, leader)
	p.startSendersLocked()
	p.mu.idle.Broadcast()
}

// produce sends one batch for each buffer and retries until all outcomes are known.
func (p *Producer) produce(buffers []*PartitionBuffer, batches []cluster.Batch) error {
	if err := p.addPartitionsToTxn(buffers); err != nil {
		return err
	}
	return p.instance.retry(p.ctx, func() error {
		results, err := p.cluster.Produce(p.ctx, p.id, batches)
		if err != nil && !cluster.IsRetriable(err) {
			return err
		}
		var retryBatches []cluster.Batch
		var retryBuffers []*PartitionBuffer
		retryErr := err
		for i, o := range buffers {
			batchErr := cluster.ErrorFor(results[i].Code, "append to %v", o.TopicPartition)
			switch {
			case batchErr == nil, results[i].Code == moldau.DuplicateSequenceNumber: // appended by an earlier attempt
				if batchErr == nil { // the offset of a duplicate is unknown
					o.end = results[i].Base + moldau.Offset(batches[i].Records.Count())
				}
				o.sendSequence = (o.sendSequence + moldau.Sequence(batches[i].Records.Count())) & 0x7fffffff // L-21
			case cluster.IsRetriable(batchErr):
				retryBatches, retryBuffers, retryErr = append(retryBatches, batches[i]), append(retryBuffers, o), batchErr
			case isRecordError(results[i].Code):
				if err := o.splitRejected(batches[i].Records, results[i].RecordErrors, batchErr); err != nil {
					return err
				}
			default:
				return batchErr
			}
		}
		if len(retryBatches) == 0 {
			return nil
		}
		batches, buffers = retryBatches, retryBuffers
		return retryErr
	})
}

// addPartitionsToTxn adds new partitions to the transaction. Transaction version 2 adds them
// implicitly (KIP-890).
func (p *Producer) addPartitionsToTxn(buffers []*PartitionBuffer) error {
	if p.id == "" || p.cluster.TransactionVersion() >= 2 {
		return nil
	}
	var joining []moldau.TopicPartition
	for _, o := range buffers {
		if !o.addedToTxn {
			joining = append(joining, o.TopicPartition)
			o.addedToTxn = true
		}
	}
	if len(joining) == 0 {
		return nil
	}
	return p.instance.retry(p.ctx, func() error { return p.cluster.AddPartitions(p.ctx, p.transaction(), joining) })
}

func (p *Producer) transaction() cluster.Transaction {
	return cluster.Transaction{ID: p.id, Identity: p.identity}
}

// flush sends all added records, waits for the acknowledgements and returns the records that
// brokers rejected.
func (p *Producer) flush() ([]rejectedRecord, error) {
	for _, o := range p.order {
		if o.builder.Count() > 0 {
			o.sealBatch(false) // sent together below, in one request per leader
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.startSendersLocked()
	for len(p.mu.sending) > 0 {
		p.mu.idle.Wait()
	}
	for _, o := range p.order {
		o.buildSequence = o.sendSequence
		if o.shrink {
			o.batchBytes, o.shrink = o.batchBytes/2, false
		}
	}
	rejected := p.mu.rejected
	p.mu.rejected = nil
	return rejected, p.mu.err
}

// commit adds offsets to the transaction and commits it. The producer must have been flushed. After
// an error the outcome is unknown: initProducerID resolves the transaction, and the group's offsets
// then show the result.
func (p *Producer) commit(currentMember func() (cluster.Member, error), offsets []cluster.Offset) error {
	p.inTransaction = true
	err := p.instance.retry(p.ctx, func() error {
		member, err := currentMember()
		if err != nil {
			return err
		}
		if p.id != "" && p.cluster.TransactionVersion() < 2 {
			if err := p.cluster.AddOffsets(p.ctx, p.transaction(), member.Group); err != nil {
				return err
			}
		}
		err = p.cluster.CommitOffsets(p.ctx, p.transaction(), member, offsets)
		if isStaleGeneration(err) {
			return errStaleGeneration
		}
		return err
	})
	if err != nil || p.id == "" {
		return err
	}
	err = p.instance.retry(p.ctx, func() error {
		next, err := p.cluster.EndTransaction(p.ctx, p.transaction(), true)
		if err == nil && next != p.identity { // sequence numbers restart with each epoch
			p.identity = next
			for _, o := range p.order {
				o.buildSequence, o.sendSequence = 0, 0
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	p.inTransaction = false
	for _, o := range p.order {
		o.addedToTxn = false
	}
	return nil
}
