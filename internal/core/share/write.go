package share

import (
	"math"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/schema"
)

// A Write is the whole durable state of a partition. It replaces the state that the share
// coordinator has (G-57).
type Write struct {
	Version Version
	State   schema.ShareState // shares no memory with the partition
}

// NextWrite returns the state to store, or false if all changes are written. The coordinator must
// not apply a write after a later one. If a write fails or its outcome is unknown, the caller calls
// NextWrite again. If it is fenced, the caller discards the partition.
func (p *Partition) NextWrite(now time.Time) (Write, bool) {
	p.Tick(now)
	if p.IsWritten(p.version) {
		return Write{}, false
	}
	state := schema.ShareState{
		Start:        p.start,
		Batches:      make([]schema.StateBatch, 0, len(p.spans)-1),
		LogEpochs:    slices.Clone(p.logEpochs),             // let the next leader detect a truncated log
		Arrivals:     slices.Clone(p.arrivals),              // when offsets reached the log, for a delivery delay
		ExpiredCount: p.expiredBeforeLoad + p.stats.Expired, // offsets deleted from the log while unfinished
	}
	var complete int64 // finished records from the start offset on
	for i := range p.spans {
		s := &p.spans[i]
		b := p.storedForm(s)
		isUndelivered := b.State == schema.Available && b.DeliveryCount == 0
		switch {
		case s.first < p.start && !s.isFinished(): // an operator has made them deliverable again
			state.Redriven = appendBatch(state.Redriven, b)
		case s.first < p.start, isUndelivered: // Load assumes these states, so no batch is needed
		default:
			state.Batches = appendBatch(state.Batches, b)
			if s.isFinished() {
				complete += s.size()
			}
		}
	}
	state.CompleteCount = int32(min(complete, math.MaxInt32))
	return Write{Version: p.version, State: state}, true
}

// storedForm leaves out a lock and its delivery, so that a failover spends no delivery.
func (p *Partition) storedForm(s *span) schema.StateBatch {
	b := schema.StateBatch{
		First:         s.first,
		Last:          s.end - 1,
		State:         s.state,
		DeliveryCount: s.deliveryCount,
		Cause:         int8(s.cause), // why the records become dead letters
		HandBacks:     s.handBacks,   // how often a closed session has ended their last allowed delivery
	}
	switch {
	case s.state == schema.Acquired:
		b.State = schema.Available
		b.DeliveryCount--
	case s.due != 0 && s.deliveryCount > 0: // a backoff, whose end is rounded up
		b.AvailableAt = p.clusterTime + moldau.Timestamp((s.due - p.now).Milliseconds()) + 1 // never early
	}
	return b
}

// appendBatch appends b, or extends the last batch if b follows it and has the same state.
func appendBatch(batches []schema.StateBatch, b schema.StateBatch) []schema.StateBatch {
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
	for i := range p.spans {
		s := &p.spans[i]
		switch {
		case !p.IsWritten(s.version):
		case s.state == schema.Archiving:
			s.version = 0 // the dead letters may now be produced
		case s.state == schema.Acquired && s.due == 0: // the lock's time has not started yet
			s.due = p.dueIn(p.config.LockDuration)
		}
	}
	p.updateDerivedState()
}

// IsWritten reports whether a response that depends on the version may be sent.
func (p *Partition) IsWritten(v Version) bool { return v <= p.written }

// Version returns the version of the latest change. Load counts as a change, so the start offset is
// stored once IsWritten is true for this version.
func (p *Partition) Version() Version { return p.version }
