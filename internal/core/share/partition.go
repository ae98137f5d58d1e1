package share

import (
	"math"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Partition is the delivery state of a share partition during one leadership. Load creates it. It
// is not safe for concurrent use. Every method that takes the time first calls Tick.
type Partition struct {
	config config.ShareDelivery

	// All offsets below start are finished, except for redriven records: archived ones that an
	// operator has made deliverable again. A redrive does not move start back.
	start moldau.Offset
	spans []span // ranges of offsets with equal state; ascending, and covering all offsets
	spare []span // memory for the next edit

	version Version // of the latest change
	written Version // of the latest change that the share coordinator has stored

	clockOffset time.Duration // how far the cluster's time is ahead of the caller's
	loadedAt    time.Time
	now         time.Duration    // since loadedAt; never decreases
	clusterTime moldau.Timestamp // now, for comparisons with record timestamps and stored times
	deadline    time.Duration    // the earliest due time of a span, or 0

	logStart      moldau.Offset
	logEnd        moldau.Offset     // the log end at Load, or the highest high watermark since
	logEpochs     []schema.LogEpoch // stored, so that the next leader can detect a truncated log
	arrivals      []schema.Arrival  // when offsets reached the log; only for a group with a delay
	logObservedAt moldau.Timestamp  // of the latest ObserveLog, or of Load

	// hasStuck means that consumers have repeatedly closed their sessions during the last allowed
	// delivery of some record. That record is retried alone, and must not hold up the others.
	hasStuck          bool
	busyKeys          map[uint64]struct{} // memory for blockKeys
	expiredBeforeLoad int64               // Stats.Expired of all earlier loads
	stats             Stats
}

// Member identifies the holder of a lock. The caller chooses the values.
type Member uint64

// Version numbers the changes of a Partition.
type Version uint64

// markUnwritten gives the state a new version, which NextWrite returns until it is stored.
func (p *Partition) markUnwritten() { p.version++ }

// Configure applies changed settings. Existing locks keep their deadlines. Records that await a
// dead letter are archived if the group no longer has a dead-letter topic.
func (p *Partition) Configure(now time.Time, c config.ShareDelivery) {
	p.Tick(now)
	if c == p.config {
		return
	}
	// A read examines a record to find whether it is aborted, its key and its delay. The result
	// depends on some of the settings.
	mustExamine := scanSettingsOf(c) != scanSettingsOf(p.config)
	p.config = c
	for i := range p.spans {
		s := &p.spans[i]
		if mustExamine {
			s.forgetExamination()
		}
		p.applyConfig(s)
	}
	// A delivery delay counts from when records reached the log, which this notes.
	p.noteArrivals()
	p.updateDerivedState()
}

// applyConfig corrects a span that got its state under other settings.
func (p *Partition) applyConfig(s *span) {
	switch {
	case s.state == schema.Archiving && !p.config.HasDeadLetterTopic:
		p.giveUp(s, s.cause) // archives the records instead of awaiting their dead letters
	case s.state == schema.Available && s.deliveryCount > 0 && s.due != 0: // the backoff may be shorter now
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
	return p.loadedAt.Add(p.deadline), p.deadline != 0
}

// Tick ends the locks, backoffs and delays that are due by now.
func (p *Partition) Tick(now time.Time) {
	p.now = max(p.now, now.Sub(p.loadedAt))
	p.clusterTime = moldau.Timestamp(now.Add(p.clockOffset).UnixMilli())
	if p.deadline == 0 || p.deadline > p.now {
		return
	}
	for i := range p.spans {
		s := &p.spans[i]
		switch {
		case s.due == 0 || s.due > p.now:
		case s.state == schema.Acquired && !s.isSent: // the member never got the records
			s.undoAcquisition()
		case s.state == schema.Acquired:
			p.stats.LocksExpired += s.size()
			p.fail(s)
		default:
			s.due = 0
		}
	}
	p.updateDerivedState()
}

// IsIdle reports whether the partition can be unloaded: it has no locks, no pending dead letters
// and no unwritten changes.
func (p *Partition) IsIdle() bool {
	isBusy := func(s span) bool { return s.state == schema.Acquired || s.state == schema.Archiving }
	return p.IsWritten(p.version) && !slices.ContainsFunc(p.spans, isBusy)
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
		p.giveUp(s, LimitReached) // makes them dead letters, or archives them
		return
	}
	p.markUnwritten()
	s.unlock()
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
	p.merge() // joins adjacent spans with equal state
	if p.config.KeyOrder {
		p.blockKeys()
	}
	p.deadline = 0
	p.hasStuck = false
	for i := range p.spans {
		p.hasStuck = p.hasStuck || p.spans[i].isStuck()
		due := p.spans[i].due
		if due != 0 && (p.deadline == 0 || due < p.deadline) {
			p.deadline = due
		}
	}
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
		case schema.Available:
			p.stats.Expired += s.size()
			p.markUnwritten()
			s.skip()
		case schema.Acquired, schema.Archiving:
			s.isExamined = true // no read can find its key any more
		}
	})
}

// blockKeys marks the records that must wait for another one with their key: an earlier one that is
// unfinished, or any that is locked. An unexamined record may have any key.
func (p *Partition) blockKeys() {
	if p.busyKeys == nil {
		p.busyKeys = make(map[uint64]struct{})
	}
	clear(p.busyKeys)
	for i := range p.spans {
		if s := &p.spans[i]; s.state == schema.Acquired {
			p.busyKeys[s.key] = struct{}{}
		}
	}
	followsUnknownKey := false
	for i := range p.spans {
		s := &p.spans[i]
		switch {
		case s.isFinished():
		case !s.isExamined:
			followsUnknownKey = true
		case s.key != 0: // records with a null key have no order
			_, isBusy := p.busyKeys[s.key]
			s.isBlocked = isBusy || followsUnknownKey
			p.busyKeys[s.key] = struct{}{}
		}
	}
}
