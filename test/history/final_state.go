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

// RecordFinalState notes what is left of topics when all is over: the records that consumers of committed records find, up to where the topics end
// now, and where that is. of names the record that a value was made of; nil where none was.
func (h *History) RecordFinalState(ctx context.Context, address string, sourceOf func(value string) string, topics ...string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(topics...), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords()) // a marker may be the last there is
	if err != nil {
		return err
	}
	defer client.Close()
	remaining, err := h.recordBounds(ctx, kadm.NewClient(client), topics)
	for len(remaining) > 0 && err == nil {
		fetches := client.PollFetches(ctx)
		err = fetches.Err()
		fetches.EachRecord(func(r *kgo.Record) {
			at := Location{r.Topic, r.Partition, r.Offset}
			if !r.Attrs.IsControl() {
				e := Event{Kind: Log, Client: "end", Location: at, Value: string(r.Value)}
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
		return fmt.Errorf("read the end of %q, of which %d partitions are left: %w", topics, len(remaining), err)
	}
	return h.recordBatches(ctx, address, topics)
}

// recordBatches notes the batches of producers. It has a client that consumes nothing: on the connection of one that does, each fetch waits
// until the one before has found a new record, or 5 seconds have passed.
func (h *History) recordBatches(ctx context.Context, address string, topics []string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		return err
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topics...)
	if err != nil {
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
			if batches, failed = fetch(ctx, client.Broker(int(t.Partitions[end.Partition].Leader)), t.ID, at); failed == nil {
				at.Offset, failed = h.recordBatchHeaders(at, batches)
			}
		}
	})
	return failed
}

// fetch returns whole batches and perhaps a part of one, as they are in the log from the one on that has the offset.
func fetch(ctx context.Context, leader *kgo.Broker, topic [16]byte, at Location) ([]byte, error) {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = 1000, 1, 1<<20
	t, p := kmsg.NewFetchRequestTopic(), kmsg.NewFetchRequestTopicPartition()
	t.Topic, t.TopicID = at.Topic, topic
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = at.Partition, at.Offset, 1<<20
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return nil, fmt.Errorf("the answer to a fetch at %v has no partition, and code %d", at, resp.ErrorCode)
	}
	got := resp.Topics[0].Partitions[0]
	return got.RecordBatches, kerr.ErrorForCode(got.ErrorCode)
}

// recordBatchHeaders notes whole batches, which follow one another, and returns where the next one begins.
func (h *History) recordBatchHeaders(at Location, batches []byte) (next int64, err error) {
	const control = 1 << 5
	for next = at.Offset; len(batches) >= 61; {
		var b kmsg.RecordBatch
		size := 12 + int(binary.BigEndian.Uint32(batches[8:]))
		if size > len(batches) {
			break
		}
		if err := b.ReadFrom(batches[:size]); err != nil {
			return 0, fmt.Errorf("batch at %v: %w", at, err)
		}
		at.Offset, next, batches = b.FirstOffset, b.FirstOffset+int64(b.LastOffsetDelta)+1, batches[size:]
		if b.ProducerID >= 0 {
			stamp := &ProducerInfo{ID: b.ProducerID, Epoch: b.ProducerEpoch, Sequence: b.FirstSequence, Marker: b.Attributes&control != 0}
			if stamp.Marker {
				var r kmsg.Record
				var m kmsg.EndTxnMarker
				if r.ReadFrom(b.Records) != nil || m.ReadFrom(r.Value) != nil {
					return 0, fmt.Errorf("the marker at %v cannot be read: %x", at, b.Records)
				}
				stamp.CoordinatorEpoch = m.CoordinatorEpoch
			}
			h.Record(Event{Kind: Batch, Client: "end", Location: at, Until: next, Producer: stamp})
		}
	}
	if next == at.Offset {
		return 0, fmt.Errorf("%d bytes have no whole batch at %v", len(batches), at)
	}
	return next, nil
}

// RecordBounds notes where the partitions of topics end now. A broker that has just started is asked until it knows.
func (h *History) RecordBounds(ctx context.Context, address string, topics ...string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		if _, err := h.recordBounds(ctx, kadm.NewClient(client), topics); !kerr.IsRetriable(err) || ctx.Err() != nil {
			return err
		}
	}
}

// recordBounds returns the last stable offset of each partition that has records.
func (h *History) recordBounds(ctx context.Context, admin *kadm.Client, topics []string) (map[Location]int64, error) {
	from := Now()
	stable, err := admin.ListCommittedOffsets(ctx, topics...)
	if err != nil {
		return nil, err
	}
	ends, err := admin.ListEndOffsets(ctx, topics...)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(stable.Error(), ends.Error()); err != nil {
		return nil, fmt.Errorf("bounds of %q: %w", topics, err)
	}
	stableOffsets := map[Location]int64{}
	ends.Each(func(end kadm.ListedOffset) {
		at, _ := stable.Lookup(end.Topic, end.Partition)
		p := Location{end.Topic, end.Partition, at.Offset}
		h.Record(Event{Kind: Bounds, Client: "end", From: from, Location: p, Until: end.Offset})
		if at.Offset > 0 {
			stableOffsets[p.partition()] = at.Offset
		}
	})
	return stableOffsets, nil
}

// RecordPositions notes a group's positions in the partitions of a topic, once no transaction is open that may change them.
func (h *History) RecordPositions(ctx context.Context, address, group, topic string, partitions int32) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		return err
	}
	defer client.Close()
	var from int64
	var offsets kadm.OffsetResponses
	for err = error(kerr.UnstableOffsetCommit); errors.Is(err, kerr.UnstableOffsetCommit) && ctx.Err() == nil; {
		from = Now()
		if offsets, err = kadm.NewClient(client).FetchOffsets(kadm.RequireStable(ctx), group); err == nil {
			err = offsets.Error()
		}
	}
	if err != nil {
		return fmt.Errorf("positions of the group %s: %w", group, err)
	}
	for p := range partitions {
		at := int64(-1)
		if o, ok := offsets.Lookup(topic, p); ok {
			at = o.At
		}
		h.Record(Event{Kind: Position, Client: "end", From: from, Group: group, Location: Location{topic, p, at}})
	}
	return nil
}
