package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// NextRecordOffset returns the first offset >= at that has a record visible at the isolation level.
// If one Fetch response contains no such record, it returns the offset after the fetched data.
func (cl *Client) NextRecordOffset(ctx context.Context, topic string, partition int32, at int64, level int8) (int64, error) {
	record, next, err := cl.firstRecord(ctx, topic, partition, at, level)
	if record != nil {
		next = record.Offset
	}
	return next, err
}

// firstRecord returns the first record with offset >= at that is visible at the isolation level, or
// nil if one Fetch response contains none. It also returns the offset after the fetched data.
func (cl *Client) firstRecord(ctx context.Context, topic string, partition int32, at int64, level int8) (*kgo.Record, int64, error) {
	records, next, err := cl.fetchRecords(ctx, topic, partition, at, level)
	if len(records) > 0 {
		return records[0], next, err
	}
	return nil, next, err
}

// VisibleOffsets returns the offsets in [at, end) that have a record visible at the isolation
// level.
func (cl *Client) VisibleOffsets(ctx context.Context, topic string, partition int32, at, end int64, level int8) ([]int64, error) {
	var visible []int64
	for at < end {
		records, next, err := cl.fetchRecords(ctx, topic, partition, at, level)
		if err != nil || next <= at {
			return visible, err
		}
		for _, r := range records {
			if r.Offset < end {
				visible = append(visible, r.Offset)
			}
		}
		at = next
	}
	return visible, nil
}

// fetchRecords sends one Fetch request to the leader, bypassing the client's consumer. It returns
// the records with offset >= at that are visible at the isolation level, and the offset after the
// fetched data.
func (cl *Client) fetchRecords(ctx context.Context, topic string, partition int32, at int64, level int8) ([]*kgo.Record, int64, error) {
	details, err := cl.TopicDetails(ctx, topic)
	if err != nil {
		return nil, at, err
	}
	leader := details[topic].Partitions[partition].Leader
	if leader < 0 {
		return nil, at, nil // no leader: report no progress; the client keeps retrying
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxBytes, req.IsolationLevel = 1<<20, level
	t := kmsg.NewFetchRequestTopic()
	t.Topic, t.TopicID = topic, details[topic].ID
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, at, 1<<20
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, retryingBroker{cl.kafka.Broker(int(leader))})
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, at, TranslateError(err, topic, "")
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			return cl.decodeFetchedPartition(&t.Partitions[i], topic, at, level)
		}
	}
	return nil, at, nil
}

// decodeFetchedPartition returns the visible records of a fetched partition and the offset after
// its data.
func (cl *Client) decodeFetchedPartition(rp *kmsg.FetchResponseTopicPartition, topic string, at int64, level int8) ([]*kgo.Record, int64, error) {
	isolation := kgo.ReadUncommitted()
	if level == ReadCommitted {
		isolation = kgo.ReadCommitted()
	}
	opts := kgo.ProcessFetchPartitionOpts{Offset: at, IsolationLevel: isolation, Topic: topic, Partition: rp.Partition}
	decompressor := &limitedDecompressor{batches: cl.kafka.OptValue(kgo.WithDecompressor).(kgo.Decompressor)}
	fetched, next := kgo.ProcessFetchPartition(opts, rp, decompressor, nil)
	if errors.Is(fetched.Err, kgo.ErrMaxDecompress) && next > at {
		return fetched.Records, next, nil // the next fetch starts at the rejected batch
	}
	if errors.Is(fetched.Err, kerr.KafkaStorageError) { // retriable in the protocol, but corruption needs an operator
		return nil, at, &Error{
			Message: fmt.Sprintf("partition %d of %s cannot be read at offset %d: the log is corrupt or the disk has failed "+
				"(KAFKA_STORAGE_ERROR)", rp.Partition, topic, at),
			Hint: "check the broker logs; to inspect the log, stop the broker and run: moldau log verify DIR",
			Err:  fetched.Err,
		}
	}
	if kerr.IsRetriable(fetched.Err) {
		return nil, at, nil
	}
	if fetched.Err != nil {
		return nil, at, TranslateError(fetched.Err, topic, "")
	}
	return fetched.Records, next, nil
}

// decompressedBytesMax is the size after which no further batch of a Fetch response is decompressed.
const decompressedBytesMax = 4 << 20

// limitedDecompressor limits the total size of one response. The client limits a single batch.
type limitedDecompressor struct {
	batches kgo.Decompressor
	total   int
}

func (d *limitedDecompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	if d.total > decompressedBytesMax {
		return nil, kgo.ErrMaxDecompress
	}
	out, err := d.batches.Decompress(src, codec)
	d.total += len(out)
	return out, err
}

// CheckEnds returns an error for each partition whose reported end offset is really the start of a
// corrupt range. ListOffsets cannot distinguish the two, but a Fetch at that offset fails with a
// storage error. See ADR 0006.
func (cl *Client) CheckEnds(ctx context.Context, partitions map[string][]int32) error {
	ends, err := cl.ListOffsets(ctx, partitions, TimestampLatest, ReadUncommitted) // a transaction's marker may come after the corruption
	errs := []error{err}
	for _, topic := range sortedKeys(ends) {
		for _, p := range sortedKeys(ends[topic]) {
			_, _, err := cl.fetchRecords(ctx, topic, p, ends[topic][p], ReadUncommitted)
			errs = append(errs, err)
			if err != nil && !errors.Is(err, kerr.KafkaStorageError) {
				return errors.Join(errs...) // do not wait for an unreachable broker once per partition
			}
		}
	}
	return errors.Join(errs...)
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
