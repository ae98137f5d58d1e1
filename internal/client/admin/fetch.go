package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/record"
)

// NextRecordOffset returns the first offset >= at that has a record visible at the isolation level.
// If one Fetch response contains no such record, it returns false and the offset after the fetched data.
// That is at if the leader is unavailable or throttles the request, so the caller must ask again.
func (cl *Client) NextRecordOffset(
	ctx context.Context, topic string, partition int32, at int64, isolation int8,
) (next int64, isRecord bool, err error) {
	// A full response can take a hundred times its size once it is decompressed, and mostly its first batch is enough.
	query := fetchQuery{topic: topic, partition: partition, offset: at, isolation: isolation, bytesMax: peekBytes}
	records, next, err := cl.fetchRecords(ctx, query)
	if len(records) == 0 && next > at {
		query.bytesMax = fetchBytesMax
		records, next, err = cl.fetchRecords(ctx, query)
	}
	if errors.Is(err, errNotServed) {
		return at, false, nil
	}
	if len(records) > 0 {
		return records[0].Offset, true, err
	}
	return next, false, err
}

// FetchBatches returns at least one whole batch of a partition, from the one that contains offset at on,
// including markers and aborted batches. at must be below the high watermark.
func (cl *Client) FetchBatches(
	ctx context.Context, topic string, partition int32, at int64,
) (batches []record.Batch, err error) {
	query := fetchQuery{topic: topic, partition: partition, offset: at, bytesMax: fetchBytesMax}
	err = cl.RetryUnlessPermanent(ctx, func() error {
		rp, err := cl.fetchPartition(ctx, query)
		if rp != nil {
			_ = eachBatch(rp.RecordBatches, func(b record.Batch) error { // the last batch may be cut off
				batches = append(batches, b)
				return nil
			})
		}
		if err == nil && len(batches) == 0 {
			return fmt.Errorf("the leader of partition %d of %s returns nothing at offset %d", partition, topic, at)
		}
		return err
	})
	return batches, err
}

// fetchBytesMax is the size of a full Fetch response.
const fetchBytesMax = 1 << 20

const peekBytes = 8 << 10

// errNotServed means that a Fetch may succeed later.
var errNotServed = errors.New("it has no leader, or its leader throttles this client")

// awaitRecords repeats fetchRecords, with new metadata, until a leader serves it or the request timeout passes.
func (cl *Client) awaitRecords(
	ctx context.Context, metadata kadm.TopicDetails, topic string, partition int32, at int64, isolation int8,
) (records []*kgo.Record, next int64, err error) {
	query := fetchQuery{
		topic:     topic,
		partition: partition,
		offset:    at,
		isolation: isolation,
		bytesMax:  fetchBytesMax,
		metadata:  metadata,
	}
	_ = RetryFor(ctx, cl.RequestTimeout(), func() error { // its error is also in err
		records, next, err = cl.fetchRecords(ctx, query)
		query.metadata = nil
		if errors.Is(err, errNotServed) {
			return err
		}
		return nil
	})
	return records, next, err
}

// fetchRecords returns the records of one Fetch response that are not before the offset and are visible
// at the isolation level, and the offset after the fetched data. It decodes them all at once, as
// the client's consumer does, including old message formats.
func (cl *Client) fetchRecords(ctx context.Context, q fetchQuery) ([]*kgo.Record, int64, error) {
	rp, err := cl.fetchPartition(ctx, q)
	if rp == nil {
		unserved := fmt.Errorf("cannot read partition %d of %s: %w", q.partition, q.topic, errNotServed)
		return nil, q.offset, cmp.Or(err, unserved)
	}
	opts := kgo.ProcessFetchPartitionOpts{
		Offset:         q.offset,
		IsolationLevel: kgo.ReadUncommitted(),
		Topic:          q.topic,
		Partition:      q.partition,
	}
	if q.isolation == ReadCommitted {
		opts.IsolationLevel = kgo.ReadCommitted()
	}
	fetched, next := kgo.ProcessFetchPartition(opts, rp,
		cl.Kafka.OptValue(kgo.WithDecompressor).(kgo.Decompressor), nil /* hooks */)
	if fetched.Err != nil {
		return nil, q.offset, TranslateFor(fetched.Err, q.topic)
	}
	return fetched.Records, next, nil
}

