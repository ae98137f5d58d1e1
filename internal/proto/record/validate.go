package record

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/moldau/moldau"
)

// Policy is what a topic demands of the batches that producers send. It does not change while it is used and may be
// shared.
type Policy struct {
	// MessageBytesMax is max.message.bytes: the largest batch with its header, as sent and as recompressed. 0: no limit.
	MessageBytesMax int
	// SegmentBytesMax is segment.bytes: a larger batch would fit no segment. 0: no limit.
	SegmentBytesMax int
	// LogAppendTime is message.timestamp.type=LogAppendTime: the caller stamps the time, what the producer sent is not
	// looked at.
	LogAppendTime bool
	// TimestampBeforeMaxMs and TimestampAfterMaxMs are how far a record's time may lie in the past and in the future:
	// message.timestamp.before.max.ms and message.timestamp.after.max.ms. math.MaxInt64 is no bound.
	TimestampBeforeMaxMs, TimestampAfterMaxMs int64
	// Compacted is cleanup.policy=compact: every record needs a key.
	Compacted bool
	// Compression is compression.type where that is not "producer": batches of another codec are recompressed to it.
	Compression *Compression
	// RecordBytesMax is max.decompressed.message.bytes: the largest record of a compressed batch,
	// not counting its length field. It applies only to produce, never to stored batches. 0: no limit.
	RecordBytesMax int32
	// Codecs decompress and compress; never nil.
	Codecs *Codecs
}

// minZstdProduceVersion is the version of Produce that may carry zstd (KIP-110).
const minZstdProduceVersion = 7

// Validate checks what a producer sent to one partition, and makes it ready to be appended but for base offset, leader
// epoch and, where the policy says so, log append time, which the caller stamps.
//
// records: the records field of the request, owned by the caller and modified in place: a max timestamp that is not that
// of the records is set right. The batch that is returned is a view of it, or new memory if the batch had to be
// recompressed or its records renumbered. now is the time that the timestamp bounds count from, produceVersion the
// version of the request. The order of the checks is Apache Kafka's, since it decides which code is answered when more
// than one thing is wrong: L-1 to L-8, KIP-467 for the failing records.
//
// As in Apache Kafka a piece of a second batch behind the first whole one is ignored, and a whole one is refused.
func Validate(records []byte, now moldau.Timestamp, produceVersion int16, p *Policy) (Batch, *Rejection) {
	batch, rejection := singleBatch(records, produceVersion)
	if rejection != nil {
		return nil, rejection
	}
	if rejection := p.checkHeader(batch); rejection != nil {
		return nil, rejection
	}
	batch, rejection = p.checkRecords(batch, now)
	if rejection != nil {
		return nil, rejection
	}
	if p.SegmentBytesMax > 0 && len(batch) > p.SegmentBytesMax {
		return nil, reject(moldau.RecordListTooLarge,
			"the record batch takes %d bytes, more than a segment may hold (segment.bytes=%d)", len(batch), p.SegmentBytesMax)
	}
	return batch, nil
}

// singleBatch finds the one batch of records. What counts as absent and what as corrupt is as in Apache Kafka, whose reader
// takes a batch that is cut off for the end.
func singleBatch(records []byte, produceVersion int16) (Batch, *Rejection) {
	size, rejection := firstBatchSize(records)
	if rejection != nil {
		return nil, rejection
	}
	if size == 0 {
		return nil, reject(moldau.InvalidRecord, "the request has no whole record batch for the partition (%d bytes)", len(records))
	}
	if m := int8(records[magicAt]); m != magic {
		return nil, reject(moldau.InvalidRecord, "the record batch has format version %d: only version 2 is accepted", m)
	}
	if size < HeaderLen {
		return nil, reject(moldau.CorruptMessage, "the record batch takes %d bytes, less than its header of %d", size, HeaderLen)
	}
	batch := Batch(records[:size:size])
	if produceVersion < minZstdProduceVersion && batch.Codec() == Zstd {
		return nil, reject(moldau.UnsupportedCompressionType, "Produce version %d cannot carry zstd: version %d is the first that can",
			produceVersion, minZstdProduceVersion)
	}
	second, rejection := firstBatchSize(records[size:])
	if rejection != nil {
		return nil, rejection
	}
	if second != 0 {
		return nil, reject(moldau.InvalidRecord, "the request has more than one record batch for the partition")
	}
	return batch, nil
}

// recordSizeMin is the least that a length field of any format version may say: the overhead of a message of version 0.
const recordSizeMin = 14

