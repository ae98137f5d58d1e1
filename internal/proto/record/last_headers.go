package record

import (
	"io"
	"iter"
	"slices"

	"github.com/moldau/moldau"
)

// LastHeaders yields the offset, the timestamp and the last n headers of each record. Its memory
// use is bounded, whatever the size of a record: a header's key and value are each cut to 64 KiB.
func (b Batch) LastHeaders(c *Codecs, n int32) iter.Seq2[Excerpt, error] {
	return b.excerpts(c, func(s *stream, raw *rawRecord) (tooLarge bool, err error) {
		return false, s.readLastHeaders(raw, n)
	})
}

// readLastHeaders decodes the deltas and the last n headers of the next record into raw.
func (s *stream) readLastHeaders(raw *rawRecord, n int32) error {
	head := s.readHead()
	raw.timestampDelta = head.timestampDelta
	raw.offsetDelta = head.offsetDelta
	raw.headers = raw.headers[:0]
	s.copyTo(io.Discard, s.fieldLen(errFieldTooLong)) // the key
	s.copyTo(io.Discard, s.fieldLen(errFieldTooLong)) // the value
	for left := s.varint(); left > 0 && s.err == nil; left-- {
		if left > n {
			s.copyTo(io.Discard, s.fieldLen(errHeader))
			s.copyTo(io.Discard, s.fieldLen(errHeader))
			continue
		}
		key := s.readHeaderField()
		value := s.readHeaderField()
		raw.headers = append(raw.headers, moldau.Header{Key: key, Value: value})
	}
	if s.left > 0 { // the record has bytes after its last header
		s.fail(errLeftOver)
	}
	return s.err
}

// readHeaderField returns a copy of the next nullable field, cut to inlineBytesMax.
func (s *stream) readHeaderField() []byte {
	n := s.fieldLen(errHeader)
	if n < 0 {
		return nil
	}
	kept := min(n, inlineBytesMax)
	field := slices.Grow([]byte{}, kept)
	for len(field) < kept && s.err == nil {
		field = append(field, s.consume(kept-len(field))...)
	}
	s.copyTo(io.Discard, n-kept)
	return field
}
