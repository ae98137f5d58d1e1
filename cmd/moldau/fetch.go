package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// nextRecordOffset returns the offset of the first record at offset at or later that a reader of this isolation level is shown; where
// there is none, the offset after what the answer held.
func (cl *client) nextRecordOffset(ctx context.Context, topic string, partition int32, at int64, level int8) (int64, error) {
	record, next, err := cl.firstRecord(ctx, topic, partition, at, level)
	if record != nil {
		next = record.Offset
	}
	return next, err
}

// firstRecord returns the first record at offset at or later that a reader of this isolation level is shown, or nil and the
// offset after what the answer held.
func (cl *client) firstRecord(ctx context.Context, topic string, partition int32, at int64, level int8) (*kgo.Record, int64, error) {
	records, next, err := cl.fetchRecords(ctx, topic, partition, at, level)
	if len(records) > 0 {
		return records[0], next, err
	}
	return nil, next, err
}

// visibleOffsets returns the offsets from at up to end that have a record which a reader of this isolation level is shown.
func (cl *client) visibleOffsets(ctx context.Context, topic string, partition int32, at, end int64, level int8) ([]int64, error) {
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

// fetchRecords returns records from offset at on that a reader of this isolation level is shown, as many as one answer holds, and the
// offset after it. It asks the leader by a Fetch of its own, outside of the client's.
func (cl *client) fetchRecords(ctx context.Context, topic string, partition int32, at int64, level int8) ([]*kgo.Record, int64, error) {
	details, err := cl.topicDetails(ctx, topic)
	if err != nil {
		return nil, at, err
	}
	leader := details[topic].Partitions[partition].Leader
	if leader < 0 {
		return nil, at, nil // nothing is known without one, and the client keeps trying
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxBytes, req.IsolationLevel = 1<<20, level
	t := kmsg.NewFetchRequestTopic()
	t.Topic, t.TopicID = topic, details[topic].ID
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, at, 1<<20
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, retryingBroker{cl.Broker(int(leader))})
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, at, translateError(err, topic, "")
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			return decodeFetchedPartition(&t.Partitions[i], topic, at, level)
		}
	}
	return nil, at, nil
}

// decodeFetchedPartition returns the records in a fetched partition, and where its bytes end.
func decodeFetchedPartition(rp *kmsg.FetchResponseTopicPartition, topic string, at int64, level int8) ([]*kgo.Record, int64, error) {
	isolation := kgo.ReadUncommitted()
	if level == readCommitted {
		isolation = kgo.ReadCommitted()
	}
	opts := kgo.ProcessFetchPartitionOpts{Offset: at, IsolationLevel: isolation, Topic: topic, Partition: rp.Partition}
	fetched, next := kgo.ProcessFetchPartition(opts, rp, kgo.DefaultDecompressor(), nil)
	if errors.Is(fetched.Err, kerr.KafkaStorageError) { // retriable by the protocol, but damage stays until a person comes
		return nil, at, &userError{
			message: fmt.Sprintf("partition %d of %s cannot be read at offset %d: its log is damaged, or its disk fails (KAFKA_STORAGE_ERROR)", rp.Partition, topic, at),
			hint:    "look into the broker's log; stop the broker and see what is damaged with: moldau log verify DIR",
			err:     fetched.Err,
		}
	}
	if kerr.IsRetriable(fetched.Err) {
		return nil, at, nil
	}
	if fetched.Err != nil {
		return nil, at, translateError(fetched.Err, topic, "")
	}
	return fetched.Records, next, nil
}

// checkEnds returns an error for each of partitions whose end is only the end of what can be read. ListOffsets does not tell the two
// apart; a Fetch there does. ADR 0006.
func (cl *client) checkEnds(ctx context.Context, partitions map[string][]int32) error {
	ends, err := cl.listOffsets(ctx, partitions, timestampLatest, readUncommitted) // a transaction's marker may lie behind the damage
	errs := []error{err}
	for _, topic := range sortedKeys(ends) {
		for _, p := range sortedKeys(ends[topic]) {
			_, _, err := cl.fetchRecords(ctx, topic, p, ends[topic][p], readUncommitted)
			errs = append(errs, err)
			if err != nil && !errors.Is(err, kerr.KafkaStorageError) {
				return errors.Join(errs...) // a broker that is gone is not waited for once for each partition
			}
		}
	}
	return errors.Join(errs...)
}
