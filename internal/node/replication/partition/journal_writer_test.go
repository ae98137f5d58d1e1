package partition

import (
	"bytes"
	"errors"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/journal"
)

// openJournal gives the directory a journal. It must precede run.
func (d *testDir) openJournal(ringBytes int64) {
	d.t.Helper()
	g := NewJournalWriter(d.logDir, d.watched, d.flusher)
	if err := g.Open(d.t.Context(), ringBytes, func() error { return nil }); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(g.Journal.Close)
	d.resetCalls("sync")
}

// blockSyncs blocks the syncs of the files whose names contain part, until the returned function is called.
func (d *testDir) blockSyncs(part string) (release func()) {
	released := make(chan struct{})
	d.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "sync" && strings.Contains(op.Name, part) {
			<-released
		}
		return d.countCall(op)
	})
	return func() { close(released) }
}

func (d *testDir) journalBytes() int64 {
	used, _ := d.flusher.JournalUsage()
	return used
}

// One sync covers all waiting logs, and each append completes exactly once. A checkpoint later flushes them
// together.
func TestManyLogsShareOneCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 50, syncedSettings())
		d.openJournal(1 << 20)
		var w outcomes
		for i, h := range d.all {
			h.append(h.batch(1, 10), true, &w, 2*i)
			h.append(h.batch(1, 10), false, &w, 2*i+1)
		}
		defer d.run()()
		synctest.Wait()
		for i := range 2 * len(d.all) {
			w.expect(t, i, errcode.None)
		}
		if volumes, files := d.resetCalls("syncvolume"), d.resetCalls("sync"); volumes != 0 || files != 1 {
			t.Errorf("%d syncs of the volume, %d of files", volumes, files)
		}
		if n := d.flusher.Unsynced(); n != 0 {
			t.Errorf("%d bytes are counted as unsynced", n)
		}
		time.Sleep(checkpointInterval)
		synctest.Wait()
		if point, used := d.all[49].Log().RecoveryPoint(), d.journalBytes(); point != 2 || used != 0 {
			t.Errorf("after the checkpoint, the recovery point is %d and the journal holds %d bytes", point, used)
		}
		time.Sleep(2 * eraseInterval)
		ring, err := env.ReadFile(d.fs, "/data/"+journal.RingName, 1<<20)
		const stampBytes = 4096
		if err != nil || len(bytes.Trim(ring[:len(ring)-stampBytes], "\x00")) > 0 {
			t.Errorf("the ring is not erased: %v", err)
		}
		d.resetCalls("sync")
		time.Sleep(time.Hour)
		if n := d.resetCalls("sync"); n != 0 {
			t.Errorf("an idle directory has synced %d times", n)
		}
	})
}

// Bulk is written once, and a small append does not wait for its sync. Without bulk, one producer's batches go
// through the journal.
func TestOnlySmallAppendsGoThroughTheJournalBesideBulk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 3, syncedSettings())
		d.openJournal(4 << 20)
		defer d.run()()
		bulk, medium, small := d.all[0], d.all[1], d.all[2]
		release := d.blockSyncs(".log")
		var w outcomes
		for i, h := range []struct {
			*harness
			bytes int
		}{{medium, 80 << 10}, {bulk, 1 << 20}, {medium, 80 << 10}, {small, 100}} {
			h.append(h.batch(1, h.bytes), true, &w, i)
			synctest.Wait()
		}
		w.expect(t, 0, errcode.None)
		w.expectNone(t, 1)
		w.expectNone(t, 2)
		w.expect(t, 3, errcode.None)
		release()
		synctest.Wait()
		w.expect(t, 1, errcode.None)
		w.expect(t, 2, errcode.None)
		if used := d.journalBytes(); used > 100<<10 {
			t.Errorf("the journal holds %d bytes", used)
		}
	})
}

// A move holds the mutex of its partition while it writes to another disk.
func TestLockedPartitionDelaysNoOther(t *testing.T) {
	d := newTestDir(t, 2, syncedSettings())
	d.openJournal(1 << 20)
	locked, other := d.all[0], d.all[1]
	results := []chanWaiter{make(chanWaiter, 1), make(chanWaiter, 1)}
	locked.append(locked.batch(1, 10), true, results[0], 0)
	other.append(other.batch(1, 10), true, results[1], 0)
	locked.mu.Lock()
	defer d.run()()
	first := <-results[1]
	locked.mu.Unlock()
	if second := <-results[0]; first != errcode.None || second != errcode.None {
		t.Errorf("the appends got %v and %v", first, second)
	}
}

// While no checkpoint can free the ring, the logs are synced in place.
func TestFullRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 2, syncedSettings())
		d.openJournal(64 << 10)
		defer d.run()()
		release := d.blockSyncs(journal.StateName)
		var w outcomes
		for i := range 100 {
			h := d.all[i%2]
			h.append(h.batch(1, 10), true, &w, i)
			synctest.Wait()
			w.expect(t, i, errcode.None)
		}
		if used := d.journalBytes(); used < 48<<10 || used > 64<<10 {
			t.Errorf("the journal holds %d bytes", used)
		}
		release()
		synctest.Wait()
		if used := d.journalBytes(); used > 32<<10 {
			t.Errorf("after the checkpoint, the journal holds %d bytes", used)
		}
	})
}

func TestFailedCommitAcknowledgesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 5, syncedSettings())
		d.openJournal(1 << 20)
		var w outcomes
		for i, h := range d.all {
			h.append(h.batch(1, 10), i%2 == 0, &w, i)
		}
		d.failOn("sync", errDisk)
		defer d.run()()
		synctest.Wait()
		for i, h := range d.all {
			w.expect(t, i, errcode.KafkaStorageError)
			if !errors.Is(h.Failure(), errDisk) || h.HighWatermark() != 0 {
				t.Errorf("partition %d: %v, high watermark %d", i, h.Failure(), h.HighWatermark())
			}
		}
	})
}

// The next start needs the entries of a directory whose checkpoint has failed.
func TestFailedCheckpointKeepsTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 2, syncedSettings())
		d.openJournal(1 << 20)
		defer d.run()()
		for _, h := range d.all {
			h.append(h.batch(1, 10), true, nil, 0)
		}
		d.failOn("syncvolume", errDisk)
		time.Sleep(3 * checkpointInterval)
		contents, err := journal.Read(d.fs, "/data", true)
		if err != nil || len(contents.Logs) != 2 {
			t.Errorf("the journal has %d logs: %v", len(contents.Logs), err)
		}
	})
}

// Btrfs and ZFS need space to overwrite the ring.
func TestCommitWithoutSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 1, syncedSettings())
		d.openJournal(1 << 20)
		d.fs.SetHook(func(op memfs.Op) error {
			if op.Kind == "write" && strings.HasSuffix(op.Name, journal.RingName) {
				return syscall.ENOSPC
			}
			return nil
		})
		defer d.run()()
		var w outcomes
		h := d.all[0]
		h.append(h.batch(1, 10), true, &w, 0)
		synctest.Wait()
		w.expect(t, 0, errcode.None)
		if h.Log().RecoveryPoint() != 1 {
			t.Error("the log was not synced in place")
		}
	})
}

// By default, acks=1 waits for the leader's disk and for nothing else, even below min.insync.replicas.
func TestAcksOneWaitsForTheLeadersDisk(t *testing.T) {
	for _, isExplicit := range []bool{false, true} {
		s := syncedSettings()
		s.MinInSync = 2
		s.IsFlushExplicit = isExplicit
		h := newHarness(t, s)
		h.open()
		alone := Leadership{Self: 1, Epoch: 1, Replicas: []ident.BrokerID{1, 2}, InSync: []ident.BrokerID{1}}
		if err := h.BecomeLeader(alone, h.Settings()); err != nil {
			t.Fatal(err)
		}
		var w outcomes
		at, code, _ := h.Append(h.batch(1, 10), false, &w, 0)
		if isExplicit {
			if code != errcode.NotEnoughReplicas {
				t.Errorf("with flush.messages=1, the append got %v", code)
			}
			continue
		}
		if code != errcode.None || !at.Pending {
			t.Fatalf("the append got %v, %+v", code, at)
		}
		if err := h.BecomeLeader(alone, h.Settings()); err != nil { // this ends the wait of acks=all
			t.Fatal(err)
		}
		w.expectNone(t, 0)
		if err := h.Flush(); err != nil {
			t.Fatal(err)
		}
		w.expect(t, 0, errcode.None)
		if h.HighWatermark() != 0 {
			t.Error("the record is readable")
		}
	}
}

// With concurrent appends to many logs and a ring that is often full, each append completes only after it is
// durable.
func TestJournalWriterUnderLoad(t *testing.T) {
	s := syncedSettings()
	d := newTestDir(t, 40, s)
	d.openJournal(64 << 10)
	defer d.run()()
	var clients sync.WaitGroup
	for c := range 30 {
		clients.Go(func() {
			for i := range 50 {
				h := d.all[(7*c+i)%len(d.all)]
				result := make(chanWaiter, 2)
				at, code, err := h.Append(h.batch(1, 10+c*c*50), c%2 == 0, result, i)
				if code != errcode.None || err != nil || !at.Pending {
					t.Error(code, err, at)
					return
				}
				if code := <-result; code != errcode.None || h.Log().Durable() <= at.Last {
					t.Errorf("got %v with the durable offset %d for append %+v", code, h.Log().Durable(), at)
				}
			}
		})
	}
	clients.Wait()
}

// A producer with five batches of 64 KiB in flight, of which two and three wait in turn.
func TestWayOfBulkFollowsTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 1, syncedSettings())
		d.openJournal(64 << 20)
		h := d.all[0]
		var syncTime time.Duration
		d.fs.SetHook(func(op memfs.Op) error {
			if op.Kind == "sync" {
				time.Sleep(syncTime)
			}
			return nil
		})
		journaledShare := func() float64 {
			before, written := d.journalBytes(), 0
			for end := time.Now().Add(time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
				batches := 2 + written%2
				h.append(h.batch(batches, 60<<10), true, nil, 0)
				written += batches
				d.logDir.journalWriter.CommitNext(false /* gathers */)
				d.flusher.SyncNext()
			}
			return float64(d.journalBytes()-before) / float64(written*60<<10)
		}
		for _, syncTime = range []time.Duration{0, 2 * time.Millisecond, 0} {
			journaledShare() // the verdict takes some time
			if share := journaledShare(); (syncTime == 0 && share > 0.1) || (syncTime > 0 && share < 1) {
				t.Errorf("with syncs of %v, the journal takes %.2f of the bytes", syncTime, share)
			}
		}
	})
}
