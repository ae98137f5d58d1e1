package commitlog

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/moldau/moldau"
)

// ErrPinned aborts the compaction of a log that has a Pin.
var ErrPinned = errors.New("a backup is copying the log")

// errPinRevoked is the error of a pin after RevokePins.
var errPinRevoked = errors.New("the disk is almost full, so retention deleted segments that the backup still needed")

// Pin keeps the segment files of a log unchanged under their names, so that a backup can copy them
// without holding them open. While a log has a pin, it is not compacted. Retention and
// DeleteRecords still advance the log start offset, but the files from Start on are not deleted.
//
// A pin does not prevent truncation, which replication needs. Check reports it instead. All methods
// are safe for concurrent use.
type Pin struct {
	// Start is the log start offset at the time when the pin was taken.
	Start moldau.Offset

	log *Log
	// These fields are guarded by deletionQueue.mu.
	truncatedTo moldau.Offset // the lowest truncation since the pin was taken, or MaxInt64
	revoked     bool          // RevokePins has removed it, because disk space was needed
}

// Pin pins the log until Release is called. The caller must serialize it with the log's writes.
func (l *Log) Pin() *Pin {
	p := &Pin{Start: l.Start(), log: l, truncatedTo: math.MaxInt64}
	q := l.deletionQueue() // it holds the pins, because they delay the deletion of files
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.pins = append(q.mu.pins, p)
	return p
}

// Release removes the pin. It is idempotent.
func (p *Pin) Release() {
	q := p.log.deletionQueue()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.pins = slices.DeleteFunc(q.mu.pins, func(other *Pin) bool { return other == p })
}

// FinishRenames completes the swap of a compaction that was committed before the pin was taken.
// Call it before listing the files. With the zero time and start offset, no file is due for
// removal.
func (p *Pin) FinishRenames() error { return p.log.DeleteObsoleteFiles(time.Time{}, 0) }

// Check returns an error if the files may have lost or changed records from Start up to end
// (exclusive). Call it after reading them.
func (p *Pin) Check(end moldau.Offset) error {
	q := p.log.deletionQueue()
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case p.log.closed.Load():
		return errors.New("the log was closed, or moved to another directory or broker")
	case p.revoked:
		return errPinRevoked
	case p.truncatedTo < end:
		return fmt.Errorf("the log was truncated to offset %d", p.truncatedTo)
	}
	return nil
}

// Pinned reports whether the log has a pin.
func (l *Log) Pinned() bool {
	q := l.deletions.Load()
	if q == nil {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.mu.pins) > 0
}

// RevokePins removes the pins that keep the files of deleted segments, because the space is needed.
func (l *Log) RevokePins() {
	q := l.deletions.Load()
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.pins = slices.DeleteFunc(q.mu.pins, func(p *Pin) bool {
		// The retired segments are those that retention has deleted but whose files still exist.
		p.revoked = slices.ContainsFunc(q.mu.retired, func(s *segment) bool { return s.next > p.Start })
		return p.revoked
	})
}

// beginTruncation tells compaction passes and pins that the records from offset to on are about to
// be removed.
func (l *Log) beginTruncation(to moldau.Offset) {
	l.truncations.Add(1)
	q := l.deletions.Load()
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range q.mu.pins {
		p.truncatedTo = min(p.truncatedTo, to)
	}
}
