package share

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Counts describes the unfinished records of a share partition. Where no fetch has read the log
// yet, it counts offsets, including those of markers and compacted records.
type Counts struct {
	Start  moldau.Offset // the share partition's start offset
	Oldest moldau.Offset // the lowest unfinished offset, which may be a redriven one, or -1

	Ready              int64
	InFlight           int64 // locked
	Delayed            int64 // by a backoff, the fixed delay, their key, an open transaction or a Blockage
	AwaitingDeadLetter int64

	Redriven int64 // those of the above that lie below Start: dead records that were put back
	// Expired counts the offsets that were deleted from the log before they were finished, since the
	// group's offsets were last set.
	Expired int64
}

// Stats counts records since Load.
type Stats struct {
	Acquired      int64
	Acknowledged  [Renew + 1]int64 // by type
	LocksExpired  int64
	HandedBack    int64 // by members that closed their sessions
	DeadLettered  int64
	Discarded     int64 // archived because the group has no dead-letter topic
	Expired       int64 // offsets that were deleted from the log before they were finished
	InvalidDelays int64 // records whose DelayHeader is malformed or exceeds DelayMax
}

// Stats returns the totals since Load.
func (p *Partition) Stats() Stats { return p.stats }

// Counts describes the partition as of the latest ObserveLog, after ending the locks and waits that
// are due by now. end is the offset up to which the group can read. Records that no fetch has read
// yet count as delayed from delayedFrom on: that is the first offset whose timestamp lies within
// the group's delay before now, or else end.
//
// The records from end on count too, because the group has not finished them. They follow an open
// transaction, or the high watermark of a new leader has yet to reach them.
func (p *Partition) Counts(now time.Time, end, delayedFrom moldau.Offset) Counts {
	p.Tick(now)
	c := Counts{
		Start:    p.start,
		Oldest:   -1,
		Redriven: p.redriven(),
		Expired:  p.expiredBeforeLoad + p.stats.Expired, // before and since Load
	}
	// Of the records that no fetch has read, those below readyEnd count as ready.
	readyEnd := p.logEnd
	if p.config.Delay > 0 {
		// Producers set the timestamps, which can be far from when the records reached the log.
		readyEnd = p.correctByArrivalTimes(delayedFrom)
	}
	if p.config.ReadCommitted {
		readyEnd = min(readyEnd, end)
	}
	if blocked := p.Blockage().Records; blocked > 0 {
		readyEnd = min(readyEnd, p.logEnd-moldau.Offset(blocked))
	}
	// A fetch may have read beyond the log end that ObserveLog last reported.
	for s := range p.within(0, max(p.logEnd, p.trackedEnd())) {
		if c.Oldest < 0 && !s.isFinished() {
			c.Oldest = s.first
		}
		switch {
		case s.isFinished():
		case s.state == staterecord.Acquired:
			c.InFlight += s.size()
		case s.state == staterecord.Archiving:
			c.AwaitingDeadLetter += s.size()
		case !p.isReady(&s):
			c.Delayed += s.size()
		case !s.isExamined && s.deliveryCount == 0:
			// No fetch has read these, so only readyEnd tells which are delayed. Records that an
			// earlier leader has delivered are not examined either, but their delay is over.
			split := min(max(readyEnd, s.first), s.end)
			c.Ready += int64(split - s.first)
			c.Delayed += int64(s.end - split)
		default:
			c.Ready += s.size()
		}
	}
	return c
}
