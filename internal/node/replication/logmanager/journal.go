package logmanager

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/store/journal"
	"github.com/moldau/moldau/internal/store/logdir"
)

// journalCheckInterval is the time until a directory tries again to open its journal, or looks for its files.
const journalCheckInterval = 10 * time.Second

const journalLoss = "acknowledged records of the last 30 seconds before the broker stopped may be missing; " +
	"partitions that have other replicas copy them from there"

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
	switch {
	case replay.SetAside != "":
		lm.logger.Error("the journal was damaged, and has been set aside", "directory", d.path,
			"cause", replay.Damage, "file", replay.SetAside, "effect", journalLoss)
	case replay.Damage != nil:
		lm.logger.Warn("the journal was damaged, and has been replaced", "directory", d.path,
			"cause", replay.Damage, "effect", "none, because the machine has not restarted")
	}
	rings, err := d.DamagedRings()
	d.damagedRings.Store(&rings)
	return err
}

// JournalWarnings describes the damaged journals that are set aside. They are not among the Problems, because the
// broker serves all partitions.
func (lm *Manager) JournalWarnings() (all []string) {
	for _, d := range lm.dirs {
		for _, ring := range *d.damagedRings.Load() {
			all = append(all, fmt.Sprintf("the journal of log directory %s was damaged: %s; "+
				"check the disk, see what is left with 'moldau log dump --records %s', and then delete that file",
				d.path, journalLoss, humanize.ShellWord(ring)))
		}
	}
	return all
}

// forgetDeletedRings ends the warnings about the rings that an operator has deleted.
func (d *logDir) forgetDeletedRings() {
	rings := slices.DeleteFunc(slices.Clone(*d.damagedRings.Load()), func(path string) bool {
		_, err := d.fs.Stat(path)
		return errors.Is(err, fs.ErrNotExist)
	})
	d.damagedRings.Store(&rings)
}

// keepJournalOpen opens the journal of d, and again whenever someone has deleted one of its files, until ctx is done.
func (lm *Manager) keepJournalOpen(ctx context.Context, d *logDir) {
	ringBytes := d.fs.RingBytes(d.path)
	isWanted := ringBytes > 0 || journal.HasRing(d.fs, d.path) // where syncs cost nothing, only an existing one
	for isOpen := false; ctx.Err() == nil; {
		if isOpen && d.journalWriter.Journal.HasLostFile() {
			isOpen = !lm.closeJournal(d)
			isWanted = ringBytes > 0
		}
		if !isOpen && isWanted {
			isOpen = lm.openJournal(ctx, d, ringBytes)
		}
		d.forgetDeletedRings()
		_ = env.Sleep(ctx, lm.env.Clock, env.UntilTick(lm.env.Clock, journalCheckInterval)) // fails if ctx is done
	}
}

// closeJournal fails if the disk is full or has failed, which the monitor reports.
func (lm *Manager) closeJournal(d *logDir) (ok bool) {
	if d.journalWriter.Close() != nil || logdir.DiscardJournal(d.fs, d.path) != nil {
		return false
	}
	_ = d.fs.Remove(filepath.Join(d.path, journal.RingName)) // a short one would be kept
	lm.logger.Warn("a file of the journal was deleted or shortened; its records are synced, and it will be replaced",
		"directory", d.path)
	return true
}

// openJournal fails if the disk is nearly full or has failed, which the monitor reports.
func (lm *Manager) openJournal(ctx context.Context, d *logDir, ringBytes int64) (ok bool) {
	if d.handle.Failure() != nil || !lm.hasRoomForJournal(d, ringBytes) {
		return false
	}
	err := d.journalWriter.Open(ctx, ringBytes, func() error { return logdir.MarkJournalOpen(d.fs, d.path) })
	if err != nil && ctx.Err() == nil {
		lm.logger.Warn("cannot open the journal; small writes are slower until it can be opened",
			"directory", d.path, "error", err)
	}
	return err == nil
}

// hasRoomForJournal reports whether producers would not be throttled with a ring in d. All log directories may be on
// its volume, and create theirs at the same time.
func (lm *Manager) hasRoomForJournal(d *logDir, ringBytes int64) bool {
	total, free, err := d.fs.Space(d.path)
	if err != nil {
		return true // as for producers
	}
	if !journal.HasRing(d.fs, d.path) {
		free -= ringBytes * int64(len(lm.dirs))
	}
	return partition.LevelOf(total, free, lm.diskReserve(total)) < partition.SpaceThrottled
}
