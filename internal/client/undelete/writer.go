package undelete

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

const (
	// batchBytesMax is the size up to which old batches are merged, before compression. A request has
	// only one batch for a partition, so small ones would each cost a round trip.
	batchBytesMax = 512 << 10
	// batchSpanMaxMs keeps records apart that retention should not have to delete together.
	batchSpanMaxMs = 24 * 60 * 60 * 1000
	// sequenceRange is the number of sequence numbers, after which they wrap around.
	sequenceRange = math.MaxInt32 + 1
)

// writer produces records to one partition of the new topic. A record's sequence number is its position
// in the copy. Batches end at the same records in every run, so the leader also recognizes one that an
// interrupted run has sent, and that was not visible yet.
type writer struct {
	job    *job
	index  int32
	leader int32 // -1 if it must be looked up

	records int64        // that add has taken
	present int64        // that earlier runs have written
	last    record.Batch // with the last of those

	builder *record.Builder
	buffer  []byte           // of the last batch that was sent
	began   moldau.Timestamp // of the first old batch in builder
}

// resume finds the last record that an earlier run has written. Markers may follow it, from the
// transactions of producers that have tried to write meanwhile.
func (w *writer) resume(ctx context.Context) error {
	w.builder = record.NewBuilder(0)
	w.builder.ProducerID, w.builder.ProducerEpoch = w.job.producer, 0
	topic := w.job.As
	var ends admin.Offsets
	err := w.job.cl.RetryUnlessPermanent(ctx, func() (err error) {
		partition := map[string][]int32{topic: {w.index}}
		ends, err = w.job.cl.ListOffsets(ctx, partition, admin.TimestampLatest, admin.ReadUncommitted)
		return err
	})
	if err != nil {
		return err
	}
	for end := ends[topic][w.index]; end > 0; end-- {
		batches, err := w.job.cl.FetchBatches(ctx, topic, w.index, end-1)
		if err != nil {
			return err
		}
		if !batches[0].IsControl() {
			w.last = batches[0]
			w.present = int64(w.last.LastSequence()) + 1
			w.present += (end - w.present) / sequenceRange * sequenceRange
			break
		}
	}
	return nil
}

// add takes the records of b from offset from on.
func (w *writer) add(ctx context.Context, b record.Batch, from moldau.Offset) error {
	if b.BaseOffset() >= from && w.records+int64(b.Count()) < w.present {
		w.records += int64(b.Count())
		return nil
	}
	if w.builder.Size()+len(b) > batchBytesMax || b.MaxTimestamp()-w.began > batchSpanMaxMs {
		if err := w.flush(ctx); err != nil {
			return err
		}
	}
	if w.builder.Count() == 0 {
		w.began = b.MaxTimestamp()
		w.builder.Compression.Codec = record.Uncompressed
	}
	w.builder.Compression.Codec = cmp.Or(b.Codec(), w.builder.Compression.Codec)
	for r, err := range b.Records(&w.job.codecs) {
		if err != nil {
			return fmt.Errorf("read the batch at offset %d of partition %d: %w", b.BaseOffset(), w.index, err)
		}
		if r.Offset < from {
			continue
		}
		w.records++
		if w.records > w.present {
			w.builder.Add(r)
		} else if w.records == w.present && !w.isLastPresent(r) {
			return w.divergedError()
		}
	}
	return nil
}

// isLastPresent reports whether r is the record at which the earlier run has stopped. That run may have
// read another broker's copy, which compaction had left with other records.
func (w *writer) isLastPresent(r record.Record) (isSame bool) {
	for last, err := range w.last.Records(&w.job.codecs) {
		hasSameContent := bytes.Equal(last.Key, r.Key) && bytes.Equal(last.Value, r.Value)
		isSame = err == nil && hasSameContent && last.Timestamp == r.Timestamp
	}
	return isSame
}

func (w *writer) divergedError() error {
	return &admin.Error{
		Message: fmt.Sprintf("an earlier run has filled partition %d of %s from another copy", w.index, w.job.As),
		Hint:    "start again in another topic, with --as",
	}
}

// finish writes the last batch, and frees the buffers.
func (w *writer) finish(ctx context.Context) error {
	if w.records < w.present {
		return w.divergedError()
	}
	err := w.flush(ctx)
	*w = writer{records: w.records}
	return err
}

func (w *writer) flush(ctx context.Context) error {
	if w.builder.Count() == 0 {
		return nil
	}
	w.builder.BaseSequence = ident.Sequence((w.records - int64(w.builder.Count())) % sequenceRange)
	batch, err := w.builder.BuildIn(w.buffer, &w.job.codecs)
	if err != nil {
		return err
	}
	w.builder.Reset(0)
	w.buffer = batch
	return w.job.cl.RetryUnlessPermanent(ctx, func() error {
		err := w.produce(ctx, batch)
		if err != nil {
			w.leader = -1
		}
		return err
	})
}

// produce sends one request, because the client's own producer cannot continue another's sequence.
func (w *writer) produce(ctx context.Context, batch record.Batch) error {
	cl, topic := w.job.cl, w.job.As
	if w.leader < 0 {
		details, err := cl.TopicDetails(ctx, topic)
		if err != nil {
			return err
		}
		w.leader = details[topic].Partitions[w.index].Leader
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1 // all
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic:      topic,
		TopicID:    w.job.target.ID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: w.index, Records: batch}},
	}}
	resp, err := req.RequestWith(ctx, cl.Kafka.Broker(int(w.leader)))
	if err != nil {
		return admin.TranslateFor(err, topic)
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return fmt.Errorf("broker %d has not answered for partition %d of %s", w.leader, w.index, topic)
	}
	result := resp.Topics[0].Partitions[0]
	return admin.TranslateError(kerr.ErrorForCode(result.ErrorCode), topic, *cmp.Or(result.ErrorMessage, new("")))
}
