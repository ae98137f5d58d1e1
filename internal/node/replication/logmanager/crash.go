package logmanager

import (
	"context"
	"slices"

	"github.com/moldau/moldau/internal/node/replication/partition"
)

// Integrity describes the state of a log after a possible machine crash before this start.
type Integrity struct {
	Readable bool // the log is online, not corrupt and not about to restart from the remote log
	Intact   bool // the log is readable and has every acknowledged record
	// MayLackSynced means that the log may lack even records that were synced, because it is
	// unreadable, or because it is not intact and its directory was restored or repaired.
	MayLackSynced bool
}

// Integrity assesses p's log, so that crash recovery knows which transactions may have lost records
// (docs/internals/coordinators.md). It is meaningful after WaitLoaded.
func (lm *Manager) Integrity(p *partition.Partition) Integrity {
	d := lm.dirOf(p.LogDir())
	// A leader is suspended while its log does not continue the remote log yet, or has a leader
	// epoch that the metadata has not reached.
	isServed := d != nil && p.Online() && !p.Leadership().Suspended
	if !isServed || p.Corruption() != nil {
		return Integrity{MayLackSynced: true}
	}
	// syncedTopics lists the topics that had flush.messages=1. It is nil if the file with that list
	// is absent or malformed, as after a restore or a repair.
	existedAtStart := lm.atStart.image.TopicByID(p.ID) != nil
	mayLackWrites := existedAtStart && d.mayHaveLostRecords(p.ID)
	// A replica has discarded its tail if it became the leader with a log that did not continue the
	// remote log. Any committed records after the remote log were lost then.
	intact := !p.DiscardedTail() && !mayLackWrites
	return Integrity{
		Readable:      true,
		Intact:        intact,
		MayLackSynced: !intact && d.previousRun.syncedTopics == nil,
	}
}

// WaitLoaded waits until every log that existed at startup is open or has failed to open. It
// returns ctx's error if ctx is done first.
func (lm *Manager) WaitLoaded(ctx context.Context) error {
	for _, d := range lm.dirs {
		select {
		case <-d.loading.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// LostPower reports whether any log directory may have lost unsynced writes before this start.
func (lm *Manager) LostPower() bool { return slices.ContainsFunc(lm.dirs, (*logDir).lostPower) }

// ForgetCrash removes earlier boot IDs from the log directories, so that the next start does not
// repeat crash recovery. It must be called once per start, after recovery, even without a crash. A
// boot ID identifies one run of the operating system, so an earlier one is the evidence of a
// machine crash.
func (lm *Manager) ForgetCrash() {
	cleared := true
	for _, d := range lm.dirs {
		if err := d.ForgetEarlierBoots(lm.env.BootID()); err != nil {
			lm.logger.Error("failed to record completion of crash recovery", "directory", d.path, "error", err)
			isOffline := d.handle.Failure() != nil
			cleared = cleared && isOffline // an offline directory does not count
		}
	}
	lm.crashForgotten.Store(cleared)
	if cleared {
		// The topics with flush.messages=1 may now be listed as having lost nothing.
		lm.syncedTopics.finishRecovery()
	}
}

// CrashForgotten reports whether ForgetCrash has succeeded in every directory that is online.
func (lm *Manager) CrashForgotten() bool { return lm.crashForgotten.Load() }

// moveHidesCrash reports whether moving p to the directory to would make p look intact, although it
// may have lost records in a crash whose recovery has not finished. p must be online, so that it
// has a directory.
func (lm *Manager) moveHidesCrash(p *partition.Partition, to *logDir) bool {
	return !lm.CrashForgotten() && lm.dirOf(p.LogDir()).lostPower() && !to.lostPower()
}
