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
	b.journalWriter = partition.NewJournalWriter(b.directory, fsys, b.flusher)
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

// sync makes the replica's records durable. It mostly does so with a commit of the journal, which the other
// waiting replicas share.
func (r *localReplica) sync() {
	b := r.broker
	waiting := []*partition.Partition{r.Partition}
	for _, other := range b.replicas {
		if other.syncing {
			waiting = append(waiting, other.Partition)
		}
	}
	usesJournal := b.scheduler.chance(0.9)
	if usesJournal {
		b.journalWriter.Commit(waiting)
	}
	if !b.dead && (!usesJournal || r.log.Durable() < r.log.End()) {
		r.failOn(r.Flush(), "sync")
	}
	if used, size := b.journalWriter.Journal.Usage(); used > size/2 && b.scheduler.chance(0.2) {
		b.failOnJournal(b.journalWriter.Journal.Checkpoint(flushAll))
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
