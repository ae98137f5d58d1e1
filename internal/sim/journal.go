package sim

import (
	"context"
	"errors"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/journal"
)

// openJournal replays the journal of the previous process, and opens that of this one.
func (b *broker) openJournal() {
	fsys := b.env.FS
	d := b.machine.disk
	contents, err := journal.Read(fsys, b.directory.Path, d.isJournalMarked)
	if contents.Damage != nil && d.hasBadJournal {
		b.tracef("finds its journal damaged: %v", contents.Damage)
		d.syncedEpoch = -1
	} else {
		err = errors.Join(err, contents.Damage)
	}
	if contents.IsUnmarked {
		contents.Logs = nil
	}
	for _, e := range contents.Logs {
		for _, stored := range d.logs {
			if stored.id == e.ID && err == nil {
				err = b.restore(stored, e)
			}
		}
	}
	if err == nil {
		d.hasBadJournal = false
		err = b.discardJournal()
	}
	b.journalWriter = partition.NewJournalWriter(b.directory, ringFS{FS: fsys, broker: b}, b.flusher)
	if err == nil {
		err = b.journalWriter.Open(context.Background(), fsys.RingBytes(b.directory.Path), func() error {
			d.isJournalMarked = true
			return nil
		})
	}
	b.failOnJournal(err)
}

func (b *broker) discardJournal() error {
	b.machine.disk.isJournalMarked = false
	return journal.Discard(b.env.FS, b.directory.Path)
}

// syncedLogs returns the logs for which the broker vouches. One without synced topics still vouches for another
// topic, so that the controller must tell them apart.
func (b *broker) syncedLogs() controller.SyncedLogs {
	d := b.machine.disk
	s := controller.SyncedLogs{Epoch: d.syncedEpoch, Topics: map[ident.TopicID]bool{{1}: true}}
	if b.sim.plan.synced {
		for _, stored := range d.logs {
			s.Topics[stored.id.Topic] = true
		}
	}
	return s
}

// damageJournal cuts the power of m, and destroys a file of its journal. The others may lose their power too.
func (sim *simulation) damageJournal(m *machine) bool {
	if !m.isBroker || !sim.plan.synced || !sim.toleratesLoss(m) {
		return false
	}
	m.degraded = true
	m.crash(func() {
		m.lossUnreported = true // until the broker has registered again
		m.losePower()
		d := m.disk
		d.hasBadJournal = true
		name := pick(sim.scheduler, journal.RingName, journal.StateName)
		m.kernel.tracef("loses the file %s", name)
		if d.fs.Remove("/"+name) == nil {
			must.True(d.fs.SyncDir("/") == nil, "sync the log directory")
		}
		sim.restartLater(m)
	})
	if sim.chance(0.5) {
		sim.crashAll(m)
	}
	return true
}

func (b *broker) restore(stored *storedLog, e journal.Entry) error {
	if _, err := b.env.FS.Stat(stored.dir); err != nil {
		return nil // the process ended before it opened the log
	}
	wasMissing, err := e.Restore(b.env.FS, stored.dir)
	if wasMissing {
		b.sim.count(journalReplays)
	}
	if errors.Is(err, commitlog.ErrExtentMismatch) && stored.lostFile {
		return nil
	}
	return err
}

func (b *broker) failOnJournal(err error) {
	if err != nil && !b.dead {
		b.scheduler.failf("%s cannot use its journal: %v", b.name, err)
	}
}

func flushAll(logs []*commitlog.Log) error {
	for _, log := range logs {
		if !log.IsWritable() { // it has been closed
			continue
		}
		if _, err := log.Flush(); err != nil {
			return err
		}
	}
	return nil
}
