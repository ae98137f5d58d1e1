package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// A Record has no key, value or headers if it is larger than RecordBytesMax after decompression.
// It has at most RecordHeadersMax headers.
const RecordBytesMax, RecordHeadersMax = 16 << 20, 1024

// A decoder yields the parts of a batch's records that its user needs. An Excerpt is a record, or
// only its offset and timestamp if it is TooLarge.
type decoder func(record.Batch, *record.Codecs) iter.Seq2[record.Excerpt, error]

// BoundedRecords is the decoder that keeps to RecordBytesMax and RecordHeadersMax.
func BoundedRecords(b record.Batch, c *record.Codecs) iter.Seq2[record.Excerpt, error] {
	return b.Excerpts(c, record.Limits{RecordBytes: RecordBytesMax, Headers: RecordHeadersMax})
}

// Record is a record of a partition. Its bytes are valid only during the call that receives it.
type Record struct {
	Partition       int32
	LeaderEpoch     ident.LeaderEpoch // of its batch
	Codec           record.Codec      // of its batch
	ProducerID      ident.ProducerID  // of its batch
	IsTransactional bool
	record.Excerpt
}

// IsComplete reports whether r is known to lack nothing. With exactly RecordHeadersMax headers,
// further ones may have been omitted.
func (r Record) IsComplete() bool { return !r.TooLarge && len(r.Headers) < RecordHeadersMax }

