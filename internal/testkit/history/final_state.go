package history

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// observerClient is the client name of the events for which the history itself queries a broker.
const observerClient = "end"

const retryBackoff = 10 * time.Millisecond

// markerTimeout is how long a transaction may still be open at the end of a test.
const markerTimeout = 20 * time.Second

// RecordFinalState records the state of topics at the end of a test: the bounds of each partition,
// every record visible to a read_committed consumer, and the producers' batch headers. sourceOf
// maps the value of a copied record to the value of its source; it is nil if no records were
// copied. The logs must still start at offset 0.
//
// A coordinator answers EndTxn before it writes the markers (T-9), so RecordFinalState first waits
// for open transactions. One that outlasts markerTimeout is recorded, and Check reports it.
func (h *History) RecordFinalState(
	ctx context.Context, address string, sourceOf func(value string) string, topics ...string,
) error {
	client, err := h.newClient(address, kgo.ConsumeTopics(topics...), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords()) // the last record may be a marker
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	awaitMarkers(ctx, admin, topics)
	remaining, err := h.recordBounds(ctx, admin, topics)
	for len(remaining) > 0 && err == nil {
		fetches := client.PollFetches(ctx)
		err = fetches.Err()
		fetches.EachRecord(func(r *kgo.Record) {
			at := Location{r.Topic, r.Partition, r.Offset}
			if !r.Attrs.IsControl() {
				// A Log event is a record of the final log.
				e := Event{Kind: Log, Client: observerClient, Location: at, Value: string(r.Value)}
				if sourceOf != nil {
					e.Source = sourceOf(e.Value)
				}
				h.Record(e)
			}
			if r.Offset+1 >= remaining[at.partition()] {
				delete(remaining, at.partition())
			}
		})
	}
	if err != nil {
		return fmt.Errorf("read final state of %q (%d partitions remaining): %w", topics, len(remaining), err)
	}
	return h.recordBatches(ctx, address, topics)
}

// awaitMarkers returns when the topics have no open transaction, or after markerTimeout.
func awaitMarkers(ctx context.Context, admin *kadm.Client, topics []string) {
	ctx, cancel := context.WithTimeout(ctx, markerTimeout)
	defer cancel()
	for !isStable(ctx, admin, topics) {
		if !sleep(ctx, retryBackoff) {
			return
		}
	}
}

// isStable reports whether every last stable offset is known to have reached the high watermark.
func isStable(ctx context.Context, admin *kadm.Client, topics []string) bool {
	stable, ends, err := listBounds(ctx, admin, topics)
	if err != nil {
		return false
	}
	reached := true
	ends.Each(func(end kadm.ListedOffset) {
		at, _ := stable.Lookup(end.Topic, end.Partition)
		if at.Offset < end.Offset {
			reached = false
		}
	})
	return reached
}

// recordBatches records a Batch event for every batch that has a producer ID. It uses a client that
// does not consume, because on a consumer's connection each fetch would queue after a long poll of
// up to 5 seconds.
func (h *History) recordBatches(ctx context.Context, address string, topics []string) error {
	client, err := h.newClient(address)
	if err != nil {
		return err
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topics...)
	if err = errors.Join(err, ends.Error()); err != nil {
		return err
	}
	metadata, err := kadm.NewClient(client).Metadata(ctx, topics...)
	if err != nil {
		return err
	}
	var failed error
	ends.Each(func(end kadm.ListedOffset) {
		t := metadata.Topics[end.Topic]
		for at := (Location{end.Topic, end.Partition, 0}); at.Offset < end.Offset && failed == nil; {
			var batches []byte
			batches, failed = fetch(ctx, client.Broker(int(t.Partitions[end.Partition].Leader)), t.ID, at)
			if failed == nil {
				at.Offset, failed = h.recordBatchHeaders(at, batches)
			}
		}
	})
	return failed
}

// fetch returns the raw batches starting with the one that contains the offset. The last batch may
// be incomplete.
func fetch(ctx context.Context, leader *kgo.Broker, topic [16]byte, at Location) ([]byte, error) {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = 1000
	req.MinBytes = 1
	req.MaxBytes = 1 << 20
	t := kmsg.NewFetchRequestTopic()
	p := kmsg.NewFetchRequestTopicPartition()
	t.Topic, t.TopicID = at.Topic, topic
	p.Partition = at.Partition
	p.FetchOffset = at.Offset
	p.PartitionMaxBytes = 1 << 20
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return nil, fmt.Errorf("fetch response for %v has no partition (error code %d)", at, resp.ErrorCode)
	}
	got := resp.Topics[0].Partitions[0]
	return got.RecordBatches, kerr.ErrorForCode(got.ErrorCode)
}

