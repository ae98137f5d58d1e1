// Package tier decides what the leader of a tiered partition uploads, expires and deletes (KIP-405).
//
// The decisions are pure functions of a [Log], which describes both tiers at one moment. The broker
// (node/tier) and the simulator carry them out. A decision may be out of date by then, which is safe:
// the controller rejects a commit that does not continue the remote log or comes from a former
// leader, and an object that [IsGarbage] has found safe to delete stays so.
package tier

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
)

// Config is a topic's config. A negative value means that there is no such limit.
type Config struct {
	CopyDisabled                bool  // remote.log.copy.disable
	RetentionMs, RetentionBytes int64 // of both tiers together
	CopyLagMs, CopyLagBytes     int64 // a segment is uploaded at this age, or behind this many bytes (KIP-1241)
}

// LocalSegment is a sealed local segment, or the part of it that the remote log lacks.
type LocalSegment struct {
	Base, End moldau.Offset // End is exclusive
	Bytes     int64
	// Time is the largest timestamp, or the time of the last append if no record has a timestamp.
	Time moldau.Timestamp
	// RetainedFrom takes the place of Time for retention.ms if it is later; see record.RetainedFrom.
	RetainedFrom moldau.Timestamp
}

// Log is the state of a tiered partition on its leader.
type Log struct {
	Config
	Remote                           *metadata.RemoteLog
	Start, HighWatermark, LastStable moldau.Offset
	// Sealed and ActiveBytes describe the local log from max(Remote.End(), Start) on, so that no byte
	// is counted in both tiers.
	Sealed      []LocalSegment
	ActiveBytes int64
	// HeldFrom, unless it is nil, is the first offset that RetentionMs must not delete.
	HeldFrom *moldau.Offset
}

// Uploads returns the segments that are due for upload, in the order in which they must be committed.
// The result is a prefix of Sealed. It ends at the last stable offset, so the remote log has only
// committed records whose transactions are decided (O-41).
func (l *Log) Uploads(now time.Time) []LocalSegment {
	if l.CopyDisabled {
		return nil
	}
	newerBytes := l.localBytes()
	for i, s := range l.Sealed {
		newerBytes -= s.Bytes
		if s.End > l.LastStable || !l.isCopyDue(now.UnixMilli()-int64(s.Time), newerBytes) {
			return l.Sealed[:i]
		}
	}
	return l.Sealed
}

// isCopyDue reports whether a segment has reached either copy lag. A timestamp in the future, which
// gives a negative age, must not keep a segment on the local disk.
func (c *Config) isCopyDue(ageMs, newerBytes int64) bool {
	if c.CopyLagMs < 0 && c.CopyLagBytes < 0 {
		return true
	}
	dueByAge := c.CopyLagMs >= 0 && (ageMs >= c.CopyLagMs || ageMs < 0)
	dueBySize := c.CopyLagBytes >= 0 && newerBytes >= c.CopyLagBytes
	return dueByAge || dueBySize
}

// RetentionStart returns the log start offset that retention.ms and retention.bytes ask for, which is
// at least Start (O-42). Segments expire oldest first, whether or not they have been uploaded, so
// retention also works while the store is down.
//
// As in a local log, a segment with a timestamp in the future does not expire by time (L-51), and a
// segment is deleted by size only if at least retention.bytes remain. Nothing expires by time
// unless confirmed is set. It means that other nodes' clocks agree that now has passed, so that one
// clock that is ahead deletes nothing.
func (l *Log) RetentionStart(now time.Time, confirmed bool) moldau.Offset {
	start := l.Start
	remaining := l.Remote.Bytes() + l.localBytes()
	expire := func(s LocalSegment) bool {
		remaining -= s.Bytes
		byTime := confirmed && l.RetentionMs >= 0 && now.UnixMilli()-int64(max(s.Time, s.RetainedFrom)) > l.RetentionMs
		bySize := l.RetentionBytes >= 0 && remaining >= l.RetentionBytes
		isHeld := l.HeldFrom != nil && s.End > *l.HeldFrom
		if (!byTime || isHeld) && !bySize {
			return false
		}
		start = max(start, s.End)
		return true
	}
	for s := range l.Remote.All() {
		if !expire(LocalSegment{Base: s.Base, End: s.End, Bytes: int64(s.Bytes), Time: RetentionTime(s)}) {
			return start
		}
	}
	for _, s := range l.Sealed {
		if s.End > l.HighWatermark || !expire(s) {
			break
		}
	}
	return start
}

// RetentionTime returns the time from which retention.ms counts for s.
func RetentionTime(s metadata.RemoteSegment) moldau.Timestamp {
	return max(s.MaxTimestamp, s.Modified)
}

// localBytes returns the bytes that only the local log has.
func (l *Log) localBytes() int64 {
	n := l.ActiveBytes
	for _, s := range l.Sealed {
		n += s.Bytes
	}
	return n
}
