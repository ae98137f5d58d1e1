package wire

import (
	"encoding/binary"
	"math"

	"github.com/moldau/moldau/internal/proto/ident"
)

// appender appends Kafka protocol primitives to buf in the encoding of one API version.
type appender struct {
	buf      []byte
	version  int16
	flexible bool
}

func (a *appender) int16(v int16) { a.buf = binary.BigEndian.AppendUint16(a.buf, uint16(v)) }
func (a *appender) int32(v int32) { a.buf = binary.BigEndian.AppendUint32(a.buf, uint32(v)) }
func (a *appender) int64(v int64) { a.buf = binary.BigEndian.AppendUint64(a.buf, uint64(v)) }

func (a *appender) uuid(id ident.UUID) { a.buf = append(a.buf, id[:]...) }

// uvarint writes v in groups of 7 bits, lowest first. The high bit of a byte means that more
// follow.
func (a *appender) uvarint(v uint32) {
	for v >= 0x80 {
		a.buf = append(a.buf, byte(v)|0x80)
		v >>= 7
	}
	a.buf = append(a.buf, byte(v))
}

// count writes an array count or a byte length; -1 means null.
func (a *appender) count(n int) {
	if a.flexible {
		a.uvarint(uint32(n + 1)) // a compact length is stored plus one, so that 0 is null
		return
	}
	a.int32(int32(n))
}

// stringLen writes the length of a string; -1 is null.
func (a *appender) stringLen(n int) {
	if a.flexible {
		a.uvarint(uint32(n + 1))
		return
	}
	a.int16(int16(n))
}

// string writes s. In a non-flexible version it truncates s to 32767 bytes, the maximum of the
// int16 length. Only error messages can be that long.
func (a *appender) string(s string) {
	if !a.flexible {
		s = s[:min(len(s), math.MaxInt16)]
	}
	a.stringLen(len(s))
	a.buf = append(a.buf, s...)
}

// nullableString writes null for the empty string.
func (a *appender) nullableString(s string) {
	if s == "" {
		a.stringLen(-1)
		return
	}
	a.string(s)
}

// tagCount writes the number of tagged fields that end a struct; it writes nothing in a
// non-flexible version. The fields must follow in ascending tag order, each as tag, size and value.
func (a *appender) tagCount(n int) {
	if a.flexible {
		a.uvarint(uint32(n))
	}
}

// tag writes the header of a tagged field of size bytes.
func (a *appender) tag(tag uint32, size int) {
	a.uvarint(tag)
	a.uvarint(uint32(size))
}

// uvarintLen returns the encoded size of v.
func uvarintLen(v uint32) int {
	n := 1
	for ; v >= 0x80; v >>= 7 {
		n++
	}
	return n
}

// compactLen returns the encoded size of s as a compact string.
func compactLen(s string) int { return uvarintLen(uint32(len(s)+1)) + len(s) }
