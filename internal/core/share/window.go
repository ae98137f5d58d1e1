package share

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// The window is the records from the start offset on whose delivery state the partition tracks.
// They are kept as spans, which are ranges of offsets with equal state. A record enters the window
// when it is examined: a read of the log shows that it exists, and finds its key and its timestamp.
// Redriven records, which an operator has made deliverable again, can lie below the start offset.
// They are tracked too, but outside the window. A skipped span holds offsets that were finished
// without a delivery, such as those of markers and of aborted or compacted records.

const (
	// windowMax is the hard limit of a plain share group's window. The group's lock limit is soft,
	// because a batch that begins in the window is examined as a whole (G-51).
	windowMax = 11_000
	// A queue's lock limit applies only to its locks. lookAhead and lookAheadMax are the soft and the
	// hard limit of its window. Each record can be followed by a skipped span, so a state has about
	// twice as many spans at most, which the share coordinator accepts.
	lookAhead    = 120_000
	lookAheadMax = lookAhead + windowMax

	// readAhead is how many offsets a queue reads that the fetch does not need: to reach the next
	// ready record, or to find one among records that wait.
	readAhead = 256
)

func (p *Partition) windowLimits() (soft, hard int64) {
	if p.config.IsQueue {
		return lookAhead, lookAheadMax
	}
	// Stuck records may stay until retention ends them, and must not stop the others. Each can be
	// followed by a finished span.
	extra := min(p.total.stuck+min(p.total.stuck, p.total.usage.finishedSpans), lookAhead-windowMax)
	return int64(p.config.LocksMax) + extra, windowMax + extra
}

// usage counts what some spans have in the window.
type usage struct {
	unfinished, finished int64 // records
	finishedSpans        int64
}

func usageOf(s *span, start moldau.Offset) usage {
	size := min(s.size(), lookAheadMax)
	switch {
	case s.first < start || s.isSkipped():
		return usage{}
	case s.isFinished():
		return usage{finished: size, finishedSpans: 1}
	}
	return usage{unfinished: size}
}

func (u *usage) add(other usage) {
	u.unfinished += other.unfinished
	u.finished += other.finished
	u.finishedSpans += other.finishedSpans
}

// weigh returns how much of the window some spans take up.
//
// As in Kafka, finished records count until the start offset passes them. With a backoff or with a
// queue's long locks, one record would then stop the partition, so a finished span counts as one.
// The same holds while a record is stuck, that is, keeps coming back from consumers that shut down.
func (p *Partition) weigh(u usage) int64 {
	if p.config.IsQueue || p.config.Backoff > 0 || p.total.stuck > 0 {
		return u.unfinished + u.finishedSpans
	}
	return u.unfinished + u.finished
}

// windowUsage returns how much of the window the offsets from first to before end take up.
func (p *Partition) windowUsage(first, end moldau.Offset) int64 {
	var u usage
	for s := range p.within(first, end) {
		u.add(usageOf(&s, p.start))
	}
	return p.weigh(u)
}

// windowUsageBelow is a faster windowUsage(0, end), for which the summaries must be current.
func (p *Partition) windowUsageBelow(end moldau.Offset) int64 {
	var u usage
	i, _ := p.locate(end)
	for _, pg := range p.pages[:i] {
		u.add(pg.usage)
	}
	return p.weigh(u) + p.windowUsage(p.pages[i].spans[0].first, end)
}

// scanSettings holds the settings on which the result of examining a record depends.
type scanSettings struct {
	isQueue       bool
	readCommitted bool
	keyOrder      bool
	delay         time.Duration
}

func scanSettingsOf(c config.ShareDelivery) scanSettings {
	return scanSettings{isQueue: c.IsQueue, readCommitted: c.ReadCommitted, keyOrder: c.KeyOrder, delay: c.Delay}
}

// forgetExamination also drops the wait for a first delivery, which follows from the timestamp.
func (s *status) forgetExamination() {
	s.isExamined = false
	s.isBlocked = false
	s.isHeld = false
	s.key = 0
	if s.state == staterecord.Available && s.deliveryCount == 0 {
		s.due = 0
	}
}

// NextRead resets sc for a read that acquires about maxRecords. It returns false if no read can
// acquire anything until the partition changes. The log may not have reached sc.Offset yet.
func (p *Partition) NextRead(now time.Time, maxRecords int32, sc *Scan) bool {
	p.Tick(now)
	if p.total.readyStuck > 0 && p.now < p.stuckTurnAt {
		if p.planRead(maxRecords, sc, true /* skipsStuck */) && sc.Offset < p.logEnd {
			return true
		}
	}
	return p.planRead(maxRecords, sc, false /* skipsStuck */)
}

func (p *Partition) planRead(maxRecords int32, sc *Scan, skipsStuck bool) bool {
	p.resetScan(sc)
	sc.skipsStuck = skipsStuck
	if p.config.IsPaused {
		return false
	}
	limit := int64(maxRecords)
	if p.config.IsQueue {
		limit = min(limit, int64(p.config.LocksMax)-p.total.locked)
	}
	room, _ := p.windowLimits() // the part of the window that earlier spans have not used
	for i, pg := range p.pages {
		hasUnknownKeys := p.config.KeyOrder && pg.firstUnexamined != endless
		hasNoneReady := pg.ready == 0 || (skipsStuck && pg.ready == pg.readyStuck)
		if hasNoneReady && !hasUnknownKeys && i < len(p.pages)-1 {
			room -= p.weigh(pg.usage)
			continue
		}
		for j := range pg.spans {
			s := &pg.spans[j]
			isTooFar := p.config.IsQueue && sc.wanted > 0 && s.first-sc.until > readAhead
			if sc.wanted >= limit || isTooFar {
				return sc.wanted > 0
			}
			p.extendRead(sc, s, room, limit)
			room -= p.weigh(usageOf(s, p.start))
		}
	}
	return sc.wanted > 0
}

