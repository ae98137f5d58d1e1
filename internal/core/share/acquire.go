package share

import (
	"iter"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Mode says how strictly a fetch limits its number of records (KIP-1206). The numbers are Kafka's.
type Mode int8

// The acquire modes.
const (
	BatchOptimized Mode = 0 // continues to the end of a batch
	RecordLimit    Mode = 1
)

// An Acquisition is the records that one call of Acquire has locked. They must not be sent before
// the share coordinator has stored Version of the partition's state, which proves that this broker
// still leads. The caller must then call Send, or else Cancel.
type Acquisition struct {
	Version Version
	Ranges  []Range   // ascending; empty if nothing was acquired
	Records int32     // in Ranges
	Terms   LockTerms // the caller may set them before Send
}

// A Range is consecutive records with one delivery count, which includes the current delivery.
type Range struct {
	First, Last   moldau.Offset
	DeliveryCount int16
}

// Acquire locks for a member the lowest deliverable records of sc, which describes one read of the
// log (G-52, G-55). The ranges hold no markers, aborted records or compacted offsets (G-56). The
// locks run from the time at which the acquisition is written, and start again when it is sent.
//
// If the scan has a batch and the result is empty, the partition has changed, and NextRead gives
// another read or none.
func (p *Partition) Acquire(now time.Time, member Member, mode Mode, sc *Scan) Acquisition {
	p.Tick(now)
	if sc.settings != scanSettingsOf(p.config) || p.config.IsPaused { // the settings have changed since the read began
		return Acquisition{}
	}
	if p.config.ForcesRecordLimit {
		mode = RecordLimit
	}
	// This skips the offsets without a record. It also notes the keys and timestamps, because a
	// Moldau group can deliver the records of a key in order, and delay their first delivery.
	p.examine(sc)
	a := p.choose(mode, sc)
	if a.Records == 0 {
		return a
	}
	p.markUnwritten()
	a.Version = p.version
	for _, r := range a.Ranges {
		p.update(r.First, r.Last+1, func(s *span) {
			if s.deliveryCount == 0 {
				s.firstDeliverySize = a.Records
			}
			s.deliveryCount++
			s.state = staterecord.Acquired
			s.member = member
			s.version = a.Version
		})
	}
	p.updateDerivedState()
	p.stats.Acquired += int64(a.Records)
	return a
}

// choose returns the records to acquire. Suspects, which are records that have failed repeatedly,
// are not mixed with others.
func (p *Partition) choose(mode Mode, sc *Scan) Acquisition {
	var a Acquisition
	var firstFailures int
	var lastBatchEnd moldau.Offset
	room := sc.wanted
	for s, batchEnd := range p.deliverable(sc) {
		// This is the delivery count, plus the deliveries that were granted again if the records
		// keep coming back from members that close their sessions.
		failures := s.failures()
		if a.Records == 0 {
			firstFailures = failures
		}
		if failures != firstFailures && p.isSuspect(max(failures, firstFailures)) {
			break
		}
		if a.Records == 0 && p.isSuspect(failures) {
			mode = RecordLimit
			room = min(room, p.suspectsMax(&s))
		}
		completesBatch := mode == BatchOptimized && batchEnd == lastBatchEnd
		if room <= 0 && !completesBatch {
			break
		}
		if mode != BatchOptimized {
			s.end = s.first + moldau.Offset(min(s.size(), room))
		}
		a.add(&s)
		room -= s.size()
		lastBatchEnd = batchEnd
	}
	return a
}

// deliverable yields the spans of the scan that can be acquired, each with the end of its batch. A
// span is a range of offsets with equal state.
func (p *Partition) deliverable(sc *Scan) iter.Seq2[span, moldau.Offset] {
	return func(yield func(span, moldau.Offset) bool) {
		for _, x := range sc.extents {
			for s := range p.within(x.first, x.end) {
				isPassed := sc.skipsStuck && s.isStuck()
				isDeliverable := x.hasRecords && s.isExamined && p.isReady(&s) && !isPassed
				if isDeliverable && !yield(s, x.batchEnd) {
					return
				}
			}
		}
	}
}

func (a *Acquisition) add(s *span) {
	a.Records += int32(s.size())
	r := Range{First: s.first, Last: s.end - 1, DeliveryCount: s.deliveryCount + 1}
	if n := len(a.Ranges); n > 0 {
		last := &a.Ranges[n-1]
		if last.Last+1 == r.First && last.DeliveryCount == r.DeliveryCount {
			last.Last = r.Last
			return
		}
	}
	a.Ranges = append(a.Ranges, r)
}

// suspectCount returns the number of failed deliveries from which records are split up, so that one
// bad record does not take its neighbours to the limit (G-52). It is half the limit, and at least
// 2, so that a single failure splits nothing, unless it leaves a queue's records only one delivery.
func (p *Partition) suspectCount() int {
	if p.config.IsQueue && p.config.DeliveryLimit == 2 {
		return 1
	}
	return max(2, (int(p.config.DeliveryLimit)+1)/2)
}

func (p *Partition) isSuspect(failures int) bool { return failures >= p.suspectCount() }

// suspectsMax returns how many suspects are delivered together. It halves the size of their first
// delivery with each further failure. In its last delivery, a record is alone.
func (p *Partition) suspectsMax(s *span) int64 {
	if s.deliveryCount+1 >= p.config.DeliveryLimit {
		return 1
	}
	halvings := s.failures() - p.suspectCount() + 1
	return max(1, int64(s.firstDeliverySize)>>halvings)
}

// Send is the last step before the records of a written acquisition are sent. It returns false if
// one of the locks has ended while the response waited, so that the record may have been accepted
// since. The caller must then call Cancel.
func (p *Partition) Send(now time.Time, a Acquisition) bool {
	p.Tick(now)
	var locked int64
	sent := &delivery{holder: a.Terms.Holder, sentAt: p.now}
	p.updateWhere(hasLocks, func(s *span) {
		if s.isLockedBy(a) {
			locked += s.size()
			s.sent = sent
			// The lock starts again.
			s.due = p.dueIn(a.Terms.DurationFor(s.member, &p.config))
		}
	})
	return locked == int64(a.Records)
}

func (s *status) isLockedBy(a Acquisition) bool {
	return s.state == staterecord.Acquired && s.version == a.Version
}

// Cancel undoes an acquisition whose records were not sent, as far as they are still locked. It
// spends no delivery.
func (p *Partition) Cancel(now time.Time, a Acquisition) {
	p.Tick(now)
	p.updateWhere(hasLocks, func(s *span) {
		if s.isLockedBy(a) {
			p.undoAcquisition(s)
		}
	})
}

// undoAcquisition restores the state in which a locked record is stored. It therefore needs a write
// only to remove a stored holder.
func (p *Partition) undoAcquisition(s *span) {
	if s.member.KeepsLocks(&p.config) {
		p.markUnwritten()
	}
	s.unlock()
	s.deliveryCount--
}