// recordBatchHeaders records the complete batches in a fetch response and returns the offset after
// the last one.
func (h *History) recordBatchHeaders(at Location, batches []byte) (next int64, err error) {
	const control = 1 << 5                      // the attribute bit of a control batch
	for next = at.Offset; len(batches) >= 61; { // the size of a batch header
		var b kmsg.RecordBatch
		size := 12 + int(binary.BigEndian.Uint32(batches[8:])) // the offset and length fields, and the length
		if size > len(batches) {
			break
		}
		if err := b.ReadFrom(batches[:size]); err != nil {
			return 0, fmt.Errorf("batch at %v: %w", at, err)
		}
		at.Offset = b.FirstOffset
		next = b.FirstOffset + int64(b.LastOffsetDelta) + 1
		batches = batches[size:]
		if b.ProducerID >= 0 {
			stamp := &ProducerInfo{
				ID:       b.ProducerID,
				Epoch:    b.ProducerEpoch,
				Sequence: b.FirstSequence,
				Marker:   b.Attributes&control != 0,
			}
			if stamp.Marker {
				var r kmsg.Record
				var m kmsg.EndTxnMarker
				if r.ReadFrom(b.Records) != nil || m.ReadFrom(r.Value) != nil {
					return 0, fmt.Errorf("cannot decode the marker at %v: %x", at, b.Records)
				}
				stamp.CoordinatorEpoch = m.CoordinatorEpoch
			}
			h.Record(Event{Kind: Batch, Client: observerClient, Location: at, Until: next, Producer: stamp})
		}
	}
	if next == at.Offset {
		return 0, fmt.Errorf("no complete batch in %d bytes at %v", len(batches), at)
	}
	return next, nil
}

// RecordBounds records the last stable offset and high watermark of each partition. It retries
// retriable errors for up to a minute, because the broker may have just started.
func (h *History) RecordBounds(ctx context.Context, address string, topics ...string) error {
	client, err := h.newClient(address)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		_, err := h.recordBounds(ctx, kadm.NewClient(client), topics)
		if !kerr.IsRetriable(err) || !sleep(ctx, retryBackoff) {
			return err
		}
	}
}

// recordBounds makes one attempt and returns the last stable offset of each non-empty partition.
func (h *History) recordBounds(ctx context.Context, admin *kadm.Client, topics []string) (map[Location]int64, error) {
	from := Now()
	stable, ends, err := listBounds(ctx, admin, topics)
	if err != nil {
		return nil, err
	}
	stableOffsets := map[Location]int64{}
	ends.Each(func(end kadm.ListedOffset) {
		at, _ := stable.Lookup(end.Topic, end.Partition)
		p := Location{end.Topic, end.Partition, at.Offset}
		// The location has the last stable offset, and Until the high watermark.
		h.Record(Event{Kind: Bounds, Client: observerClient, From: from, Location: p, Until: end.Offset})
		if at.Offset > 0 {
			stableOffsets[p.partition()] = at.Offset
		}
	})
	return stableOffsets, nil
}

// listBounds returns the last stable offsets and, from a later moment, the high watermarks.
func listBounds(ctx context.Context, admin *kadm.Client, topics []string) (stable, ends kadm.ListedOffsets, err error) {
	stable, err = admin.ListCommittedOffsets(ctx, topics...)
	if err != nil {
		return nil, nil, err
	}
	ends, err = admin.ListEndOffsets(ctx, topics...)
	if err != nil {
		return nil, nil, err
	}
	if err := errors.Join(stable.Error(), ends.Error()); err != nil {
		return nil, nil, fmt.Errorf("bounds of %q: %w", topics, err)
	}
	return stable, ends, nil
}

// RecordPositions records a group's committed offsets for a topic, after waiting for pending
// transactional commits to complete.
func (h *History) RecordPositions(ctx context.Context, address, group, topic string, partitions int32) error {
	client, err := h.newClient(address)
	if err != nil {
		return err
	}
	defer client.Close()
	var from int64
	var offsets kadm.OffsetResponses
	for {
		from = Now()
		offsets, err = kadm.NewClient(client).FetchOffsets(kadm.RequireStable(ctx), group)
		if err == nil {
			err = offsets.Error()
		}
		if !errors.Is(err, kerr.UnstableOffsetCommit) || !sleep(ctx, retryBackoff) {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("fetch committed offsets of group %s: %w", group, err)
	}
	for p := range partitions {
		at := int64(-1) // no committed offset
		if o, ok := offsets.Lookup(topic, p); ok {
			at = o.At
		}
		location := Location{topic, p, at}
		h.Record(Event{Kind: Position, Client: observerClient, From: from, Group: group, Location: location})
	}
	return nil
}

func (h *History) newClient(address string, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(append(opts, kgo.SeedBrokers(address)), h.ClientOptions...)...)
}
