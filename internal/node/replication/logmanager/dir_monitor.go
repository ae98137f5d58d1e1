package logmanager

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
)

// wakeMonitor makes the directory monitor run immediately. It does not block.
func (lm *Manager) wakeMonitor() {
	lm.monitor.wake.Notify()
}

// monitorLogDirs checks the log directories for failures and free space until ctx is done. It polls
// more often as space gets lower, and runs immediately when a directory fails or a write finds the
// disk full.
func (lm *Manager) monitorLogDirs(ctx context.Context) {
	for ctx.Err() == nil {
		worst := partition.SpaceOK
		for _, d := range lm.dirs {
			cause := d.handle.Failure()
			switch {
			case cause == nil:
				worst = max(worst, lm.checkDiskSpace(d))
				if lm.mayNeedRoomSoon(d) {
					worst = max(worst, partition.SpaceThrottled) // for its interval
				}
			case !d.monitor.failureHandled:
				d.monitor.failureHandled = true
				lm.handleLogDirFailure(d, cause)
			}
		}
		lm.resubmitNoSpaceJobs()
		wait := [...]time.Duration{
			partition.SpaceOK:        time.Second,
			partition.SpaceLow:       200 * time.Millisecond,
			partition.SpaceThrottled: 50 * time.Millisecond,
			partition.SpaceFull:      50 * time.Millisecond,
		}[worst]
		// UntilTick aligns the timer with other periodic tasks, so that an idle process wakes up
		// once.
		timer := lm.env.Clock.NewTimer(env.UntilTick(lm.env.Clock, wait))
		select {
		case <-ctx.Done():
		case <-timer.C():
		case <-lm.monitor.wake:
			// On a full disk every write wakes the monitor, so it pauses.
			_ = env.Sleep(ctx, lm.env.Clock, 10*time.Millisecond)
		}
		timer.Stop()
	}
}

// earlyRetentionInterval is the minimum time between retention runs triggered by low disk space.
const earlyRetentionInterval = 5 * time.Second

// checkDiskSpace measures the free space of d and returns its level. It logs a change of level, and
// triggers retention if space is low. Before that, the records for an undelete make room.
func (lm *Manager) checkDiskSpace(d *logDir) partition.SpaceLevel {
	measured, err := lm.measureSpace(d)
	if err == nil && measured.Spare() < 0 && lm.makeRoom(d, -measured.Spare()) {
		measured, err = lm.measureSpace(d)
	}
	if err != nil {
		return d.handle.Space().Level // keep the last known level
	}
	before, space := d.handle.UpdateSpace(measured.Total, measured.Free, measured.Reserve)
	if space.Level != before.Level {
		lm.logSpaceChange(d, before, space)
	}
	now := lm.env.Clock.Now()
	if space.Level > partition.SpaceOK && now.Sub(d.monitor.lastEarlyRetention) >= earlyRetentionInterval {
		d.monitor.lastEarlyRetention = now
		lm.retentionDue.Notify()
	}
	return space.Level
}

// measureSpace returns the size, the free space and the reserve of d. Once space matters, that which
// the file system has only reserved for the logs counts as free. On XFS it can be as large as all
// active segments.
func (lm *Manager) measureSpace(d *logDir) (partition.Space, error) {
	total, free, err := d.fs.Space(d.path)
	if err != nil {
		return partition.Space{}, err
	}
	space := partition.Space{Total: total, Free: free, Reserve: lm.diskReserve(total)}
	if d.preallocated.isPossible && space.Spare() < 0 {
		lm.measurePreallocated(d)
	} else {
		d.preallocated.bytes.Store(0)
		d.preallocated.validUntil = time.Time{}
	}
	space.Free += d.preallocated.bytes.Load()
	return space, nil
}

// diskReserve returns the space that producers may not fill on a volume of total bytes. It is for metadata, offsets
// and the like.
func (lm *Manager) diskReserve(total int64) int64 {
	if lm.config.DiskReserve < 0 { // not configured
		return partition.DefaultReserve(total)
	}
	return lm.config.DiskReserve
}

