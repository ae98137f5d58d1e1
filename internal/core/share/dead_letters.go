package share

import (
	"time"
	"unique"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Cause says why a record becomes a dead letter. The numbers are stored.
type Cause int8

// The causes.
const (
	Rejected     Cause = 1
	LimitReached Cause = 2
	// ReportedAsGap means that a consumer acknowledged the offset of a record as having none.
	ReportedAsGap Cause = 3
	// InvalidDelay means that the record's DelayHeader is malformed or exceeds DelayMax.
	InvalidDelay Cause = 4

	// wasRedriven marks an available record whose DelayHeader no longer counts.
	wasRedriven Cause = 5
)

// A DeadLetter is a range of records that each await a dead letter (KIP-1191). They were in the log
// when they were last delivered, and may have been deleted or compacted since.
type DeadLetter struct {
	First, Last   moldau.Offset
	DeliveryCount int16
	Cause         Cause
	Failure       string // see Acknowledgements; empty after a failover
}

// giveUp ends the deliveries of records that were not accepted. If the group has a dead-letter
// topic, they stay unfinished until their dead letters are written (INV-Q1). Otherwise only a
// rejection or a limit that the user has set discards them.
func (p *Partition) giveUp(s *span, cause Cause) {
	p.markUnwritten()
	switch {
	case p.config.HasDeadLetterTopic:
		p.awaitDeadLetter(s, cause)
	case cause == InvalidDelay:
		s.status = status{} // the next examination holds it
	case cause == Rejected || p.config.IsLimitSet:
		p.stats.Discarded += s.size()
		s.finish(staterecord.Archived)
	default:
		p.keepFailed(s)
	}
}

func (p *Partition) awaitDeadLetter(s *span, cause Cause) {
	s.unlock()
	s.state = staterecord.Archiving
	s.cause = cause
	s.isHeld = false
	s.handBacks = 0       // counts returns from closed sessions, for which records are reported as stuck
	s.version = p.version // of the write that will store this change; at least 1
}

// awaitsDeadLetter reports whether the dead letters may be produced. That requires the state
// Archiving to be stored, which resets the version to 0. Before that, the next leader might deliver
// the records again.
func (s *status) awaitsDeadLetter() bool { return s.state == staterecord.Archiving && s.version == 0 }

func (s *status) failureText() string {
	if s.failure == (unique.Handle[string]{}) {
		return ""
	}
	return s.failure.Value()
}

// DeadLetters returns all records whose dead letters are to be produced, in ascending order. It
// returns them until DeadLettersWritten is called, also after a failover.
func (p *Partition) DeadLetters() []DeadLetter {
	var letters []DeadLetter
	for s := range p.where(func(s *summary) bool { return s.deadLetters > 0 }) {
		if s.awaitsDeadLetter() {
			letters = append(letters, DeadLetter{
				First:         s.first,
				Last:          s.end - 1,
				DeliveryCount: s.deliveryCount,
				Cause:         s.cause,
				Failure:       s.failureText(),
			})
		}
	}
	return letters
}

// HasDeadLetters reports whether DeadLetters would return any.
func (p *Partition) HasDeadLetters() bool { return p.total.deadLetters > 0 }

// DeadLettersWritten archives records whose dead letters are replicated. letters must be ascending,
// and may be parts of those that DeadLetters returned. Offsets that no longer wait are ignored.
func (p *Partition) DeadLettersWritten(now time.Time, letters []DeadLetter) {
	p.Tick(now)
	for _, l := range letters {
		p.update(l.First, l.Last+1, func(s *span) {
			if s.awaitsDeadLetter() {
				p.markUnwritten()
				p.stats.DeadLettered += s.size()
				s.finish(staterecord.Archived)
			}
		})
	}
	p.updateDerivedState()
}
