package record

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Builder encodes records into a batch. Create one with NewBuilder, and set the exported fields as
// needed before calling Build. A Builder is not safe for concurrent use.
type Builder struct {
	BaseOffset    moldau.Offset
	LeaderEpoch   ident.LeaderEpoch
	ProducerID    ident.ProducerID
	ProducerEpoch ident.ProducerEpoch
	BaseSequence  ident.Sequence
	Compression   Compression
	Transactional bool
	Control       bool

	records       []byte // encoded
	count         int32
	baseTimestamp moldau.Timestamp
	maxTimestamp  moldau.Timestamp
}

// NewBuilder returns a builder for an uncompressed batch at offset base, with no producer ID and no
// leader epoch.
func NewBuilder(base moldau.Offset) *Builder {
	return &Builder{
		BaseOffset:    base,
		LeaderEpoch:   ident.NoEpoch,
		ProducerID:    ident.NoProducer,
		ProducerEpoch: -1,
		BaseSequence:  -1,
		baseTimestamp: moldau.NoTimestamp,
		maxTimestamp:  moldau.NoTimestamp,
	}
}

// Add appends r to the batch and does not retain it. r.Offset is ignored, because records are
// numbered consecutively from BaseOffset.
func (b *Builder) Add(r Record) {
	if b.count == 0 {
		b.baseTimestamp, b.maxTimestamp = r.Timestamp, r.Timestamp
	}
	b.maxTimestamp = max(b.maxTimestamp, r.Timestamp)
	timestampDelta := int64(r.Timestamp - b.baseTimestamp)
	records := appendVarint(b.records, int64(bodyLen(&r, timestampDelta, b.count)))
	records = append(records, 0) // attributes
	records = appendVarint(records, timestampDelta)
	records = appendVarint(records, int64(b.count))
	records = appendNullable(records, r.Key)
	records = appendNullable(records, r.Value)
	records = appendVarint(records, int64(len(r.Headers)))
	b.records = appendHeaders(records, r.Headers)
	b.count++
}

func appendHeaders(b []byte, headers []moldau.Header) []byte {
	for _, h := range headers {
		b = appendVarint(b, int64(len(h.Key)))
		b = append(b, h.Key...)
		b = appendNullable(b, h.Value)
	}
	return b
}

// bodyLen returns the encoded size of r without its length field. The attributes take one byte.
func bodyLen(r *Record, timestampDelta int64, offsetDelta int32) int {
	n := 1 + varintLen(timestampDelta) + varintLen(int64(offsetDelta)) + nullableLen(r.Key) + nullableLen(r.Value) +
		varintLen(int64(len(r.Headers)))
	for _, h := range r.Headers {
		n += varintLen(int64(len(h.Key))) + len(h.Key) + nullableLen(h.Value)
	}
	return n
}

func appendNullable(b, v []byte) []byte {
	length := len(v)
	if v == nil {
		length = -1
	}
	b = appendVarint(b, int64(length))
	return append(b, v...)
}

func nullableLen(v []byte) int {
	if v == nil {
		return 1
	}
	return varintLen(int64(len(v))) + len(v)
}

// Count is the number of records so far.
func (b *Builder) Count() int { return int(b.count) }

// Size returns the current uncompressed size of the batch in bytes, including the header.
func (b *Builder) Size() int { return HeaderLen + len(b.records) }

// SizeWith returns the Size that the batch would have after adding r.
func (b *Builder) SizeWith(r Record) int {
	base := b.baseTimestamp
	if b.count == 0 {
		base = r.Timestamp
	}
	n := bodyLen(&r, int64(r.Timestamp-base), b.count)
	return b.Size() + varintLen(int64(n)) + n
}

// Build returns the batch in newly allocated memory, so the builder may be Reset and reused. c, the
// pool of compressors, may be nil for an uncompressed batch. Build fails if there are no records,
// if they exceed the maximum batch size, or if Compress fails.
func (b *Builder) Build(c *Codecs) (Batch, error) { return b.BuildIn(nil /* mem */, c) }

// BuildIn is like Build, but overwrites mem, such as a previous batch, if its capacity is
// sufficient.
func (b *Builder) BuildIn(mem []byte, c *Codecs) (Batch, error) {
	if b.count == 0 {
		return nil, fmt.Errorf("a batch needs at least one record")
	}
	if len(b.records) > math.MaxInt32-HeaderLen {
		return nil, fmt.Errorf("%d bytes of records do not fit into a batch", len(b.records))
	}
	var header [HeaderLen]byte
	h := header[:]
	binary.BigEndian.PutUint64(h[baseOffsetAt:], uint64(b.BaseOffset))
	binary.BigEndian.PutUint32(h[leaderEpochAt:], uint32(b.LeaderEpoch))
	h[magicAt] = magic
	var attributes uint16
	if b.Transactional {
		attributes |= transactionalBit
	}
	if b.Control {
		attributes |= controlBit
	}
	binary.BigEndian.PutUint16(h[attributesAt:], attributes)
	binary.BigEndian.PutUint32(h[lastOffsetDeltaAt:], uint32(b.count-1))
	binary.BigEndian.PutUint64(h[baseTimestampAt:], uint64(b.baseTimestamp))
	binary.BigEndian.PutUint64(h[maxTimestampAt:], uint64(b.maxTimestamp))
	binary.BigEndian.PutUint64(h[producerIDAt:], uint64(b.ProducerID))
	binary.BigEndian.PutUint16(h[producerEpochAt:], uint16(b.ProducerEpoch))
	binary.BigEndian.PutUint32(h[baseSequenceAt:], uint32(b.BaseSequence))
	binary.BigEndian.PutUint32(h[countAt:], uint32(b.count))
	compression := b.Compression
	if b.Control {
		compression = Compression{} // control batches are never compressed (L-7)
	}
	// This compresses the records, and sets the length, the codec and the CRC.
	out, err := Batch(h).withPayload(mem, c, compression, b.records)
	if err != nil {
		return nil, fmt.Errorf("build a batch of %d records at offset %d: %w", b.count, b.BaseOffset, err)
	}
	return out, nil
}

// Reset discards the records and sets the base offset. It keeps the other fields and the buffer.
func (b *Builder) Reset(base moldau.Offset) {
	b.BaseOffset = base
	b.records = b.records[:0]
	b.count = 0
	b.baseTimestamp = moldau.NoTimestamp
	b.maxTimestamp = moldau.NoTimestamp
}
