package commitlog

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
)

// ErrOutOfRange is returned for an offset below the log start offset or above the log end offset.
var ErrOutOfRange = errors.New("offset out of range")

// Region is a range of complete batches in a segment file. It holds a reference to the segment, so
// its bytes stay unchanged until Release, even if the log is truncated or deleted. The zero Region
// is empty and holds no reference.
type Region struct {
	seg    *segment
	sealed bool  // seg was not the active segment when the region was read
	Pos    int64 // position of the first byte in File
	Len    int   // in bytes; 0 if empty
	// Next is the offset at which the next read should start.
	Next moldau.Offset

	previousEnd moldau.Offset // of the batch before it, or noOffset if that is unknown
	segmentEnd  boundary      // at the time of the read
}

// File returns the segment file, or nil for an empty region. Use it only for positional reads.
func (r Region) File() env.File {
	if r.seg == nil {
		return nil
	}
	return r.seg.file.Underlying()
}

// ReadTracker returns the read history of the region's segment if it is sealed, which shows whether
// a second reader makes its data worth caching. It returns nil for the active segment, whose data
// many consumers read.
func (r Region) ReadTracker() *env.ReadTracker {
	if !r.sealed {
		return nil
	}
	t := r.seg.readTracker.Load()
	if t == nil { // most segments are never read again
		r.seg.readTracker.CompareAndSwap(nil, new(env.ReadTracker))
		t = r.seg.readTracker.Load()
	}
	return t
}

// Retain takes another reference, which needs its own Release.
func (r Region) Retain() {
	if r.seg != nil {
		r.seg.file.Retain()
	}
}

// Release releases a reference taken by Read or Retain. Call it exactly once per reference.
func (r Region) Release() {
	if r.seg != nil {
		r.seg.release()
	}
}

// ReadAt implements io.ReaderAt, with off relative to the start of the region.
func (r Region) ReadAt(p []byte, off int64) (int, error) {
	left := int64(r.Len) - off
	if left <= 0 || r.seg == nil {
		return 0, io.EOF
	}
	short := int64(len(p)) > left
	if short {
		p = p[:left]
	}
	n, err := r.seg.file.Underlying().ReadAt(p, r.Pos+off)
	if err == nil && short {
		err = io.EOF
	}
	return n, err
}

// Append appends the region's bytes to dst.
func (r Region) Append(dst []byte) ([]byte, error) {
	if r.Len == 0 {
		return dst, nil
	}
	n := len(dst)
	dst = append(dst, make([]byte, r.Len)...)
	if m, err := r.seg.file.Underlying().ReadAt(dst[n:], r.Pos); m < r.Len {
		return dst[:n], fmt.Errorf("read segment %d at %d: %w", r.seg.base, r.Pos, err)
	}
	return dst, nil
}

// Read locates the batches from offset at up to, but excluding, offset upTo (L-10). The region
// starts with the batch that contains at, or with the next batch if compaction removed that one. It
// ends with the last complete batch that is below upTo, in the same segment and within maxBytes.
//
// If the first batch exceeds maxBytes, the region holds that batch if minOne is set and is empty
// otherwise. It is also empty if at >= upTo. Read returns ErrOutOfRange if at is below Start or
// above End.
//
// Read does not copy records, takes no lock and may be called from any goroutine. The caller must
// release the region.
func (l *Log) Read(at moldau.Offset, maxBytes int, upTo moldau.Offset, minOne bool) (Region, error) {
	for {
		v := l.view.Load()
		end := v.tail.end() // end.next is the log end offset
		if at < v.start || at > end.next {
			return Region{}, ErrOutOfRange
		}
		upTo := min(upTo, end.next)
		if at >= upTo {
			return Region{Next: at}, nil
		}
		r, err := l.readView(v, at, maxBytes, upTo, minOne)
		if err == nil {
			return r, nil
		}
		if !errors.Is(err, errDropped) {
			err = transientIfOutOfDescriptors(err)
			return Region{}, fmt.Errorf("read log %v at offset %d: %w", l.partition, at, err)
		}
		if v == l.view.Load() {
			return Region{}, fmt.Errorf("read log %v at offset %d: %w", l.partition, at, ErrClosed)
		}
	}
}