// fetchQuery is a Fetch request for one partition, which the topic must have. The first batch may
// exceed bytesMax (KIP-74).
type fetchQuery struct {
	topic     string
	partition int32
	offset    int64
	isolation int8
	bytesMax  int32
	// metadata saves looking up all partitions of the topic for each of them. It may be nil.
	metadata kadm.TopicDetails
}

// fetchPartition sends one Fetch request to the leader, bypassing the client's consumer. It returns
// nil without an error if a retry may succeed, as when there is no leader or a quota is exceeded.
func (cl *Client) fetchPartition(ctx context.Context, q fetchQuery) (*kmsg.FetchResponseTopicPartition, error) {
	details := q.metadata
	if !details.Has(q.topic) {
		var err error
		if details, err = cl.TopicDetails(ctx, q.topic); err != nil {
			return nil, err
		}
	}
	leader := details[q.topic].Partitions[q.partition].Leader
	if leader < 0 {
		return nil, nil
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxBytes, req.IsolationLevel = q.bytesMax, q.isolation
	t := kmsg.NewFetchRequestTopic()
	t.Topic, t.TopicID = q.topic, details[q.topic].ID
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition = q.partition
	p.FetchOffset = q.offset
	p.PartitionMaxBytes = q.bytesMax
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, retryingBroker{cl.Kafka.Broker(int(leader))})
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, TranslateFor(err, q.topic)
	}
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return nil, nil // a throttled response is empty
	}
	fetched := &resp.Topics[0].Partitions[0]
	switch err := kerr.ErrorForCode(fetched.ErrorCode); {
	case err == nil:
		return fetched, nil
	case errors.Is(err, kerr.KafkaStorageError): // retriable in the protocol, but corruption needs an operator
		return nil, &Error{
			Message: fmt.Sprintf("partition %d of %s cannot be read at offset %d: "+
				"the log is corrupt, or the disk or remote store has failed "+
				"(KAFKA_STORAGE_ERROR)", q.partition, q.topic, q.offset),
			Hint: "check the broker logs; for a tiered topic, run 'moldau tier verify'; " +
				"to inspect the local log, stop the broker and run: moldau log verify DIR",
			Err: err,
		}
	case kerr.IsRetriable(err):
		return nil, nil
	default:
		return nil, TranslateFor(err, q.topic)
	}
}

// CheckEnds returns an error for each partition whose reported end offset is really the start of a
// corrupt range. ListOffsets cannot distinguish the two, but a Fetch at that offset fails with a
// storage error.
func (cl *Client) CheckEnds(ctx context.Context, partitions map[string][]int32) error {
	// The high watermark is needed, because a transaction's marker may come after the corruption.
	ends, err := cl.ListOffsets(ctx, partitions, TimestampLatest, ReadUncommitted)
	if len(ends) == 0 {
		return err
	}
	metadata, _ := cl.TopicDetails(ctx, slices.Sorted(maps.Keys(ends))...) // after an error, each Fetch asks again
	list := ends.ToSortedList("" /* group */)
	corruptions := make([]error, len(list))
	// Any other error ends the check, so that it does not wait for an unreachable broker once per partition.
	fetchErr := ReadConcurrently(len(list), func(i int) error {
		end := list[i]
		_, _, err := cl.awaitRecords(ctx, metadata, end.Topic, end.Partition, end.Offset, ReadUncommitted)
		if errors.Is(err, kerr.KafkaStorageError) {
			corruptions[i] = err
			return nil
		}
		return err
	})
	return errors.Join(slices.Concat([]error{err}, corruptions, []error{fetchErr})...)
}

// retryingBroker sends requests to one broker and retries them if the connection fails, which
// kgo.Broker.Request does not. Connections also fail on a healthy broker: the client closes one
// when it cancels a request on it, such as the pending fetch of a partition that is no longer
// consumed.
type retryingBroker struct{ broker *kgo.Broker }

// Request implements kmsg.Requestor.
func (b retryingBroker) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return b.broker.RetriableRequest(ctx, req)
}
