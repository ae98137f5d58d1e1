package queue

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/dlq"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The reasons why an original, the record that a dead letter stands for, is gone. Each continues a
// sentence about its offset.
const (
	reasonDeleted     = "has been removed by retention, compaction or a deletion"
	reasonOtherRecord = "now holds another record"
	reasonOtherTopic  = "belongs to a topic that was deleted and created again, or mirrored without a promotion"
	reasonNoTopicID   = "may hold another record, because the dead letter has no topic ID"
	reasonNotConsumed = "is in a topic that the queue does not consume"
	reasonFromClient  = "may have been accepted, because a client has written this dead letter, not a broker"
)

// A redrive offers the originals of dead letters to their queue again. This file finds out whether
// an original still exists, and otherwise can produce the copy that the dead letter holds.

// markGone sets the reason in each letter whose original is no longer at its offset. The letters have
// their originals in one partition. It returns how many leading ones it has examined within
// ReadBudget, at least one.
func (r *redrive) markGone(ctx context.Context, letters []deadLetter) (int, error) {
	deadline := time.Now().Add(r.ReadBudget)
	from := letters[0].source
	reason, err := r.checkSource(ctx, from)
	if err != nil {
		return 0, err
	}
	for i := range letters {
		letters[i].gone = cmp.Or(reason, reasonDeleted) // until findOriginals finds the record
	}
	if reason != "" {
		return len(letters), nil
	}
	bounds, err := r.client.FetchOffsetBounds(ctx,
		map[string][]int32{from.sourceTopic: {from.sourcePartition}}, admin.ReadUncommitted)
	if err != nil {
		return 0, err
	}
	log := admin.OffsetRange{
		Start: bounds.Start[from.sourceTopic][from.sourcePartition],
		End:   bounds.End[from.sourceTopic][from.sourcePartition],
	}
	examined := 0
	for {
		first := letters[examined].sourceOffset
		// leading returns the longest prefix that matches. Originals that lie close together are
		// read in one go.
		near := leading(letters[examined:], func(l deadLetter) bool {
			return max(l.sourceOffset-first, first-l.sourceOffset) <= readAcrossMax
		})
		if err := r.findOriginals(ctx, near, log); err != nil {
			return 0, err
		}
		examined += len(near)
		if examined == len(letters) || time.Now().After(deadline) {
			return examined, nil
		}
	}
}

// checkSource returns the reason why all originals in a partition are gone, or "".
func (r *redrive) checkSource(ctx context.Context, from source) (string, error) {
	if !slices.Contains(r.queue.Topics, from.sourceTopic) {
		// The queue's topics lack those that the user may not describe. Their originals are not gone.
		_, err := findTopic(ctx, r.client, from.sourceTopic) // fails for such a topic, which stops the redrive
		return reasonNotConsumed, err
	}
	topic, err := findTopic(ctx, r.client, from.sourceTopic)
	switch {
	case topic == nil:
		return reasonDeleted, err
	case from.topicID.IsZero():
		return reasonNoTopicID, nil
	case from.topicID != ident.TopicID(topic.ID):
		return r.checkOtherID(ctx, from)
	case int(from.sourcePartition) >= len(topic.Partitions):
		return reasonDeleted, nil
	}
	return "", nil
}

// checkOtherID is checkSource for a topic whose ID differs from that in the dead letters. The brokers
// still accept that ID if a mirror has copied the topic from another cluster and promoted it.
func (r *redrive) checkOtherID(ctx context.Context, from source) (string, error) {
	req := wire.DescribeQueueRequest{
		Group:      r.queue.Name,
		Partitions: []wire.QueuePartition{{TopicID: from.topicID, Partition: from.sourcePartition}},
	}
	var states []wire.QueuePartitionState
	err := r.client.RetryUnlessPermanent(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
		defer cancel()
		details, err := r.client.TopicDetails(ctx, from.sourceTopic)
		if err != nil {
			return err
		}
		partition, ok := details[from.sourceTopic].Partitions[from.sourcePartition]
		if !ok {
			return nil
		}
		states, err = callLeader(ctx, r.client, partition.Leader, adminop.DescribeQueue, req)
		return err
	})
	if len(states) == 0 || states[0].Error == errcode.UnknownTopicID {
		return reasonOtherTopic, err
	}
	return "", err
}

// readAcrossMax is the largest distance between two originals for which the records between them are read.
const readAcrossMax = 256

// findOriginals reads the offsets that the letters name, and clears the reason of those whose originals
// are there. A log that has lost records reuses their offsets, so it also compares the timestamps.
func (r *redrive) findOriginals(ctx context.Context, letters []deadLetter, log admin.OffsetRange) error {
	span := admin.OffsetRange{Start: math.MaxInt64} // empty until a letter names an offset of the log
	for _, l := range letters {
		if offset := int64(l.sourceOffset); log.Start <= offset && offset < log.End {
			span.Start = min(span.Start, offset)
			span.End = max(span.End, offset+1)
		}
	}
	topic, partition := letters[0].sourceTopic, letters[0].sourcePartition
	// BoundedRecords yields only the offset and the timestamp of a very large record, which is all
	// that is compared.
	return r.client.ReadRange(ctx, topic, partition, &span, admin.BoundedRecords, func(found admin.Record) bool {
		for i := range letters {
			if letters[i].sourceOffset == found.Offset {
				letters[i].compareWith(found)
			}
		}
		return true
	})
}

