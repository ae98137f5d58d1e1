package share

import (
	"time"
	"unique"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// The types of acknowledgement, as they appear in requests.
const (
	Gap     int8 = 0 // the client found no record at the offset
	Accept  int8 = 1
	Release int8 = 2
	Reject  int8 = 3
	Renew   int8 = 4 // KIP-1222
)

// An Acknowledgement has one type for a range of offsets, or one for each offset.
type Acknowledgement struct {
	First, Last moldau.Offset
	Types       []int8
}

// Acknowledgements is what one request acknowledges in one partition.
type Acknowledgements struct {
	Batches  []Acknowledgement
	MayRenew bool // the request has the renewal flag
	// IsClosing is true for the last request of a session. Clients use it to release the records that
	// they have not processed, so its releases have the effect of CloseMember.
	IsClosing bool
	// NeedsLocks makes a finished offset an error, like any other that the member does not hold. It
	// is for the clients that Moldau serves without a share session, such as those of the HTTP API.
	// They have no other way to learn that a lock has ended.
	NeedsLocks bool
	Terms      LockTerms // of the renewals
	// ReleaseDelay, unless it is nil, takes the place of the backoff, up to DelayMax.
	ReleaseDelay *time.Duration
	// IsPostponement means that the released records are not at fault, so their deliveries do not count.
	IsPostponement bool
	// Failure says why the records have failed. Those that become dead letters now get it.
	Failure string
}

// Finished returns the number of offsets other than renewals. Acknowledge must have succeeded.
func (a Acknowledgements) Finished() (count int64) {
	for _, b := range a.Batches {
		for run := range b.runs {
			if run.Types[0] != Renew {
				count += int64(run.Last-run.First) + 1
			}
		}
	}
	return count
}

// Check returns INVALID_REQUEST if the acknowledgements are malformed (G-54).
func (a Acknowledgements) Check() errcode.Code {
	highestType := Reject
	if a.MayRenew {
		highestType = Renew
	}
	previous := moldau.Offset(-1)
	for _, b := range a.Batches {
		isOrdered := previous <= b.First && b.First <= b.Last
		hasTypePerOffset := int64(len(b.Types)-1) == int64(b.Last-b.First)
		if !isOrdered || (len(b.Types) != 1 && !hasTypePerOffset) {
			return errcode.InvalidRequest
		}
		for _, t := range b.Types {
			if t < Gap || t > highestType {
				return errcode.InvalidRequest
			}
		}
		previous = b.Last
	}
	return errcode.None
}

// runs yields the parts of a that have one type each.
func (a Acknowledgement) runs(yield func(Acknowledgement) bool) {
	if len(a.Types) == 1 {
		yield(a)
		return
	}
	from := 0
	for i, t := range a.Types {
		if i+1 < len(a.Types) && a.Types[i+1] == t {
			continue
		}
		run := Acknowledgement{
			First: a.First + moldau.Offset(from),
			Last:  a.First + moldau.Offset(i),
			Types: a.Types[i : i+1],
		}
		if !yield(run) {
			return
		}
		from = i + 1
	}
}

// Acknowledge applies all of a member's acknowledgements, or none (G-54). The caller must not report
// success before the returned version is written. The errors are:
//
//   - INVALID_REQUEST: they are malformed, or reach beyond the records in flight.
//   - INVALID_RECORD_STATE: the member does not hold a lock, or the group allows no renewal.
//
// Finished offsets below the start offset are ignored, as are offsets without a record, unless
// a.NeedsLocks is set.
func (p *Partition) Acknowledge(now time.Time, member Member, a Acknowledgements) (Version, errcode.Code) {
	p.Tick(now)
	if code := p.checkAcknowledgements(member, a); code != errcode.None {
		return 0, code
	}
	for _, b := range a.Batches {
		for run := range b.runs {
			apply := func(s *span) { p.acknowledge(s, run.Types[0], &a) }
			for next := max(run.First, 0); next <= run.Last; {
				s := p.spanAt(next)
				// Finished spans are left alone, or a request could split them without limit.
				if s.state == staterecord.Acquired {
					p.update(next, min(s.end, run.Last+1), apply)
				}
				next = s.end
			}
		}
	}
	p.updateDerivedState()
	// A repeated acknowledgement below the start offset changes nothing. With the latest version, it
	// still waits for the write of the first.
	return p.version, errcode.None
}

func (p *Partition) checkAcknowledgements(member Member, a Acknowledgements) errcode.Code {
	if code := a.Check(); code != errcode.None {
		return code
	}
	previous := moldau.Offset(-1)
	for _, b := range a.Batches {
		if b.Last >= p.trackedEnd() { // beyond all records that the partition has state for
			if p.trackedEnd() == p.start { // nothing is in flight, so the member's locks have ended
				return errcode.InvalidRecordState
			}
			return errcode.InvalidRequest
		}
		if a.NeedsLocks && b.First < 0 { // no span has these offsets
			return errcode.InvalidRecordState
		}
		for run := range b.runs {
			isAllowed := run.Types[0] != Renew || p.config.MayRenew
			for s := range p.within(run.First, run.Last+1) {
				// Check lets a batch begin at the last offset of the previous one.
				isRepeated := s.first == previous
				isValid := isAllowed && !isRepeated && s.isHeldBy(member)
				isIgnored := s.isSkipped() && !a.NeedsLocks // finished below the start offset, or no record
				if !isValid && !isIgnored {
					return errcode.InvalidRecordState
				}
			}
		}
		previous = b.Last
	}
	return errcode.None
}

// acknowledge applies one acknowledgement to a locked span.
func (p *Partition) acknowledge(s *span, ackType int8, a *Acknowledgements) {
	p.markUnwritten()
	p.stats.Acknowledged[ackType] += s.size()
	switch {
	case ackType == Accept:
		s.finish(staterecord.Acknowledged)
	case ackType == Renew:
		if s.version == 0 && !s.isSent() { // the lock is from an earlier leader
			s.sent = &delivery{holder: a.Terms.Holder}
		}
		s.due = p.dueIn(a.Terms.DurationFor(s.member, &p.config))
	case ackType == Reject:
		p.giveUp(s, Rejected)
	case ackType == Gap:
		// Only offsets with a record are acquired, so the client has overlooked one. Archiving it,
		// as Kafka does, would lose it silently.
		p.giveUp(s, ReportedAsGap)
	case a.IsClosing: // a Release of records that the member has not processed
		p.handBack(s) // they can be delivered again even at the delivery limit
	default: // a Release
		if a.IsPostponement {
			p.undoAcquisition(s)
		} else {
			p.fail(s) // retries after a backoff, or gives up at the delivery limit
		}
		if a.ReleaseDelay != nil && s.state == staterecord.Available {
			s.due = p.dueIn(min(*a.ReleaseDelay, DelayMax))
			s.hasOwnWait = true
		}
	}
	if s.state == staterecord.Archiving && a.Failure != "" {
		s.failure = unique.Make(a.Failure)
	}
}

// CloseMember releases the records of a member that has closed its session (G-53). Each can be
// delivered at least once more, even at the delivery limit. They are available at once. Only a
// record whose last allowed delivery has been granted again several times in this way waits for a
// backoff.
func (p *Partition) CloseMember(now time.Time, member Member) {
	p.releaseAll(now, member, p.handBack)
}

// DropMember releases the records of a member that has lost its session, for example with its
// connection. One of them may have crashed the consumer, so their deliveries count as failed.
func (p *Partition) DropMember(now time.Time, member Member) {
	p.releaseAll(now, member, p.fail)
}

func (p *Partition) releaseAll(now time.Time, member Member, release func(*span)) {
	p.Tick(now)
	p.updateWhere(hasLocks, func(s *span) {
		switch {
		case !s.isHeldBy(member):
		case !s.isSent(): // the member never got the records, so the delivery does not count
			p.undoAcquisition(s)
		default:
			release(s)
		}
	})
}
