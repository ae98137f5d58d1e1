package commitlog

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
)

// AdvanceStart raises the log start offset to the given offset; it never lowers it (L-54). The
// caller must check the offset against the high watermark and checkpoint it. The next
// ApplyRetention deletes the segments below it.
//
// AdvanceStart returns ErrOutOfRange for an offset above the log end offset, ErrClosed or
// ErrPoisoned.
func (l *Log) AdvanceStart(to moldau.Offset) error {
	if err := l.checkWritable(); err != nil {
		return err
	}
	v := l.view.Load()
	if to > v.tail.end().next {
		return fmt.Errorf("advance the start of log %v to %d: %w", l.partition, to, ErrOutOfRange)
	}
	if to > v.start {
		l.view.Store(&view{to, v.segs, v.tail})
		l.setEpochs(l.epochs.Load().advanceTo(to))
	}
	return nil
}

// RetentionResult describes the outcome of ApplyRetention.
type RetentionResult struct {
	Segments int
	Bytes    int64
	// Start is the resulting log start offset.
	Start moldau.Offset
	// ByTime, BySize and ByStart count the segments deleted because of retention.ms,
	// retention.bytes and the log start offset.
	ByTime, BySize, ByStart int
	// FutureTimestamp is a record timestamp in the future that prevents deletion of the oldest
	// segment, although the segment was created more than retention.ms ago (L-51). It is reported
	// once per segment and is 0 otherwise.
	FutureTimestamp moldau.Timestamp
	// Sealed reports that the active segment was rolled so that it can be compacted after the next
	// flush.
	Sealed bool
}

// ApplyRetention deletes the oldest segments according to retention.ms, retention.bytes and the log
// start offset, but never a segment that extends above highWatermark (L-50 to L-53). If the active
// segment qualifies too, a new one is rolled first. DeleteObsoleteFiles removes the files later.
// ApplyRetention also rolls an active segment that is overdue for compaction.
func (l *Log) ApplyRetention(now time.Time, highWatermark moldau.Offset) (RetentionResult, error) {
	if err := l.checkWritable(); err != nil {
		return RetentionResult{Start: l.Start()}, err
	}
	l.shrinkTailIfIdle()
	res, err := l.deleteOldSegments(now, highWatermark)
	if err != nil {
		return res, l.poisonUnlessTransient(fmt.Errorf("delete old segments of log %v: %w", l.partition, err))
	}
	if res.Sealed = l.isActiveSegmentOverdue(now); !res.Sealed {
		return res, nil
	}
	if err := l.roll(l.End(), now); err != nil {
		return res, l.poisonUnlessTransient(fmt.Errorf("seal the active segment of log %v: %w", l.partition, err))
	}
	return res, nil
}

func (l *Log) deleteOldSegments(now time.Time, highWatermark moldau.Offset) (res RetentionResult, err error) {
	v := l.view.Load()
	res.Start = v.start
	cfg := l.cfg.Load()
	excess := l.Size() - cfg.RetentionBytes
	n, reason := 0, new(int)
walk:
	for ; n < len(v.segs); n++ {
		end := v.bounds(n)
		if end.next > highWatermark || end.pos == 0 && n == len(v.segs)-1 {
			break
		}
		expired, err := cfg.isExpired(v.segs[n], now)
		if err != nil {
			return res, wrapNoFiles(err)
		}
		switch {
		case expired:
			reason = &res.ByTime
		case cfg.DeleteEnabled && cfg.RetentionBytes >= 0 && excess >= end.pos:
			reason = &res.BySize
		case end.next <= v.start && n < len(v.segs)-1:
			reason = &res.ByStart
		default:
			res.FutureTimestamp = cfg.reportFutureTimestamp(v.segs[n], now)
			break walk
		}
		*reason++
		excess -= end.pos
	}
	if n == len(v.segs) { // the log always needs an active segment
		err := l.roll(v.tail.end().next, now)
		if IsTransient(err) {
			n-- // keep the active segment until the other deletions free space
			*reason--
		} else if err != nil {
			return res, err
		}
	}
	if err := l.syncBeforeDelete(n); err != nil {
		return RetentionResult{Start: l.Start()}, wrapNoFiles(err)
	}
	l.deleteOldest(n, &res)
	return res, nil
}

// syncBeforeDelete syncs the n oldest segments and the producer snapshot that follows them, unless a
// flush already has.
//
// Their files outlive the deletion, and later flushes advance the recovery point without them, so
// recovery would take a torn write in them for corruption. Once the files are gone, recovery cannot
// rebuild the producer state from their batches (L-26).
func (l *Log) syncBeforeDelete(n int) error {
	v := l.view.Load()
	segs := v.segs
	if n == 0 || segs[n-1].indexesSynced() {
		return nil
	}
	for i, s := range segs[:n] {
		if v.bounds(i).next > l.RecoveryPoint() {
			if err := l.syncSegment(s, false); err != nil {
				return err
			}
		}
	}
	if err := l.syncSnapshotFile(segs[n].base); err != nil {
		return err
	}
	return l.fsys.SyncDir(l.dir)
}

// isExpired reports whether all records of s are older than retention.ms. A future timestamp
// therefore prevents expiry (L-51).
func (c *Config) isExpired(s *segment, now time.Time) (bool, error) {
	if !c.DeleteEnabled || c.RetentionMs < 0 {
		return false, nil
	}
	ts, err := s.largestTimestamp()
	if err != nil {
		return false, err
	}
	if ts < 0 {
		ts = moldau.Timestamp(s.modifiedMs)
	}
	return now.UnixMilli()-int64(ts) > c.RetentionMs, nil
}

// reportFutureTimestamp returns RetentionResult.FutureTimestamp for the unexpired segment s.
func (c *Config) reportFutureTimestamp(s *segment, now time.Time) moldau.Timestamp {
	ts := s.maxTimestamp.Load()
	if !c.DeleteEnabled || c.RetentionMs < 0 || s.futureReported || ts <= now.UnixMilli() || now.UnixMilli()-s.createdMs <= c.RetentionMs {
		return 0
	}
	s.futureReported = true
	return moldau.Timestamp(ts)
}

// deleteOldest removes the n oldest segments from the view. At least one segment must remain.
func (l *Log) deleteOldest(n int, res *RetentionResult) {
	if n == 0 {
		return
	}
	v := l.view.Load()
	deleted := v.segs[:n]
	for i := range deleted {
		res.Segments++
		res.Bytes += v.bounds(i).pos
	}
	res.Start = max(v.start, v.segs[n].base)
	l.view.Store(&view{res.Start, v.segs[n:], v.tail})
	l.setEpochs(l.epochs.Load().advanceTo(res.Start))
	l.deletionQueue().retire(deleted)
}
