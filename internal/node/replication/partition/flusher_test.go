package partition

import (
	"errors"
	"log/slog"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// testDir is a set of partitions that share a flusher and a volume.
type testDir struct {
	t       *testing.T
	fs      *memfs.FS
	watched env.FS
	logDir  *Directory
	flusher *Flusher
	all     []*harness

	checkpoints int // number of recovery point checkpoints requested

	mu    sync.Mutex
	calls map[string]int // file system calls by kind
	fail  map[string]error
}

// newTestDir creates n leader partitions with settings s.
func newTestDir(t *testing.T, n int, s Settings) *testDir {
	t.Helper()
	d := &testDir{
		t:      t,
		fs:     memfs.New(),
		logDir: NewDirectory("/data"),
		calls:  map[string]int{},
		fail:   map[string]error{},
	}
	d.watched = env.Watch(d.fs, func(err error) { d.logDir.Fail(err) }, func(error) {})
	if err := d.fs.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	volume, err := d.watched.OpenVolume("/data")
	if err != nil {
		t.Fatal(err)
	}
	d.flusher = NewFlusher(env.Real(), slog.New(slog.DiscardHandler), volume)
	for i := range n {
		d.add(i, s)
	}
	d.fs.SetHook(d.countCall)
	return d
}

// countCall counts a file system call, and returns the error that is injected for its kind.
func (d *testDir) countCall(op memfs.Op) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls[op.Kind]++
	return d.fail[op.Kind]
}

func (d *testDir) add(i int, s Settings) *harness {
	d.t.Helper()
	if s.Log == (commitlog.Config{}) {
		s.Log = commitlog.DefaultConfig()
	}
	tp := moldau.TopicPartition{Topic: "t", Partition: int32(i)}
	h := &harness{t: d.t, fs: d.fs, flusher: d.flusher}
	h.Partition = New(tp, ident.TopicID{1}, d.logDir, d.flusher, new(TopicStats), &s)
	h.lead(1, 1)
	log, err := commitlog.Open(commitlog.Options{
		FS:        d.watched,
		Now:       time.Now,
		Dir:       "/data/" + tp.String(),
		Partition: tp,
		TopicID:   h.ID,
		Config:    s.Log,
	})
	if err == nil {
		err = h.FinishLoading(log, 0)
	}
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { _ = log.Close() }) // Close fails if the log has failed
	d.all = append(d.all, h)
	return h
}

// failOn makes every file system call of this kind return err. A nil err clears the fault.
func (d *testDir) failOn(kind string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fail[kind] = err
}

// resetCalls returns the number of calls of this kind and resets the counter.
func (d *testDir) resetCalls(kind string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.calls[kind]
	d.calls[kind] = 0
	return n
}

// run runs the flusher until the returned function is called.
func (d *testDir) run() (stop func()) {
	stopped := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { d.flusher.Run(stopped, func() { d.checkpoints++ }) })
	if g := d.logDir.journalWriter; g != nil {
		running.Go(func() { g.Run(stopped) })
	}
	return func() { close(stopped); running.Wait() }
}

// blockVolumeSync blocks volume syncs until the returned function is called.
func (d *testDir) blockVolumeSync() (release func()) {
	released := make(chan struct{})
	d.fs.SetHook(func(op memfs.Op) error {
		err := d.countCall(op)
		if op.Kind == "syncvolume" {
			<-released
		}
		return err
	})
	return func() { close(released) }
}

// A durable append that arrives during a background sync of the volume does not wait for it.
func TestAppendDuringVolumeSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 2, defaultSettings())
		h := d.add(2, syncedSettings())
		stop := d.run()
		synctest.Wait()
		release := d.blockVolumeSync()
		for _, lazy := range d.all[:2] {
			lazy.append(lazy.batch(1, 10), false, nil, 0)
		}
		time.Sleep(flushIntervalMax)
		synctest.Wait()
		var w outcomes
		h.append(h.batch(1, 10), true, &w, 0)
		synctest.Wait()
		w.expect(t, 0, errcode.None)
		release()
		stop()
	})
}

// A failed volume sync may concern any file and is reported only once, so it takes the whole
// directory offline.
func TestFailedVolumeSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 2, defaultSettings())
		idle := d.add(2, syncedSettings())
		for _, h := range d.all[:2] {
			h.append(h.batch(1, 10), false, nil, 0)
		}
		d.failOn("syncvolume", errDisk)
		stop := d.run()
		time.Sleep(flushIntervalMax)
		synctest.Wait()
		d.failOn("syncvolume", nil)
		for i, h := range d.all {
			if !errors.Is(h.Failure(), errDisk) || h.Log() != nil {
				t.Errorf("partition %d is online after a failed volume sync: %v", i, h.Failure())
			}
		}
		if _, code, _ := idle.Append(idle.batch(1, 10), true, nil, 0); code != errcode.KafkaStorageError {
			t.Errorf("an append got %v", code)
		}
		d.resetCalls("sync")
		time.Sleep(time.Hour)
		if d.resetCalls("sync") > 0 || d.resetCalls("syncvolume") > 1 {
			t.Error("a sync was tried after the failure")
		}
		stop()
	})
}

