package mirror

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
)

// These methods load a pair: a source node, and a destination node to which a copier (Moldau's
// built-in mirror or MirrorMaker 2) copies a topic.

const (
	valueBytes      = 1000
	recordsPerBatch = 16     // about batch.size of the Java client
	lagRecordRate   = 10_000 // per second, which is 10 MB/s
)

// copyCost writes to the source as fast as it can, and waits for the copy. It returns the CPU seconds per
// GB of the destination and the copier.
func (p *pair) copyCost(ctx context.Context, megabytes int64) (float64, error) {
	before, err := sum(p, (*subject.Process).CPUTime)
	if err != nil {
		return 0, err
	}
	bytes, err := p.fillSource(ctx, megabytes)
	if err != nil {
		return 0, err
	}
	if err := p.awaitCopy(ctx, copiedTopic, partitions); err != nil {
		return 0, err
	}
	after, err := sum(p, (*subject.Process).CPUTime)
	if err != nil {
		return 0, err
	}
	return (after - before).Seconds() / (float64(bytes) / 1e9), p.deleteRecords(ctx)
}

// fillSource writes to the source as fast as it can, and returns the number of bytes.
func (p *pair) fillSource(ctx context.Context, megabytes int64) (int64, error) {
	fill := loadgen.Payload("text", 1<<20)
	batch, err := loadgen.NewBatch(recordsPerBatch, valueBytes, 0 /* no byte limit */, "none", fill)
	if err != nil {
		return 0, err
	}
	report, err := p.source.Endpoint.Produce(ctx, loadgen.ProduceSpec{
		Topic:    copiedTopic,
		Batch:    batch,
		InFlight: 5,
		Acks:     -1,
		Requests: megabytes * 1e6 / (partitions * recordsPerBatch * valueBytes),
	})
	return report.Bytes, err
}

func connect(node *subject.Subject, opts ...kgo.Opt) (*kgo.Client, error) {
	return (&subject.Cluster{Nodes: []*subject.Subject{node}}).NewClient(opts...)
}

// awaitCopy waits until the destination has as many records of a topic as the source.
func (p *pair) awaitCopy(ctx context.Context, topic string, partitions int32) error {
	want, err := endOffsets(ctx, p.source, topic, partitions)
	if err != nil {
		return err
	}
	return subject.Retry(ctx, func() error {
		got, err := endOffsets(ctx, p.destination, topic, partitions)
		if err == nil && !slices.Equal(got, want) {
			return fmt.Errorf("the copy ends at %v, and the source at %v", got, want)
		}
		return err
	})
}

func endOffsets(ctx context.Context, node *subject.Subject, name string, partitions int32) ([]int64, error) {
	conn, err := node.Endpoint.Connect(ctx, node.Endpoint.Address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	topic := kmsg.ListOffsetsRequestTopic{Topic: name}
	for i := range partitions {
		latest := kmsg.NewListOffsetsRequestTopicPartition()
		latest.Partition = i
		latest.Timestamp = -1
		topic.Partitions = append(topic.Partitions, latest)
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = append(req.Topics, topic)
	resp, err := conn.Do(req)
	if err != nil {
		return nil, err
	}
	ends := make([]int64, partitions)
	for _, p := range resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions {
		ends[p.Partition] = p.Offset
		err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode))
	}
	return ends, err
}

// deleteRecords frees the disk. A mirror follows the source's deletion by itself.
func (p *pair) deleteRecords(ctx context.Context) error {
	// The offset -1 deletes up to the high watermark.
	topic := kmsg.DeleteRecordsRequestTopic{Topic: copiedTopic}
	for i := range int32(partitions) {
		topic.Partitions = append(topic.Partitions, kmsg.DeleteRecordsRequestTopicPartition{Partition: i, Offset: -1})
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = append(req.Topics, topic)
	nodes := []*subject.Subject{p.source}
	if p.mirrorMaker != nil {
		nodes = append(nodes, p.destination)
	}
	for _, node := range nodes {
		client, err := connect(node)
		if err != nil {
			return err
		}
		resp, err := req.RequestWith(ctx, client)
		client.Close()
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					return fmt.Errorf("delete the records of %s-%d: %w", t.Topic, p.Partition, err)
				}
			}
		}
	}
	return nil
}

// lag returns the 99th percentile of the time from when a record was due to be sent to the source until a
// read_uncommitted consumer of the destination has it.
func (p *pair) lag(ctx context.Context, length time.Duration) (time.Duration, error) {
	ends, err := endOffsets(ctx, p.destination, copiedTopic, partitions)
	if err != nil {
		return 0, err
	}
	from := map[int32]kgo.Offset{}
	for i, end := range ends {
		from[int32(i)] = kgo.NewOffset().At(end)
	}
	consumer, err := connect(p.destination, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{copiedTopic: from}))
	if err != nil {
		return 0, err
	}
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(ctx, length+subject.RecoveryTimeout)
	defer cancel()
	count := int(length.Seconds() * lagRecordRate)
	start := time.Now().Add(200 * time.Millisecond) // the clients connect first
	sent := make(chan error, 1)
	go func() { sent <- p.sendOnSchedule(ctx, start, count) }()
	var lags loadgen.Histogram
	for lags.Count() < uint64(count) && err == nil {
		fetches := consumer.PollFetches(ctx)
		err = fetches.Err()
		elapsed := time.Since(start)
		fetches.EachRecord(func(r *kgo.Record) { lags.Add(elapsed - time.Duration(binary.BigEndian.Uint64(r.Value))) })
	}
	return lags.Quantile(0.99), errors.Join(err, <-sent)
}

// sendOnSchedule produces count records. Each starts with the nanoseconds after start at which it is due.
func (p *pair) sendOnSchedule(ctx context.Context, start time.Time, count int) error {
	producer, err := connect(p.source, kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return err
	}
	defer producer.Close()
	producer.ForceMetadataRefresh()
	var outcome kgo.FirstErrPromise
	const recordsPerMillisecond = lagRecordRate / 1000
	for i := range count {
		tick := i / recordsPerMillisecond
		due := time.Duration(tick) * time.Millisecond
		time.Sleep(time.Until(start.Add(due)))
		value := make([]byte, valueBytes)
		binary.BigEndian.PutUint64(value, uint64(due))
		r := &kgo.Record{Topic: copiedTopic, Partition: int32(tick % partitions), Value: value}
		producer.Produce(ctx, r, outcome.Promise())
	}
	return outcome.Err()
}
