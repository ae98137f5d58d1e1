package share

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/schema"
)

// The window is the records from the start offset on whose delivery state the partition tracks.
// They are kept as spans, which are ranges of offsets with equal state. A record enters the window
// when it is examined: a read of the log shows that it exists, and finds its key and its timestamp.
// Redriven records, which an operator has made deliverable again, can lie below the start offset.
// They are tracked too, but outside the window. A skipped span holds offsets that were finished
// without a delivery, such as those of markers and of aborted or compacted records.

// windowMax is the hard limit of the window. The group's lock limit is soft, because a batch that
// begins in the window is examined as a whole (G-51). Each record can be followed by a skipped
// span, so a state has about twice as many spans at most, which the share coordinator accepts.
const windowMax = 11_000

// windowUsage returns how much of the window a span takes up.
//
// As in Kafka, finished records count until the start offset passes them. With a backoff, one
// failing record would then stop the partition for its whole wait, so a finished span counts as one.
// The same holds while a record is stuck, that is, keeps coming back from consumers that shut down.
func (p *Partition) windowUsage(s *span) int64 {
	switch {
	case s.first < p.start || s.isSkipped():
		return 0
	case s.isFinished() && (p.config.Backoff > 0 || p.hasStuck):
		return 1
	}
	return min(s.size(), windowMax)
}

func (p *Partition) totalWindowUsage(spans []span) int64 {
	var sum int64
	for i := range spans {
		sum += p.windowUsage(&spans[i])
	}
	return sum
}

// scanSettings holds the settings on which the result of examining a record depends.
type scanSettings struct {
	readCommitted bool
	keyOrder      bool
	delay         time.Duration
}

func scanSettingsOf(c config.ShareDelivery) scanSettings {
	return scanSettings{readCommitted: c.ReadCommitted, keyOrder: c.KeyOrder, delay: c.Delay}
}

// forgetExamination also drops the wait for a first delivery, which follows from the timestamp.
func (s *status) forgetExamination() {
	s.isExamined = false
	s.isBlocked = false
	s.key = 0
	if s.state == schema.Available && s.deliveryCount == 0 {
		s.due = 0
	}
}

// NextRead resets sc for a read that acquires about maxRecords. It returns false if no read can
// acquire anything until the partition changes. The log may not have reached sc.Offset yet.
func (p *Partition) NextRead(now time.Time, maxRecords int32, sc *Scan) bool {
	p.Tick(now)
	*sc = Scan{
		SkipBelow:     sc.SkipBelow,
		ReadCommitted: p.config.ReadCommitted,
		Aborted:       sc.Aborted[:0],
		settings:      scanSettingsOf(p.config),
		keysFrom:      endless,
		extents:       sc.extents[:0],
	}
	room := int64(p.config.LocksMax) // the part of the window that earlier spans have not used
	for i := 0; i < len(p.spans) && sc.wanted < int64(maxRecords); i++ {
		s := &p.spans[i]
		first := min(max(s.first, sc.SkipBelow), s.end) // the first offset of s that the caller can read
		n := min(p.worthReading(s, room)-int64(first-s.first), int64(maxRecords)-sc.wanted)
		room -= p.windowUsage(s)
		// With KeyOrder, a record is blocked while an earlier one with its key is unfinished. The
		// read must therefore decode the keys from the first unexamined record on.
		if !s.isFinished() && !s.isExamined && p.config.KeyOrder {
			sc.keysFrom = min(sc.keysFrom, s.first)
		}
		if n <= 0 {
			continue
		}
		if sc.wanted == 0 {
			sc.Offset = first
			sc.IsRedriven = first < p.start
			sc.next = first // advances as the batches are read, unlike Offset
		}
		sc.wanted += n
		sc.until = saturate.Add(first, moldau.Offset(n)) // the end of the wanted offsets
	}
	return sc.wanted > 0
}

// worthReading returns how many offsets of s can be acquired or must be examined, given the room
// that the spans before it leave in the window.
func (p *Partition) worthReading(s *span, room int64) int64 {
	hasUnknownKey := p.config.KeyOrder && !s.isFinished()
	switch {
	case s.isExamined && s.isReady():
		return s.size()
	case !s.isExamined && (s.isReady() || hasUnknownKey):
		return min(s.size(), room)
	}
	return 0
}

// examine applies what the scan has found to the spans, as far as the window reaches.
func (p *Partition) examine(sc *Scan) {
	var used int64             // the part of the window that the spans before the extent take up
	var counted int            // the number of those spans
	var batchEnd moldau.Offset // of the latest batch that began in the window
	// The edit walks the spans in ascending order. passTo moves those below an offset to e.done.
	e := p.edit()
	for _, x := range sc.extents { // ranges of offsets that all have a record to deliver, or have none
		e.passTo(x.first)
		used += p.totalWindowUsage(e.done[counted:])
		counted = len(e.done)
		if used < int64(p.config.LocksMax) {
			batchEnd = max(x.batchEnd, x.end)
		}
		isInWindow := x.first < batchEnd && used < windowMax
		switch {
		case !x.hasRecords:
			e.update(x.first, x.end, func(s *span) { p.examineGap(s, isInWindow) })
		case isInWindow && (x.isKeyRead || !p.config.KeyOrder):
			n := min(x.end-x.first, moldau.Offset(windowMax-used))
			e.update(x.first, x.first+n, func(s *span) { p.examineRecords(s, x) })
		}
	}
	p.commit(e)
	p.updateDerivedState()
}

// examineGap handles offsets without a record to deliver. Compaction may have removed the records
// since they were last examined. Those that are locked or await a dead letter keep their state.
func (p *Partition) examineGap(s *span, isInWindow bool) {
	switch {
	case s.isFinished(), !s.isExamined && !isInWindow:
	case s.state == schema.Available:
		p.markUnwritten() // the offsets become finished, which is stored, unlike isExamined
		s.skip()
	default:
		s.isExamined = true
	}
}

// examineRecords notes the key of the records of s and, before their first delivery, their delay.
func (p *Partition) examineRecords(s *span, x extent) {
	if s.isFinished() || s.isExamined {
		return
	}
	s.isExamined = true
	s.key = x.key
	if s.state == schema.Available && s.deliveryCount == 0 {
		s.due = p.dueIn(p.remainingDelay(s.first, x.timestamp))
	}
}
