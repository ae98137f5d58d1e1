package logmanager

import (
	"context"
	"fmt"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/store/logdir"
)

// journalRetryInterval is the time until a directory tries again to open its journal.
const journalRetryInterval = 10 * time.Second

// replayJournal completes the segments of d with what only the previous run's journal has. No log is open yet,
// so those that stay offline, or are set aside or deleted, get their records too.
func (lm *Manager) replayJournal(d *logDir) error {
	e := lm.env
	e.FS = d.fs
	replay, err := logdir.ReplayJournal(e, d.path)
	if err != nil {
		return err
	}
	if replay.Restored > 0 {
		lm.logger.Info("restored records from the journal", "directory", d.path, "partitions", replay.Restored)
	}
	if replay.Damage != nil {
		d.previousRun.journalDamage = replay.Damage
		lm.logger.Error("the journal was damaged, and has been replaced", "directory", d.path,
			"cause", replay.Damage, "effect", d.describeJournalLoss())
	}
	return nil
}

func (d *logDir) describeJournalLoss() string {
	if !d.lostPower() {
		return "the machine has not restarted, so the logs have all their records"
	}
	return "acknowledged records of the last 30 seconds before the crash may be missing; " +
		"partitions that have other replicas copy them from there"
}

// JournalWarnings describes the journals that were found damaged at the start. They are not among the Problems,
// because the broker serves all partitions.
func (lm *Manager) JournalWarnings() (all []string) {
	for _, d := range lm.dirs {
		if cause := d.previousRun.journalDamage; cause != nil && d.lostPower() {
			all = append(all, fmt.Sprintf("the journal of log directory %s was damaged (%v): %s; "+
				"check the disk, and restart the broker to end this warning", d.path, cause, d.describeJournalLoss()))
		}
	}
	return all
}

// runJournal opens the journal of d once the cluster may use one, and runs it until ctx is done. The previous
// release would ignore it, and lose its records.
func (lm *Manager) runJournal(ctx context.Context, d *logDir) {
	select {
	case <-lm.journals.allowed:
	case <-ctx.Done():
		return
	}
	ringBytes := d.fs.RingBytes(d.path)
	if ringBytes == 0 {
		return
	}
	for !lm.openJournal(ctx, d, ringBytes) {
		if env.Sleep(ctx, lm.env.Clock, journalRetryInterval) != nil {
			return
		}
	}
	d.journalWriter.Run(ctx.Done())
}

// openJournal fails if the disk is nearly full or has failed, which the monitor reports.
func (lm *Manager) openJournal(ctx context.Context, d *logDir, ringBytes int64) (ok bool) {
	if d.handle.Failure() != nil || d.handle.Space().Level >= partition.SpaceThrottled {
		return false
	}
	err := d.journalWriter.Open(ctx, ringBytes)
	if err != nil && ctx.Err() == nil {
		lm.logger.Warn("cannot open the journal; small writes are slower until it can be opened",
			"directory", d.path, "error", err)
	}
	return err == nil
}
