package run

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Sizes of what is sent. A topic takes batches of 1 MiB unless it was told otherwise; where one takes less they become smaller.
const (
	maxBatchBytes       = 128 << 10 // there is one for each partition that is written to, and another on its way
	maxQueuedBatchBytes = 2 << 20   // built and not yet appended; whoever builds more waits
)

// Producer builds the batches of one worker, numbers them and has them appended, all within one transaction after another.
//
// Batches are built by the worker's goroutine and sent by another, which lives while there is something to send. One request is
// on its way at a time, and what fails is sent again as it is, so that the order in each partition and its sequences hold.
type Producer struct {
	instance      *Instance
	cluster       cluster.Cluster
	ctx           context.Context // of the worker
	id            string          // transactional; empty without transactions
	identity      cluster.Identity
	codecs        record.Codecs
	buffers       map[moldau.TopicPartition]*PartitionBuffer
	order         []*PartitionBuffer // the same, in the order in which they came
	inTransaction bool               // something belongs to the transaction

	mu struct {
		sync.Mutex
		idle     sync.Cond
		ready    []*PartitionBuffer // those with batches, in the order of their first
		bytes    int
		sending  bool
		err      error            // the first one; nothing is sent after it
		rejected []rejectedRecord // since the last flush
	}
}

// PartitionBuffer is what goes to one partition.
type PartitionBuffer struct {
	moldau.TopicPartition
	producer      *Producer
	builder       *record.Builder
	batchBytes    int             // that a batch may have
	buildSequence moldau.Sequence // of the next batch that is built
	sendSequence  moldau.Sequence // of the next one that is sent: less where records were refused
	addedToTxn    bool            // the transaction, where that takes a request
	batches       []record.Batch  // guarded by the producer's mu
	shrink        bool            // batches are to be: the topic did not take one; guarded too
	written       *atomic.Int64   // records
	end           moldau.Offset   // behind what was appended last; read when nothing is on its way
}

func newProducer(ctx context.Context, i *Instance, transactionalID string) *Producer {
	p := &Producer{instance: i, cluster: i.cluster, ctx: ctx, id: transactionalID, buffers: make(map[moldau.TopicPartition]*PartitionBuffer)}
	p.mu.idle.L = &p.mu
	return p
}

// initProducerID gets a producer id, which ends what a former process has left open. Nothing of an earlier transaction may be left here (abort).
func (p *Producer) initProducerID(timeout time.Duration) error {
	identity, err := p.cluster.InitProducer(p.ctx, p.id, timeout)
	if cluster.CodeOf(err) == moldau.InvalidTransactionTimeout {
		return fmt.Errorf("brokers allow no transaction of %v: make CommitEvery shorter, or their transaction.max.timeout.ms longer: %w", timeout, err)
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

// errAborted: what is built has no transaction to go into.
var errAborted = errors.New("the transaction was given up")

// abort forgets everything that is not committed, and ends the transaction: readers would wait until it has timed out.
func (p *Producer) abort() {
	p.mu.Lock()
	if p.mu.err == nil {
		p.mu.err = errAborted
	}
	for p.mu.sending {
		p.mu.idle.Wait()
	}
	p.mu.ready, p.mu.bytes, p.mu.rejected = nil, 0, nil
	p.mu.Unlock()
	if p.inTransaction && p.id != "" {
		_ = p.instance.retry(p.ctx, func() error { // who is refused has none that is open
			_, err := p.cluster.EndTransaction(p.ctx, p.transaction(), false)
			return err
		})
	}
	p.inTransaction = false
}

// Buffer is the one for a partition. The worker's goroutine alone uses it.
func (p *Producer) Buffer(to moldau.TopicPartition) *PartitionBuffer {
	o, ok := p.buffers[to]
	if !ok {
		o = &PartitionBuffer{TopicPartition: to, producer: p, builder: record.NewBuilder(0), batchBytes: maxBatchBytes,
			written: p.instance.stats.writtenTo(to.Topic)}
		p.buffers[to], p.order = o, append(p.order, o)
	}
	return o
}

// Add puts a record into the batch that is being built. What r points to is copied.
func (o *PartitionBuffer) Add(r *record.Record) {
	if o.builder.Count() > 0 && o.builder.Size()+len(r.Key)+len(r.Value)+32 > o.batchBytes {
		o.sealBatch()
	}
	o.builder.Add(*r)
}

// sealBatch ends the batch that is being built and has it sent.
func (o *PartitionBuffer) sealBatch() {
	p, b := o.producer, o.builder
	batch, err := p.build(b, o.buildSequence, &p.codecs)
	o.buildSequence = (o.buildSequence + moldau.Sequence(b.Count())) & 0x7fffffff // L-21
	o.written.Add(int64(b.Count()))
	b.Reset(0)
	p.inTransaction = true

	p.mu.Lock()
	defer p.mu.Unlock()
	for p.mu.bytes > maxQueuedBatchBytes && p.mu.err == nil {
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
	if !p.mu.sending && p.mu.err == nil {
		p.mu.sending = true
		go p.sendLoop() // ends when nothing is left to be sent, or with the first error
	}
}

func (p *Producer) build(b *record.Builder, first moldau.Sequence, codecs *record.Codecs) (record.Batch, error) {
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = p.identity.ID, p.identity.Epoch, first
	b.Transactional, b.Compression = p.id != "", p.instance.config.Compression
	return b.Build(codecs)
}

// sendLoop sends what is ready, a batch of each partition at a time.
func (p *Producer) sendLoop() {
	for {
		p.mu.Lock()
		buffers := p.mu.ready
		if len(buffers) == 0 || p.mu.err != nil {
			p.mu.sending = false
			p.mu.idle.Broadcast()
			p.mu.Unlock()
			return
		}
		batches := make([]cluster.Batch, len(buffers))
		for i, o := range buffers {
			if o.batches[0].BaseSequence() != o.sendSequence { // there were more records before it
				o.batches[0].SetBaseSequence(o.sendSequence)
			}
			batches[i] = cluster.Batch{TopicPartition: o.TopicPartition, Records: o.batches[0]}
		}
		p.mu.ready = nil
		p.mu.Unlock()

		err := p.produce(buffers, batches)

		p.mu.Lock()
		var more []*PartitionBuffer
		for _, o := range buffers {
			p.mu.bytes -= len(o.batches[0])
			if o.batches = o.batches[1:]; len(o.batches) > 0 {
				more = append(more, o)
			}
		}
		p.mu.ready = append(more, p.mu.ready...)
		if err != nil && p.mu.err == nil {
			p.mu.err = err
		}
		p.mu.idle.Broadcast()
		p.mu.Unlock()
	}
}

// produce has batches appended, and asks until it is known that they are.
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
			case batchErr == nil, results[i].Code == moldau.DuplicateSequenceNumber: // it was there already
				o.end = max(o.end, results[i].Base+moldau.Offset(batches[i].Records.Count()))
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

// addPartitionsToTxn lets partitions join a transaction of version 1; under version 2 they do so by themselves.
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

// flush has everything appended that was added, but for records that brokers refuse, which it returns.
func (p *Producer) flush() ([]rejectedRecord, error) {
	for _, o := range p.order {
		if o.builder.Count() > 0 {
			o.sealBatch()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.mu.sending {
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

// commit ends the transaction with the offsets that belong to it. Everything must have been flushed.
// An error leaves open whether it is committed: begin decides that, and the group's offsets tell.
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
		if err == nil && next != p.identity { // the numbers begin anew with the epoch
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
