package record

import (
	"encoding/binary"
	"errors"
)

// Errors for bytes that do not start with a complete batch. They are sentinels, so that parsing
// hostile input does not allocate. Callers add the position.
var (
	// ErrShort reports an incomplete batch. SizeOf returns its full size, given its first 17 bytes.
	ErrShort = errors.New("record batch is truncated")
	// ErrLength reports a length field that is negative or too small for a header.
	ErrLength = errors.New("record batch has an invalid length field")
	// ErrMagic reports a format version other than 2. Only producers older than Kafka 0.11 write
	// versions 0 and 1.
	ErrMagic = errors.New("the record batch is not of format version 2")
)

// SizeOf returns the total size in bytes of the first batch in b. It returns ErrShort if b has
// fewer than 17 bytes, and ErrLength or ErrMagic for an invalid header. It does not allocate.
func SizeOf(b []byte) (int, error) {
	if len(b) < magicAt+1 { // the base offset, the length, the leader epoch and the magic byte
		return 0, ErrShort
	}
	length := int32(binary.BigEndian.Uint32(b[lengthAt:]))
	if b[magicAt] != magic {
		return 0, ErrMagic
	}
	if length < HeaderLen-Overhead { // Overhead is the base offset and the length field, which length omits
		return 0, ErrLength
	}
	return int(length) + Overhead, nil
}

// Split returns the first batch in b and the bytes after it. It checks only the length and the
// format version, not the CRC or the records. Both results alias b. The batch's capacity is
// clipped, so appending to it cannot overwrite rest.
//
// On ErrShort, ErrLength or ErrMagic, batch is nil and rest is b. Split does not allocate.
func Split(b []byte) (batch Batch, rest []byte, err error) {
	size, err := SizeOf(b)
	if err != nil {
		return nil, b, err
	}
	if size > len(b) {
		return nil, b, ErrShort
	}
	return Batch(b[:size:size]), b[size:], nil
}
