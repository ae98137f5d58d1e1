package wire

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math"

	"github.com/moldau/moldau/internal/proto/ident"
)

// reader decodes Kafka protocol primitives from a borrowed buffer and checks every length before
// using it. Errors are sticky: after the first one, failure and pos hold its reason and position,
// and every later read returns zero.
type reader struct {
	src      []byte // shortened inside a tagged field and after a failure
	pos      int
	flexible bool // lengths and counts are encoded as uvarint(n+1) (KIP-482)
	failure  string
}

// decodeEach yields the elements of an array that has already been validated. src holds the encoded
// elements, without the count.
func decodeEach[T any](src []byte, key Key, version int16, read func(*reader, int16) T) iter.Seq[T] {
	return func(yield func(T) bool) {
		r := reader{src: src, flexible: key.Flexible(version)}
		for r.remaining() > 0 && r.ok() && yield(read(&r, version)) {
		}
	}
}

func (r *reader) ok() bool { return r.failure == "" }

func (r *reader) remaining() int { return len(r.src) - r.pos }

// fail records the first failure and makes the remaining bytes unreadable.
func (r *reader) fail(format string, args ...any) {
	if r.failure == "" {
		r.failure = fmt.Sprintf(format, args...)
		r.src = r.src[:r.pos]
	}
}

// readBytes consumes n bytes. The result aliases src.
func (r *reader) readBytes(n int) []byte {
	if n < 0 || n > r.remaining() {
		r.failShort(n)
		return nil
	}
	b := r.src[r.pos : r.pos+n : r.pos+n]
	r.pos += n
	return b
}

func (r *reader) int8() int8 {
	at := r.advance(1)
	if at < 0 {
		return 0
	}
	return int8(r.src[at])
}

func (r *reader) int16() int16 {
	at := r.advance(2)
	if at < 0 {
		return 0
	}
	return int16(binary.BigEndian.Uint16(r.src[at:]))
}

func (r *reader) int32() int32 {
	at := r.advance(4)
	if at < 0 {
		return 0
	}
	return int32(binary.BigEndian.Uint32(r.src[at:]))
}

func (r *reader) int64() int64 {
	at := r.advance(8)
	if at < 0 {
		return 0
	}
	return int64(binary.BigEndian.Uint64(r.src[at:]))
}

// advance consumes n bytes and returns their position, or -1 if fewer remain.
func (r *reader) advance(n int) int {
	at := r.pos
	if len(r.src)-at < n {
		r.failShort(n)
		return -1
	}
	r.pos = at + n
	return at
}

func (r *reader) failShort(n int) { r.fail("%d bytes wanted, %d left", n, r.remaining()) }

func (r *reader) uuid() (id ident.UUID) {
	copy(id[:], r.readBytes(len(id)))
	return id
}

// uvarint reads an unsigned varint. It rejects values above 32 bits but accepts non-minimal
// encodings of up to five bytes. Each byte has 7 bits of the value, and its high bit means that
// more follow.
func (r *reader) uvarint() uint32 {
	if r.pos < len(r.src) && r.src[r.pos] < 0x80 {
		r.pos++
		return uint32(r.src[r.pos-1])
	}
	var x uint32
	for i := range 5 {
		if i >= r.remaining() {
			r.fail("unterminated varint")
			return 0
		}
		c := r.src[r.pos+i]
		if i == 4 && c > 0x0f { // only 4 of the 32 bits are left for the fifth byte
			break
		}
		x |= uint32(c&0x7f) << (7 * i)
		if c < 0x80 {
			r.pos += i + 1
			return x
		}
	}
	r.fail("varint exceeds 32 bits")
	return 0
}

// count reads an array count or byte length, which is an int32 or, in a flexible version,
// uvarint(n+1). -1 means null.
func (r *reader) count() int {
	if !r.flexible {
		return int(r.int32())
	}
	n := r.uvarint()
	if n > math.MaxInt32 {
		r.fail("length %d exceeds 31 bits", n-1)
		return 0
	}
	return int(n) - 1
}

// stringLen reads the length of a string; -1 means null. Non-flexible versions encode it in 16
// bits. Compact strings have the same limit, as in Apache Kafka, so every string of a request fits
// into a record of an internal topic and into a response of any version.
func (r *reader) stringLen() int {
	if !r.flexible {
		return int(r.int16())
	}
	n := r.count()
	if n > math.MaxInt16 {
		r.fail("string of %d bytes exceeds the limit of %d", n, math.MaxInt16)
		return 0
	}
	return n
}

// readSized consumes a value of length n. A length of -1 means null: the result is nil, and the
// read fails unless nullable is set. A length of 0 yields a non-nil slice.
func (r *reader) readSized(n int, nullable bool) []byte {
	switch {
	case n == -1 && nullable, !r.ok():
		return nil
	case n == -1:
		r.fail("null is not allowed")
		return nil
	case n < 0:
		r.fail("length %d is negative", n)
		return nil
	case n > r.remaining():
		r.fail("length %d, %d bytes left", n, r.remaining())
		return nil
	}
	return r.readBytes(n)
}

func (r *reader) string() []byte         { return r.readSized(r.stringLen(), false /* nullable */) }
func (r *reader) nullableString() []byte { return r.readSized(r.stringLen(), true /* nullable */) }
func (r *reader) nullableBytes() []byte  { return r.readSized(r.count(), true /* nullable */) }

// arrayLen reads an array's element count; -1 means null. Every element takes at least one byte, so
// a count above the number of remaining bytes is rejected.
func (r *reader) arrayLen(nullable bool) int {
	n := r.count()
	switch {
	case n == -1 && nullable:
	case n == -1:
		r.fail("null is not allowed")
	case n < 0:
		r.fail("count %d is negative", n)
	case n > r.remaining():
		r.fail("count %d, %d bytes left", n, r.remaining())
	default:
		return n
	}
	if r.ok() {
		return -1
	}
	return 0
}

// tagCount reads the number of tagged fields that end a struct. It returns 0 in a non-flexible
// version.
func (r *reader) tagCount() uint32 {
	if !r.flexible {
		return 0
	}
	return r.uvarint()
}

// openTag reads a tagged field's header and restricts the reader to the field's bytes. The caller
// must pass outer, the reader's previous limit, to closeTag.
func (r *reader) openTag() (tag uint32, outer int) {
	tag = r.uvarint()
	size := r.uvarint()
	if int64(size) > int64(r.remaining()) {
		r.fail("tagged field %d of %d bytes, %d left", tag, size, r.remaining())
	}
	outer = len(r.src)
	if r.ok() {
		r.src = r.src[:r.pos+int(size)]
	}
	return tag, outer
}

// closeTag lifts the restriction of openTag. A known field must have been read completely; an
// unknown one is skipped.
func (r *reader) closeTag(outer int, known bool) {
	if known && r.remaining() > 0 {
		r.fail("tagged field has %d bytes too many", r.remaining())
	}
	if r.ok() {
		r.pos = len(r.src)
		r.src = r.src[:outer]
	}
}

// skipTags skips the tagged fields that end a struct.
func (r *reader) skipTags() {
	for n := r.tagCount(); n > 0 && r.ok(); n-- {
		_, outer := r.openTag()
		r.closeTag(outer, false /* known */)
	}
}
