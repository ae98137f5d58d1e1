// Package record reads, builds, validates and compresses record batches of format version 2
// (KIP-98).
//
// A [Batch] is a view of encoded bytes. The broker stores and serves batches in their wire format,
// so header fields are read and set in place, and records are decoded only when needed. [Split]
// finds batch boundaries, [Builder] encodes new batches, and [Batch.Records] and [Cursor] decode
// records.
//
// [Validate] checks a produced batch against a topic's [Policy], in the same order and with the
// same error codes as Apache Kafka. [RecordFilter] removes records from batches for the log
// cleaner. Both decompress a batch as a stream, so their memory use depends on the codec's block or
// window size and not on the decompressed size. [Codecs] pools compressors and decompressors, and
// limits how many batches are decompressed for clients at a time.
//
// [FromMessageSet] and [MessageSetBuilder] convert from and to the formats 0 and 1, for old clients.
package record

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// HeaderLen is the number of bytes of a batch before its records.
const HeaderLen = 61

// Overhead is the number of bytes that a batch's length field does not count: the base offset and
// the length field itself.
const Overhead = 12

// Byte positions of the header fields. The CRC covers everything from the attributes on. The base
// offset and the leader epoch precede it, so that the leader can set them without recomputing the
// CRC (L-8).
const (
	baseOffsetAt      = 0
	lengthAt          = 8
	leaderEpochAt     = 12
	magicAt           = 16
	crcAt             = 17
	attributesAt      = 21
	lastOffsetDeltaAt = 23
	baseTimestampAt   = 27
	maxTimestampAt    = 35
	producerIDAt      = 43
	producerEpochAt   = 51
	baseSequenceAt    = 53
	countAt           = 57
)

// Bits of the attributes.
const (
	codecMask        = 0x07
	logAppendTimeBit = 0x08
	transactionalBit = 0x10
	controlBit       = 0x20
	deleteHorizonBit = 0x40
)

// magic is the format version of a Batch.
const magic = 2

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Batch is a view of one complete encoded batch. It does not own its bytes. Its methods require at
// least HeaderLen bytes, which Split and Validate guarantee.
type Batch []byte

func (b Batch) i64(at int) int64 { return int64(binary.BigEndian.Uint64(b[at:])) }
func (b Batch) i32(at int) int32 { return int32(binary.BigEndian.Uint32(b[at:])) }
func (b Batch) i16(at int) int16 { return int16(binary.BigEndian.Uint16(b[at:])) }

// BaseOffset returns the offset of the first record. It does not change when compaction removes
// that record.
func (b Batch) BaseOffset() moldau.Offset { return moldau.Offset(b.i64(baseOffsetAt)) }

// SetBaseOffset sets the base offset, which the CRC does not cover.
func (b Batch) SetBaseOffset(o moldau.Offset) {
	binary.BigEndian.PutUint64(b[baseOffsetAt:], uint64(o))
}

// Size returns the size of the batch in bytes according to its length field. It may exceed len(b).
func (b Batch) Size() int { return int(b.i32(lengthAt)) + Overhead }

// LeaderEpoch is the epoch of the leader that appended the batch.
func (b Batch) LeaderEpoch() ident.LeaderEpoch { return ident.LeaderEpoch(b.i32(leaderEpochAt)) }

// SetLeaderEpoch sets the leader epoch, which the CRC does not cover.
func (b Batch) SetLeaderEpoch(e ident.LeaderEpoch) {
	binary.BigEndian.PutUint32(b[leaderEpochAt:], uint32(e))
}

// Magic returns the format version. This package supports only version 2.
func (b Batch) Magic() int8 { return int8(b[magicAt]) }

// CRC returns the checksum stored in the header.
func (b Batch) CRC() uint32 { return binary.BigEndian.Uint32(b[crcAt:]) }

// CRCValid reports whether the stored checksum matches the CRC-32C of the bytes from the attributes
// on.
func (b Batch) CRCValid() bool { return b.CRC() == crc32.Checksum(b[attributesAt:], castagnoli) }

// BeginCRC returns the checksum of the header, for a batch whose records arrive in pieces.
func (b Batch) BeginCRC() uint32 { return crc32.Checksum(b[attributesAt:HeaderLen], castagnoli) }

// ContinueCRC adds the next bytes of the records to a checksum from BeginCRC.
func ContinueCRC(crc uint32, records []byte) uint32 { return crc32.Update(crc, castagnoli, records) }

func (b Batch) attributes() int16 { return b.i16(attributesAt) }

// Codec is the compression of the records.
func (b Batch) Codec() Codec { return Codec(b.attributes() & codecMask) }

// IsLogAppendTime reports whether the broker, not the producer, set the timestamps.
func (b Batch) IsLogAppendTime() bool { return b.attributes()&logAppendTimeBit != 0 }

// IsTransactional reports whether the batch belongs to a transaction.
func (b Batch) IsTransactional() bool { return b.attributes()&transactionalBit != 0 }

// IsControl reports whether the batch holds a transaction marker or another control record.
func (b Batch) IsControl() bool { return b.attributes()&controlBit != 0 }

