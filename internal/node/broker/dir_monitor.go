package broker

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/schema"
)

// wakeMonitor has the watch look at the directories at once. It does not block.
func (s *storage) wakeMonitor() {
	select {
	case s.alarm <- struct{}{}:
	default:
	}
}

// monitorLogDirs looks after the log directories until ctx is done: the sooner again, the less space there is, and at once when one has
// failed or a write found no space.
func (b *Broker) monitorLogDirs(ctx context.Context) {
	for ctx.Err() == nil {
		worst := partition.SpaceOK
		for _, d := range b.storage.dirs {
			switch cause := d.home.Failure(); {
			case cause == nil:
				worst = max(worst, b.checkDiskSpace(d))
			case !d.failureHandled:
				d.failureHandled = true
				b.handleLogDirFailure(d, cause)
			}
		}
		b.storage.resubmitNoSpaceJobs()
		wait := [...]time.Duration{partition.SpaceOK: time.Second, partition.SpaceLow: 200 * time.Millisecond, partition.SpaceThrottled: 50 * time.Millisecond,
			partition.SpaceFull: 50 * time.Millisecond}[worst]
		timer := b.env.Clock.NewTimer(wait)
		select {
		case <-ctx.Done():
		case <-timer.C():
		case <-b.storage.alarm:
			_ = env.Sleep(ctx, b.env.Clock, 10*time.Millisecond) // a full disk gives an alarm with each write
		}
		timer.Stop()
	}
}

// earlyRetentionInterval is how often retention runs at most while space is scarce.
const earlyRetentionInterval = 5 * time.Second

// checkDiskSpace looks how much space a directory has, and tells when that comes to another level.
func (b *Broker) checkDiskSpace(d *logDir) partition.SpaceLevel {
	total, free, err := d.fs.Space(d.path)
	if err != nil {
		return d.home.Space().Level // what is not known has not changed
	}
	reserve := b.config.DiskReserve
	if reserve < 0 {
		reserve = partition.DefaultReserve(total)
	}
	before, now := d.home.UpdateSpace(total, free, reserve)
	if now.Level != before.Level {
		b.logSpaceChange(d, before, now)
	}
	if at := b.env.Clock.Now(); now.Level > partition.SpaceOK && at.Sub(d.lastEarlyRetention) >= earlyRetentionInterval {
		d.lastEarlyRetention = at
		select {
		case b.retentionDue <- struct{}{}:
		default:
		}
	}
	return now.Level
}

func (b *Broker) logSpaceChange(d *logDir, before, now partition.Space) {
	level, message := slog.LevelWarn, ""
	switch now.Level {
	case partition.SpaceOK:
		level, message = slog.LevelInfo, "a log directory has space again"
	case partition.SpaceLow:
		message = "a log directory has little space left"
	case partition.SpaceThrottled:
		message = "a log directory is nearly full: producers are slowed down"
	case partition.SpaceFull:
		level = slog.LevelError
		message = "a log directory is full: clients' records are refused until topics or records are deleted, retention is shortened, or the volume is enlarged"
	}
	if before.Level == partition.SpaceFull {
		message += "; records are taken again"
	}
	b.logger.Log(context.Background(), level, message, "directory", d.path, "free", now.Free, "of", now.Total, "kept back", now.Reserve)
}

// retryOnNoSpace has a job of a directory's worker tried again, since it found no space.
func (s *storage) retryOnNoSpace(d *logDir, tp moldau.TopicPartition, cause error, job func()) {
	s.noSpaceRetries.Lock()
	defer s.noSpaceRetries.Unlock()
	if len(s.noSpaceRetries.jobs) == 0 {
		s.logger.Error("no space to open or remove a log; it is tried again", "directory", d.path, "partition", tp.String(), "error", cause)
	}
	s.noSpaceRetries.jobs = append(s.noSpaceRetries.jobs, func() { d.submit(tp, job) })
}

// resubmitNoSpaceJobs gives the jobs that found no space to their workers again.
func (s *storage) resubmitNoSpaceJobs() {
	s.noSpaceRetries.Lock()
	jobs := s.noSpaceRetries.jobs
	s.noSpaceRetries.jobs = nil
	s.noSpaceRetries.Unlock()
	for _, job := range jobs {
		job()
	}
}

// handleLogDirFailure takes the partitions of a directory that has failed offline. Nothing on it has been acknowledged since the failure; now
// those who wait are told. Without the metadata or any directory the broker cannot go on.
func (b *Broker) handleLogDirFailure(d *logDir, cause error) {
	b.logger.Error("a log directory has failed: its partitions are offline until the disk is repaired and the broker started again",
		"directory", d.path, "error", cause)
	for _, p := range b.partitions.All() {
		if p.LogDir() == d.home {
			p.Fail(cause)
		}
	}
	var online []moldau.DirectoryID
	for _, other := range b.storage.dirs {
		if other.home.Failure() == nil {
			online = append(online, other.id)
		}
	}
	switch {
	case d.path == b.metadataLogDirPath():
		b.fail(fmt.Errorf("the log directory that holds the metadata is lost, and the broker with it: %w", cause))
	case len(online) == 0:
		b.fail(fmt.Errorf("no log directory is left: %w", cause))
	default:
		b.cluster.Change(func(head *metadata.Image) []schema.Record {
			return controller.LogDirsOnline(head, b.config.NodeID, b.epoch, online)
		}, func(err error) {
			if err != nil {
				b.logger.Error("the metadata does not know of the failed log directory: new partitions may be placed on it",
					"directory", d.path, "error", err)
			}
		})
	}
}
