package record

import (
	"errors"

	"github.com/moldau/moldau"
)

// Errors in the encoding of a record. They are sentinels so that scanning a batch does not
// allocate.
var (
	errVarint       = errors.New("varint is truncated or too long")
	errRecordLength = errors.New("record length is invalid or extends past the end of the batch")
	errFieldTooLong = errors.New("key or value extends past the end of the record")
	errHeader       = errors.New("record headers are truncated, have a negative count or have a null key")
	errLeftOver     = errors.New("record has extra bytes after its last field")
	errTrailing     = errors.New("batch has extra bytes after its last record")
	errNoRecords    = errors.New("batch has fewer records than its header declares")
)

// scanner decodes uncompressed records without copying or allocating.
type scanner struct {
	bytes      []byte
	at         int // where the next record begins
	headersMax int // the number of headers to collect into rawRecord.headers
}

// rawRecord is a record as it is encoded: it has deltas instead of an absolute offset and
// timestamp, and its slices alias the scanned bytes. A null key or value is nil; an empty one is
// not.
type rawRecord struct {
	timestampDelta int64
	offsetDelta    int32
	key, value     []byte
	headers        []moldau.Header // reused from record to record
}

// more reports whether bytes are left.
func (s *scanner) more() bool { return s.at < len(s.bytes) }

// next decodes the record at s.at into raw and advances past it. The scanner must not be used after
// an error.
func (s *scanner) next(raw *rawRecord) error {
	if !s.more() {
		return errNoRecords
	}
	length, at := varint(s.bytes, s.at)
	switch {
	case at < 0:
		return errVarint
	case length < 1 || int(length) > len(s.bytes)-at:
		return errRecordLength
	}
	end := at + int(length)
	body := s.bytes[:end:end]
	at++ // the record's attributes: unused by every version so far
	raw.timestampDelta, at = varlong(body, at)
	if at < 0 {
		return errVarint
	}
	raw.offsetDelta, at = varint(body, at)
	if at < 0 {
		return errVarint
	}
	raw.key, at = nullable(body, at)
	if at < 0 {
		return errFieldTooLong
	}
	raw.value, at = nullable(body, at)
	if at < 0 {
		return errFieldTooLong
	}
	count, at := varint(body, at)
	if at < 0 || count < 0 || int(count) > end-at {
		return errHeader
	}
	raw.headers = raw.headers[:0]
	for range count {
		var h moldau.Header
		h.Key, at = nullable(body, at)
		if at < 0 || h.Key == nil {
			return errHeader
		}
		h.Value, at = nullable(body, at)
		if at < 0 {
			return errHeader
		}
		if len(raw.headers) < s.headersMax {
			raw.headers = append(raw.headers, h)
		}
	}
	if at != end {
		return errLeftOver
	}
	s.at = end
	return nil
}

// nullable decodes a length-prefixed byte string; any negative length means null. It also returns
// the position of the next field, or -1 on error.
func nullable(b []byte, at int) ([]byte, int) {
	length, at := varint(b, at)
	switch {
	case at < 0:
		return nil, -1
	case length < 0:
		return nil, at
	case int(length) > len(b)-at:
		return nil, -1
	}
	end := at + int(length)
	return b[at:end:end], end
}

// varint decodes a 32-bit zigzag varint at b[at:] and returns it with the position after it, or -1
// on error. As in Apache Kafka, it reads at most five bytes and discards bits above the 32nd. Each
// byte holds seven bits, and has 0x80 set if another follows. The lowest bit of the first byte is
// the sign. Values of one and two bytes have a fast path.
func varint(b []byte, at int) (int32, int) {
	if uint(at) < uint(len(b)) {
		c := b[at]
		if c < 0x80 {
			return int32(c>>1) ^ -int32(c&1), at + 1
		}
		if uint(at+1) < uint(len(b)) && b[at+1] < 0x80 { // lengths of 64 to 8191
			u := uint32(c&0x7f) | uint32(b[at+1])<<7
			return int32(u>>1) ^ -int32(u&1), at + 2
		}
	}
	return longVarint(b, at)
}

func longVarint(b []byte, at int) (int32, int) {
	var u uint32
	for shift := 0; shift <= 28 && at < len(b); shift += 7 {
		c := b[at]
		at++
		u |= uint32(c&0x7f) << shift
		if c < 0x80 {
			return int32(u>>1) ^ -int32(u&1), at
		}
	}
	return 0, -1
}

// varlong is like varint, for 64 bits and at most ten bytes.
func varlong(b []byte, at int) (int64, int) {
	var u uint64
	for shift := 0; shift <= 63 && at < len(b); shift += 7 {
		c := b[at]
		at++
		u |= uint64(c&0x7f) << shift
		if c < 0x80 {
			return int64(u>>1) ^ -int64(u&1), at
		}
	}
	return 0, -1
}

// appendVarint encodes v as a zigzag varint.
func appendVarint(b []byte, v int64) []byte {
	u := uint64(v<<1) ^ uint64(v>>63)
	for u >= 0x80 {
		b = append(b, byte(u)|0x80)
		u >>= 7
	}
	return append(b, byte(u))
}

// varintLen returns the number of bytes that appendVarint writes for v.
func varintLen(v int64) int {
	u := uint64(v<<1) ^ uint64(v>>63)
	n := 1
	for ; u >= 0x80; u >>= 7 {
		n++
	}
	return n
}