// Checks when a log without waiters is synced.
func TestBackgroundFlushTiming(t *testing.T) {
	at := func(change func(*Settings)) Settings {
		s := defaultSettings()
		s.Log = commitlog.DefaultConfig()
		change(&s)
		return s
	}
	for name, c := range map[string]struct {
		settings Settings
		appends  int
		want     time.Duration
	}{
		"an idle log":          {defaultSettings(), 1, flushIntervalMax},
		"flush.ms":             {at(func(s *Settings) { s.FlushMs = 300 }), 1, 300 * time.Millisecond},
		"flush.ms=0":           {at(func(s *Settings) { s.FlushMs = 0 }), 1, 0},
		"flush.messages=3":     {at(func(s *Settings) { s.FlushMessages = 3 }), 2, 0}, // batches of two
		"below flush.messages": {at(func(s *Settings) { s.FlushMessages = 5 }), 2, flushIntervalMax},
		"a sealed segment":     {at(func(s *Settings) { s.Log.SegmentBytes = 100 }), 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newTestDir(t, 1, c.settings)
				h := d.all[0]
				stop := d.run()
				for range c.appends {
					h.append(h.batch(2, 10), false, nil, 0)
				}
				if c.want > 0 {
					time.Sleep(c.want - time.Millisecond)
					synctest.Wait()
					if h.Log().RecoveryPoint() != 0 {
						t.Fatalf("synced before %v", c.want)
					}
					time.Sleep(time.Millisecond)
				}
				synctest.Wait()
				if point, end := h.Log().RecoveryPoint(), h.Log().End(); point != end || d.flusher.Unsynced() != 0 {
					t.Errorf("after %v the recovery point is %d of %d, %d bytes are unsynced",
						c.want, point, end, d.flusher.Unsynced())
				}
				d.resetCalls("sync")
				time.Sleep(time.Hour)
				if n := d.resetCalls("sync"); n != 0 {
					t.Errorf("%d syncs of a log that is synced", n)
				}
				stop()
			})
		})
	}
}

// Recovered records of a durable topic are synced, and so become readable, without waiting for the
// background flush. A worker may dequeue a partition before it is online; with this many logs, that
// happens in most runs.
func TestRecoveredRecordsAreSyncedImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		d := newTestDir(t, n, defaultSettings())
		for _, h := range d.all {
			h.append(h.batch(1, 10), false, nil, 0)
			if err := h.MarkGone().Close(); err != nil {
				t.Fatal(err)
			}
		}
		d.all = nil
		stop := d.run()
		for i := range n {
			d.add(i, syncedSettings())
		}
		synctest.Wait()
		for i, h := range d.all {
			if h.HighWatermark() != 1 {
				t.Errorf("partition %d has high watermark %d, want 1", i, h.HighWatermark())
			}
		}
		stop()
	})
}

// A change of flush.ms also applies to records that were appended earlier.
func TestFlushMsChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 1, defaultSettings())
		h := d.all[0]
		stop := d.run()
		h.append(h.batch(1, 10), false, nil, 0)
		s := defaultSettings()
		s.Log, s.FlushMs = commitlog.DefaultConfig(), 50
		h.Reconfigure(&s)
		time.Sleep(50 * time.Millisecond)
		synctest.Wait()
		if h.Log().RecoveryPoint() != 1 {
			t.Error("log was not synced within the new flush.ms")
		}
		h.append(h.batch(1, 10), false, nil, 0)
		s.FlushMs = 60_000
		h.Reconfigure(&s)
		time.Sleep(50 * time.Millisecond)
		synctest.Wait()
		if h.Log().RecoveryPoint() != 2 {
			t.Error("raising flush.ms postponed a scheduled flush")
		}
		stop()
	})
}

// One volume sync covers all logs that have been written during an interval.
func TestBackgroundFlushSharesOneSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 100, defaultSettings())
		stop := d.run()
		for _, h := range d.all {
			h.append(h.batch(1, 10), false, nil, 0)
			time.Sleep(flushIntervalMax / 100)
		}
		synctest.Wait()
		for i, h := range d.all {
			if h.Log().RecoveryPoint() != 1 {
				t.Fatalf("log %d is not synced", i)
			}
		}
		if n := d.resetCalls("syncvolume"); n != 2 { // the second is for the leader epoch checkpoints
			t.Errorf("%d syncs of the volume", n)
		}
		stop()
	})
}

