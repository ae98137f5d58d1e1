package commitlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// ScrubResult is the result of scrubbing one segment.
type ScrubResult struct {
	Base        moldau.Offset
	Bytes       int64
	Corruptions []Corruption
}

// Scrub validates every batch of the first non-empty segment whose base offset is >= from, or
// returns false if there is none. It applies the same checks as recovery, and bypasses the page
// cache where the system allows. in.Read may block to throttle the scrub, and its error aborts it.
// Scrub may be called from any goroutine. It tolerates concurrent deletion and truncation of the
// segment, and ignores the batches that are appended meanwhile.
func (l *Log) Scrub(in *Inspector, from moldau.Offset) (ScrubResult, bool, error) {
	v := l.view.Load() // an immutable list of the segments; bounds(i).pos is the size of one
	for i, s := range v.segs {
		res := ScrubResult{Base: s.base, Bytes: v.bounds(i).pos}
		if s.base < from || res.Bytes == 0 {
			continue
		}
		if s.awaitsName.Load() {
			continue // compaction has just written it, and its name still leads to its predecessor
		}
		f, err := l.fsys.Open(s.path + logExt)
		if errors.Is(err, fs.ErrNotExist) {
			continue // deleted or replaced concurrently
		}
		if err != nil {
			return res, true, err
		}
		bad, err := scrubFile(in, f, s, v.bounds(i))
		if l.closed.Load() || !slices.Contains(l.view.Load().segs, s) {
			bad, err = nil, nil // f may be another file, or may have been truncated
		}
		known := bad
		if earlier := s.corruptRanges.Load(); err != nil && earlier != nil {
			known = mergeCorruptRanges(*earlier, bad) // an aborted scrub clears no earlier finding
		}
		s.corruptRanges.Store(&known)
		for _, corrupt := range bad {
			res.Corruptions = append(res.Corruptions, Corruption{
				Offset:          corrupt.Offset,
				File:            s.path + logExt,
				Byte:            corrupt.From,
				Reason:          corrupt.Reason,
				HasLaterBatches: corrupt.Next >= 0, // Next is the offset of the next valid batch, or -1
			})
		}
		return res, true, errors.Join(err, f.Close())
	}
	return ScrubResult{}, false, nil
}

// mergeCorruptRanges returns the ranges of both lists in ascending order. Of two that begin at the
// same byte, it keeps the one from found.
func mergeCorruptRanges(earlier, found []CorruptRange) []CorruptRange {
	all := slices.Concat(found, earlier)
	slices.SortStableFunc(all, func(a, b CorruptRange) int { return cmp.Compare(a.From, b.From) })
	return slices.CompactFunc(all, func(a, b CorruptRange) bool { return a.From == b.From })
}

func scrubFile(in *Inspector, f env.File, s *segment, end boundary) (found []CorruptRange, err error) {
	size := end.pos
	in.KnownEnd = end.next
	fileSize, err := f.Size()
	if err != nil {
		return nil, err
	}
	bad := func(corrupt CorruptRange) error {
		found = append(found, corrupt)
		return nil
	}
	ignoreValid := func(int64, record.Batch) error { return nil }
	// Segment validates every batch. Each segment is checked on its own, so no leader epoch is
	// carried over from the previous one or to the next.
	next, _, err := in.Segment(env.DirectReader(f), min(fileSize, size), s.base, ident.NoEpoch, ignoreValid, bad)
	if err == nil && fileSize < size {
		err = bad(CorruptRange{
			From:   fileSize,
			To:     size,
			Offset: next,
			Next:   -1,
			Reason: fmt.Sprintf("the file has %d bytes, want %d", fileSize, size),
		})
	}
	return found, err
}

// TrimAtCorruption shortens r, a byte range of a segment file, so that it ends before the first
// range that Scrub or a RegionCheck found corrupt. The result takes over r's reference.
//
// If r begins in a corrupt range, TrimAtCorruption releases r and returns ErrCorrupt.
func (r Region) TrimAtCorruption() (Region, error) {
	if r.seg == nil || r.seg.corruptRanges.Load() == nil {
		return r, nil
	}
	for _, corrupt := range *r.seg.corruptRanges.Load() {
		switch {
		case corrupt.To <= r.Pos || corrupt.From >= r.Pos+int64(r.Len): // no overlap
		case corrupt.From > r.Pos:
			r.Len, r.Next = int(corrupt.From-r.Pos), corrupt.Offset
		default:
			r.Release()
			return Region{}, wrapSegmentError(r.seg, corrupt.From, fmt.Errorf("%w: %s", ErrCorrupt, corrupt.Reason))
		}
	}
	return r, nil
}
