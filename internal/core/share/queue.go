package share

import (
	"cmp"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Supply is what the partitions of a queue on one broker have for one member.
type Supply struct {
	Held  int64 // records that the member has locked
	Ready int64 // an estimate, because records that are not examined may have to wait
}

// AddSupply adds the partition to s, as of the latest ObserveLog.
func (p *Partition) AddSupply(s *Supply, member Member) {
	for locked := range p.where(hasLocks) {
		if locked.isHeldBy(member) {
			s.Held += locked.size()
		}
	}
	reachable, _ := p.untracked()
	s.Ready += p.total.ready + reachable
}

// Allowance returns how many records a member may acquire now, given the limit of its Pace and the
// number of members. No member takes more than an even part of the ready records, so a small burst
// and the end of a backlog are divided among all of them.
func (s Supply) Allowance(c *config.ShareDelivery, paced int32, members int64) int32 {
	limit := cmp.Or(c.MemberRecordsMax, paced)
	part := max(s.EvenPart(members), smallestPart(c.MemberRecordsMax))
	return int32(max(min(int64(limit)-s.Held, part), 0))
}

// EvenPart divides the ready records among the members. It rounds up, and is at least 1.
func (s Supply) EvenPart(members int64) int64 { return (max(s.Ready, 1)-1)/max(members, 1) + 1 }

// IsHeldBack reports whether a member that acquires records from s reaches its limit, although at least
// ten times as many are ready for it.
func (s Supply) IsHeldBack(c *config.ShareDelivery, paced int32, members, acquired int64) bool {
	limit := int64(cmp.Or(c.MemberRecordsMax, paced))
	return s.Held+acquired >= limit && s.EvenPart(members) >= 10*limit
}

// smallestPart returns the number of records that are not worth dividing, which is 1 by default. A
// high limit means short jobs, for which small fetches would cost more than they gain.
func smallestPart(limit int32) int64 { return max(int64(limit)/10, 1) }

// IsBusy reports whether the member holds so much that new records should go to others, or that
// other records may be waiting for its acknowledgements.
func (s Supply) IsBusy(c *config.ShareDelivery) bool {
	return s.Held >= smallestPart(c.MemberRecordsMax) || (s.Held > 0 && c.KeyOrder)
}

// BusyWait returns how long the fetch of a member that holds records may wait, given the time since
// it last acquired any. A client that fetches ahead, as franz-go does, sends its acknowledgements
// only once that fetch has returned. The wait is thus a small part of the time that its jobs take.
func BusyWait(sinceAcquisition time.Duration) time.Duration {
	return max(sinceAcquisition/16, 2*time.Millisecond)
}

// extensionsMax lets a job that hangs expire while other threads of its worker finish theirs.
const extensionsMax = 9

// ExtendLocks restarts the locks of a queue's member that has acknowledged another record. Most
// workers run their jobs in turn, and the lock duration is meant for one job.
func (p *Partition) ExtendLocks(now time.Time, member Member) {
	p.Tick(now)
	p.updateWhere(hasLocks, func(s *span) {
		if s.isHeldBy(member) && s.isSent() && s.extensions < extensionsMax {
			s.extensions++
			s.due = p.dueIn(member.LockDuration(&p.config))
		}
	})
}

// Purge finishes the records below end that are ready or wait, and returns the number of their offsets.
// Locked records and pending dead letters remain. The caller must not report success before Version is
// written.
func (p *Partition) Purge(now time.Time, end moldau.Offset) (purged int64) {
	p.Tick(now)
	p.markUnwritten()
	p.update(0, min(end, p.logEnd), func(s *span) {
		if s.state == staterecord.Available {
			purged += s.size()
			s.skip()
		}
	})
	p.updateDerivedState()
	return purged
}

// untracked divides the offsets that no read has reached into those that fit into the window, and
// the rest.
func (p *Partition) untracked() (reachable, beyond int64) {
	soft, _ := p.windowLimits()
	all := max(int64(p.logEnd-p.trackedEnd()), 0)
	reachable = min(all, max(soft-p.weigh(p.total.usage), 0))
	return reachable, all - reachable
}

// A Blockage means that a queue does not reach some records, because its window is full of earlier
// ones that wait. The zero value means that there is none.
type Blockage struct {
	Records int64 // the offsets beyond the window

	// These describe the records with the most common reason to wait.
	reason  waitReason
	waiting int64
	first   moldau.Offset
}

type waitReason int8

const (
	waitsForDelay waitReason = iota
	waitsForBackoff
	waitsForKey
	waitsForDeadLetter
	waitReasons // their number
)

// Blockage says what blocks a queue, as of the latest ObserveLog.
func (p *Partition) Blockage() Blockage {
	// The margin keeps the result steady while single records leave the window and enter it.
	const full = lookAhead - 1000
	_, beyond := p.untracked()
	if !p.config.IsQueue || beyond == 0 || p.weigh(p.total.usage)-p.total.ready < full {
		return Blockage{}
	}
	var byReason [waitReasons]Blockage
	var most Blockage
	for s := range p.where(anyPage) {
		reason, waits := s.waitReason()
		if !waits {
			continue
		}
		b := &byReason[reason]
		if b.waiting == 0 {
			*b = Blockage{Records: beyond, reason: reason, first: s.first}
		}
		b.waiting += s.size()
		if b.waiting > most.waiting {
			most = *b
		}
	}
	if most.reason == waitsForDelay && p.config.Delay > 0 { // later records would have to wait for it anyway
		return Blockage{}
	}
	return most
}

func (s *status) waitReason() (reason waitReason, waits bool) {
	switch {
	case s.state == staterecord.Archiving:
		return waitsForDeadLetter, true
	case s.state != staterecord.Available || s.isReady():
		return 0, false
	case s.due == 0 && !s.isHeld:
		return waitsForKey, true
	case s.deliveryCount > 0, s.hasOwnWait && s.due != 0:
		return waitsForBackoff, true
	}
	return waitsForDelay, true
}

// String names the cause and the remedy. It is empty if nothing is blocked.
func (b Blockage) String() string {
	if b.Records == 0 {
		return ""
	}
	explanations := [waitReasons]string{
		waitsForDelay:      "the delay in their header; add partitions, or give such jobs a queue of their own",
		waitsForBackoff:    "their next attempt; fix what makes them fail, or reject them",
		waitsForKey:        "an earlier record of their key; give busy keys a queue of their own",
		waitsForDeadLetter: "their dead letters; repair the dead-letter topic",
	}
	return fmt.Sprintf("%d records are blocked, because %d records from offset %d on wait for %s",
		b.Records, b.waiting, b.first, explanations[b.reason])
}