// firstBatchSize is the size of the first batch of b, of whatever format version; 0 if it is not there as a whole.
func firstBatchSize(b []byte) (int, *Rejection) {
	if len(b) < Overhead {
		return 0, nil
	}
	length := int32(binary.BigEndian.Uint32(b[lengthAt:]))
	if length < recordSizeMin {
		return 0, reject(moldau.CorruptMessage, "the length field of the record batch says %d", length)
	}
	if len(b) <= magicAt {
		return 0, nil
	}
	if m := int8(b[magicAt]); m < 0 || m > magic {
		return 0, reject(moldau.CorruptMessage, "the record batch has format version %d, which does not exist", m)
	}
	if int(length) > len(b)-Overhead {
		return 0, nil
	}
	return int(length) + Overhead, nil
}

// checkHeader checks everything that needs no look at the records.
func (p *Policy) checkHeader(b Batch) *Rejection {
	if b.BaseOffset() != 0 {
		return reject(moldau.InvalidRecord, "the record batch has base offset %d: a producer has to send 0", b.BaseOffset())
	}
	if rejection := p.checkSize(b); rejection != nil {
		return rejection
	}
	if !b.CRCValid() {
		return reject(moldau.CorruptMessage, "the record batch of %d bytes bears CRC %08x, which is not that of its content: it was damaged on the way",
			len(b), b.CRC())
	}
	switch count := int64(b.LastOffsetDelta()) + 1; {
	case !b.Codec().Known():
		return reject(moldau.InvalidRecord, "the record batch bears %v, which does not exist", b.Codec())
	case count <= 0:
		return reject(moldau.InvalidRecord, "the record batch has last offset delta %d", b.LastOffsetDelta())
	case b.Count() <= 0:
		return reject(moldau.InvalidRecord, "the record batch counts %d records", b.Count())
	case int64(b.Count()) != count:
		return reject(moldau.InvalidRecord, "the record batch counts %d records and has last offset delta %d", b.Count(), b.LastOffsetDelta())
	case b.IsControl():
		return reject(moldau.InvalidRecord, "the record batch is a control batch: those are written by brokers alone")
	case b.HasProducer() && b.BaseSequence() < 0:
		return reject(moldau.InvalidRecord, "the record batch of producer %d has sequence %d", b.ProducerID(), b.BaseSequence())
	case b.IsLogAppendTime():
		return rejectAll(b, moldau.InvalidTimestamp, "the record batch claims log append time: that is for the broker to set")
	}
	return nil
}

// rejectAll refuses every record of b by its index for the same reason.
func rejectAll(b Batch, code moldau.Code, message string) *Rejection {
	r := &Rejection{Code: code, Message: message}
	for i := range min(b.Count(), maxRecordErrors) {
		r.Records = append(r.Records, RecordError{Index: i, Message: message})
	}
	return r
}

func (p *Policy) checkSize(b Batch) *Rejection {
	if p.MessageBytesMax > 0 && len(b) > p.MessageBytesMax {
		return reject(moldau.MessageTooLarge, "the record batch takes %d bytes, more than the topic accepts (max.message.bytes=%d)",
			len(b), p.MessageBytesMax)
	}
	return nil
}

// checkRecords validates every record and returns the batch that is to be stored (L-4).
func (p *Policy) checkRecords(b Batch, now moldau.Timestamp) (Batch, *Rejection) {
	target := Compression{Codec: b.Codec()}
	if p.Compression != nil {
		target = *p.Compression
	}
	if b.Codec() != Uncompressed || target.Codec != Uncompressed {
		defer p.Codecs.admit(b).release()
	}
	w := recordValidator{bounds: p.bounds(now), base: b.BaseTimestamp(), requireKey: p.Compacted}
	reencode, err := p.validateRecords(b, &w)
	switch {
	case errors.Is(err, ErrTooLarge): // producers split the batch on this code
		return nil, reject(moldau.MessageTooLarge, "the record batch of %d bytes takes more than %d when decompressed",
			len(b), MaxDecompressedBytes)
	case err != nil:
		return nil, reject(moldau.InvalidRecord, "record %d of %d: %v", w.count, b.Count(), err)
	case w.failed > 0:
		return nil, w.rejection()
	case !w.inOrder && b.Codec() != Uncompressed && b.Codec() == target.Codec: // as in Apache Kafka
		return nil, reject(moldau.InvalidRecord, "the offset deltas of the compressed records do not run from 0 to %d", b.Count()-1)
	}
	if !p.LogAppendTime && w.max != b.MaxTimestamp() {
		b.SetMaxTimestamp(w.max)
	}
	if w.inOrder && target.Codec == b.Codec() && !reencode {
		return b, nil
	}
	return p.reencode(b, target)
}

