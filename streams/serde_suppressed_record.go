package streams

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/moldau/moldau"
)

// suppressedRecord is a change that is held back, as a store's row. Values are encoded, and nil where there is none.
type suppressedRecord struct {
	prior      []byte // what those behind believe
	old        []byte // what the last change replaced
	new        []byte
	bufferTime moldau.Timestamp // by which it is its turn
	time       moldau.Timestamp

	topic     string // where the record stands that changed it last
	partition int32
	offset    moldau.Offset
}

// suppressFormatVersion is that of the format of Kafka Streams for these rows: where the last record stands, three values with their sizes, and since.
// Sizes below 0 are for no value, and for an old one that is the prior one.
const (
	suppressFormatVersion = 3
	nullValueLength       = -1
	sameAsPriorLength     = -2
)

// suppressedRecordSerde is the serde of such rows.
type suppressedRecordSerde struct{}

func (suppressedRecordSerde) Append(dst []byte, r suppressedRecord) ([]byte, error) {
	return r.append(dst), nil
}

func (suppressedRecordSerde) Decode(b []byte) (r suppressedRecord, err error) { return r, r.parse(b) }

// appendSuppressExpiryKey is when a row is due, and its key.
func appendSuppressExpiryKey(dst, key, value []byte) []byte {
	if len(value) < 8 {
		return dst // it is no such row
	}
	return append(append(dst, value[len(value)-8:]...), key...)
}

func (r *suppressedRecord) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(r.time))
	b = binary.BigEndian.AppendUint64(b, uint64(r.offset))
	b = append(binary.BigEndian.AppendUint32(b, uint32(len(r.topic))), r.topic...)
	b = binary.BigEndian.AppendUint32(b, uint32(r.partition))
	b = binary.BigEndian.AppendUint32(b, 0) // headers
	b = appendValue(b, r.prior)
	if r.prior != nil && r.old != nil && bytes.Equal(r.prior, r.old) {
		same := int32(sameAsPriorLength)
		b = binary.BigEndian.AppendUint32(b, uint32(same))
	} else {
		b = appendValue(b, r.old)
	}
	b = appendValue(b, r.new)
	return binary.BigEndian.AppendUint64(b, uint64(r.bufferTime))
}

func appendValue(b, v []byte) []byte {
	size := int32(len(v))
	if v == nil {
		size = nullValueLength
	}
	return append(binary.BigEndian.AppendUint32(b, uint32(size)), v...)
}

func (r *suppressedRecord) parse(b []byte) error {
	in := fieldDecoder{rest: b}
	r.time, r.offset = moldau.Timestamp(in.readInt64()), moldau.Offset(in.readInt64())
	r.topic, r.partition = string(in.readBytes(int(in.readInt32()))), in.readInt32()
	for n := in.readInt32(); n > 0 && !in.truncated; n-- {
		in.readValue() // a header's name
		in.readValue()
	}
	r.prior, _ = in.readValue()
	same := false
	if r.old, same = in.readValue(); same {
		r.old = r.prior
	}
	r.new, _ = in.readValue()
	r.bufferTime = moldau.Timestamp(in.readInt64())
	if in.truncated {
		return fmt.Errorf("a change that is held back cannot be read from %d bytes", len(b))
	}
	return nil
}

// fieldDecoder reads what append has written.
type fieldDecoder struct {
	rest      []byte
	truncated bool // there was less than there should be
}

func (in *fieldDecoder) readBytes(n int) []byte {
	if n < 0 || n > len(in.rest) {
		in.truncated, in.rest = true, nil
		return make([]byte, 8)[:max(0, min(n, 8))]
	}
	b := in.rest[:n:n]
	in.rest = in.rest[n:]
	return b
}

func (in *fieldDecoder) readInt32() int32 { return int32(binary.BigEndian.Uint32(in.readBytes(4))) }
func (in *fieldDecoder) readInt64() int64 { return int64(binary.BigEndian.Uint64(in.readBytes(8))) }

func (in *fieldDecoder) readValue() (v []byte, sameAsPrior bool) {
	switch n := in.readInt32(); n {
	case nullValueLength:
		return nil, false
	case sameAsPriorLength:
		return nil, true
	default:
		return bytes.Clone(notNull(in.readBytes(int(n)))), false
	}
}