func (p *Partition) resetScan(sc *Scan) {
	*sc = Scan{
		SkipBelow:     sc.SkipBelow,
		ReadCommitted: p.config.ReadCommitted,
		Aborted:       sc.Aborted[:0],
		settings:      scanSettingsOf(p.config),
		keysFrom:      endless,
		delaysFrom:    endless,
		delays:        sc.delays[:0],
		extents:       sc.extents[:0],
	}
}

// NextExamination resets sc for a read that only finds out which records of a queue wait, so that Counts
// is right without any fetch. The caller passes the scan to Examine. It returns false if the window is full.
func (p *Partition) NextExamination(now time.Time, sc *Scan) bool {
	p.Tick(now)
	p.resetScan(sc)
	if !p.config.IsQueue || (p.config.KeyOrder && p.total.ready >= windowMax) { // each key costs memory
		return false
	}
	for s := range p.within(max(p.total.firstUnexamined, sc.SkipBelow), endless) {
		if !s.isExamined && !s.isFinished() {
			p.extendRead(sc, &s, lookAhead-p.windowUsageBelow(s.first), windowMax)
		}
		if sc.wanted > 0 {
			return true
		}
	}
	return false
}

// Examine is like Acquire, but locks nothing.
func (p *Partition) Examine(now time.Time, sc *Scan) {
	p.Tick(now)
	if sc.settings == scanSettingsOf(p.config) {
		p.examine(sc)
	}
}

// extendRead adds the offsets of s that are worth reading to a scan, until that wants limit records.
func (p *Partition) extendRead(sc *Scan, s *span, room, limit int64) {
	// With KeyOrder, a record is blocked while an earlier one with its key is unfinished. The
	// read must therefore decode the keys from the first unexamined record on.
	if !s.isFinished() && !s.isExamined && p.config.KeyOrder {
		sc.keysFrom = min(sc.keysFrom, s.first)
	} else if sc.skipsStuck && s.isStuck() {
		return
	}
	first := min(max(s.first, sc.SkipBelow), s.end) // the first offset of s that the caller can read
	worthwhile := p.worthReading(s, room) - int64(first-s.first)
	if worthwhile <= 0 {
		return
	}
	if sc.wanted == 0 {
		sc.Offset = first
		sc.IsRedriven = first < p.start
		sc.next = first // advances as the batches are read, unlike Offset
	}
	n := min(worthwhile, limit-sc.wanted)
	sc.wanted += n
	if p.config.IsQueue && !s.isExamined { // they may have to wait
		sc.delaysFrom = min(sc.delaysFrom, first)
		n = max(n, min(room, readAhead))
	}
	sc.until = saturate.Add(first, moldau.Offset(n))
}

// worthReading returns how many offsets of s can be acquired or must be examined, given the room
// that the spans before it leave in the window.
func (p *Partition) worthReading(s *span, room int64) int64 {
	hasUnknownKey := p.config.KeyOrder && !s.isFinished()
	switch {
	case s.isExamined && p.isReady(s):
		return s.size()
	case !s.isExamined && (s.isReady() || hasUnknownKey):
		return min(s.size(), room)
	}
	return 0
}

// examine applies what the scan has found to the spans, as far as the window reaches.
func (p *Partition) examine(sc *Scan) {
	soft, hard := p.windowLimits()
	counted := sc.Offset
	delays := sc.delays
	used := p.windowUsageBelow(counted) // by the offsets before the extent
	var batchEnd moldau.Offset          // of the latest batch that began in the window
	for _, x := range sc.extents {      // ranges of offsets that all have a record to deliver, or have none
		used += p.windowUsage(counted, x.first)
		counted = x.first
		if used < soft {
			batchEnd = max(x.batchEnd, x.end)
		}
		isInWindow := x.first < batchEnd && used < hard
		isDecoded := (x.isKeyRead || !p.config.KeyOrder) && (x.isDelayRead || !p.config.IsQueue)
		switch {
		case !x.hasRecords:
			p.update(x.first, x.end, func(s *span) { p.examineGap(s, isInWindow) })
		case isInWindow && isDecoded:
			n := min(x.end-x.first, moldau.Offset(hard-used))
			delays = p.applyDelays(delays, x.first, x.first+n)
			p.update(x.first, x.first+n, func(s *span) { p.examineRecords(s, x) })
		}
	}
	p.updateDerivedState()
}

// examineGap handles offsets without a record to deliver. Compaction may have removed the records
// since they were last examined. Those that are locked or await a dead letter keep their state.
func (p *Partition) examineGap(s *span, isInWindow bool) {
	switch {
	case s.isFinished(), !s.isExamined && !isInWindow:
	case s.state == staterecord.Available:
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
	s.isBlocked = x.key != 0 // until blockKeys finds that it is the first of its key
	if s.state == staterecord.Available && s.deliveryCount == 0 {
		s.due = max(s.due, p.dueIn(p.remainingDelay(s.first, x.timestamp)))
	}
}