// validateRecords runs w over the records of b, and reports whether the frame has to be encoded again
// so that every consumer can read it.
func (p *Policy) validateRecords(b Batch, w *recordValidator) (reencode bool, err error) {
	var s stream
	s.open(p.Codecs, b, true)
	defer s.close()
	if b.Codec() == Uncompressed {
		return false, w.checkAll(&s, b.Count())
	}
	s.budget, s.recordBytesMax = MaxDecompressedBytes, cmp.Or(p.RecordBytesMax, MaxDecompressedBytes)
	err = w.checkAll(&s, b.Count())
	return s.source.reencode, err
}

// reencode returns b in a new frame of the target codec, with offset deltas from 0 to n-1.
func (p *Policy) reencode(b Batch, target Compression) (Batch, *Rejection) {
	limit := cmp.Or(p.MessageBytesMax, math.MaxInt32)
	out, err := b.rewrite(make([]byte, 0, len(b)), p.Codecs, target, limit, func(i int32, h *recordHead) bool {
		h.offsetDelta = i
		return true
	})
	switch {
	case errors.Is(err, ErrTooLarge):
		return nil, reject(moldau.MessageTooLarge,
			"with compression %v the record batch is larger than the topic accepts (max.message.bytes=%d)", target.Codec, limit)
	case err != nil:
		return nil, reject(moldau.UnknownServerError, "compress the record batch with %v: %v", target.Codec, err)
	}
	out.updateCRC()
	return out, nil
}

// timestampBounds are the times that a record may bear, both inclusive.
type timestampBounds struct{ first, last moldau.Timestamp }

func (p *Policy) bounds(now moldau.Timestamp) timestampBounds {
	if p.LogAppendTime {
		return timestampBounds{math.MinInt64, math.MaxInt64}
	}
	in := timestampBounds{first: now - moldau.Timestamp(p.TimestampBeforeMaxMs), last: math.MaxInt64}
	if after := moldau.Timestamp(p.TimestampAfterMaxMs); after < in.last-now { // or the sum is past the end of time
		in.last = now + after
	}
	return in
}

// contains reports whether a record may bear the time. No timestamp is always allowed.
func (in timestampBounds) contains(at moldau.Timestamp) bool {
	return at >= in.first && at <= in.last || at == moldau.NoTimestamp
}

// recordValidator is one pass over the records of a batch.
type recordValidator struct {
	bounds     timestampBounds
	base       moldau.Timestamp
	requireKey bool // every record needs a key

	count        int32 // records seen; after an error the index of the bad one
	inOrder      bool  // offset deltas are 0, 1, 2, ...
	max          moldau.Timestamp
	failed       int // records that break a rule of the topic
	badTimestamp bool
	failures     []RecordError // the first maxRecordErrors of them
}

// maxRecordErrors bounds the list of failing records in an answer; further ones fail without being named.
const maxRecordErrors = 1000

// checkAll walks count records, after which no byte may be left. An error is about the encoding; records that break a rule of
// the topic are gathered in failures. It allocates nothing unless there are such records.
func (w *recordValidator) checkAll(s *stream, count int32) error {
	w.inOrder = true
	w.max = moldau.NoTimestamp
	var it rawRecord
	for i := range count {
		w.count = i
		if err := s.skim(&it); err != nil {
			return err
		}
		at := w.base + moldau.Timestamp(it.timestampDelta)
		w.max = max(w.max, at)
		w.inOrder = w.inOrder && it.offsetDelta == i
		if w.requireKey && it.key == nil || !w.bounds.contains(at) {
			w.addFailure(i, at, it.key)
		}
	}
	return s.end()
}

// addFailure notes that record i breaks a rule; a missing key comes before a wrong time.
func (w *recordValidator) addFailure(i int32, at moldau.Timestamp, key []byte) {
	w.failed++
	keyless := w.requireKey && key == nil
	w.badTimestamp = w.badTimestamp || !keyless
	if len(w.failures) == maxRecordErrors {
		return
	}
	message := "the topic is compacted: a record needs a key"
	if !keyless {
		message = fmt.Sprintf("timestamp %d is out of range: the topic accepts %d to %d", at, w.bounds.first, w.bounds.last)
	}
	w.failures = append(w.failures, RecordError{Index: i, Message: message})
}

// rejection answers for the failing records: one wrong time makes the whole an INVALID_TIMESTAMP (L-5).
func (w *recordValidator) rejection() *Rejection {
	r := reject(moldau.InvalidRecord, "%d of the batch's records were refused, so none was stored", w.failed)
	if w.badTimestamp {
		r.Code = moldau.InvalidTimestamp
	}
	r.Records = w.failures
	return r
}
