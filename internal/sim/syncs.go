package sim

import (
	"slices"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
)

// The partitions request their syncs as in a real broker, and events serve those requests. A sync that nobody has
// requested happens only in maintainLogs.

// diskSpeed says how long the syncs of a healthy disk take.
type diskSpeed string

const (
	quickDisk    diskSpeed = "quick"    // up to quickSyncMax
	slowDisk     diskSpeed = "slow"     // up to plan.syncTimeMax
	changingDisk diskSpeed = "changing" // each for speedPeriod in turn, and not in step with the other machines

	quickSyncMax = 200 * time.Microsecond
	speedPeriod  = 700 * time.Millisecond
)

// syncs is the state of a broker's commits and syncs in place.
type syncs struct {
	isCommitDue, isFlushDue bool
	commitTime              time.Duration // of the commit that the current event performs
	uncounted               time.Duration // what the next reading of the syncClock adds
}

func (b *broker) hasQuickDisk() bool {
	periods := (b.scheduler.now + time.Duration(b.id)*speedPeriod/3) / speedPeriod
	speed := b.sim.plan.diskSpeed
	return speed == quickDisk || (speed == changingDisk && periods%2 == 0)
}

// syncTime returns the duration of a sync that begins now, without that of a hung or slow disk.
func (b *broker) syncTime() time.Duration {
	longest := b.sim.plan.syncTimeMax
	if b.hasQuickDisk() {
		longest = quickSyncMax
	}
	return max(b.diskStalledUntil-b.scheduler.now, 0) + b.scheduler.between(0, longest)
}

// afterSync runs fn after the time that a sync takes.
func (b *broker) afterSync(fn func()) {
	begun := b.scheduler.now
	b.after(b.syncTime(), func() {
		b.afterSlowOrHungDisk(func() {
			b.syncs.commitTime = b.scheduler.now - begun
			fn()
		})
	})
}

// serveSyncs schedules a commit and a sync in place if a replica waits for either.
func (b *broker) serveSyncs() {
	s := &b.syncs
	if (s.isCommitDue && s.isFlushDue) || !slices.ContainsFunc(b.replicas, (*localReplica).HasRequestedSync) {
		return
	}
	if !s.isCommitDue {
		s.isCommitDue = true
		b.afterSync(b.commit)
	}
	if !s.isFlushDue {
		s.isFlushDue = true
		b.afterSync(b.flush)
	}
}

func (b *broker) commit() {
	b.syncs.isCommitDue = false
	b.journalWriter.CommitNext(false /* gathers */)
	if used, size := b.journalWriter.Journal.Usage(); !b.dead && used > size/2 && b.scheduler.chance(0.2) {
		b.failOnJournal(b.journalWriter.Journal.Checkpoint(flushAll))
	}
}

func (b *broker) flush() {
	b.syncs.isFlushDue = false
	for b.flusher.SyncNext() && !b.dead && b.scheduler.chance(0.8) { // several workers run at once
	}
}

// finishCommit ends a series of appends with finish, which may commit them within this event. An event takes no
// time, so on a disk that is not quick at the moment it only starts the commit.
func (b *broker) finishCommit(pending *partition.PendingCommit, finish func(*partition.PendingCommit)) {
	if b.dead || !b.hasQuickDisk() || b.scheduler.now < b.diskStalledUntil {
		pending.Start()
		return
	}
	b.syncs.commitTime = 0
	before, _ := b.journalWriter.Journal.Usage()
	finish(pending)
	if after, _ := b.journalWriter.Journal.Usage(); after > before {
		b.sim.count(commitsByWriters)
	}
}

// checkSyncRequested checks INV-R16. waiter says who needs the replica's records on disk.
func (r *localReplica) checkSyncRequested(waiter string) {
	b := r.broker
	if !b.sim.plan.synced || b.dead || !r.Online() {
		return
	}
	durable := max(r.log.Durable(), r.log.Start()) // retention may have deleted what only the journal had
	if durable < r.log.End() && !r.HasRequestedSync() {
		b.scheduler.failf("INV-R16: %s waits for %v on %s, which has not requested a sync", waiter, r.Name, b.name)
	}
}

// syncClock is the clock of a broker's partitions. A commit happens in one event after its time has passed, so the
// reading that follows it adds that time, and the journal's writer measures it.
type syncClock struct {
	env.Clock
	syncs *syncs
}

func (c syncClock) Now() time.Time {
	uncounted := c.syncs.uncounted
	c.syncs.uncounted = 0
	return c.Clock.Now().Add(uncounted)
}

// ringFS is the file system of a journal, which opens no existing file but its ring.
type ringFS struct {
	env.FS
	broker *broker
}

func (f ringFS) Open(name string) (env.File, error) {
	file, err := f.FS.Open(name)
	return ringFile{File: file, syncs: &f.broker.syncs}, err
}

type ringFile struct {
	env.File
	syncs *syncs
}

func (f ringFile) Sync() error {
	err := f.File.Sync()
	if err == nil {
		f.syncs.uncounted = f.syncs.commitTime
	}
	return err
}
