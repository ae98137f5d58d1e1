package share

import (
	"math"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Log describes the leader's log at the time of Load.
type Log struct {
	LeaderEpoch ident.LeaderEpoch
	Start       moldau.Offset // of both tiers
	End         moldau.Offset // the log end offset, because a new leader's high watermark may lag
	// ClockOffset is how far the cluster's agreed time is ahead of the caller's clock.
	ClockOffset time.Duration
	// EpochEnd returns the latest epoch of the log that is at most the given one, and its end offset,
	// as OffsetForLeaderEpoch does. It returns ident.NoEpoch if the log has no such answer.
	EpochEnd func(ident.LeaderEpoch) (ident.LeaderEpoch, moldau.Offset)
}

// logEpochsMax limits the leader epochs that are stored to recognize the log.
const logEpochsMax = 8

// Load returns the partition for a stored state. If that has no start offset, the caller first sets
// the one that c.OffsetReset selects. The new partition has a write pending, so the start offset is
// stored before anything is delivered (G-51).
//
// What the state says about offsets that the log has lost is dropped, because other records take
// their place. That happens after an unclean election or a restore.
func Load(now time.Time, c config.ShareDelivery, stored staterecord.ShareState, log Log) *Partition {
	must.True(stored.Start >= 0, "a share partition is loaded with the start offset %d", stored.Start)
	validEnd := max(log.commonEnd(stored.LogEpochs), log.Start)
	p := &Partition{
		config:            c,
		start:             min(stored.Start, validEnd),
		pages:             []*page{{spans: []span{{first: 0, end: endless}}, isChanged: true}},
		pageSpans:         pageSpans,
		keys:              keyIndex{byKey: make(map[uint64]*keyRecords)},
		version:           1, // not yet written
		loadedAt:          now,
		clockOffset:       log.ClockOffset,
		logStart:          log.Start,
		logEnd:            log.End,
		logEpochs:         log.epochs(),
		expiredBeforeLoad: stored.ExpiredCount,
	}
	p.Tick(now) // sets p.clusterTime
	// A span is a range of offsets with equal state. Those below the start offset are finished.
	p.update(0, p.start, (*span).skip)
	p.restore(stored.Redriven, 0, p.start) // archived records that an operator has put back
	p.restore(stored.Batches, p.start, validEnd)
	// The arrivals say when offsets reached the log, which a delivery delay depends on.
	p.arrivals = slices.Clone(stored.Arrivals)
	for i := range p.arrivals {
		p.arrivals[i].End = min(p.arrivals[i].End, validEnd)
	}
	p.logObservedAt = p.clusterTime
	p.noteArrivals()
	p.updateDerivedState()
	return p
}

// restore applies the parts of the batches that lie from first to before end.
func (p *Partition) restore(batches []staterecord.StateBatch, first, end moldau.Offset) {
	for _, b := range batches {
		p.update(min(max(b.First, first), end), min(b.Last, end-1)+1, func(s *span) {
			s.status = p.restoredStatus(b)
			p.applyConfig(s) // the group's settings may have changed since the state was stored
		})
	}
}

func (p *Partition) restoredStatus(b staterecord.StateBatch) status {
	s := status{
		deliveryCount: min(max(b.DeliveryCount, 0), math.MaxInt16-1), // the next delivery must not overflow it
		// Records that keep failing are delivered in ever smaller parts of their first delivery.
		// Its size is not stored, so that of the state batch stands in for it, up to about the most
		// records that a partition tracks.
		firstDeliverySize: int32(min(b.Last-b.First, windowMax) + 1),
	}
	switch b.State {
	case staterecord.Acknowledged, staterecord.Archived:
		s = status{state: b.State, deliveryCount: min(s.deliveryCount, 1)} // only whether they were delivered matters
	case staterecord.Archiving:
		s.state = staterecord.Archiving
		s.cause = Cause(b.Cause)
		if s.cause == 0 { // Apache Kafka stores no cause
			s.cause = Rejected
			if s.deliveryCount >= p.config.DeliveryLimit {
				s.cause = LimitReached
			}
		}
	default:
		if Cause(b.Cause) == wasRedriven {
			s.cause = wasRedriven
		}
		// HandBacks counts the sessions that were closed during the records' last delivery.
		s.handBacks = min(max(b.HandBacks, 0), handBacksMax)
		// A backoff goes on, but no longer than a whole one: the last leader's clock may have been
		// ahead.
		if s.deliveryCount > 0 && b.AvailableAt > p.clusterTime {
			left := saturate.Millis(b.AvailableAt - p.clusterTime)
			// Only its length shows that a release has named the wait.
			s.hasOwnWait = p.config.IsQueue && p.retryWait(&s) < min(left, DelayMax)
			s.due = p.dueIn(min(left, p.retryWait(&s)))
		}
		p.restoreLock(&s, Member(b.Holder))
	}
	return s
}

// epochs returns the latest leader epochs of the log, newest first.
func (l Log) epochs() []staterecord.LogEpoch {
	epochs := []staterecord.LogEpoch{{Epoch: l.LeaderEpoch, End: endless}}
	for len(epochs) < logEpochsMax {
		last := epochs[len(epochs)-1]
		epoch, end := l.EpochEnd(last.Epoch - 1)
		// Below its oldest epoch, a log gives the same end offset for every epoch, so a repeated
		// end means that there are no older ones.
		if epoch == ident.NoEpoch || end == last.End {
			break
		}
		epochs = append(epochs, staterecord.LogEpoch{Epoch: epoch, End: end})
	}
	return epochs
}

// commonEnd returns the offset up to which l has the same records as an earlier leader's log with
// the given epochs. As for a follower, that is where the latest epoch of both ends first (KIP-279).
// The log end offset alone would not tell, because the log may have grown again.
func (l Log) commonEnd(earlier []staterecord.LogEpoch) moldau.Offset {
	common := l.End
	for _, e := range earlier {
		common = min(common, e.End)
		epoch, end := l.EpochEnd(e.Epoch)
		if epoch != ident.NoEpoch {
			common = min(common, end)
		}
		if epoch == e.Epoch {
			break
		}
	}
	return common
}

// NeedsLeader reports whether the leader must keep a stored state loaded although no member fetches.
// It then writes the dead letters, reports the records that keep coming back from consumers that
// shut down, and notes when records arrive, for a delivery delay.
func NeedsLeader(state *staterecord.ShareState) bool {
	for _, batches := range [...][]staterecord.StateBatch{state.Batches, state.Redriven} {
		for _, b := range batches {
			if b.State == staterecord.Archiving || b.HandBacks >= stuckAfter {
				return true
			}
		}
	}
	return len(state.Arrivals) > 0
}
