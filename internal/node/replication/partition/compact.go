package partition

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// ErrNotCompacted ends a compaction if cleanup.policy no longer includes compact.
var ErrNotCompacted = errors.New("topic's cleanup.policy does not include compact")

// CleanableRange returns the range that a compaction would clean below limit or the last stable
// offset, whichever is lower. It returns false if the topic is not compacted or the log is offline,
// corrupt or pinned by a backup, or if no other node's clock confirms the time now.
func (p *Partition) CleanableRange(now time.Time, limit moldau.Offset) (commitlog.CleanableRange, bool, error) {
	log := p.Log()
	canRewrite := log != nil && log.Corruption() == nil && !log.Pinned()
	if !canRewrite || !p.Settings().Log.CompactEnabled {
		return commitlog.CleanableRange{}, false, nil
	}
	if !p.clusterClock().Confirms(now) {
		return commitlog.CleanableRange{}, false, nil
	}
	r, err := log.CleanableRange(now, min(limit, p.LastStableOffset()))
	return r, err == nil, err
}

// Compact runs one compaction pass over the log (L-60 to L-64). It holds the mutex to begin the
// pass and to swap segments, but never while reading or writing records.
//
// All records below o.Limit must be synced and covered by the checkpointed recovery point. Compact
// lowers the limit to the last stable offset. After each step it calls throttle with the number of
// bytes read and written; throttle may block, and an error from it ends the pass.
//
// Compact returns ErrOffline, ErrNotCompacted, or an error from throttle or commitlog.Compaction. A
// failed write takes the partition offline.
func (p *Partition) Compact(
	o commitlog.CompactionOptions, throttle func(bytes int64) error,
) (commitlog.CompactionStats, error) {
	if !p.clusterClock().Confirms(o.Now) { // the pass would date and remove tombstones and markers
		return commitlog.CompactionStats{}, nil
	}
	// Later entries of the journal lie in segments that end above o.Limit.
	if log := p.Log(); log != nil {
		if err := p.releaseFromJournal(log); err != nil {
			return commitlog.CompactionStats{}, err
		}
	}
	o.Volume = p.flusher().volume
	var c *commitlog.Compaction
	err := p.WithLog(func(log *commitlog.Log) (err error) {
		o.Limit = min(o.Limit, p.LastStableOffset())
		c, err = log.BeginCompaction(o)
		if c != nil {
			p.maybeKeepDeletionsLocked(c)
		}
		return err
	})
	if err != nil {
		return commitlog.CompactionStats{}, err
	}
	if c == nil { // there is nothing to clean
		return commitlog.CompactionStats{}, nil
	}
	defer c.Abandon()
	if err = p.compact(c, throttle); err != nil {
		if log := p.Log(); log != nil && log.Poisoned() != nil { // a write has failed
			p.Fail(err)
		}
	}
	return c.Stats(), err
}

func (p *Partition) compact(c *commitlog.Compaction, throttle func(bytes int64) error) error {
	for {
		if !p.Settings().Log.CompactEnabled {
			return ErrNotCompacted
		}
		n, stage, err := c.Step()
		if err != nil {
			return err
		}
		switch stage {
		case commitlog.Done:
			return nil
		case commitlog.ReadyToCommit:
			err = p.WithLog(func(*commitlog.Log) error { return p.commitCompactionLocked(c) })
		case commitlog.Working:
			err = throttle(n)
		}
		if err != nil {
			return err
		}
	}
}

// commitCompactionLocked swaps in the cleaned segment, and lets followers know if it lacks
// tombstones or markers. They get a count of such removals with each fetch. Reads take no lock, so
// the count is incremented both before and after the swap: a read that overlaps the swap then sees
// it change.
func (p *Partition) commitCompactionLocked(c *commitlog.Compaction) error {
	if end := c.RemovedDeletionsEnd(); end > 0 { // 0 if it has removed none
		p.raiseRemovalsEndLocked(end)
		p.removals.count.Add(1)
		defer p.removals.count.Add(1)
	}
	p.maybeKeepDeletionsLocked(c) // for the later segments of the pass; this one is already written
	return c.Commit()
}

// raiseRemovalsEndLocked records that the log may lack tombstones or markers below end.
func (p *Partition) raiseRemovalsEndLocked(end moldau.Offset) {
	p.removals.end.Store(max(p.removals.end.Load(), int64(end)))
}

// maybeKeepDeletionsLocked stops c from removing tombstones and markers if a follower is copying the
// range that it cleans. The follower would otherwise have to start its copy again, because it may
// have the records that they delete.
func (p *Partition) maybeKeepDeletionsLocked(c *commitlog.Compaction) {
	if p.mu.leader != nil && p.mu.leader.HasFollowerCopyingBelow(c.End(), p.flusher().env.Clock.Now()) {
		c.KeepDeletions()
	}
}