// RecordsEnd returns the log end offset without the transaction markers at the end. A consumer that
// has reached it has no lag. It reads no file, so it may count markers that Open did not have to scan.
// It may be called from any goroutine.
func (l *Log) RecordsEnd() moldau.Offset {
	v := l.view.Load()
	for i, s := range slices.Backward(v.segs) {
		end := v.bounds(i).next
		if known := s.recordsEnd.Load(); known > 0 {
			end = min(end, moldau.Offset(known))
		}
		if end > s.base {
			return end
		}
	}
	return v.segs[0].base
}

// errDropped means that a reader's view contains a segment that has been closed. Writers publish a
// new view before they drop a segment, so the reader can retry with a newer view unless the log is
// closed.
var errDropped = errors.New("the segment has been dropped")

// readView implements Read for v, a snapshot of the log's segments. Its helpers describe positions
// as a boundary: the byte position between two batches, and the offset that follows it.
func (l *Log) readView(v *view, at moldau.Offset, maxBytes int, upTo moldau.Offset, minOne bool) (Region, error) {
	for i := v.find(at); i < len(v.segs); i++ {
		s := v.segs[i]
		if s.base >= upTo {
			break
		}
		if err := s.acquire(); err != nil {
			return Region{}, err
		}
		r, err := l.readSegment(v, i, at, maxBytes, upTo, minOne)
		if err != nil || r.Len == 0 {
			s.release()
		}
		if err != nil {
			return r, err
		}
		if r.Len > 0 || r.Next < v.bounds(i).next {
			return r, nil
		}
		// Compaction removed the rest of this segment, so continue with the next one.
	}
	return Region{Next: at}, nil
}

// readSegment implements Read for segment i, which the caller has acquired. An empty result does
// not refer to the segment.
func (l *Log) readSegment(
	v *view, i int, at moldau.Offset, maxBytes int, upTo moldau.Offset, minOne bool,
) (Region, error) {
	s := v.segs[i]
	end := v.bounds(i)
	buf := l.pools.readBuffers.get()
	defer l.pools.readBuffers.put(buf)

	from, err := l.locate(v, i, at, end, buf)
	if err != nil {
		return Region{}, err
	}
	if from.pos == end.pos {
		return Region{Next: end.next}, nil
	}
	to := end
	if upTo < end.next {
		if to, err = l.locate(v, i, upTo, end, buf); err != nil {
			return Region{}, err
		}
		// locate returned the first batch that reaches upTo, so all earlier batches are below upTo.
		to.next = upTo
	}
	limit := from.pos + int64(max(maxBytes, 0))
	if to.pos > limit {
		if to, err = l.lastBoundaryWithin(v, i, from, limit, to, minOne, buf); err != nil {
			return Region{}, err
		}
	}
	if to.pos <= from.pos {
		return Region{Next: at}, nil
	}
	return Region{
		seg:         s,
		sealed:      i < len(v.segs)-1,
		Pos:         from.pos,
		Len:         int(to.pos - from.pos),
		Next:        to.next,
		previousEnd: from.next,
		segmentEnd:  end,
	}, nil
}

// locate returns the position of the first batch in segment i whose last offset is >= at, or the
// end of the segment. The boundary's offset is the end of the preceding batch.
func (l *Log) locate(v *view, i int, at moldau.Offset, end boundary, buf *readBuffer) (boundary, error) {
	s := v.segs[i]
	if at >= end.next {
		return end, nil
	}
	if at <= s.base {
		return boundary{next: s.base, pos: 0}, nil
	}
	if i == len(v.segs)-1 {
		// The tail has the boundaries of the latest batches in memory. find returns the last one
		// that matches, and ignores those above its first argument, which were appended meanwhile.
		if b, ok := v.tail.find(end.next, func(b boundary) bool { return b.next <= at }); ok {
			return b, nil
		}
	}
	rel := int32(at - s.base) // index entries hold relative offsets
	// The search starts at guess, a fraction of the index.
	guess := float64(rel) / float64(max(end.next-s.base, 1))
	// The walk begins before the wanted batch, so that it notices if the base offset of that has been lowered.
	e, indexed, err := s.offsets.search(s.fsys, buf.index[:], guess, func(e indexEntry) bool { return e.rel < rel })
	if err != nil {
		return boundary{}, err
	}
	// The batch of the entry is below end.next, so it begins before end.pos.
	if indexed && (e.pos < 0 || int64(e.pos) >= end.pos) {
		return boundary{}, errIndexMismatch(s, e)
	}
	// The index entry says that the batch at byte e.pos ends at or below relative offset e.rel.
	b := boundary{next: s.base, pos: int64(e.pos)}
	var mismatch error
	err = buf.walkHeaders(s, b.pos, end, func(pos int64, h record.Batch) bool {
		switch {
		case indexed && pos == int64(e.pos) && h.LastOffset() > s.base+moldau.Offset(e.rel):
			mismatch = errIndexMismatch(s, e)
		case h.BaseOffset() < b.next:
			mismatch = wrapSegmentError(s, pos, fmt.Errorf("%w: offset %d follows offset %d",
				ErrCorrupt, h.BaseOffset(), b.next-1))
		}
		if mismatch != nil || h.LastOffset() >= at {
			return false
		}
		b = boundary{next: h.LastOffset() + 1, pos: pos + int64(h.Size())}
		return true
	})
	return b, cmp.Or(mismatch, err)
}

