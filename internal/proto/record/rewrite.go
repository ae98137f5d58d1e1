package record

import (
	"bufio"
	"encoding/binary"
	"io"
	"math"
)

// rewrite returns a batch with the header of b and the records for which edit returns true,
// compressed as specified. edit may change the head of record i: its attributes, timestamp delta
// and offset delta. The records are streamed from the decompressor to the compressor, so only the
// result is held in memory; it overwrites mem if it fits there. The caller must update the CRC.
//
// rewrite returns ErrTooLarge as soon as the result exceeds maxBytes.
func (b Batch) rewrite(
	mem []byte,
	c *Codecs,
	compression Compression,
	maxBytes int,
	edit func(i int32, h *recordHead) bool,
) (Batch, error) {
	out := limitedBuffer{bytes: append(mem[:0], b[:HeaderLen]...), limit: min(maxBytes, math.MaxInt32)}
	var count int32
	err := c.compressTo(&out, compression, func(w io.Writer) error {
		buffered := c.bufferedWriter(w)
		defer c.releaseBufferedWriter(buffered)
		var s stream
		// The stream accepts frames that some clients cannot decode. After readHead, s.left is the
		// size of the rest of the record: its key, value and headers.
		s.open(c, b, false /* checkClientSupport */)
		defer s.close()
		for i := int32(0); i < b.Count() && s.err == nil; i++ {
			head := s.readHead()
			if !edit(i, &head) {
				s.copyTo(io.Discard, s.left)
				continue
			}
			count++
			if err := head.write(buffered, s.left); err != nil {
				return err
			}
			s.copyTo(buffered, s.left)
		}
		if err := s.end(); err != nil {
			return err
		}
		return buffered.Flush()
	})
	if err != nil {
		return nil, err
	}
	batch := Batch(out.bytes)
	binary.BigEndian.PutUint32(batch[lengthAt:], uint32(len(batch)-Overhead))
	binary.BigEndian.PutUint32(batch[countAt:], uint32(count))
	batch.setCodec(compression.Codec)
	return batch, nil
}

// write encodes the length and the head of a record whose other fields take restBytes.
func (h recordHead) write(w *bufio.Writer, restBytes int) error {
	// The attributes take one byte.
	length := int64(1+varintLen(h.timestampDelta)+varintLen(int64(h.offsetDelta))) + int64(restBytes)
	if length > math.MaxInt32 {
		return ErrTooLarge
	}
	head := appendVarint(w.AvailableBuffer(), length)
	head = append(head, h.attributes)
	head = appendVarint(head, h.timestampDelta)
	head = appendVarint(head, int64(h.offsetDelta))
	_, err := w.Write(head)
	return err
}

// limitedBuffer is a writer that fails with ErrTooLarge instead of growing beyond its limit.
type limitedBuffer struct {
	bytes []byte
	limit int
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if len(p) > b.limit-len(b.bytes) {
		return 0, ErrTooLarge
	}
	b.bytes = append(b.bytes, p...)
	return len(p), nil
}
