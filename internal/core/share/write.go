package share

import (
	"math"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// A Write stores the durable state of a partition at the share coordinator (G-57).
type Write struct {
	Version Version
	// Op is ReplaceShare if State is the whole state, and UpdateShare if its batches are the changes
	// since the previous write.
	Op    staterecord.ShareOp
	State staterecord.ShareState // shares no memory with the partition
}

// NextWrite returns the state to store, or false if all changes are written. The coordinator must
// not apply a write after a later one. If a write fails or its outcome is unknown, the caller calls
// NextWrite again. If it is fenced, the caller discards the partition.
func (p *Partition) NextWrite(now time.Time) (Write, bool) {
	p.Tick(now)
	if p.IsWritten(p.version) {
		return Write{}, false
	}
	w := Write{Version: p.version}
	w.State = staterecord.ShareState{
		Start:         p.start,
		CompleteCount: int32(min(p.total.complete, math.MaxInt32)),
		Arrivals:      slices.Clone(p.arrivals),              // when offsets reached the log, for a delivery delay
		ExpiredCount:  p.expiredBeforeLoad + p.stats.Expired, // offsets deleted from the log while unfinished
	}
	// A write that has failed or has an unknown outcome is followed by the whole state.
	if p.updates.budget > 0 && p.IsWritten(p.updates.since) {
		w.Op = staterecord.UpdateShare
		w.State.Batches = p.updates.batches
		p.updates.budget--
	} else {
		w.Op = staterecord.ReplaceShare
		p.addWholeState(&w.State)
		p.updates.budget = p.updateBudget()
	}
	p.updates.since = p.version
	p.updates.batches = nil
	return w, true
}

func (p *Partition) addWholeState(state *staterecord.ShareState) {
	state.LogEpochs = slices.Clone(p.logEpochs) // let the next leader detect a truncated log
	state.Batches = make([]staterecord.StateBatch, 0, min(p.total.spanCount, p.pageSpans))
	for s := range p.where(anyPage) {
		b := p.storedForm(s)
		isUndelivered := b.State == staterecord.Available && b.DeliveryCount == 0 && b.Holder == 0 && b.Cause == 0
		switch {
		case s.first < p.start && !s.isFinished(): // an operator has made them deliverable again
			state.Redriven = appendBatch(state.Redriven, b)
		case s.first < p.start, isUndelivered: // Load assumes these states, so no batch is needed
		default:
			state.Batches = appendBatch(state.Batches, b)
		}
	}
}

// storedForm leaves out a lock and its delivery, so that a failover spends no delivery.
func (p *Partition) storedForm(s *span) staterecord.StateBatch {
	b := staterecord.StateBatch{
		First:         s.first,
		Last:          s.end - 1,
		State:         s.state,
		DeliveryCount: s.deliveryCount,
		Cause:         int8(s.cause), // why the records become dead letters
		HandBacks:     s.handBacks,   // how often a closed session has ended their last allowed delivery
	}
	switch {
	case s.state == staterecord.Acquired:
		b.State = staterecord.Available
		b.DeliveryCount--
		if s.member.KeepsLocks(&p.config) {
			b.Holder = int64(s.member)
		}
	case s.due != 0 && s.deliveryCount > 0: // a backoff, whose end is rounded up
		b.AvailableAt = p.clusterTime + moldau.Timestamp((s.due - p.now).Milliseconds()) + 1 // never early
	}
	return b
}

// appendBatch appends b, or extends the last batch if b follows it and has the same state.
func appendBatch(batches []staterecord.StateBatch, b staterecord.StateBatch) []staterecord.StateBatch {
	if n := len(batches); n > 0 && batches[n-1].Last+1 == b.First {
		moved := b // to the offsets of the previous batch, so that only the other fields are compared
		moved.First = batches[n-1].First
		moved.Last = batches[n-1].Last
		if batches[n-1] == moved {
			batches[n-1].Last = b.Last
			return batches
		}
	}
	return append(batches, b)
}

// Written reports that the write of a version is replicated. Locks are not stored, but the records
// of an acquisition are sent only after a write, which proves that this broker still leads. The
// time of their locks therefore starts now. The dead letters of that version may be produced.
func (p *Partition) Written(now time.Time, v Version) {
	p.Tick(now)
	p.written = max(p.written, v)
	mayAwaitWrite := func(s *summary) bool { return s.locked > 0 || s.archiving > s.deadLetters }
	p.updateWhere(mayAwaitWrite, func(s *span) {
		switch {
		case !p.IsWritten(s.version):
		case s.state == staterecord.Archiving:
			s.version = 0 // the dead letters may now be produced
		case s.state == staterecord.Acquired && s.due == 0: // the lock's time has not started yet
			s.due = p.dueIn(s.member.LockDuration(&p.config))
		}
	})
}

// IsWritten reports whether a response that depends on the version may be sent.
func (p *Partition) IsWritten(v Version) bool { return v <= p.written }

// Version returns the version of the latest change. Load counts as a change, so the start offset is
// stored once IsWritten is true for this version.
func (p *Partition) Version() Version { return p.version }
