// Package tombstone tells the reader of a compacted topic whether it has missed a deletion.
//
// Compaction removes a tombstone delete.retention.ms after it has removed the earlier records of its key. A
// reader that has one of those records, and has not read the tombstone by then, would keep the row forever.
// A Moldau log stores up to where it has removed tombstones. For other logs, a reader can only estimate
// that from the time and from gaps in the offsets.
package tombstone

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/moldau/moldau"
)

// Removed describes the tombstones that compaction has removed from a log. The zero value means none.
type Removed struct {
	// End is the offset after the last one that is known.
	End moldau.Offset `json:"end"`
	// CleanedMs is a time by which they had been written, and the earlier records of their keys removed.
	CleanedMs int64 `json:"cleaned_ms"`
	// KnownFrom is the offset below which others may be missing, because an earlier release or another
	// cluster has compacted that part.
	KnownFrom moldau.Offset `json:"known_from"`
}

// Unknown describes a log that says nothing about its tombstones.
func Unknown() Removed { return Removed{KnownFrom: math.MaxInt64} }

// Union describes a log that lacks the tombstones of both r and other.
func (r Removed) Union(other Removed) Removed {
	return Removed{
		End:       max(r.End, other.End),
		CleanedMs: max(r.CleanedMs, other.CleanedMs),
		KnownFrom: max(r.KnownFrom, other.KnownFrom),
	}
}

// From leaves out what does not concern the offsets from start on.
func (r Removed) From(start moldau.Offset) (rest Removed) {
	if r.End > start {
		rest.End, rest.CleanedMs = r.End, r.CleanedMs
	}
	if r.KnownFrom > start {
		rest.KnownFrom = r.KnownFrom
	}
	return rest
}

// Verdict is the result of Check.
type Verdict int

// The verdicts.
const (
	Complete  Verdict = iota // the reader has missed nothing
	Missed                   // a tombstone is gone that it has not read
	Uncertain                // it must estimate
)

// Check decides for a reader that continues at the offset next. since is when it began to load the table
// or was last up to date: a tombstone that had been cleaned by then deletes nothing that the reader has.
func (r Removed) Check(next moldau.Offset, since time.Time) Verdict {
	switch {
	case next == 0:
		return Complete
	case next < r.End && since.UnixMilli() < r.CleanedMs:
		return Missed
	case next < r.KnownFrom:
		return Uncertain
	}
	return Complete
}

const encodedSize = 24

// Encode returns the value of wire.TombstonesTag.
func (r Removed) Encode() []byte {
	value := make([]byte, 0, encodedSize)
	for _, n := range [...]int64{int64(r.End), r.CleanedMs, int64(r.KnownFrom)} {
		value = binary.BigEndian.AppendUint64(value, uint64(n))
	}
	return value
}

// Decode is the reverse of Encode. It returns Unknown for a field that is absent.
func Decode(value []byte) Removed {
	if len(value) != encodedSize {
		return Unknown()
	}
	return Removed{
		End:       moldau.Offset(binary.BigEndian.Uint64(value)),
		CleanedMs: int64(binary.BigEndian.Uint64(value[8:])),
		KnownFrom: moldau.Offset(binary.BigEndian.Uint64(value[16:])),
	}
}
