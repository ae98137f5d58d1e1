// Package syncplan decides how the appends of a log directory become durable. It judges the disk and the load by
// the commits of the directory's journal, and has no setting. docs/internals/flusher.md has the reasons.
//
// The package is pure. The caller reports commits, passes in the time, and serializes its calls.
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
	// stalledWrite ends the verdict at once, so that no further caller blocks on a disk that has slowed down.
	stalledWrite = 20 * time.Millisecond
)

// Disk is what the commits of a journal have shown. The zero value is a slow disk.
type Disk struct {
	quickUntil time.Time
}

// Commit describes a write to the journal.
type Commit struct {
	Bytes    int64
	Duration time.Duration // including the sync
}

// Committed records a commit that has just ended.
func (d *Disk) Committed(c Commit, now time.Time) {
	switch {
	case c.Duration < quickWrite+time.Duration(c.Bytes)*quickWritePerByte:
		d.quickUntil = now.Add(quickFor)
	case c.Duration >= stalledWrite:
		d.quickUntil = time.Time{}
	}
}

// IsQuick reports whether a commit is expected to be so short that a caller may wait for it.
func (d *Disk) IsQuick(now time.Time) bool { return now.Before(d.quickUntil) }
