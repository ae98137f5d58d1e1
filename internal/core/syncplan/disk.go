// Package syncplan decides how the appends of a log directory become durable. It judges the disk and the load by
// the commits of the directory's journal, and has no setting. docs/internals/flusher.md has the reasons.
//
// The package is pure. The caller reports commits, and passes in the time.
package syncplan

import "time"

// A write is quick if it takes little longer than handing it to another thread and back. A local SSD with a
// protected cache is quick, and a network volume is not.
const (
	quickWrite        = 300 * time.Microsecond
	quickWritePerByte = 2 * time.Nanosecond
	// quickFor is how long one quick write counts. The others may only have waited for a processor. The verdict
	// must expire, because a disk can slow down while nothing is committed.
	quickFor = 500 * time.Millisecond
	// After a stalledWrite, no caller waits for a commit until one was quick again. The disk may be throttled.
	stalledWrite = 5 * time.Millisecond
)

// A journal is crowded if crowdedShare of about the last crowdMemory commits had a log with less than tinyBytes.
// That ends crowdedFor after the last such commit, because a crowded journal may get no others.
const (
	tinyBytes    = 8 << 10
	crowdedShare = 0.25
	crowdMemory  = 32
	crowdedFor   = time.Second
)

// These are the numbers of logs that a directory syncs in place at once.
const (
	// SyncsMax hides the latency of a slow disk. The file system serves concurrent syncs with one commit of its own
	// journal.
	SyncsMax = 64
	// quickSyncsMax keeps a quick disk busy. With more, each log would get its turn so soon that it has little to
	// sync, and the fixed costs would take the processors from the appends.
	quickSyncsMax = 16
	// quickSyncsFor is how long one quick write counts for that, because few are quick while the disk is busy.
	quickSyncsFor = 30 * time.Second
)

// Disk is what the commits of a journal have shown. The zero value is a slow disk.
type Disk struct {
	quickAt    time.Time // when the last quick write ended
	hasStalled bool      // since then
	tinyShare  float64   // a moving average
	tinyAt     time.Time
}

// Commit describes a write to the journal.
type Commit struct {
	Bytes       int64
	SmallestLog int64         // the fewest bytes that it has of one log
	Duration    time.Duration // including the sync
}

// After returns the disk after a commit that has just ended.
func (d Disk) After(c Commit, now time.Time) Disk {
	switch {
	case c.Duration < quickWrite+time.Duration(c.Bytes)*quickWritePerByte:
		d.quickAt = now
		d.hasStalled = false
	case c.Duration >= stalledWrite:
		d.hasStalled = true
	}
	d.tinyShare -= d.tinyShare / crowdMemory
	if c.SmallestLog < tinyBytes {
		d.tinyShare += 1.0 / crowdMemory
		d.tinyAt = now
	}
	return d
}

// IsQuick reports whether a commit is expected to be so short that a caller may wait for it.
func (d Disk) IsQuick(now time.Time) bool { return d.isQuickMostly(now) && !d.hasStalled }

// isQuickMostly ignores stalls, which bulk causes on any disk.
func (d Disk) isQuickMostly(now time.Time) bool { return now.Sub(d.quickAt) < quickFor }

// SyncsAtOnce returns how many logs may be synced in place at once.
func (d Disk) SyncsAtOnce(now time.Time) int {
	if now.Sub(d.quickAt) < quickSyncsFor {
		return quickSyncsMax
	}
	return SyncsMax
}

func (d Disk) isCrowded(now time.Time) bool {
	return d.tinyShare >= crowdedShare && now.Sub(d.tinyAt) < crowdedFor
}
