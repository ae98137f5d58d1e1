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
	"github.com/moldau/moldau/internal/store/logdir"
)

// runPeriodically starts a goroutine that calls fn once per interval until ctx is done. It does
// nothing if interval is not positive.
func (b *Broker) runPeriodically(ctx context.Context, tasks *sync.WaitGroup, name string, interval time.Duration, fn func()) {
	if interval <= 0 {
		return
	}
	tasks.Add(1)
	b.env.Go(name, func() { // exits when ctx is done; shutdown waits for tasks
		defer tasks.Done()
		for env.Sleep(ctx, b.env.Clock, interval) == nil {
			fn()
		}
	})
}

// checkpointKind identifies one of the checkpoint files of a log directory. Each file has at most
// one offset per partition.
type checkpointKind int

const (
	recoveryPoints checkpointKind = iota
	highWatermarks
	logStarts
	firstDirty
)

// checkpointFiles gives each kind's file and a function that returns the offset to store for an
// online partition. A negative offset means that the partition has no entry.
var checkpointFiles = [partition.NumCheckpoints]struct {
	file  logdir.Checkpoint
	value func(*partition.Partition, *commitlog.Log) moldau.Offset
}{
	recoveryPoints: {logdir.RecoveryPoints, func(_ *partition.Partition, l *commitlog.Log) moldau.Offset { return l.RecoveryPoint() }},
	highWatermarks: {logdir.HighWatermarks, func(p *partition.Partition, _ *commitlog.Log) moldau.Offset { return p.HighWatermark() }},
	logStarts:      {logdir.LogStarts, func(_ *partition.Partition, l *commitlog.Log) moldau.Offset { return l.Start() }},
	firstDirty: {logdir.FirstDirty, func(p *partition.Partition, l *commitlog.Log) moldau.Offset {
		if first := l.FirstDirty(); first > 0 || p.Settings().Log.CompactEnabled {
			return first
		}
		return -1
	}},
}

// currentOffset returns the offset that the checkpoint should hold for p now, or a negative value
// for no entry.
func (c checkpointKind) currentOffset(p *partition.Partition) moldau.Offset {
	switch log := p.Log(); {
	case log != nil && log.NeedsCreate():
		return -1 // any saved entry belongs to a deleted topic of the same name
	case log != nil && log.Corruption() == nil:
		return checkpointFiles[c].value(p, log)
	}
	return p.Checkpointed[c] // recovering, offline or corrupt: keep the saved offset
}

// checkpointErrors maps each directory whose checkpoint could not be written to the cause. A
// failure affects only the partitions in that directory.
type checkpointErrors map[*partition.Directory]error

// checkpoint writes the checkpoint of kind c in every directory where its content has changed. A
// failed write is logged once and retried by the next call.
func (s *storage) checkpoint(c checkpointKind) checkpointErrors {
	// Lock before listing the partitions. Otherwise a partition could be deleted and recreated in
	// between, and its entry would be written after the new partition had purged it.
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
				s.logger.Error("failed to write checkpoint; will retry", "directory", d.path, "checkpoint", string(checkpointFiles[c].file), "error", err)
			}
			d.checkpointFailed[c] = true
			failed[d.home] = fmt.Errorf("checkpoint %s of log directory %s: %w", checkpointFiles[c].file, d.path, err)
			continue
		}
		if d.checkpointFailed[c] {
			s.logger.Info("checkpoint write succeeded after earlier failures", "directory", d.path, "checkpoint", string(checkpointFiles[c].file))
		}
		d.checkpointFailed[c] = false
	}
	return failed
}

// saveRecoveryPoints saves the resume points and checkpoints the recovery points, so that recovery
// after a process crash scans only newer data.
func (s *storage) saveRecoveryPoints() {
	for _, p := range s.partitions.All() {
		if err := p.SaveResumePoint(); err != nil && !commitlog.IsTransient(err) {
			s.logger.Warn("failed to save resume point; recovery after a process crash will scan the active segment", "partition", p.Name.String(), "error", err)
		}
	}
	s.checkpoint(recoveryPoints)
}

// writeCheckpointLocked writes d's checkpoint of kind c and records the written offsets in
// Partition.Checkpointed. all is every partition of the broker, and offsetOf returns the offset of
// each one that is in d. The caller must hold storage.checkpointMu.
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

