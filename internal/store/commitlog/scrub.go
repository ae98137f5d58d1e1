package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
)

// ScrubResult is what a look at one sealed segment has found.
type ScrubResult struct {
	Base        moldau.Offset
	Bytes       int64
	Corruptions []Corruption
}

// Scrub reads every batch of the first sealed segment whose base is from or higher, with the check that a start makes, past the
// page cache where the system allows that; false where there is no such segment. in.Read may wait, and its error ends the look.
// It may be called from any goroutine; the segment may be deleted meanwhile.
func (l *Log) Scrub(in *Inspector, from moldau.Offset) (ScrubResult, bool, error) {
	v := l.view.Load()
	for i, s := range v.segs[:len(v.segs)-1] {
		if s.base < from {
			continue
		}
		res := ScrubResult{Base: s.base, Bytes: v.bounds(i).pos}
		f, err := l.fsys.Open(s.path + logExt)
		if errors.Is(err, fs.ErrNotExist) {
			continue // deleted, or replaced, meanwhile
		}
		if err != nil {
			return res, true, err
		}
		bad, err := scrubFile(in, f, s, res.Bytes)
		if !slices.Contains(l.view.Load().segs, s) {
			bad = nil // deleted or compacted meanwhile: what was read may be another file
		}
		if err == nil || s.corruptRanges.Load() == nil || len(bad) > len(*s.corruptRanges.Load()) { // a look that was cut short clears nothing
			s.corruptRanges.Store(&bad)
		}
		for _, st := range bad {
			res.Corruptions = append(res.Corruptions, Corruption{Offset: st.Offset, File: s.path + logExt, Byte: st.From, Reason: st.Reason, HasLaterBatches: st.Next >= 0})
		}
		return res, true, errors.Join(err, f.Close())
	}
	return ScrubResult{}, false, nil
}

func scrubFile(in *Inspector, f env.File, s *segment, size int64) (found []CorruptRange, err error) {
	fileSize, err := f.Size()
	if err != nil {
		return nil, err
	}
	bad := func(st CorruptRange) error {
		found = append(found, st)
		return nil
	}
	next, _, err := in.Segment(env.DirectReader(f), min(fileSize, size), s.base, moldau.NoEpoch, func(int64, record.Batch) error { return nil }, bad)
	if err == nil && fileSize < size {
		err = bad(CorruptRange{From: fileSize, To: size, Offset: next, Next: -1, Reason: fmt.Sprintf("the file has %d bytes, it had %d", fileSize, size)})
	}
	return found, err
}

// TrimAtCorruption is r up to the first bytes that Scrub has found damaged, with the reference of r. Regions are sent unread, and not every client
// checks CRCs: librdkafka does not by default.
// Errors: ErrCorrupt where r begins with such bytes; r is released then.
func (r Region) TrimAtCorruption() (Region, error) {
	if r.seg == nil || r.seg.corruptRanges.Load() == nil {
		return r, nil
	}
	for _, st := range *r.seg.corruptRanges.Load() {
		switch {
		case st.To <= r.Pos || st.From >= r.Pos+int64(r.Len):
		case st.From > r.Pos:
			r.Len, r.Next = int(st.From-r.Pos), st.Offset
		default:
			r.Release()
			return Region{}, wrapSegmentError(r.seg, st.From, fmt.Errorf("%w: %s", ErrCorrupt, st.Reason))
		}
	}
	return r, nil
}
