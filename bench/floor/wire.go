package main

import (
	"encoding/binary"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// produceRequest is a single-topic Produce request, versions 3 to 12. Its slices alias the request
// frame.
type produceRequest struct {
	topic   []byte
	batches []sentBatch
	resp    kmsg.ProduceResponse
}

type sentBatch struct {
	partition int32
	bytes     []byte
	base      int64 // base offset, set by the append
}

var errShort = errors.New("produce request is truncated or has more than one topic")

// reader decodes protocol primitives. Reading past the end sets bad and returns zeros.
type reader struct {
	b        []byte
	flexible bool // version 9 and later: compact lengths and tagged fields
	bad      bool
}

func (r *reader) next(n int) []byte {
	if n < 0 || n > len(r.b) {
		r.bad = true
		return make([]byte, 8)[:max(min(n, 8), 0)] // enough zeros for any integer
	}
	v := r.b[:n]
	r.b = r.b[n:]
	return v
}

func (r *reader) i16() int16 { return int16(binary.BigEndian.Uint16(r.next(2))) }
func (r *reader) i32() int32 { return int32(binary.BigEndian.Uint32(r.next(4))) }

// length reads the length of an array or byte field, or of a string if short is true.
func (r *reader) length(short bool) int {
	switch {
	case r.flexible:
		n, k := binary.Uvarint(r.b)
		r.next(k)
		if k <= 0 {
			r.bad = true
			return 0
		}
		return int(n) - 1 // a compact length is one more than the actual one
	case short:
		return int(r.i16())
	}
	return int(r.i32())
}

// tags reads the tagged field count, which must be zero.
func (r *reader) tags() {
	if r.flexible && r.next(1)[0] != 0 {
		r.bad = true
	}
}

func (p *produceRequest) parse(version int16, body []byte) error {
	r := reader{b: body, flexible: version >= 9}
	if n := r.length(true /* short */); n > 0 { // transactional id
		r.next(n)
	}
	r.i16() // acks, ignored
	r.i32() // timeout, ignored
	topics := r.length(false /* short */)
	p.topic = r.next(r.length(true /* short */))
	n := r.length(false /* short */)
	p.batches = p.batches[:0]
	for i := 0; i < n && !r.bad; i++ {
		b := sentBatch{partition: r.i32()}
		b.bytes = r.next(r.length(false /* short */))
		r.tags()
		p.batches = append(p.batches, b)
	}
	if r.bad || topics != 1 {
		return errShort
	}
	return nil
}

func (p *produceRequest) appendResponse(dst []byte, version int16) []byte {
	a := &p.resp
	if a.Topics == nil {
		a.Default()
		a.Topics = []kmsg.ProduceResponseTopic{kmsg.NewProduceResponseTopic()}
	}
	a.Version = version
	t := &a.Topics[0]
	if t.Topic != string(p.topic) {
		t.Topic = string(p.topic)
	}
	for len(t.Partitions) < len(p.batches) {
		t.Partitions = append(t.Partitions, kmsg.NewProduceResponseTopicPartition())
	}
	t.Partitions = t.Partitions[:len(p.batches)]
	for i, b := range p.batches {
		t.Partitions[i].Partition = b.partition
		t.Partitions[i].BaseOffset = b.base
	}
	return a.AppendTo(dst)
}

// recordsPlaceholder replaces each partition's records while a Fetch response is encoded, to mark
// where to split it.
const recordsPlaceholder = "\xf1records\x8e"

// splitFetch encodes a response and splits it at each partition's records field. Each part ends
// just before that field's length prefix, and the last part is the rest of the response.
func splitFetch(a *kmsg.FetchResponse) [][]byte {
	t := &a.Topics[0]
	for i := range t.Partitions {
		t.Partitions[i].RecordBatches = []byte(recordsPlaceholder)
	}
	all := a.AppendTo(nil)
	lengthLen := 4
	if a.Version >= 12 { // Fetch is flexible from version 12, so the length is a varint
		lengthLen = 1
	}
	var parts [][]byte
	from := 0
	for i := 0; i+len(recordsPlaceholder) <= len(all); i++ {
		if string(all[i:i+len(recordsPlaceholder)]) == recordsPlaceholder {
			parts = append(parts, all[from:i-lengthLen:i-lengthLen])
			from = i + len(recordsPlaceholder)
			i = from - 1
		}
	}
	return append(parts, all[from:])
}

// appendLength appends the length of a partition's records.
func appendLength(b []byte, version int16, n int64) []byte {
	if version >= 12 { // Fetch is flexible from version 12
		return binary.AppendUvarint(b, uint64(n)+1)
	}
	return binary.BigEndian.AppendUint32(b, uint32(n))
}
