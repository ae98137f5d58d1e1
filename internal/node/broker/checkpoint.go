package broker

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// runPeriodically runs fn each interval until ctx is done. A negative or huge interval is never.
func (b *Broker) runPeriodically(ctx context.Context, tasks *sync.WaitGroup, name string, interval time.Duration, fn func()) {
	if interval <= 0 {
		return
	}
	tasks.Add(1)
	b.env.Go(name, func() { // ends with ctx; the stop waits for tasks
		defer tasks.Done()
		for env.Sleep(ctx, b.env.Clock, interval) == nil {
			fn()
		}
	})
}

// checkpointKind is one of the checkpoints of a directory, and of a partition its row there.
type checkpointKind int

const (
	recoveryPoints checkpointKind = iota
	highWatermarks
	logStarts
	firstDirty
)

// checkpointFiles says where each is and what a partition whose log serves has there; negative: no row.
var checkpointFiles = [partition.NumCheckpoints]struct {
	file  commitlog.Checkpoint
	value func(*partition.Partition, *commitlog.Log) moldau.Offset
}{
	recoveryPoints: {commitlog.RecoveryPoints, func(_ *partition.Partition, l *commitlog.Log) moldau.Offset { return l.RecoveryPoint() }},
	highWatermarks: {commitlog.HighWatermarks, func(p *partition.Partition, _ *commitlog.Log) moldau.Offset { return p.HighWatermark() }},
	logStarts:      {commitlog.LogStarts, func(_ *partition.Partition, l *commitlog.Log) moldau.Offset { return l.Start() }},
	firstDirty: {commitlog.FirstDirty, func(p *partition.Partition, l *commitlog.Log) moldau.Offset {
		if first := l.FirstDirty(); first > 0 || p.Settings().Log.CompactEnabled {
			return first
		}
		return -1
	}},
}

// currentOffset is the partition's row of now.
func (c checkpointKind) currentOffset(p *partition.Partition) moldau.Offset {
	switch log := p.Log(); {
	case log != nil && log.NeedsCreate():
		return -1 // what was saved was of another of the same name
	case log != nil && log.Corruption() == nil:
		return checkpointFiles[c].value(p, log)
	}
	return p.Checkpointed[c] // still to be recovered, offline or damaged: what was saved last holds
}

// checkpointErrors is the directories where a checkpoint cannot be written, and why. It concerns their own partitions alone.
type checkpointErrors map[*partition.Directory]error

// checkpoint writes one checkpoint of every directory where it has changed. What cannot be written is told once, and tried again
// the next time.
func (s *storage) checkpoint(c checkpointKind) checkpointErrors {
	// The lock comes before the look at the partitions: one that is deleted meanwhile, and made again, would otherwise be
	// written down after its successor has had it forgotten.
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	all := s.partitions.All()
	changed := make(map[*partition.Directory]bool)
	for _, p := range all {
		if c.currentOffset(p) != p.Checkpointed[c] {
			changed[p.LogDir()] = true
		}
	}
	failed := make(checkpointErrors)
	for _, d := range s.dirs {
		if err := d.home.Failure(); err != nil {
			failed[d.home] = err
			continue
		}
		if !changed[d.home] && !d.hasStaleEntriesLocked(c) {
			continue
		}
		if err := d.writeCheckpointLocked(c, all, checkpointKind.currentOffset); err != nil {
			if !d.checkpointFailed[c] {
				s.logger.Error("a checkpoint cannot be written; it is tried again", "directory", d.path, "checkpoint", string(checkpointFiles[c].file), "error", err)
			}
			d.checkpointFailed[c] = true
			failed[d.home] = fmt.Errorf("checkpoint %s of log directory %s: %w", checkpointFiles[c].file, d.path, err)
			continue
		}
		if d.checkpointFailed[c] {
			s.logger.Info("a checkpoint is written again", "directory", d.path, "checkpoint", string(checkpointFiles[c].file))
		}
		d.checkpointFailed[c] = false
	}
	return failed
}

// saveRecoveryPoints has a start after a kill check, and read, only what is new.
func (s *storage) saveRecoveryPoints() {
	for _, p := range s.partitions.All() {
		if err := p.SaveResumePoint(); err != nil && !commitlog.IsTransient(err) {
			s.logger.Warn("a start after a kill has to read the last segment of a partition", "partition", p.Name.String(), "error", err)
		}
	}
	s.checkpoint(recoveryPoints)
}

// writeCheckpointLocked writes a checkpoint with what row says of each partition that is in d, of all that there are, and notes it as saved. The
// caller holds checkpoints.
func (d *logDir) writeCheckpointLocked(c checkpointKind, all []*partition.Partition, offsetOf func(checkpointKind, *partition.Partition) moldau.Offset) error {
	offsets := make(map[moldau.TopicPartition]moldau.Offset)
	for tp, saved := range d.unclaimed {
		if saved[c] >= 0 {
			offsets[tp] = saved[c]
		}
	}
	in := make([]*partition.Partition, 0, len(all))
	for _, p := range all {
		if p.LogDir() != d.home {
			continue
		}
		in = append(in, p)
		if o := offsetOf(c, p); o >= 0 {
			offsets[p.Name] = o
		}
	}
	if err := d.WriteCheckpoint(checkpointFiles[c].file, offsets); err != nil {
		return err
	}
	for _, p := range in {
		if o, ok := offsets[p.Name]; ok {
			p.Checkpointed[c] = o
		} else {
			p.Checkpointed[c] = -1
		}
	}
	for tp, kinds := range d.stale {
		if kinds &^= 1 << c; kinds == 0 {
			delete(d.stale, tp)
		} else {
			d.stale[tp] = kinds
		}
	}
	return nil
}

