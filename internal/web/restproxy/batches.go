package restproxy

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// The proxy builds batches and sends them to their leaders itself. The Kafka client's producer would ask any
// broker for metadata, also one that hangs, and it drops the leader's explanation of a rejection.

// outgoing is a record to produce. Writing it sets its offset or its failure.
type outgoing struct {
	record.Record
	partition int32
	failure   *apiError
}

// producerEpoch identifies the batches of one request, so that a leader recognizes those that are sent twice.
type producerEpoch struct {
	id    ident.ProducerID
	epoch ident.ProducerEpoch
}

// nextProducerEpoch returns an epoch that no batch has had. An idempotent producer may raise its own epoch,
// and its sequences then start at 0 (KIP-360). So a request does not depend on the outcome of earlier ones.
func (c *client) nextProducerEpoch(ctx context.Context) (producerEpoch, error) {
	const epochMax = math.MaxInt16 - 1 // beyond it, the client gets a new producer ID
	// A client serves one request at a time, so this needs no lock and fences no other request.
	if c.producer != nil && c.producer.epoch < epochMax {
		c.producer.epoch++
		return *c.producer, nil
	}
	var resp *kmsg.InitProducerIDResponse
	err := retryRouted(ctx, func() error {
		answer, err := c.askLocal(ctx, kmsg.NewPtrInitProducerIDRequest())
		if err != nil {
			return err
		}
		resp = answer.(*kmsg.InitProducerIDResponse)
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	if err != nil {
		return producerEpoch{}, err
	}
	c.producer = &producerEpoch{ident.ProducerID(resp.ProducerID), ident.ProducerEpoch(resp.ProducerEpoch)}
	return *c.producer, nil
}

// batch is an encoded batch with the records in it.
type batch struct {
	encoded record.Batch
	records []*outgoing
}

// batchQueue holds the batches for one partition that are not confirmed yet. Only the first is in flight.
type batchQueue struct {
	partition int32
	batches   []batch
	// retryCause is why the first batch must be sent again. It is nil before the first attempt.
	retryCause error
}

// write produces records with acks=all, and sets the offset or the failure of each. Its retries
// neither repeat nor reorder them. An error means that none was sent.
func (p *producer) write(ctx context.Context, records []outgoing) error {
	// The request needs memory for the records and for their batches, and keeps what it has
	// reserved for its body.
	if err := p.rq.reserveTotal(max(p.rq.reserved, 2*p.bytes)); err != nil {
		return err
	}
	queues, err := p.newQueues(ctx, records)
	if err != nil {
		return err
	}
	if err := p.sendAll(ctx, queues); err != nil {
		for _, q := range queues {
			q.abandon(err)
		}
	}
	written := 0
	for i := range records {
		if records[i].failure == nil {
			written++
		}
	}
	p.rq.proxy.produced.Add(int64(written))
	return nil
}

// newQueues encodes the records, and returns a queue for each partition that has any.
func (p *producer) newQueues(ctx context.Context, records []outgoing) (queues []*batchQueue, err error) {
	identity, err := p.rq.client.nextProducerEpoch(ctx)
	if err != nil {
		return nil, err
	}
	builder := p.rq.proxy.builders.Get().(*record.Builder)
	defer p.rq.proxy.builders.Put(builder)
	builder.ProducerID = identity.id
	builder.ProducerEpoch = identity.epoch
	byPartition := make([][]*outgoing, len(p.topic.leaders))
	for i := range records {
		r := &records[i]
		byPartition[r.partition] = append(byPartition[r.partition], r)
	}
	for partition, members := range byPartition {
		if len(members) == 0 {
			continue
		}
		batches, err := p.buildBatches(builder, members)
		if err != nil {
			return nil, err
		}
		queues = append(queues, &batchQueue{partition: int32(partition), batches: batches})
	}
	return queues, nil
}

// buildBatches splits the records of one partition at max.message.bytes. A record that exceeds it by itself
// fails, and is in no batch.
func (p *producer) buildBatches(builder *record.Builder, records []*outgoing) (batches []batch, err error) {
	bytesMax := int(p.rq.proxy.opt.BatchBytesMax(p.topic.name))
	builder.BaseSequence = 0
	for len(records) > 0 {
		builder.Reset(0 /* base offset */)
		for _, r := range records {
			if builder.SizeWith(r.Record) > bytesMax {
				break
			}
			builder.Add(r.Record)
		}
		count := builder.Count()
		if count == 0 {
			records[0].failure = toAPIError(admin.TranslateFor(kerr.MessageTooLarge, p.topic.name))
			records = records[1:]
			continue
		}
		encoded, err := builder.Build(nil /* codecs */)
		if err != nil {
			return nil, err
		}
		batches = append(batches, batch{encoded, records[:count]})
		records = records[count:]
		builder.BaseSequence += ident.Sequence(count)
	}
	return batches, nil
}

// sendAll follows the leaders until the queues are empty, or returns why it has stopped before that.
func (p *producer) sendAll(ctx context.Context, queues []*batchQueue) error {
	t := p.topic
	for {
		byLeader := map[int32][]*batchQueue{}
		for _, q := range queues {
			leader := t.leaders[q.partition]
			if leader >= 0 { // a partition without a leader waits for the next round
				byLeader[leader] = append(byLeader[leader], q)
			}
		}
		var sending sync.WaitGroup
		for _, led := range byLeader {
			sending.Go(func() { p.sendToLeader(ctx, &t, led) })
		}
		sending.Wait()
		if !slices.ContainsFunc(queues, func(q *batchQueue) bool { return !q.isEmpty() }) {
			return nil
		}
		err := env.Sleep(ctx, env.RealClock{}, retryBackoff)
		if err != nil {
			return err
		}
		t, err = p.rq.client.findTopic(ctx, t.name, false /* mayCreate */)
		if err != nil {
			return err
		}
		if t.id != p.topic.id || len(t.leaders) < len(p.topic.leaders) {
			return errorf(codeUnknownTopic, "topic %s was deleted during the request", t.name)
		}
	}
}

// sendToLeader sends the batches of queues with a common leader, until each is empty or needs a retry.
func (p *producer) sendToLeader(ctx context.Context, t *topic, queues []*batchQueue) {
	queues = slices.DeleteFunc(queues, (*batchQueue).isEmpty)
	for len(queues) > 0 {
		results, err := p.sendFirstBatches(ctx, t, queues)
		for _, q := range queues {
			if err != nil {
				q.noteFailure(err)
			} else {
				q.noteResult(t.name, results[q.partition])
			}
		}
		queues = slices.DeleteFunc(queues, func(q *batchQueue) bool { return q.isEmpty() || q.retryCause != nil })
	}
}

// sendFirstBatches sends one Produce request, and returns its results by partition.
func (p *producer) sendFirstBatches(
	ctx context.Context, t *topic, queues []*batchQueue,
) (map[int32]*kmsg.ProduceResponseTopicPartition, error) {
	const acksAll = -1
	produced := kmsg.ProduceRequestTopic{Topic: t.name, TopicID: t.id}
	var destinations []topicPartition
	for _, q := range queues {
		destinations = append(destinations, topicPartition{t, q.partition})
		first := kmsg.ProduceRequestTopicPartition{Partition: q.partition, Records: q.batches[0].encoded}
		produced.Partitions = append(produced.Partitions, first)
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = acksAll
	req.TimeoutMillis = int32(brokerTimeout.Milliseconds())
	req.Topics = []kmsg.ProduceRequestTopic{produced}
	answer, err := p.rq.client.askLeader(ctx, destinations, req)
	if err != nil {
		return nil, err
	}
	results := map[int32]*kmsg.ProduceResponseTopicPartition{}
	for _, answered := range answer.(*kmsg.ProduceResponse).Topics {
		for i := range answered.Partitions {
			results[answered.Partitions[i].Partition] = &answered.Partitions[i]
		}
	}
	return results, nil
}

func (q *batchQueue) isEmpty() bool { return len(q.batches) == 0 }

// noteResult handles the leader's result for the first batch, which is nil if the response lacks it.
func (q *batchQueue) noteResult(topic string, result *kmsg.ProduceResponseTopicPartition) {
	if result == nil {
		q.noteFailure(errors.New("the response of the leader omits the partition"))
		return
	}
	records := q.batches[0].records
	cause := kerr.ErrorForCode(result.ErrorCode)
	if cause == nil {
		for i, r := range records {
			r.Offset = moldau.Offset(result.BaseOffset + int64(i))
			if result.LogAppendTime >= 0 {
				r.Timestamp = moldau.Timestamp(result.LogAppendTime)
			}
		}
		q.batches = q.batches[1:]
		q.retryCause = nil
		return
	}
	explained := admin.TranslateError(cause, topic, textOf(result.ErrorMessage))
	if kerr.IsRetriable(cause) {
		q.retryCause = explained
		return
	}
	if len(result.ErrorRecords) == 0 {
		q.abandon(explained)
		return
	}
	// The leader has named the invalid records (KIP-467). They get their own reasons.
	code := toAPIError(explained).Code
	q.abandon(errorf(code, "another record for partition %d was rejected, and this one with it: %s",
		q.partition, textOf(result.ErrorRecords[0].ErrorMessage)))
	for _, invalid := range result.ErrorRecords {
		if i := int(invalid.RelativeOffset); 0 <= i && i < len(records) {
			records[i].failure = errorf(code, "%s", textOf(invalid.ErrorMessage))
		}
	}
}

// noteFailure handles a request for the first batch that has no response.
func (q *batchQueue) noteFailure(err error) {
	// codeUnavailable marks the failures that a retry may overcome.
	if toAPIError(err).Code == codeUnavailable {
		q.retryCause = err
	} else {
		q.abandon(err)
	}
}

// abandon fails all batches. The later ones are not sent, so that the client can repeat them in their order.
func (q *batchQueue) abandon(cause error) {
	const unconfirmed = "partition %d has not confirmed the record, which may still be written: %v"
	failure := toAPIError(cause)
	switch {
	case q.retryCause != nil:
		failure = errorf(failure.Code, unconfirmed+"; finally: %v", q.partition, q.retryCause, failure)
	case failure.Code == codeUnavailable:
		failure = errorf(failure.Code, unconfirmed, q.partition, failure)
	}
	for _, b := range q.batches {
		for _, r := range b.records {
			r.failure = failure
		}
	}
	q.batches = nil
}

func textOf(message *string) string {
	if message == nil {
		return ""
	}
	return *message
}
