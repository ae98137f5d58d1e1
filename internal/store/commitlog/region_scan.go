package commitlog

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/record"
)

// ScanRegion calls fn with each batch of a region of this log until fn returns false. It reads and
// passes only the header, unless needsRecords accepts that header. A batch is valid during the
// call. It may be called from any goroutine.
//
// Callers skip records on the word of a header, and never send those. ScanRegion therefore returns ErrCorrupt
// before it passes on a batch that conflicts with its neighbors, or that falsely claims to have no records.
func (l *Log) ScanRegion(r Region, needsRecords, fn func(record.Batch) bool) error {
	if r.Len == 0 {
		return nil
	}
	buf := l.pools.readBuffers.get()
	defer l.pools.readBuffers.put(buf)
	s := regionScan{check: r.NewCheck(l.now()), needsRecords: needsRecords, fn: fn}
	end := boundary{r.Next, r.Pos + int64(r.Len)} // the offset and the file position after the region
	if err := buf.walkHeaders(r.seg, r.Pos, end, s.take); err != nil {
		return err
	}
	s.passPending()
	return s.err
}

// regionScan passes each batch on once the next header has been checked.
type regionScan struct {
	check            *RegionCheck
	needsRecords, fn func(record.Batch) bool

	pending    record.Batch // a header, or empty
	pendingPos int64
	whole      []byte
	isDone     bool
	err        error
}

func (s *regionScan) take(pos int64, header record.Batch) (wantsMore bool) {
	mayBeSkipped := header.IsControl() || header.Count() <= 0 || header.Count()-1 > header.LastOffsetDelta()
	if !mayBeSkipped || s.check.IsRecent() {
		s.err = s.check.verifyHeaderOnly(header)
	} else if s.read(pos, header) {
		s.err = s.check.Verify(s.whole)
	}
	s.passPending()
	s.pending, s.pendingPos = append(s.pending[:0], header...), pos
	return !s.isDone && s.err == nil
}

func (s *regionScan) passPending() {
	switch {
	case len(s.pending) == 0 || s.isDone || s.err != nil:
	case !s.needsRecords(s.pending):
		s.isDone = !s.fn(s.pending)
	case s.read(s.pendingPos, s.pending):
		s.isDone = !s.fn(s.whole)
	}
}

// read sets s.whole to the batch at pos, or else s.err.
func (s *regionScan) read(pos int64, header record.Batch) (ok bool) {
	r, size := s.check.region, header.Size()
	s.whole = slices.Grow(s.whole[:0], size)[:size]
	if n, err := r.ReadAt(s.whole, pos-r.Pos); n < size {
		s.err = fmt.Errorf("read segment %d at %d: %w", r.seg.base, pos, err)
	}
	return s.err == nil
}

// Slice returns the bytes [from, to) of the region, which must be complete batches that end at
// offset next. The result has its own reference.
func (r Region) Slice(from, to int, next moldau.Offset) Region {
	must.True(0 <= from && from < to && to <= r.Len, "bytes %d to %d of a region of %d", from, to, r.Len)
	r.Retain()
	if from > 0 {
		r.previousEnd = noOffset
	}
	r.Pos += int64(from)
	r.Len = to - from
	r.Next = next
	return r
}

// MayLackRecords reports whether a region of this log is worth scanning for sparse batches. It may be
// called from any goroutine.
//
// The log knows those that it has written since it was opened. Older data is scanned only where
// compaction or a repair leaves them, because a scan loads it into the page cache (docs/internals/storage.md). For any
// other region, false means only that it begins with records.
func (l *Log) MayLackRecords(r Region) bool {
	switch {
	case r.Len == 0:
		return false
	case r.Pos < r.seg.sparseEnd.Load():
		return true
	case r.Pos >= r.seg.openedSize:
		return false
	case l.cfg.Load().CompactEnabled || r.seg.base < l.FirstDirty():
		return true
	}
	first := make(record.Batch, record.HeaderLen)
	if _, err := r.ReadAt(first, 0); err != nil {
		return true // the scan reports it
	}
	return first.IsSparse() || first.LeaderEpoch() != l.EpochAt(r.Next-1)
}