// savedOffsetLocked returns p's offset in the checkpoint file, or a negative value if it has no
// entry. The caller must hold storage.checkpointMu.
func (c checkpointKind) savedOffsetLocked(p *partition.Partition) moldau.Offset {
	return p.Checkpointed[c]
}

// savedOffset is like checkpointKind.savedOffsetLocked, but acquires the lock.
func (s *storage) savedOffset(c checkpointKind, p *partition.Partition) moldau.Offset {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	return c.savedOffsetLocked(p)
}

// hasStaleEntriesLocked reports whether the checkpoint of kind c may have an entry for a partition
// that is no longer in d. The caller must hold storage.checkpointMu.
func (d *logDir) hasStaleEntriesLocked(c checkpointKind) bool {
	for _, kinds := range d.stale {
		if kinds&(1<<c) != 0 {
			return true
		}
	}
	return false
}

// markStaleLocked marks the entries for tp in all of d's checkpoints as stale. The caller must hold
// storage.checkpointMu.
func (d *logDir) markStaleLocked(tp moldau.TopicPartition) { d.stale[tp] = 1<<len(checkpointFiles) - 1 }

// loadCheckpoints reads all checkpoint files into d.unclaimed.
func (d *logDir) loadCheckpoints() error {
	d.unclaimed = make(map[moldau.TopicPartition]partition.CheckpointedOffsets)
	for c := range checkpointKind(len(checkpointFiles)) {
		offsets, err := d.ReadCheckpoint(checkpointFiles[c].file)
		if err != nil && c == firstDirty { // harmless: the cleaner treats all logs as dirty
			continue
		}
		if err != nil {
			return fmt.Errorf("%w: restore the file, or remove it and the next startup will scan more of the logs", err)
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

// claimCheckpoints transfers the offsets that d's checkpoints hold for p's name to p. If p has no
// log in d, the entries belong to a deleted topic of the same name and are marked stale instead.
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

// markStale marks d's checkpoint entries for tp as stale after the partition has left d.
func (s *storage) markStale(d *logDir, tp moldau.TopicPartition) {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	d.markStaleLocked(tp)
}

// dropUnclaimedCheckpoints marks the checkpoint entries that no partition claimed during startup as
// stale.
func (s *storage) dropUnclaimedCheckpoints(d *logDir) {
	s.checkpointMu.Lock()
	defer s.checkpointMu.Unlock()
	for tp := range d.unclaimed {
		d.markStaleLocked(tp)
	}
	d.unclaimed = make(map[moldau.TopicPartition]partition.CheckpointedOffsets)
}

// runRetentionLoop applies retention once per interval, and earlier when disk space is low, until
// ctx is done.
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

// applyRetention deletes the segments that exceed retention.ms or retention.bytes.
func (b *Broker) applyRetention() {
	now := b.env.Clock.Now()
	for _, p := range b.partitions.All() {
		r, err := p.ApplyRetention(now)
		if err != nil {
			b.logger.Error("retention failed; the partition is offline", "partition", p.Name.String(), "error", err)
		} else if r.Segments > 0 {
			b.logger.Debug("retention deleted segments", "partition", p.Name.String(), "segments", r.Segments)
		}
		if r.FutureTimestamp > 0 {
			b.logger.Warn("retention is blocked by a future timestamp in the oldest segment, which is older than "+
				"retention.ms; use DeleteRecords to remove it",
				"partition", p.Name.String(), "start", int64(r.Start), "time", time.UnixMilli(int64(r.FutureTimestamp)).UTC())
		}
	}
	// Recovery treats a log that starts above its checkpointed log start offset as having lost
	// segments. The checkpoint must therefore be written before the files are deleted.
	b.storage.checkpoint(logStarts) // on failure, the files are kept
	for _, p := range b.partitions.All() {
		due := now
		if p.LogDir().Space().Level >= partition.SpaceThrottled { // skip the delay; readers hold their files open
			due = now.Add(saturate.Millis(p.Settings().Log.FileDeleteDelayMs))
		}
		if err := p.DeleteObsoleteFiles(due, b.storage.savedOffset(logStarts, p)); err != nil {
			b.logger.Error("failed to remove files of deleted segments", "partition", p.Name.String(), "error", err)
		}
	}
}

// expireProducers removes the state of idempotent producers that have been idle for longer than
// producer.id.expiration.ms (L-26).
func (b *Broker) expireProducers() {
	now := b.env.Clock.Now()
	for _, p := range b.partitions.All() {
		_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has no producers
			log.ExpireProducers(now)
			return nil
		})
	}
}
