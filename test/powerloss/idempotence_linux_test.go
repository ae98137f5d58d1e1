package powerloss

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// idempotentProducer is an idempotent producer that speaks the protocol by hand, to one partition of a durable topic. It goes on over the cuts with
// the same id, epoch and sequence, as a client does that sees no more than a lost connection.
type idempotentProducer struct {
	topic  kadm.TopicID
	id     int64
	epoch  int16
	next   int32        // the first sequence that was not acknowledged
	recent []ackedBatch // the last that were acknowledged, as many as a broker remembers
	count  int          // of all that were
}

// ackedBatch is a batch of one record that was acknowledged.
type ackedBatch struct {
	sequence int32
	offset   int64
}

// maxRecentBatches is how many of them a broker knows again for sure: five, of which one may be a batch whose answer was lost.
const maxRecentBatches = 4

const sequencedTopic = "sequences"

// initIDs gets the ids of the topic and of the producer.
func (s *idempotentProducer) initIDs(ctx context.Context, cl *kgo.Client) error {
	topics, err := kadm.NewClient(cl).ListTopics(ctx, sequencedTopic)
	if err != nil {
		return err
	}
	s.topic = topics[sequencedTopic].ID
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionTimeoutMillis = 60_000
	resp, err := req.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err == nil {
		s.id, s.epoch = resp.ProducerID, resp.ProducerEpoch
	}
	return err
}

// produce sends one batch after another until the broker is gone.
func (s *idempotentProducer) produce(ctx context.Context, w *harness) {
	cl := w.client()
	defer cl.Close()
	for ctx.Err() == nil {
		if _, err := s.send(ctx, cl, s.next); err != nil {
			return
		}
	}
}

// send sends the record with a sequence, once, and notes where it is.
func (s *idempotentProducer) send(ctx context.Context, cl *kgo.Client, sequence int32) (offset int64, err error) {
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, 10_000
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: sequencedTopic, TopicID: s.topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: s.encodeBatch(sequence)}}}}
	resp, err := cl.Broker(1).Request(ctx, req) // which does not try again
	if err != nil {
		return 0, err
	}
	p := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
		return 0, err
	}
	if sequence == s.next {
		s.next++
		s.count++
		s.recent = append(s.recent, ackedBatch{sequence, p.BaseOffset})
		s.recent = s.recent[max(len(s.recent)-maxRecentBatches, 0):]
	}
	return p.BaseOffset, nil
}

// encodeBatch is the record with a sequence, as a batch of its own.
func (s *idempotentProducer) encodeBatch(sequence int32) []byte {
	r := kmsg.Record{Value: fmt.Append(nil, sequence)}
	r.Length = int32(len(r.AppendTo(nil)) - 1) // a length of 0 takes one byte
	records := r.AppendTo(nil)
	now := time.Now().UnixMilli()
	b := kmsg.RecordBatch{Length: int32(49 + len(records)), PartitionLeaderEpoch: -1, Magic: 2, FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: s.id, ProducerEpoch: s.epoch, FirstSequence: sequence, NumRecords: 1, Records: records}
	raw := b.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli)))
	return raw
}

// check sees that the broker knows the producer after a cut: its last batches again, where they were, and the next one as the next. Of one
// whose answer was lost it does not matter whether it is there. Then each record is there once, and in order.
func (s *idempotentProducer) check(w *harness, fail func(string, ...any)) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 30*time.Second)
	defer cancel()
	cl := w.client()
	defer cl.Close()
	for _, b := range s.recent {
		if offset, err := s.send(ctx, cl, b.sequence); err != nil || offset != b.offset {
			fail("the batch with sequence %d was acknowledged at offset %d; sent again: offset %d, %v", b.sequence, b.offset, offset, err)
		}
	}
	if _, err := s.send(ctx, cl, s.next); err != nil {
		fail("the batch with sequence %d, behind the last that was acknowledged: %v", s.next, err)
	}
	reader := w.client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{sequencedTopic: {0: kgo.NewOffset().AtStart()}}))
	defer reader.Close()
	for n := int32(0); n < s.next; {
		fetches := reader.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			fail("%d of %d records of the sequence are read: %v", n, s.next, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if string(r.Value) != fmt.Sprint(n) {
				fail("offset %d has record %s of the sequence, want %d", r.Offset, r.Value, n)
			}
			n++
		})
	}
}
