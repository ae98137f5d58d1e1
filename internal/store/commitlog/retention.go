package commitlog

import (
	"cmp"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// AdvanceStart raises the log start offset to the given offset; it never lowers it (L-54). The
// caller must check the offset against the high watermark and checkpoint it. The next
// ApplyRetention deletes the segments below it.
//
// AdvanceStart returns ErrOutOfRange for an offset above the log end offset, ErrClosed, or
// ErrPoisoned if an earlier write or sync has failed.
func (l *Log) AdvanceStart(to moldau.Offset) error {
	if err := l.checkWritable(); err != nil {
		return err
	}
	v := l.view.Load() // the readers' immutable list of the segments; its tail has the log end
	if to > v.tail.end().next {
		return fmt.Errorf("advance the start of log %v to %d: %w", l.partition, to, ErrOutOfRange)
	}
	if to > v.start {
		l.view.Store(&view{start: to, segs: v.segs, tail: v.tail})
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
	// Sealed reports that the active segment was rolled so that it can be compacted or uploaded.
	// The caller should flush the log. After an error, the roll may only have been attempted.
	Sealed bool
}

// ApplyRetention deletes the oldest segments according to retention.ms, retention.bytes and the log
// start offset, but never a segment that extends above highWatermark (L-50 to L-53). If the active
// segment qualifies too, a new one is rolled first. DeleteObsoleteFiles removes the files later.
// ApplyRetention also rolls an active segment that is overdue for compaction, or older than
// Config.RetentionRollMs.
func (l *Log) ApplyRetention(now time.Time, highWatermark moldau.Offset) (RetentionResult, error) {
	return l.ApplyLimits(now, highWatermark, l.cfg.Load().Retention())
}

// ApplyLimits is ApplyRetention with the limits r instead of those in the log's config.
func (l *Log) ApplyLimits(now time.Time, highWatermark moldau.Offset, r Retention) (RetentionResult, error) {
	res, err := l.DeleteSegments(now, highWatermark, r)
	res.Sealed = err == nil && (l.isActiveSegmentOverdue(now) || l.isRetentionRollDue(now))
	if res.Sealed {
		err = l.sealActive(now)
	}
	return res, err
}

// DeleteSegments deletes the oldest segments that exceed r or lie below the log start offset, but
// never a segment that extends above limit.
func (l *Log) DeleteSegments(now time.Time, limit moldau.Offset, r Retention) (RetentionResult, error) {
	if err := l.checkWritable(); err != nil {
		return RetentionResult{Start: l.Start()}, err
	}
	l.shrinkTailIfIdle() // frees memory; it is here only because this method runs periodically
	res, err := l.deleteOldSegments(now, limit, r)
	if err != nil {
		return res, l.poisonUnlessTransient(fmt.Errorf("delete old segments of log %v: %w", l.partition, err))
	}
	return res, nil
}

// StartAfterDeletion returns the log start offset that DeleteSegments would leave.
func (l *Log) StartAfterDeletion(now time.Time, limit moldau.Offset, r Retention) (moldau.Offset, error) {
	v := l.view.Load()
	n, _, err := l.countDeletable(v, now, limit, r, new(RetentionResult))
	if err != nil {
		return v.start, err
	}
	if n == 0 {
		return v.start, nil
	}
	return max(v.start, v.bounds(n-1).next), nil
}

// FirstBase returns the base offset of the first segment, which may be below the log start offset.
func (l *Log) FirstBase() moldau.Offset { return l.view.Load().segs[0].base }

// FirstSegmentTimes returns the time from which retention.ms counts for the segment at the log start
// offset, and the time of its last append.
func (l *Log) FirstSegmentTimes() (newest, written moldau.Timestamp, err error) {
	v := l.view.Load()
	s := v.segs[v.find(v.start)]
	written = moldau.Timestamp(s.modifiedMs.Load())
	newest, err = l.cfg.Load().Retention().agesFrom(s, l.now())
	return newest, written, err
}

// RollIfDue seals the active segment if it has records and is older than segment.ms or
// Config.RetentionRollMs, or if r keeps none of them.
// Only an append rolls it otherwise, and only sealed segments are uploaded. The
// caller should flush the log if rolled is true.
func (l *Log) RollIfDue(now time.Time, r Retention) (rolled bool, err error) {
	v, cfg := l.view.Load(), l.cfg.Load()
	if err := l.checkWritable(); err != nil {
		return false, err
	}
	if v.tail.end().pos == 0 { // the active segment is empty
		return false, nil
	}
	s := v.active()
	expired, err := r.isExpired(s, now)
	if err != nil {
		return false, l.poisonUnlessTransient(transientIfOutOfDescriptors(err))
	}
	// The first record timestamp estimates the first append, within the segment's lifetime.
	firstAppendMs := max(s.createdMs, min(int64(s.firstTimestamp), s.modifiedMs.Load()))
	isRetained := !expired && r.Bytes != 0
	isYoung := now.UnixMilli()-firstAppendMs <= cfg.SegmentMs-cfg.jitter(l.partition, s.base)
	if isRetained && isYoung && !l.isRetentionRollDue(now) {
		return false, nil
	}
	err = l.sealActive(now)
	return err == nil, err
}

// isRetentionRollDue reports whether the first append to the active segment is longer ago than
// Config.RetentionRollMs. It goes by the clock, so that loading old records makes no tiny segments.
func (l *Log) isRetentionRollDue(now time.Time) bool {
	v, cfg := l.view.Load(), l.cfg.Load()
	s := v.active()
	if v.tail.end().pos == 0 { // the active segment is empty
		return false
	}
	if cfg.RetentionRollMs == 0 {
		// Without dates, segment.ms counts from the last restart, so frequent restarts would keep the
		// segment from ever rolling and expiring.
		hasUnknownAge := s.firstAppendMs == 0 && !record.IsDated(s.firstTimestamp)
		isGrowing := s.modifiedMs.Load() > s.createdMs
		return hasUnknownAge && isGrowing && cfg.Retention().Ms >= 0
	}
	// After a restart, the first timestamp stands in. If that is old or missing, one segment rolls early.
	firstAppendMs := cmp.Or(s.firstAppendMs, min(int64(s.firstTimestamp), s.createdMs))
	return now.UnixMilli()-firstAppendMs > cfg.RetentionRollMs
}

func (l *Log) sealActive(now time.Time) error {
	if err := l.roll(l.End(), now); err != nil {
		return l.poisonUnlessTransient(fmt.Errorf("seal the active segment of log %v: %w", l.partition, err))
	}
	return nil
}

// countDeletable returns how many of the oldest segments DeleteSegments deletes, and counts them by
// reason in res. reason points to the counter of the last one.
func (l *Log) countDeletable(
	v *view, now time.Time, limit moldau.Offset, r Retention, res *RetentionResult,
) (n int, reason *int, err error) {
	excess := l.Size() - r.Bytes // bytes above the size limit
	for ; n < len(v.segs); n++ {
		end := v.bounds(n) // the segment's end offset (next) and size (pos)
		isActive := n == len(v.segs)-1
		if end.next > limit || (end.pos == 0 && isActive) {
			break
		}
		expired, err := r.isExpired(v.segs[n], now)
		switch {
		case err != nil:
			return 0, nil, transientIfOutOfDescriptors(err)
		case expired && (r.HeldFrom == nil || end.next <= *r.HeldFrom):
			reason = &res.ByTime
		case r.Bytes >= 0 && excess >= end.pos:
			reason = &res.BySize
		// Only RollBelowStart allows deleting the active segment for this reason.
		case end.next <= v.start && (!isActive || r.RollBelowStart):
			reason = &res.ByStart
		default:
			res.FutureTimestamp = r.futureTimestamp(v.segs[n], now)
			return n, reason, nil
		}
		*reason++
		excess -= end.pos
	}
	return n, reason, nil
}

func (l *Log) deleteOldSegments(now time.Time, limit moldau.Offset, r Retention) (res RetentionResult, err error) {
	v := l.view.Load()
	res.Start = v.start
	n, reason, err := l.countDeletable(v, now, limit, r, &res)
	if err != nil {
		return res, err
	}
	if res.FutureTimestamp != 0 {
		v.segs[n].futureReported = true
	}
	if n == len(v.segs) { // the log always needs an active segment
		err := l.roll(v.tail.end().next, now)
		if IsTransient(err) { // disk space or file descriptors ran out
			n-- // keep the active segment until the other deletions free space
			*reason--
		} else if err != nil {
			return res, err
		}
	}
	if err := l.syncBeforeDelete(n); err != nil {
		return RetentionResult{Start: l.Start()}, transientIfOutOfDescriptors(err)
	}
	l.deleteOldest(n, &res)
	return res, nil
}

// syncBeforeDelete syncs the n oldest segments and the producer snapshots that follow them, unless
// a flush already has.
//
// Their files outlive the deletion, and later flushes advance the recovery point without them, so
// recovery would take a torn write in them for corruption. Once the files are gone, recovery cannot
// rebuild the producer state from their batches (L-26).
func (l *Log) syncBeforeDelete(n int) error {
	v := l.view.Load()
	segs := v.segs
	// A flush syncs the indexes of a sealed segment after its records and the snapshot at its end.
	if n == 0 || segs[n-1].indexesSynced() {
		return nil
	}
	for i, s := range segs[:n] {
		if v.bounds(i).next > l.RecoveryPoint() {
			if err := l.syncSegment(s, false /* its indexes are not needed */); err != nil {
				return err
			}
		}
		if err := l.syncSnapshotFile(segs[i+1].base); err != nil {
			return err
		}
	}
	return l.fsys.SyncDir(l.dir)
}

// isExpired reports whether all records of s are older than r.Ms. A future timestamp therefore
// prevents expiry (L-51).
func (r Retention) isExpired(s *segment, now time.Time) (bool, error) {
	if r.Ms < 0 {
		return false, nil
	}
	ts, err := r.agesFrom(s, now)
	if err != nil {
		return false, err
	}
	return now.UnixMilli()-int64(ts) > r.Ms, nil
}

// futureTimestamp returns RetentionResult.FutureTimestamp for the unexpired segment s.
func (r Retention) futureTimestamp(s *segment, now time.Time) moldau.Timestamp {
	ts := s.maxTimestamp.Load()
	isOverdue := r.Ms >= 0 && now.UnixMilli()-s.createdMs > r.Ms
	if !isOverdue || s.futureReported || ts <= now.UnixMilli() {
		return 0
	}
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
	l.view.Store(&view{start: res.Start, segs: v.segs[n:], tail: v.tail})
	l.setEpochs(l.epochs.Load().advanceTo(res.Start))
	l.deletionQueue().retire(deleted) // the files stay until the log start offset is checkpointed
}
