package share

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// RedrivenMax is the number of unfinished records that may lie below the start offset.
const RedrivenMax = 2000

// RedriveStop says why Redrive ended.
type RedriveStop int8

// The reasons.
const (
	RedriveDone RedriveStop = iota
	// RedriveGone means that the offset is outside the log.
	RedriveGone
	// RedriveLater means that too many redriven records are unfinished, or that the offset still
	// awaits the confirmation of its dead letter.
	RedriveLater
)

// Redriven is the result of Redrive.
type Redriven struct {
	// Count is the number of offsets, from the first on, that were handled. The caller must not
	// report it before the share coordinator has stored Version of the partition's state.
	Count   int
	Version Version
	Stop    RedriveStop // applies to the next offset
}

// Redrive makes archived records deliverable again, with a delivery count of 0. It handles the
// offsets in the given order, until one cannot be redriven. Each takes time in proportion to the
// size of the state, so the caller should pass a few hundred at most.
//
// A record that is available or locked stays as it is, so the call can be repeated. So does an
// accepted one from the start offset on. Below it, accepted and archived records look alike.
func (p *Partition) Redrive(now time.Time, offsets []moldau.Offset) Redriven {
	p.Tick(now)
	var r Redriven
	for _, offset := range offsets {
		r.Stop = p.redrive(offset)
		if r.Stop != RedriveDone {
			break
		}
		r.Count++
	}
	// Even if every offset was deliverable already, the reply waits for a write to the share
	// coordinator. A deposed leader, whose state may be outdated, cannot complete one.
	p.markUnwritten()
	r.Version = p.version
	return r
}

func (p *Partition) redrive(offset moldau.Offset) RedriveStop {
	if offset < p.logStart || offset >= p.logEnd {
		return RedriveGone
	}
	stop := RedriveDone
	hasRoom := p.hasRoomToRedrive(offset)
	p.update(offset, offset+1, func(s *span) {
		switch {
		case s.state == staterecord.Archiving, s.state == staterecord.Archived && !hasRoom:
			stop = RedriveLater
		case s.state == staterecord.Archived:
			s.status = status{}                        // available, and never delivered
			if p.config.IsQueue && offset >= p.start { // below it, every unfinished record was redriven
				s.cause = wasRedriven
			}
		}
	})
	p.updateDerivedState()
	return stop
}

// hasRoomToRedrive keeps the stored state bounded. From the start offset on, the record counts
// towards the hard limit of the window.
func (p *Partition) hasRoomToRedrive(offset moldau.Offset) bool {
	if offset < p.start {
		return p.redriven() < RedrivenMax
	}
	_, hard := p.windowLimits()
	return p.weigh(p.total.usage) < hard
}

// FirstUnfinished returns the offset below which all records are finished. It lies below the start offset
// while a redriven record is unfinished.
func (p *Partition) FirstUnfinished() moldau.Offset {
	for s := range p.within(0, p.start) {
		if !s.isFinished() {
			return s.first
		}
	}
	return p.start
}

// redriven returns the number of unfinished records below the start offset.
func (p *Partition) redriven() int64 {
	var n int64
	for s := range p.within(0, p.start) {
		if !s.isFinished() {
			n += s.size()
		}
	}
	return n
}
