package commitlog

import (
	"fmt"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// CleanableRange is the part of a log that has not been compacted yet and is eligible for
// compaction.
type CleanableRange struct {
	// From is the first dirty offset. To is the exclusive end of the range, a segment's base
	// offset. They are equal if there is nothing to clean.
	From, To moldau.Offset
	// CleanBytes is the size of the segments before From. DirtyBytes is the size of the segments
	// between From and To.
	CleanBytes, DirtyBytes int64
	// Oldest is the earliest first-batch timestamp of the sealed dirty segments, or NoTimestamp.
	Oldest moldau.Timestamp
}

// Ratio returns the dirty ratio, for comparison with min.cleanable.dirty.ratio.
func (r CleanableRange) Ratio() float64 {
	if r.DirtyBytes == 0 {
		return 0
	}
	return float64(r.DirtyBytes) / float64(r.CleanBytes+r.DirtyBytes)
}

// Overdue reports whether a dirty record is older than maxLagMs (max.compaction.lag.ms).
func (r CleanableRange) Overdue(now time.Time, maxLagMs int64) bool {
	return r.Oldest > 0 && now.UnixMilli()-int64(r.Oldest) > maxLagMs
}

// isActiveSegmentOverdue reports whether the active segment, which is never compacted, begins with
// a record older than max.compaction.lag.ms. The next append would roll it (L-41), but there may be
// none, and a tombstone must take effect in time (KIP-354).
func (l *Log) isActiveSegmentOverdue(now time.Time) bool {
	cfg, v := l.cfg.Load(), l.view.Load()
	if !cfg.CompactEnabled || v.tail.end().pos == 0 { // 0: the active segment is empty
		return false
	}
	return CleanableRange{Oldest: v.active().firstTimestamp}.Overdue(now, cfg.MaxCompactionLagMs)
}

// FirstDirty returns the first offset that has not been compacted, for the caller to checkpoint. It
// may be called from any goroutine.
func (l *Log) FirstDirty() moldau.Offset { return moldau.Offset(l.firstDirty.Load()) }

// publishFirstOpenTxn updates firstOpenTxn, the first offset of the oldest open transaction, or
// MaxInt64 if there is none. Appends call it before a transaction's first batch becomes visible and
// after its marker does. beginFlush relies on that order.
func (l *Log) publishFirstOpenTxn() {
	first := moldau.Offset(math.MaxInt64)
	if open := l.producers.open; len(open) > 0 {
		first = open[0].first
	}
	l.firstOpenTxn.Store(int64(first))
}

// CleanableRange returns the range that may be compacted. limit is the minimum of the last stable
// offset and the checkpointed recovery point. It may be called from any goroutine.
//
// The range consists of sealed segments below limit that have no record younger than
// min.compaction.lag.ms (L-60). Every transaction in it must have a durable marker, even one above
// limit. Otherwise a power loss could abort a transaction whose records have already superseded
// others. If the first dirty offset is out of range, the whole log counts as dirty.
func (l *Log) CleanableRange(now time.Time, limit moldau.Offset) (CleanableRange, error) {
	for {
		v := l.view.Load()
		r, err := l.cleanableRangeOf(v, now, limit)
		if err == nil {
			return r, nil
		}
		if v == l.view.Load() { // otherwise a segment may have been deleted meanwhile, so try again
			return CleanableRange{}, fmt.Errorf("compute the cleanable range of log %v: %w", l.partition, err)
		}
	}
}

// cleanableRangeOf implements CleanableRange for v, an immutable list of the log's segments. A
// segment's next is its exclusive end offset.
func (l *Log) cleanableRangeOf(v *view, now time.Time, limit moldau.Offset) (CleanableRange, error) {
	r := CleanableRange{From: l.dirtyFrom(v), Oldest: moldau.NoTimestamp}
	r.To = r.From
	cfg := l.cfg.Load()
	limit = min(limit, moldau.Offset(l.durableTxnEnd.Load())) // earlier transactions have durable markers
	cleanable := true
	for i, s := range v.segs[:len(v.segs)-1] {
		if s.next <= r.From {
			r.CleanBytes += s.size
			continue
		}
		first, err := v.firstTimestamp(i)
		if err != nil {
			return r, err
		}
		if first > 0 && (r.Oldest < 0 || first < r.Oldest) {
			r.Oldest = first
		}
		if cleanable && cfg.MinCompactionLagMs > 0 {
			youngest, err := v.largestTimestamp(i)
			if err != nil {
				return r, err
			}
			youngest = record.AgesFrom(youngest, moldau.Timestamp(s.modifiedMs.Load()))
			cleanable = int64(youngest) <= now.UnixMilli()-cfg.MinCompactionLagMs
		}
		cleanable = cleanable && s.next <= limit
		if cleanable {
			r.To = s.next
			r.DirtyBytes += s.size
		}
	}
	return r, nil
}

// dirtyFrom returns the first dirty offset, or the log start offset if the former lies outside the
// log.
func (l *Log) dirtyFrom(v *view) moldau.Offset {
	first := l.FirstDirty()
	if first < v.start || first > v.tail.end().next {
		return v.start
	}
	return first
}

// firstTimestamp returns the maximum timestamp of the first batch of sealed segment i, or
// NoTimestamp.
func (v *view) firstTimestamp(i int) (moldau.Timestamp, error) {
	s := v.segs[i]
	if ts := s.firstBatchTimestamp.Load(); ts != timestampNotLoaded {
		return moldau.Timestamp(ts), nil
	}
	if err := s.acquire(); err != nil {
		return 0, err
	}
	defer s.release()
	ts := moldau.NoTimestamp
	if s.size >= record.HeaderLen {
		header := make(record.Batch, record.HeaderLen)
		if n, err := s.file.ReadAt(header, 0); n < len(header) {
			return ts, fmt.Errorf("read segment %d at byte 0: %w", s.base, err)
		}
		ts = header.MaxTimestamp()
	}
	s.firstBatchTimestamp.Store(int64(ts))
	return ts, nil
}