// The unsynced bytes of a directory, which recovery must read after a crash, stay within the limit.
// The largest logs are synced first.
func TestUnsyncedBytesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 20, defaultSettings())
		d.flusher.unsyncedMax = 10_000
		stop := d.run()
		for i := range 100 { // most bytes go to one log
			d.all[0].append(d.all[0].batch(1, 1000), false, nil, 0)
			d.all[1+i%19].append(d.all[1+i%19].batch(1, 10), false, nil, 0)
			synctest.Wait()
			if n := d.flusher.Unsynced(); n > 10_000 {
				t.Fatalf("%d bytes unsynced after %d appends", n, i)
			}
		}
		if point := d.all[0].Log().RecoveryPoint(); point < 90 {
			t.Errorf("the recovery point of the large log is %d of 100", point)
		}
		if point := d.all[5].Log().RecoveryPoint(); point > 1 {
			t.Errorf("a small log was synced up to %d", point)
		}
		if d.checkpoints < 8 || d.checkpoints > 11 {
			t.Errorf("recovery points were checkpointed %d times for about 110 kB", d.checkpoints)
		}
		stop()
	})
}

// Durable topics also trigger checkpoints. Otherwise recovery would reread their synced data.
func TestRecoveryPointsOfDurableTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 2, syncedSettings())
		d.flusher.unsyncedMax = 10_000
		stop := d.run()
		for range 25 {
			d.all[0].append(d.all[0].batch(1, 1000), false, nil, 0)
			synctest.Wait()
		}
		if d.checkpoints != 2 {
			t.Errorf("recovery points were checkpointed %d times for about 27 kB", d.checkpoints)
		}
		stop()
	})
}

// A flush that fails on a full disk is retried without another append, and then completes the
// waiter.
func TestFlushRetriesAfterNoSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 1, syncedSettings())
		h := d.all[0]
		d.failOn("create", syscall.ENOSPC) // fails the leader epoch checkpoint
		stop := d.run()
		var w outcomes
		h.append(h.batch(1, 10), true, &w, 0)
		time.Sleep(10 * flushRetryInterval)
		w.expectNone(t, 0)
		d.failOn("create", nil)
		time.Sleep(flushRetryInterval)
		synctest.Wait()
		w.expect(t, 0, errcode.None)
		stop()
	})
}

// Failing, removing or flushing a partition subtracts its bytes from the unsynced total.
func TestUnsyncedAccounting(t *testing.T) {
	d := newTestDir(t, 3, defaultSettings())
	var want int64
	for _, h := range d.all {
		b := h.batch(1, 100)
		want += int64(len(b))
		h.append(b, false, nil, 0)
	}
	for i, end := range []func(h *harness){
		func(h *harness) { h.Fail(errDisk) },
		func(h *harness) { h.MarkGone() },
		func(h *harness) { _ = h.Flush() },
	} {
		if n := d.flusher.Unsynced(); n != want*int64(3-i)/3 {
			t.Errorf("%d bytes unsynced, want %d", n, want*int64(3-i)/3)
		}
		end(d.all[i])
	}
	if n, due := d.flusher.Unsynced(), len(d.flusher.mu.due); n != 0 || due != 0 {
		t.Errorf("%d bytes unsynced, %d logs due", n, due)
	}
}

// The volume is not synced while another program has much unwritten data, but again afterwards.
func TestNoVolumeSyncBesideAnotherProgramsWrites(t *testing.T) {
	for _, settings := range []Settings{syncedSettings(), defaultSettings()} {
		synctest.Test(t, func(t *testing.T) {
			d := newTestDir(t, 20, settings)
			d.openJournal(1 << 20)
			defer d.run()()
			for _, foreignBytes := range []int64{100 << 20, 1 << 20} {
				d.fs.DirtyBytes.Store(foreignBytes)
				for _, h := range d.all {
					h.append(h.batch(1, 10), false, nil, 0)
				}
				time.Sleep(2 * checkpointInterval)
				synctest.Wait()
				volumes, log := d.resetCalls("syncvolume"), d.all[0].Log()
				if log.RecoveryPoint() != log.End() || (volumes == 0) != (foreignBytes > foreignBytesMax) {
					t.Errorf("beside %d bytes: %d syncs of the volume, and the recovery point is %d of %d",
						foreignBytes, volumes, log.RecoveryPoint(), log.End())
				}
			}
		})
	}
}

// In the transaction log, only some appends wait for a sync. They do not wait for a volume sync that covers it.
func TestOccasionalSyncDuringVolumeSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDir(t, 3, defaultSettings())
		transactions := d.all[0]
		defer d.run()()
		release := d.blockVolumeSync()
		for _, h := range d.all {
			h.append(h.batch(1, 10), false, nil, 0)
		}
		time.Sleep(flushIntervalMax)
		synctest.Wait()
		var w outcomes
		transactions.AppendWith(AppendOptions{Sync: true}, transactions.batch(1, 10), true, &w, 0)
		synctest.Wait()
		w.expect(t, 0, errcode.None)
		release()
		synctest.Wait()
		if volumes, point := d.resetCalls("syncvolume"), transactions.Log().RecoveryPoint(); volumes == 0 || point != 2 {
			t.Errorf("after %d syncs of the volume, the recovery point is %d", volumes, point)
		}
	})
}
