package record

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/moldau/moldau"
)

// Extraction describes the batch that Extract builds.
type Extraction struct {
	Offset    moldau.Offset    // of the record to copy
	Timestamp moldau.Timestamp // of the copy
	Headers   []moldau.Header  // follow the record's own headers
	MaxBytes  int              // of the batch
}

// Extract returns a new batch with the codec of b, base offset 0 and no producer, which has the key,
// value and headers of one record of b. The record is streamed from the decompressor to the
// compressor, so only the result is held in memory. b is decompressed twice up to that record.
//
// Extract returns ErrTooLarge if the batch would exceed e.MaxBytes or the record
// MaxDecompressedBytes, and ErrUnreadable if b is malformed or has no record at e.Offset.
func (b Batch) Extract(c *Codecs, e Extraction) (Batch, error) {
	// A batch with one empty record supplies the header. Its length, codec and CRC are set below.
	template := NewBuilder(0 /* base offset */)
	template.Add(Record{Timestamp: e.Timestamp})
	header, err := template.Build(nil /* codecs */)
	if err != nil {
		return nil, err
	}
	out := limitedBuffer{bytes: header[:HeaderLen], limit: e.MaxBytes}
	err = c.compressTo(&out, Compression{Codec: b.Codec()}, func(w io.Writer) error {
		buffered := c.bufferedWriter(w)
		defer c.releaseBufferedWriter(buffered)
		if err := b.writeExtracted(buffered, c, e); err != nil {
			return err
		}
		return buffered.Flush()
	})
	switch {
	case errors.Is(err, ErrTooLarge):
		return nil, ErrTooLarge
	case err != nil:
		return nil, fmt.Errorf("%w: %v: offset %d: %w", ErrUnreadable, b, e.Offset, err)
	}
	batch := Batch(out.bytes)
	binary.BigEndian.PutUint32(batch[lengthAt:], uint32(len(batch)-Overhead))
	batch.setCodec(b.Codec())
	batch.updateCRC()
	return batch, nil
}

// writeExtracted encodes the record. Its length comes first and depends on the number of headers, which
// follows the value, so the record is measured before it is copied.
func (b Batch) writeExtracted(w *bufio.Writer, c *Codecs, e Extraction) error {
	layout, err := b.measure(c, e.Offset)
	if err != nil {
		return err
	}
	count := appendVarint(nil, int64(layout.headers)+int64(len(e.Headers)))
	added := appendHeaders(nil, e.Headers)
	restBytes := layout.keyAndValueBytes + len(count) + layout.headerBytes + len(added)
	if restBytes > MaxDecompressedBytes-HeaderLen {
		return ErrTooLarge
	}
	var head recordHead // its deltas are 0, because it is the first record of the new batch
	if err := head.write(w, restBytes); err != nil {
		return err
	}
	var s stream
	// b is already stored, so it is read even if some consumers could not decompress it.
	s.open(c, b, false /* checkClientSupport */)
	defer s.close()
	s.seek(b, e.Offset)
	s.copyTo(w, layout.keyAndValueBytes)
	s.varint() // the old number of headers
	if _, err := w.Write(count); err != nil {
		return err
	}
	s.copyTo(w, layout.headerBytes)
	if s.err != nil {
		return s.err
	}
	_, err = w.Write(added)
	return err
}

// recordLayout has the encoded sizes of the parts of a record.
type recordLayout struct {
	keyAndValueBytes int // with their lengths
	headers          int32
	headerBytes      int // without the number of headers
}

func (b Batch) measure(c *Codecs, offset moldau.Offset) (recordLayout, error) {
	var s stream
	s.open(c, b, false /* checkClientSupport */)
	defer s.close()
	s.seek(b, offset)
	var layout recordLayout
	before := s.left                                  // the unread bytes of the record
	s.copyTo(io.Discard, s.fieldLen(errFieldTooLong)) // the key
	s.copyTo(io.Discard, s.fieldLen(errFieldTooLong)) // the value
	layout.keyAndValueBytes = before - s.left
	layout.headers = s.varint()
	layout.headerBytes = s.left
	s.skipHeaders(layout.headers)
	return layout, s.err
}

// seek advances a new stream over b to the key of the record at offset.
func (s *stream) seek(b Batch, offset moldau.Offset) {
	for i := int32(0); i < b.Count() && s.err == nil; i++ {
		head := s.readHead()
		if b.BaseOffset()+moldau.Offset(head.offsetDelta) == offset {
			return
		}
		s.copyTo(io.Discard, s.left)
	}
	s.fail(errors.New("the batch has no such record"))
}