// savedOffsetLocked is a partition's row of a checkpoint as its file has it; negative: none. The caller holds checkpoints.
func (c checkpointKind) savedOffsetLocked(p *partition.Partition) moldau.Offset {
	return p.Checkpointed[c]
}

// savedOffset is column.saved for those that do not hold checkpoints.
func (s *storage) savedOffset(c checkpointKind, p *partition.Partition) moldau.Offset {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	return c.savedOffsetLocked(p)
}

// hasStaleEntriesLocked reports whether the file of a checkpoint has a row that nobody stands behind. The caller holds checkpoints.
func (d *logDir) hasStaleEntriesLocked(c checkpointKind) bool {
	for _, kinds := range d.stale {
		if kinds&(1<<c) != 0 {
			return true
		}
	}
	return false
}

// markStaleLocked notes that the checkpoints of d may have rows of tp that are not those of a partition in it. The caller holds checkpoints.
func (d *logDir) markStaleLocked(tp moldau.TopicPartition) { d.stale[tp] = 1<<len(checkpointFiles) - 1 }

// loadCheckpoints reads what the checkpoints say of each partition.
func (d *logDir) loadCheckpoints() error {
	d.unclaimed = make(map[moldau.TopicPartition]partition.CheckpointedOffsets)
	for c := range checkpointKind(len(checkpointFiles)) {
		offsets, err := d.ReadCheckpoint(checkpointFiles[c].file)
		if err != nil && c == firstDirty { // without it all logs are dirty, which costs time and loses nothing
			continue
		}
		if err != nil {
			return fmt.Errorf("%w: bring the file back, or remove it: the next start then reads more of the logs", err)
		}
		for tp, o := range offsets {
			saved, ok := d.unclaimed[tp]
			if !ok {
				saved = partition.NotCheckpointed
			}
			saved[c] = o
			d.unclaimed[tp] = saved
		}
	}
	return nil
}

// claimCheckpoints hands a partition what the checkpoints of its directory say of it, or, where they can only mean a namesake, notes that.
func (s *storage) claimCheckpoints(d *logDir, p *partition.Partition, hasLog bool) {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	saved, ok := d.unclaimed[p.Name]
	switch {
	case !ok:
		return
	case hasLog:
		p.Checkpointed = saved
	default:
		d.markStaleLocked(p.Name)
	}
	delete(d.unclaimed, p.Name)
}

// markStale notes that the checkpoints of d may have rows of a partition that is not in it any more.
func (s *storage) markStale(d *logDir, tp moldau.TopicPartition) {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	d.markStaleLocked(tp)
}

// dropUnclaimedCheckpoints is the end of a start: what no partition has claimed by now is nobody's.
func (s *storage) dropUnclaimedCheckpoints(d *logDir) {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	for tp := range d.unclaimed {
		d.markStaleLocked(tp)
	}
	d.unclaimed = make(map[moldau.TopicPartition]partition.CheckpointedOffsets)
}

// runRetentionLoop runs retention each interval, and early where space is scarce, until ctx is done.
func (b *Broker) runRetentionLoop(ctx context.Context, interval time.Duration) {
	timer := b.env.Clock.NewTimer(interval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C():
			timer.Reset(interval)
		case <-b.retentionDue:
		}
		b.applyRetention()
	}
}

// applyRetention gives up what retention.ms and retention.bytes say.
func (b *Broker) applyRetention() {
	now := b.env.Clock.Now()
	for _, p := range b.partitions.All() {
		r, err := p.ApplyRetention(now)
		if err != nil {
			b.logger.Error("retention failed; the partition is offline", "partition", p.Name.String(), "error", err)
		} else if r.Segments > 0 {
			b.logger.Debug("segments were deleted by retention", "partition", p.Name.String(), "segments", r.Segments)
		}
		if r.FutureTimestamp > 0 {
			b.logger.Warn("a record from the future keeps the oldest segment of a log, which is older than retention.ms; DeleteRecords removes it",
				"partition", p.Name.String(), "start", int64(r.Start), "time", time.UnixMilli(int64(r.FutureTimestamp)).UTC())
		}
	}
	// A log that begins above its checkpointed start has lost its first segments, so the checkpoint comes before their files go.
	b.storage.checkpoint(logStarts) // where it fails, the files stay
	for _, p := range b.partitions.All() {
		due := now
		if p.LogDir().Space().Level >= partition.SpaceThrottled { // what is deleted is removed at once: readers hold their files open
			due = now.Add(saturate.Millis(p.Settings().Log.FileDeleteDelayMs))
		}
		if err := p.DeleteObsoleteFiles(due, b.storage.savedOffset(logStarts, p)); err != nil {
			b.logger.Error("the files of deleted segments could not be removed", "partition", p.Name.String(), "error", err)
		}
	}
}

// expireProducers forgets idempotent producers that have been silent for long (L-26).
func (b *Broker) expireProducers() {
	now := b.env.Clock.Now()
	for _, p := range b.partitions.All() {
		_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has none
			log.ExpireProducers(now)
			return nil
		})
	}
}
