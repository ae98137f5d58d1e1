package logmanager

import (
	"context"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/logdir"
)

// Each log directory has a mark, which names the newest metadata change on which its logs depend.
// The next startup learns from it whether the cluster still has that change, whatever has happened
// to the node's own metadata log in between.

// markInterval is the shortest time between two background writes of the marks.
const markInterval = 100 * time.Millisecond

// DependOn records that the logs may from now on depend on the metadata im. The directories' marks
// follow in the background, but before any log is created. u is the application of one metadata
// change to the logs.
func (u *Update) DependOn(im *metadata.Image) {
	u.lm.undelete.image.Store(im)
	u.lm.history.mark.Store(&logdir.HistoryMark{Position: im.Position(), NextProducerID: im.NextProducerID()})
}

// scheduleMarks makes saveMarks run soon.
func (lm *Manager) scheduleMarks() {
	lm.history.due.Notify()
}

// saveMarks keeps the marks of all directories current until ctx is done.
func (lm *Manager) saveMarks(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-lm.history.due:
		}
		allSaved := lm.saveAllMarks()
		if !allSaved {
			lm.scheduleMarks()
		}
		_ = env.Sleep(ctx, lm.env.Clock, markInterval) // fails only if ctx is done
	}
}

// saveAllMarks writes the marks of all online directories, and reports whether all are current.
func (lm *Manager) saveAllMarks() bool {
	current := true
	for _, d := range lm.dirs {
		if d.handle.Failure() == nil {
			saved, _ := lm.saveMark(d) // an I/O error takes the directory offline, and a full disk is reported
			current = current && saved
		}
	}
	return current
}

// saveMark brings the mark of d up to date. It keeps the old mark while the next startup would
// still need it to decide whether a log may be deleted: a log that the metadata does not assign to
// this broker, or one that has not been compared with a leader's.
func (lm *Manager) saveMark(d *logDir) (saved bool, err error) {
	d.history.mu.Lock()
	defer d.history.mu.Unlock()
	mark := lm.history.mark.Load()
	if mark == nil || *mark == d.history.saved {
		return true, nil
	}
	isUnverified := func(p *partition.Partition) bool { return p.LogDir() == d.handle && p.Unverified() }
	// oldMarkHolds counts the logs that the metadata does not assign to this broker, and that have
	// been neither deleted nor set aside for the operator yet.
	if d.history.oldMarkHolds.Load() > 0 {
		return false, nil
	}
	// lost means that the cluster lacks the change that the old mark names. A log is then
	// unverified until it has led or has matched a leader.
	if d.history.lost && slices.ContainsFunc(lm.partitions.All(), isUnverified) {
		return false, nil
	}
	if err := d.WriteHistoryMark(*mark); err != nil {
		return false, err
	}
	d.history.saved = *mark
	return true, nil
}

// HistoryMarks returns the newest metadata change that each directory has seen in an earlier run. It
// must follow Load.
func (lm *Manager) HistoryMarks() (marks []staterecord.Position) {
	for _, d := range lm.dirs {
		marks = append(marks, d.history.markAtStart.Position)
	}
	return marks
}

// LostHistory reports whether any log depends on changes that the current metadata im lacks. Those
// changes had allocated the producer IDs below nextProducerID. It must follow Load.
func (lm *Manager) LostHistory(im *metadata.Image) (nextProducerID ident.ProducerID, lost bool) {
	for _, d := range lm.dirs {
		if im.Lineage(d.history.markAtStart.Position) == metadata.Contradicts {
			nextProducerID = max(nextProducerID, d.history.markAtStart.NextProducerID)
			lost = true
		}
	}
	return nextProducerID, lost
}
