package commitlog

import (
	"fmt"
	"io"

	"github.com/moldau/moldau/internal/proto/record"
)

// A scanner reads scanBuffer bytes at a time. If it needs only headers and the batches are larger
// than strideMin, it reads sparseBuffer bytes per batch instead.
const (
	scanBuffer   = 256 << 10
	sparseBuffer = 512
	strideMin    = 16 << 10
)

// scanner iterates over the batches of a file. Reset it for each file to reuse its buffer.
type scanner struct {
	file io.ReaderAt
	end  int64 // exclusive end position
	pos  int64 // of the next batch

	needRecords bool // the caller reads records, not only headers
	readAhead   int  // overrides scanBuffer if not 0
	stride      int  // size of the last batch

	buf []byte // file content starting at position at
	at  int64
}

func (s *scanner) reset(f io.ReaderAt, pos, end int64) {
	s.file = f
	s.pos = pos
	s.end = end
	s.needRecords = false
	s.stride = 0
	s.buf = s.buf[:0]
	s.at = pos
}

// peek returns n bytes at s.pos, refilling the buffer if necessary. The caller must check that they
// lie before s.end, which bounds the allocation by the file size.
func (s *scanner) peek(n int) ([]byte, error) {
	var buffered []byte // from s.pos on
	if from := s.pos - s.at; from >= 0 && from <= int64(len(s.buf)) {
		buffered = s.buf[from:]
	}
	if n <= len(buffered) {
		return buffered[:n], nil
	}
	ahead := int64(scanBuffer)
	if s.readAhead > 0 {
		ahead = int64(s.readAhead)
	}
	if !s.needRecords && s.stride > strideMin {
		ahead = sparseBuffer
	}
	want := int(min(max(int64(n), ahead), s.end-s.pos))
	if cap(s.buf) < want {
		s.buf = make([]byte, want)
	}
	// No byte is read twice, because a backup's file is on another machine.
	s.buf, s.at = append(s.buf[:0], buffered...), s.pos
	kept := len(s.buf)
	b, err := readUpTo(s.file, s.buf[kept:want], s.pos+int64(kept))
	if err != nil {
		return nil, err
	}
	s.buf = s.buf[:kept+len(b)]
	if len(s.buf) < n {
		return nil, io.ErrUnexpectedEOF
	}
	return s.buf[:n], nil
}

// invalidBatchError reports that the bytes at the scanner's position are not a valid batch. They
// may be a torn write or corruption.
type invalidBatchError struct{ reason string }

func (e invalidBatchError) Error() string { return e.reason }

// header returns the header of the next batch after checking that the batch ends within the scanned
// range. It returns io.EOF at the end and an invalidBatchError for invalid data. The bytes are
// valid until the next call.
func (s *scanner) header() (record.Batch, error) {
	left := s.end - s.pos
	if left == 0 {
		return nil, io.EOF
	}
	if left < record.HeaderLen {
		return nil, invalidBatchError{fmt.Sprintf("only %d bytes remain, less than a batch header", left)}
	}
	w, err := s.peek(record.HeaderLen)
	if err != nil {
		return nil, err
	}
	b := record.Batch(w)
	switch size := b.Size(); {
	// Overhead is the size of the base offset and length fields.
	case size == record.Overhead && b.BaseOffset() == 0 && b.Magic() == 0: // the length field is 0 too
		return nil, invalidBatchError{"zeros instead of a batch header"}
	case size < record.HeaderLen:
		return nil, invalidBatchError{fmt.Sprintf("batch size %d is less than a batch header", size)}
	case int64(size) > left:
		return nil, invalidBatchError{fmt.Sprintf("batch size %d exceeds the remaining %d bytes", size, left)}
	case b.Magic() != 2:
		return nil, invalidBatchError{fmt.Sprintf("unsupported batch magic %d, want 2", b.Magic())}
	case b.LastOffsetDelta() < 0 || b.BaseOffset() < 0 || b.LastOffset() < b.BaseOffset():
		return nil, invalidBatchError{fmt.Sprintf("invalid batch offset range %d to %d",
			b.BaseOffset(), b.LastOffset())}
	}
	return b, nil
}

// readBatch returns the complete batch for the header that was just read.
func (s *scanner) readBatch(header record.Batch) (record.Batch, error) {
	w, err := s.peek(header.Size())
	return record.Batch(w), err
}

// skip moves past a batch of size bytes.
func (s *scanner) skip(size int) {
	s.pos += int64(size)
	s.stride = size
}