// compareWith decides whether found, the record at the original's offset, is the original. Only a
// dead letter that is a copy has the timestamp to tell. A client's letter does not show that the
// original is dead, so it is treated like one whose original is gone.
func (l *deadLetter) compareWith(found admin.Record) {
	switch {
	case l.isCopy && l.timestamp != found.Timestamp:
		l.gone = reasonOtherRecord
	case l.isFromClient:
		l.gone = reasonFromClient
	default:
		l.gone = ""
	}
}

// republish produces the key, value and headers of a copy to the partition of its original. The record
// gets the current time, because retention may already have passed the original timestamp.
func (r *redrive) republish(ctx context.Context, l deadLetter) error {
	if r.DryRun {
		return nil
	}
	copied, codec, err := r.readCopy(ctx, l)
	if err != nil {
		return err
	}
	details, err := r.client.TopicDetails(ctx, l.sourceTopic)
	if err != nil {
		return err
	}
	copied.Topic = l.sourceTopic
	// A topic that was created again may have fewer partitions. It has at least one, because
	// TopicDetails fails for a topic that does not exist.
	copied.Partition = l.sourcePartition % int32(len(details[l.sourceTopic].Partitions))
	// The original may have fitted only because it was compressed.
	err = r.produce(ctx, *copied, codec)
	if errors.Is(err, kerr.MessageTooLarge) && codec != record.Zstd {
		err = r.produce(ctx, *copied, record.Zstd) // the dead-letter topic may have changed the codec
	}
	return admin.TranslateFor(err, l.sourceTopic)
}

func (r *redrive) produce(ctx context.Context, copied kgo.Record, codec record.Codec) error {
	producer, err := r.openProducer(codec)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, producer.Close)() // a record in flight ignores its context
	return producer.ProduceSync(ctx, &copied).FirstErr()
}

func wholeRecords(b record.Batch, c *record.Codecs) iter.Seq2[record.Excerpt, error] {
	return b.Excerpts(c, record.Limits{RecordBytes: math.MaxInt32, Headers: math.MaxInt32})
}

// readCopy returns the key, value and headers of the original in a dead letter, and the codec of
// its batch.
func (r *redrive) readCopy(ctx context.Context, l deadLetter) (copied *kgo.Record, codec record.Codec, err error) {
	decode := wholeRecords
	if r.BoundedMemory {
		decode = admin.BoundedRecords
	}
	problem := "has disappeared"
	at := admin.OffsetRange{Start: l.offset, End: l.offset + 1}
	err = r.client.ReadRange(ctx, r.queue.DeadLetterTopic, l.partition, &at, decode, func(found admin.Record) bool {
		if r.BoundedMemory && !found.IsComplete() {
			problem = "is too large to be republished here; use the command line"
			return true
		}
		origin, headers, err := dlq.Parse(found.Headers)
		if err != nil || found.LeaderEpoch != l.epoch { // another record has taken the letter's offset
			return true
		}
		codec = found.Codec
		copied = &kgo.Record{Key: bytes.Clone(found.Key), Value: bytes.Clone(found.Value)}
		for _, h := range headers {
			if origin.Message == dlq.InvalidDelay && string(h.Key) == record.DelayHeader {
				continue // the copy would be a dead letter again
			}
			copied.Headers = append(copied.Headers, kgo.RecordHeader{Key: string(h.Key), Value: bytes.Clone(h.Value)})
		}
		return true
	})
	if err == nil && copied == nil {
		err = fmt.Errorf("the dead letter at offset %d of %s-%d %s",
			l.offset, r.queue.DeadLetterTopic, l.partition, problem)
	}
	return copied, codec, err
}

// republishBytesMax is the most that the Kafka client can send. The topic's own limit still applies.
const republishBytesMax = 1 << 30

// openProducer returns the producer that compresses with codec, and creates it if necessary.
func (r *redrive) openProducer(codec record.Codec) (*kgo.Client, error) {
	if r.producers[codec] != nil {
		return r.producers[codec], nil
	}
	producer, err := kgo.NewClient(append(slices.Clip(r.client.Kafka.Opts()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.RecordDeliveryTimeout(r.client.OperationTimeout()),
		kgo.ProducerBatchCompression(compressionOf(codec)),
		kgo.ProducerBatchMaxBytes(republishBytesMax),
		kgo.BrokerMaxWriteBytes(republishBytesMax))...)
	r.producers[codec] = producer
	return producer, err
}

// zstdLevel is the encoder's "better compression". Its default level leaves data without repetitions
// uncompressed, unlike the encoders of other clients.
const zstdLevel = 3

func compressionOf(codec record.Codec) kgo.CompressionCodec {
	switch codec {
	case record.Gzip:
		return kgo.GzipCompression()
	case record.Snappy:
		return kgo.SnappyCompression()
	case record.LZ4:
		return kgo.Lz4Compression()
	case record.Zstd:
		return kgo.ZstdCompression().WithLevel(zstdLevel)
	}
	return kgo.NoCompression()
}

func (r *redrive) closeProducers() {
	for _, producer := range r.producers {
		if producer != nil {
			producer.Close()
		}
	}
}
