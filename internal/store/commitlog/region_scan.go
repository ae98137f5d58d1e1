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
// call. ScanRegion returns ErrCorrupt for an invalid header. It may be called from any goroutine.
func (l *Log) ScanRegion(r Region, needsRecords, fn func(record.Batch) bool) error {
	if r.Len == 0 {
		return nil
	}
	buf := l.pools.readBuffers.get()
	defer l.pools.readBuffers.put(buf)
	var whole []byte
	var readErr error
	end := boundary{r.Next, r.Pos + int64(r.Len)} // the offset and the file position after the region
	err := buf.walkHeaders(r.seg, r.Pos, end, func(pos int64, header record.Batch) bool {
		if !needsRecords(header) {
			return fn(header)
		}
		size := header.Size()
		whole = slices.Grow(whole[:0], size)[:size]
		if n, err := r.ReadAt(whole, pos-r.Pos); n < size {
			readErr = fmt.Errorf("read segment %d at %d: %w", r.seg.base, pos, err)
			return false
		}
		return fn(whole)
	})
	if err != nil {
		return err
	}
	return readErr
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
