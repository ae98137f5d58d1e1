package commitlog

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Retention counts from the time at which the last record of a segment was written. No batch holds
// that time. It is the modification time of the segment's file, and a log that copies older records
// from another takes it over.

// The special times of writing for AppendCopied.
const (
	WrittenNow moldau.Timestamp = 0
	// WrittenAtTimestamp is for a source that expires records by their timestamps, as Kafka does.
	WrittenAtTimestamp = moldau.NoTimestamp
)

// Written returns a time by which the records of the region had been written. The region must not be empty.
func (r Region) Written() moldau.Timestamp { return moldau.Timestamp(r.seg.modifiedMs.Load()) }

// noteWrite records that b was appended at the position pos. It must precede the publication of b.
func (s *segment) noteWrite(b record.Batch, pos int64, written moldau.Timestamp, now time.Time) {
	nowMs := now.UnixMilli()
	s.recentWrites.note(pos, now)
	ms := nowMs
	if written == WrittenAtTimestamp {
		written = record.AgesFrom(b.MaxTimestamp(), WrittenNow)
	}
	if written != WrittenNow {
		ms = min(int64(written), nowMs)
	}
	if pos == 0 {
		s.firstAppendMs = nowMs
	} else if ms < nowMs {
		ms = max(ms, s.modifiedMs.Load())
	}
	s.isBackdated = ms < nowMs
	s.modifiedMs.Store(ms)
}

// saveWriteTime follows the last write to the file. If it fails or a crash undoes it, the records are
// only kept longer.
func (s *segment) saveWriteTime() {
	if s.isBackdated {
		_ = s.fsys.SetModTime(s.path+logExt, time.UnixMilli(s.modifiedMs.Load()))
	}
}

// agesFrom returns the time from which r.Ms counts for s.
func (r Retention) agesFrom(s *segment, now time.Time) (moldau.Timestamp, error) {
	highest, err := s.largestTimestamp()
	written := moldau.Timestamp(s.modifiedMs.Load())
	nowMs := moldau.Timestamp(now.UnixMilli())
	switch {
	case r.FromWrite:
		return record.RetainedFrom(highest, written, nowMs), err
	case r.IgnoreFuture && highest > nowMs:
		return written, err
	}
	return record.AgesFrom(highest, written), err
}
