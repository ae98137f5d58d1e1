package share

import (
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Partition is the delivery state of a share partition during one leadership. Load creates it. It
// is not safe for concurrent use. Every method that takes the time first calls Tick.
type Partition struct {
	config config.ShareDelivery

	// All offsets below start are finished, except for redriven records: archived ones that an
	// operator has made deliverable again. A redrive does not move start back.
	start moldau.Offset
	// pages holds the spans: ranges of offsets with equal state that ascend and cover all offsets.
	pages     []*page
	pageSpans int     // the size beyond which a page is divided
	total     summary // of all pages
	keys      keyIndex

	version Version // of the latest change
	written Version // of the latest change that the share coordinator has stored
	updates updates

	clockOffset time.Duration // how far the cluster's time is ahead of the caller's
	loadedAt    time.Time
	now         time.Duration    // since loadedAt; never decreases
	clusterTime moldau.Timestamp // now, for comparisons with record timestamps and stored times

	stuckTurnAt time.Duration // until then, stuck records are delivered only if no others are ready

	logStart      moldau.Offset
	logEnd        moldau.Offset          // the log end at Load, or the highest high watermark since
	logEpochs     []staterecord.LogEpoch // stored, so that the next leader can detect a truncated log
	arrivals      []staterecord.Arrival  // when offsets reached the log; only for a group with a delay
	logObservedAt moldau.Timestamp       // of the latest ObserveLog, or of Load

	expiredBeforeLoad int64 // Stats.Expired of all earlier loads
	stats             Stats
	delayWarning      string // about the last of Stats.InvalidDelays
}

// Member identifies the holder of a lock. The caller chooses the values.
type Member uint64

// Version numbers the changes of a Partition.
type Version uint64

// markUnwritten gives the state a new version, which NextWrite returns until it is stored.
func (p *Partition) markUnwritten() { p.version++ }

// Configure applies changed settings. Existing locks keep their deadlines. If the group no longer
// has a dead-letter topic, the records that await a dead letter are treated as if it never had one.
func (p *Partition) Configure(now time.Time, c config.ShareDelivery) {
	p.Tick(now)
	if c == p.config {
		return
	}
	// A read examines a record to find whether it is aborted, its key and its delay. The result
	// depends on some of the settings.
	mustExamine := scanSettingsOf(c) != scanSettingsOf(p.config)
	p.config = c
	p.updates.stop()
	p.updateWhere(anyPage, func(s *span) {
		if mustExamine {
			s.forgetExamination()
		}
		p.applyConfig(s)
	})
	// A delivery delay counts from when records reached the log, which this notes.
	p.noteArrivals()
}

// applyConfig corrects a span that got its state under other settings.
func (p *Partition) applyConfig(s *span) {
	switch {
	case s.state == staterecord.Archiving && !p.config.HasDeadLetterTopic:
		p.giveUp(s, s.cause)
	case s.isHeld && p.config.HasDeadLetterTopic:
		p.giveUp(s, InvalidDelay)
	case s.state == staterecord.Available && s.deliveryCount > 0 && s.due != 0: // the backoff may be shorter now
		s.due = p.dueIn(min(s.due-p.now, p.retryWait(&s.status)))
	}
}

// ObserveLog reports the log start offset and the high watermark. Available records below the log
// start offset are finished and counted as expired. Locks and pending dead letters remain.
func (p *Partition) ObserveLog(now time.Time, start, highWatermark moldau.Offset) {
	p.Tick(now)
	p.logEnd = max(p.logEnd, highWatermark)
	p.noteArrivals()
	p.logObservedAt = p.clusterTime
	if start > p.logStart {
		p.logStart = start
		p.updateDerivedState()
	}
}

// SetClockOffset says how far the cluster's time is ahead of the times that the caller passes. Times
// that are stored or compared with timestamps are the cluster's, so that the wrong clock of one
// leader does not shorten a wait.
func (p *Partition) SetClockOffset(offset time.Duration) { p.clockOffset = offset }

// Deadline returns the earliest time at which a lock, a backoff or a delay ends.
func (p *Partition) Deadline() (time.Time, bool) {
	return p.loadedAt.Add(p.total.deadline), p.total.deadline != 0
}

// Tick ends the locks, backoffs and delays that are due by now.
func (p *Partition) Tick(now time.Time) {
	p.now = max(p.now, now.Sub(p.loadedAt))
	p.clusterTime = moldau.Timestamp(now.Add(p.clockOffset).UnixMilli())
	isDue := func(s *summary) bool { return s.deadline != 0 && s.deadline <= p.now }
	if !isDue(&p.total) {
		return
	}
	p.updateWhere(isDue, func(s *span) {
		switch {
		case s.due == 0 || s.due > p.now:
		case s.state == staterecord.Acquired && !s.isSent(): // the member never got the records
			p.undoAcquisition(s)
		case s.state == staterecord.Acquired:
			p.stats.LocksExpired += s.size()
			p.fail(s)
		default:
			s.due = 0
		}
	})
}

// IsIdle reports whether the partition can be unloaded: it has no locks, no pending dead letters
// and no unwritten changes.
func (p *Partition) IsIdle() bool {
	return p.IsWritten(p.version) && p.total.locked == 0 && p.total.archiving == 0
}

// dueIn returns the due time of a wait, which is 0 if there is nothing to wait for.
func (p *Partition) dueIn(wait time.Duration) time.Duration {
	if wait <= 0 {
		return 0
	}
	return p.now + wait
}

// fail ends a delivery that did not succeed (G-52).
func (p *Partition) fail(s *span) {
	if s.deliveryCount >= p.config.DeliveryLimit {
		p.giveUp(s, LimitReached)
		return
	}
	p.markUnwritten()
	s.unlock()
	s.cause = 0
	s.handBacks = 0 // it counts only deliveries in a row that end with a closed session
	s.due = p.dueIn(p.backoff(s.deliveryCount))
}

// backoff returns the wait after the given number of deliveries, which is at least 1.
func (p *Partition) backoff(count int16) time.Duration {
	if p.config.Backoff == 0 {
		return 0
	}
	wait := float64(p.config.Backoff) * math.Pow(p.config.BackoffMultiplier, float64(count-1))
	return time.Duration(min(wait, float64(p.config.BackoffMax)))
}

// updateDerivedState must follow every change of the spans. It merges them, advances the start
// offset, and finds the blocked keys and the next deadline.
func (p *Partition) updateDerivedState() {
	p.dropDeleted()
	p.blockKeys()
	p.merge()
	p.summarize()
}

// dropDeleted finishes the available records below the log start offset.
func (p *Partition) dropDeleted() {
	isAffected := false
	for s := range p.within(0, p.logStart) {
		isAffected = isAffected || !s.isFinished()
	}
	if !isAffected {
		return
	}
	p.update(0, p.logStart, func(s *span) {
		switch s.state {
		case staterecord.Available:
			p.stats.Expired += s.size()
			p.markUnwritten()
			s.skip()
		case staterecord.Acquired, staterecord.Archiving:
			s.isExamined = true // no read can find its key any more
		}
	})
}