// ToKafka returns r in the client's type, which borrows from it.
func (r Record) ToKafka(topic string) *kgo.Record {
	out := &kgo.Record{
		Topic:     topic,
		Partition: r.Partition,
		Offset:    int64(r.Offset),
		Timestamp: time.UnixMilli(int64(r.Timestamp)),
		Key:       r.Key,
		Value:     r.Value,
	}
	for _, h := range r.Headers {
		out.Headers = append(out.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	return out
}

// visitRecords sends one Fetch request, and calls visit for each record from q.offset on that is
// visible at the isolation level. It returns the offset at which to continue: that of the record for
// which visit returns false, or else the offset after the fetched data. That also holds after an error.
//
// It decodes one record at a time, because a batch of a few kilobytes can hold millions of records or
// headers, and the caller may be a broker.
func (cl *Client) visitRecords(ctx context.Context, q fetchQuery, visit func(Record) bool) (next int64, err error) {
	return cl.visitDecoded(ctx, q, BoundedRecords, visit)
}

// visitDecoded is visitRecords with another decoder.
func (cl *Client) visitDecoded(
	ctx context.Context, q fetchQuery, decode decoder, visit func(Record) bool,
) (next int64, err error) {
	// The result is nil without an error if a retry may succeed, as when there is no leader.
	rp, err := cl.fetchPartition(ctx, q)
	if rp == nil {
		return q.offset, err
	}
	return cl.decodeFetched(ctx, rp, q.offset, decode, visit)
}

// VisitFetched calls visit for each visible record of a fetched partition, from an offset on. It decodes
// one record at a time, and returns the offset at which to continue: that of the record for which visit
// returns false, or else the offset after the fetched data. That also holds after an error.
func (cl *Client) VisitFetched(
	ctx context.Context, rp *kmsg.FetchResponseTopicPartition, from int64, visit func(Record) bool,
) (next int64, err error) {
	return cl.decodeFetched(ctx, rp, from, BoundedRecords, visit)
}

func (cl *Client) decodeFetched(
	ctx context.Context, rp *kmsg.FetchResponseTopicPartition, from int64, decode decoder,
	visit func(Record) bool,
) (next int64, err error) {
	next = from
	filter := newAbortFilter(rp.AbortedTransactions)
	for rest := rp.RecordBatches; ; {
		var batch record.Batch
		batch, rest, err = record.Split(rest)
		if errors.Is(err, record.ErrShort) { // a response may end within a batch
			return next, nil
		} else if err != nil {
			return next, fmt.Errorf("cannot read offset %d: %w", next, err)
		} else if !batch.CRCValid() {
			return next, fmt.Errorf("the batch at offset %d has a wrong checksum", batch.BaseOffset())
		}
		if filter.isVisible(batch) {
			for r, err := range decode(batch, &cl.codecs) {
				err = cmp.Or(err, ctx.Err())
				found := Record{
					Partition:       rp.Partition,
					LeaderEpoch:     batch.LeaderEpoch(),
					Codec:           batch.Codec(),
					ProducerID:      batch.ProducerID(),
					IsTransactional: batch.IsTransactional(),
					Excerpt:         r,
				}
				switch {
				case err != nil:
					return next, err
				case int64(r.Offset) < next: // a batch may begin before the requested offset
				case visit(found):
					next = int64(r.Offset) + 1
				default:
					return int64(r.Offset), nil
				}
			}
		}
		next = max(next, int64(batch.LastOffset())+1)
	}
}

// FindTxnState says what has become of the transaction of a record: "committed", "aborted" or "open".
// It returns "unknown" if the leader cannot be asked.
func (cl *Client) FindTxnState(ctx context.Context, topic string, partition int32, offset int64) string {
	const firstBatchOnly = 1
	q := fetchQuery{topic: topic, partition: partition, offset: offset, isolation: ReadCommitted}
	q.bytesMax = firstBatchOnly
	fetched, _ := cl.fetchPartition(ctx, q) // nil after an error
	if fetched == nil {
		return "unknown"
	}
	if offset >= fetched.LastStableOffset {
		return "open"
	}
	state := "aborted"
	next, err := cl.VisitFetched(ctx, fetched, offset, func(r Record) bool {
		if int64(r.Offset) == offset {
			state = "committed"
		}
		return false
	})
	if err != nil || (state == "aborted" && next == offset) {
		return "unknown"
	}
	return state
}

// abortFilter hides the markers and the aborted transactions in one Fetch response (KIP-98).
type abortFilter struct {
	pending  []kmsg.FetchResponseTopicPartitionAbortedTransaction // not reached yet, by first offset
	aborting map[int64]bool                                       // by producer ID
}

func newAbortFilter(aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction) *abortFilter {
	slices.SortFunc(aborted, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	return &abortFilter{aborted, map[int64]bool{}}
}

// isVisible must be called for each batch, in order.
func (f *abortFilter) isVisible(b record.Batch) bool {
	for len(f.pending) > 0 && f.pending[0].FirstOffset <= int64(b.LastOffset()) {
		f.aborting[f.pending[0].ProducerID] = true
		f.pending = f.pending[1:]
	}
	if !b.IsControl() {
		return !b.IsTransactional() || !f.aborting[int64(b.ProducerID())]
	}
	if marker, err := b.Marker(); err == nil && !marker.Commit { // compaction leaves empty control batches
		delete(f.aborting, int64(b.ProducerID()))
	}
	return false
}

// ReadRecords calls visit for each record of a partition in a range, including uncommitted ones.
func (cl *Client) ReadRecords(
	ctx context.Context, topic string, partition int32, r OffsetRange, visit func(Record),
) error {
	return cl.ReadRange(ctx, topic, partition, &r, BoundedRecords, func(found Record) bool {
		visit(found)
		return true
	})
}

// ReadCommittedRecords calls visit for each committed record of a partition in a range, until it
// returns false. It waits for the transactions that are open in the range. RecordHeadersMax
// applies, but RecordBytesMax does not, so it is not for use inside a broker.
func (cl *Client) ReadCommittedRecords(
	ctx context.Context, topic string, partition int32, r OffsetRange, visit func(Record) bool,
) error {
	const pause = 10 * time.Millisecond // between fetches that return nothing
	const stallMax = 2 * time.Minute    // without any progress
	anySize := func(b record.Batch, c *record.Codecs) iter.Seq2[record.Excerpt, error] {
		return b.Excerpts(c, record.Limits{RecordBytes: math.MaxInt32, Headers: RecordHeadersMax})
	}
	q := fetchQuery{
		topic:     topic,
		partition: partition,
		offset:    r.Start,
		isolation: ReadCommitted,
		bytesMax:  fetchBytesMax,
	}
	wantsMore := true
	for lastProgress := time.Now(); q.offset < r.End; {
		next, err := cl.visitDecoded(ctx, q, anySize, func(found Record) bool {
			wantsMore = int64(found.Offset) < r.End && visit(found)
			return wantsMore
		})
		switch {
		case err != nil || !wantsMore:
			return err
		case next > q.offset:
			q.offset, lastProgress = next, time.Now()
		case time.Since(lastProgress) > stallMax:
			return fmt.Errorf("partition %d of %s has no leader, or an open transaction at offset %d",
				partition, topic, q.offset)
		default:
			time.Sleep(pause) // the next request fails if ctx has ended
		}
	}
	return nil
}

// ReadRange calls visit for the records in r, including uncommitted ones, until it returns false. It
// advances r.Start past the records for which visit returned true.
func (cl *Client) ReadRange(
	ctx context.Context, topic string, partition int32, r *OffsetRange, decode decoder, visit func(Record) bool,
) error {
	return cl.readRange(ctx, fetchQuery{topic: topic, partition: partition}, r, decode, visit)
}

// readRange is ReadRange at the isolation level of q.
func (cl *Client) readRange(
	ctx context.Context, q fetchQuery, r *OffsetRange, decode decoder, visit func(Record) bool,
) error {
	q.bytesMax = firstFetchBytes // few records may be needed, so the fetches start small
	isStopped := false
	fetch := func() error {
		q.offset = r.Start
		next, err := cl.visitDecoded(ctx, q, decode, func(found Record) bool {
			isStopped = int64(found.Offset) >= r.End || !visit(found)
			return !isStopped
		})
		r.Start = min(next, r.End)
		if err == nil && next == q.offset && !isStopped {
			q.metadata = nil // the leader may have changed
			return fmt.Errorf("the leader of %s-%d returns no data at offset %d", q.topic, q.partition, next)
		}
		return err
	}
	for r.Start < r.End && !isStopped {
		if err := cl.RetryUnlessPermanent(ctx, fetch); err != nil {
			return err
		}
		q.bytesMax = min(2*q.bytesMax, fetchBytesMax)
	}
	return nil
}
