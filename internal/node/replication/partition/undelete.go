package partition

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// RetentionResult is the outcome of ApplyRetention.
type RetentionResult struct {
	commitlog.RetentionResult
	Restorable *RestorableDeletion // nil after ordinary expiry
}

// RestorableDeletion describes the segments that a leader has deleted, or is about to compact, because
// the retention was shortened or compaction was turned on. The log manager sets them aside.
type RestorableDeletion struct {
	Cause     replica.Cause // Retention or Compaction
	From, End moldau.Offset
	// First is the first offset that was deleted for the same reason. It shows a client whether the
	// oldest records were kept.
	First       moldau.Offset
	ShortenedMs int64 // the Unix time of the last such change, or 0
}

func limitsOf(r commitlog.Retention) replica.Limits { return replica.Limits{Ms: r.Ms, Bytes: r.Bytes} }

// observeLimitsLocked notes whether next shortens the retention or turns on compaction. It ignores the
// end of a mirror or an undelete, which had only suspended them, and a topic that is configured before
// its first write.
func (p *Partition) observeLimitsLocked(next *Settings) {
	s, log := p.Settings(), p.Log()
	isUnused := log != nil && log.End() == 0
	if isUnused || s.Mirror.ReadOnly() || s.UndeleteProducer != nil || next.UndeleteRetention == 0 {
		return
	}
	if next.Log.CompactEnabled && !s.Log.CompactEnabled {
		p.mu.newCompaction = &newCompaction{at: p.clusterClock().Now()}
	}
	before, after := limitsOf(s.Log.Retention()), limitsOf(next.Log.Retention())
	p.mu.shortening.Observe(before, after, p.clusterClock().Now(), next.UndeleteRetention)
}

// newCompaction is what a replica remembers of a change that has turned on compaction.
type newCompaction struct {
	at         time.Time
	first, end moldau.Offset // the range of the passes since then
}

// PrepareCompaction must precede a pass that ends at or below the segment boundary end. If compaction
// was turned on recently, it returns the segments that the leader must set aside first, or else nil.
func (p *Partition) PrepareCompaction(end moldau.Offset, now time.Time) *RestorableDeletion {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.mu.newCompaction
	if c == nil || now.Sub(c.at) >= p.Settings().UndeleteRetention {
		return nil
	}
	from := max(c.end, p.LogStart())
	if c.end == 0 {
		c.first = from
	}
	c.end = max(c.end, end)
	if from >= end || p.mu.leader == nil {
		return nil
	}
	return &RestorableDeletion{
		Cause:       replica.Compaction,
		From:        from,
		End:         end,
		First:       c.first,
		ShortenedMs: c.at.UnixMilli(),
	}
}

// restorableOffsetsLocked returns the first offset that only a shortened retention would delete at now.
// local is that in the local log, and first that in both tiers.
func (p *Partition) restorableOffsetsLocked(log *commitlog.Log, now time.Time) (local, first moldau.Offset) {
	s := p.Settings()
	switch {
	case p.mu.leader == nil || s.UndeleteRetention == 0:
		first = replica.NothingRestorable
	case s.Tier.Enabled: // its log start offset has risen already
		first = p.mu.shortening.FirstExpired(p.RemoteLog(), now, s.UndeleteRetention)
	default:
		first = p.ordinaryExpiryEndLocked(log, p.retentionLocked(now), now)
	}
	return max(first, log.FirstBase()), first
}

// awaitsRestorableExpiryLocked reports whether a shortened retention.ms is about to drop the first local
// segment of a tiered topic. Local retention must leave that segment to be set aside, because it may be
// too new for any backup to know its object.
func (p *Partition) awaitsRestorableExpiryLocked(log *commitlog.Log, now time.Time) bool {
	s := p.Settings()
	if p.mu.leader == nil || !p.mu.shortening.IsRecent(now, s.UndeleteRetention) {
		return false
	}
	byTime := s.Log.Retention()
	byTime.Bytes = -1
	byTime.HeldFrom = p.heldFrom()
	end, _ := log.StartAfterDeletion(now, p.HighWatermark(), byTime) // the start after an error
	return end > log.Start()
}

// ordinaryExpiryEndLocked returns the offset below which the leader's records would expire now even
// if the retention had not been shortened. If a segment cannot be read, none counts as such.
func (p *Partition) ordinaryExpiryEndLocked(log *commitlog.Log, r commitlog.Retention, now time.Time) moldau.Offset {
	limits := p.mu.shortening.Ordinary(limitsOf(r), now, p.Settings().UndeleteRetention)
	mayBeHeld := len(p.Settings().Queues) > 0 // so that overdue records are no sign of a mistake
	if limits.Ms >= 0 && log.Start() < log.End() && !mayBeHeld {
		newest, written, err := log.FirstSegmentTimes()
		oldest := replica.OldestSegment{Newest: newest, Written: written, IsOwn: log.EpochAt(log.Start()) == p.Epoch()}
		if err != nil || oldest.IsOverdue(limits.Ms, now) {
			return log.Start()
		}
	}
	r.Ms, r.Bytes = limits.Ms, limits.Bytes
	end, _ := log.StartAfterDeletion(now, p.HighWatermark(), r) // the start after an error
	return end
}

// errUndeleting is the error of a write to a topic into which an undelete is still copying records.
var errUndeleting = errors.New("the topic accepts records once `moldau topic undelete` has finished; " +
	"if that was interrupted, run it again")

// admitsProducer reports whether the producer of b may write. A new record in between those of an
// undelete would lose against older ones of its key.
func (s *Settings) admitsProducer(b record.Batch) bool {
	return s.UndeleteProducer == nil || b.IsControl() || b.ProducerID() == *s.UndeleteProducer
}