// HasDeleteHorizon reports whether the base timestamp is the time after which compaction may remove
// the batch's tombstones (KIP-534).
func (b Batch) HasDeleteHorizon() bool { return b.attributes()&deleteHorizonBit != 0 }

// LastOffset returns the offset of the last record. It does not change when compaction removes that
// record.
func (b Batch) LastOffset() moldau.Offset {
	return b.BaseOffset() + moldau.Offset(b.i32(lastOffsetDeltaAt))
}

// LastOffsetDelta returns LastOffset minus BaseOffset.
func (b Batch) LastOffsetDelta() int32 { return b.i32(lastOffsetDeltaAt) }

// BaseTimestamp returns the timestamp to which the records' timestamp deltas are relative.
func (b Batch) BaseTimestamp() moldau.Timestamp { return moldau.Timestamp(b.i64(baseTimestampAt)) }

// MaxTimestamp is the highest timestamp of a record in the batch.
func (b Batch) MaxTimestamp() moldau.Timestamp { return moldau.Timestamp(b.i64(maxTimestampAt)) }

// HasProducer reports whether an idempotent producer wrote the batch. Any negative producer ID
// means no producer.
func (b Batch) HasProducer() bool { return b.ProducerID() > ident.NoProducer }

// ProducerID is the id of the idempotent producer, or NoProducer.
func (b Batch) ProducerID() ident.ProducerID { return ident.ProducerID(b.i64(producerIDAt)) }

// SetProducerID sets the producer ID and updates the CRC.
func (b Batch) SetProducerID(id ident.ProducerID) {
	binary.BigEndian.PutUint64(b[producerIDAt:], uint64(id))
	b.updateCRC()
}

// ProducerEpoch returns the epoch of the producer that wrote the batch.
func (b Batch) ProducerEpoch() ident.ProducerEpoch {
	return ident.ProducerEpoch(b.i16(producerEpochAt))
}

// BaseSequence returns the sequence number of the first record, or -1 if the batch has no producer
// ID.
func (b Batch) BaseSequence() ident.Sequence { return ident.Sequence(b.i32(baseSequenceAt)) }

// SetBaseSequence sets the sequence number of the first record and updates the CRC.
func (b Batch) SetBaseSequence(s ident.Sequence) {
	binary.BigEndian.PutUint32(b[baseSequenceAt:], uint32(s))
	b.updateCRC()
}

// LastSequence is the sequence of the last record; it wraps from 2³¹-1 to 0.
func (b Batch) LastSequence() ident.Sequence {
	if b.BaseSequence() < 0 {
		return b.BaseSequence()
	}
	return ident.Sequence((int64(b.BaseSequence()) + int64(b.LastOffsetDelta())) & 0x7fffffff)
}

// Count returns the number of records according to the header.
func (b Batch) Count() int32 { return b.i32(countAt) }

// SetLogAppendTime sets the timestamp of every record to at, by changing only the header, and
// updates the CRC (L-6).
func (b Batch) SetLogAppendTime(at moldau.Timestamp) {
	binary.BigEndian.PutUint16(b[attributesAt:], uint16(b.attributes()|logAppendTimeBit))
	b.setMaxTimestamp(at)
	b.updateCRC()
}

// SetMaxTimestamp sets the max timestamp in the header and updates the CRC.
func (b Batch) SetMaxTimestamp(at moldau.Timestamp) {
	b.setMaxTimestamp(at)
	b.updateCRC()
}

// setCodec sets the codec. The caller must update the CRC.
func (b Batch) setCodec(c Codec) {
	binary.BigEndian.PutUint16(b[attributesAt:], uint16(b.attributes()&^codecMask|int16(c)))
}

// setMaxTimestamp sets the max timestamp. The caller must update the CRC.
func (b Batch) setMaxTimestamp(at moldau.Timestamp) {
	binary.BigEndian.PutUint64(b[maxTimestampAt:], uint64(at))
}

// payload returns the bytes after the header: the encoded and possibly compressed records.
func (b Batch) payload() []byte { return b[HeaderLen:] }

func (b Batch) updateCRC() {
	binary.BigEndian.PutUint32(b[crcAt:], crc32.Checksum(b[attributesAt:], castagnoli))
}

// String formats the header on one line, for logs and error messages. It is safe to call on
// arbitrary bytes.
func (b Batch) String() string {
	if len(b) < HeaderLen {
		return fmt.Sprintf("batch truncated after %d bytes", len(b))
	}
	var s strings.Builder
	fmt.Fprintf(&s, "batch %d..%d epoch %d, %d records, %d bytes %v, timestamps %d..%d", b.BaseOffset(), b.LastOffset(),
		b.LeaderEpoch(), b.Count(), b.Size(), b.Codec(), b.BaseTimestamp(), b.MaxTimestamp())
	if b.IsLogAppendTime() {
		s.WriteString(" (log append time)")
	}
	if b.HasProducer() {
		fmt.Fprintf(&s, ", producer %d epoch %d sequence %d..%d", b.ProducerID(), b.ProducerEpoch(), b.BaseSequence(),
			b.LastSequence())
	}
	if b.IsTransactional() {
		s.WriteString(", transactional")
	}
	if b.IsControl() {
		s.WriteString(", control")
	}
	return s.String()
}