// measurePreallocated updates d.preallocated. That takes a system call for each log, so it reuses a result
// for nineteen times as long as it took, up to a second.
func (lm *Manager) measurePreallocated(d *logDir) {
	start := lm.env.Clock.Now()
	if start.Before(d.preallocated.validUntil) {
		return
	}
	var bytes int64
	for _, p := range lm.partitions.All() {
		if log := p.Log(); log != nil && p.LogDir() == d.handle {
			bytes += log.PreallocatedBytes()
		}
	}
	d.preallocated.bytes.Store(bytes)
	end := lm.env.Clock.Now()
	d.preallocated.validUntil = end.Add(min(19*end.Sub(start), time.Second))
}

func (lm *Manager) logSpaceChange(d *logDir, before, now partition.Space) {
	level, message := slog.LevelWarn, ""
	switch now.Level {
	case partition.SpaceOK:
		level = slog.LevelInfo
		message = "log directory has enough free space again"
	case partition.SpaceLow:
		message = "log directory is low on space"
	case partition.SpaceThrottled:
		message = "log directory is nearly full; throttling producers"
	case partition.SpaceFull:
		level = slog.LevelError
		message = "log directory is full; rejecting produce requests until topics or records are deleted, " +
			"retention is shortened, or the volume is enlarged"
	}
	if before.Level == partition.SpaceFull {
		message += "; accepting produce requests again"
	}
	lm.logger.Log(context.Background(), level, message, "directory", d.path, "free", now.Free, "total",
		now.Total, "reserved", now.Reserve)
}

// retryOnNoSpace queues a worker job that failed on a full disk for the monitor to resubmit.
func (lm *Manager) retryOnNoSpace(d *logDir, tp moldau.TopicPartition, cause error, job func()) {
	lm.monitor.noSpaceRetries.Lock()
	defer lm.monitor.noSpaceRetries.Unlock()
	now := lm.env.Clock.Now()
	if now.Sub(lm.monitor.noSpaceRetries.loggedAt) >= time.Minute { // a job may fail many times a second
		lm.monitor.noSpaceRetries.loggedAt = now
		lm.logger.Error("no disk space to open or remove log; will retry",
			"directory", d.path, "partition", tp.String(), "error", cause)
	}
	lm.monitor.noSpaceRetries.jobs = append(lm.monitor.noSpaceRetries.jobs, func() { d.submit(tp, job) })
}

// resubmitNoSpaceJobs returns the jobs that failed on a full disk to their workers.
func (lm *Manager) resubmitNoSpaceJobs() {
	lm.monitor.noSpaceRetries.Lock()
	jobs := lm.monitor.noSpaceRetries.jobs
	lm.monitor.noSpaceRetries.jobs = nil
	lm.monitor.noSpaceRetries.Unlock()
	for _, job := range jobs {
		job()
	}
}

// handleLogDirFailure takes the partitions of a failed directory offline, which fails their waiting
// requests. No write to the directory has been acknowledged since the failure. The failure is fatal
// if the directory holds the metadata log or was the last one online.
func (lm *Manager) handleLogDirFailure(d *logDir, cause error) {
	lm.logger.Error("log directory failed; its partitions are offline until the disk is repaired and the broker "+
		"is restarted",
		"directory", d.path, "error", cause)
	for _, p := range lm.partitions.All() {
		if p.LogDir() == d.handle {
			p.Fail(cause)
		}
	}
	lm.recordEpoch(-1) // unsynced writes may be lost, so the next start must not claim this broker epoch
	lm.broker.controller.ReportOfflineDir(d.id)
	isOnline := func(other *logDir) bool { return other.handle.Failure() == nil }
	switch {
	case d.path == lm.metadataLogDirPath():
		lm.fail(fmt.Errorf("the log directory that holds the metadata log failed: %w", cause))
	case !slices.ContainsFunc(lm.dirs, isOnline):
		lm.fail(fmt.Errorf("all log directories have failed: %w", cause))
	}
}
