package sim

import (
	"context"
	"errors"

	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/journal"
)

// openJournal replays the journal of the previous process, and opens that of this one.
func (b *broker) openJournal() {
	fsys := b.env.FS
	contents, err := journal.Read(fsys, b.directory.Path)
	err = errors.Join(err, contents.Damage)
	for _, e := range contents.Logs {
		for _, stored := range b.machine.disk.logs {
			if stored.id == e.ID && err == nil {
				err = b.restore(stored, e)
			}
		}
	}
	if err == nil {
		err = journal.Discard(fsys, b.directory.Path)
	}
	b.journalWriter = partition.NewJournalWriter(b.directory, ringFS{FS: fsys, broker: b}, b.flusher)
	if err == nil {
		err = b.journalWriter.Open(context.Background(), fsys.RingBytes(b.directory.Path))
	}
	b.failOnJournal(err)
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