// lastBoundaryWithin returns the last batch boundary after from that is at or before byte limit.
// With minOne it includes at least one batch. to is a known boundary after limit.
func (l *Log) lastBoundaryWithin(
	v *view, i int, from boundary, limit int64, to boundary, minOne bool, buf *readBuffer,
) (boundary, error) {
	s := v.segs[i]
	if i == len(v.segs)-1 {
		// Use the tail only if a batch fits. Otherwise minOne may need the size of the first batch.
		if b, ok := v.tail.find(to.next, func(b boundary) bool { return b.pos <= limit }); ok && b.pos > from.pos {
			return b, nil
		}
	}
	guess := float64(limit) / float64(max(to.pos, 1))
	e, indexed, err := s.offsets.search(s.fsys, buf.index[:], guess, func(e indexEntry) bool {
		return int64(e.pos) <= limit
	})
	if err != nil {
		return boundary{}, err
	}
	b := from
	indexMatches := true
	err = buf.walkHeaders(s, max(from.pos, int64(e.pos)), to, func(pos int64, h record.Batch) bool {
		if indexed && pos == int64(e.pos) && h.LastOffset() > s.base+moldau.Offset(e.rel) {
			indexMatches = false
			return false
		}
		after := boundary{next: h.LastOffset() + 1, pos: pos + int64(h.Size())}
		isRequired := minOne && pos == from.pos
		if after.pos > limit && !isRequired {
			// If the walk skipped the previous batch, derive the boundary from this batch's base
			// offset.
			if b.pos < pos {
				b = boundary{next: h.BaseOffset(), pos: pos}
			}
			return false
		}
		b = after
		return after.pos < limit
	})
	if !indexMatches {
		err = errIndexMismatch(s, e)
	}
	return b, err
}

func errIndexMismatch(s *segment, e indexEntry) error {
	return fmt.Errorf("index %s does not match the batch at byte %d; the index or the segment is invalid: %w",
		s.offsets.name(), e.pos, ErrCorrupt)
}

// headerWindowBytes is the number of bytes that walkHeaders reads at once: the default index
// interval plus one header.
const headerWindowBytes = 4096 + record.HeaderLen

// readBuffer is scratch space for index pages and batch headers.
type readBuffer struct {
	index [indexPage]byte
	batch [headerWindowBytes]byte
}

// walkHeaders calls fn with each batch header of s from pos to end, until fn returns false. The
// caller must have acquired s.
func (r *readBuffer) walkHeaders(s *segment, pos int64, end boundary, fn func(pos int64, h record.Batch) bool) error {
	var window []byte
	at := pos // the file position of window
	for pos < end.pos {
		if off := pos - at; off < 0 || off+record.HeaderLen > int64(len(window)) { // not in the window
			b, err := readUpTo(s.file.Underlying(), r.batch[:min(headerWindowBytes, end.pos-pos)], pos)
			if err != nil {
				return err
			}
			if len(b) < record.HeaderLen {
				return fmt.Errorf("segment %d at byte %d: %w: %w", s.base, pos, io.ErrUnexpectedEOF, ErrCorrupt)
			}
			window, at = b, pos
		}
		h := record.Batch(window[pos-at : pos-at+record.HeaderLen])
		hasValidSize := h.Size() >= record.HeaderLen && int64(h.Size()) <= end.pos-pos
		if h.Magic() != 2 || !hasValidSize || h.BaseOffset() < s.base {
			return fmt.Errorf("segment %d at byte %d: invalid batch header; the index or the segment is invalid: %w",
				s.base, pos, ErrCorrupt)
		}
		if !fn(pos, h) {
			return nil
		}
		pos += int64(h.Size())
	}
	return nil
}
