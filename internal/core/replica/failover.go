package replica

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// A mirrored partition is a copy of a partition in another cluster. Its snapshot holds offsets at
// which all mirrored partitions are consistent with each other: End is the high watermark, and
// Stable the last stable offset. A consistent failover truncates the log to End before the topic is
// promoted, that is, made writable (docs/internals/mirrors.md). FailoverEpoch is 0 until that failover, and then the
// first leader epoch after it.

// FailoverEnd returns the offset to which a leader must truncate log before it serves, and false if there
// is none. The rule also holds after the promotion, for a replica that has been away since the failover.
//
// It looks at the last record, because a copy of a compacted log does not know the epochs in its gaps.
func FailoverEnd(log Log, s staterecord.PartitionSnapshot) (moldau.Offset, bool) {
	end := max(s.End, log.Start())
	return end, s.FailoverEpoch > 0 && log.End() > end && log.EpochAt(log.End()-1) < s.FailoverEpoch
}

// LimitsStable reports whether the last stable offset of log must stay at or below s.Stable. That keeps
// read_committed consumers, compaction and uploads away from the records that a failover removes, and
// from the transactions that it aborts.
func LimitsStable(log Log, s staterecord.PartitionSnapshot) bool {
	_, awaitsTruncation := FailoverEnd(log, s)
	return s.FailoverEpoch == 0 || awaitsTruncation
}

// isVoidedBy reports whether a failover to s has given up the records of t, which are the end of a
// log from offset t.From on. A tail that begins below s.End also has records that the failover
// keeps.
func (t Tail) isVoidedBy(s staterecord.PartitionSnapshot) bool {
	return s.FailoverEpoch > 0 && t.From >= s.End && t.LastEpoch < s.FailoverEpoch
}
