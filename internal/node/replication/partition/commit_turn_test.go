package partition

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/store/journal"
)

// newQuickDir returns a node's only directory, whose commits take no time. It must precede run.
func newQuickDir(t *testing.T, partitions int) *testDir {
	d := newTestDir(t, partitions, syncedSettings())
	d.logDir.IsOnly = true
	d.openJournal(4 << 20)
	d.write(d.all[0], (*PendingCommit).Start)
	d.logDir.journalWriter.CommitNext(false /* gathers */)
	d.resetCalls("sync")
	return d
}

// write appends a small record and calls finish. The result receives the outcome.
func (d *testDir) write(h *harness, finish func(*PendingCommit)) chanWaiter {
	var pending PendingCommit
	result := make(chanWaiter, 1)
	if _, code, err := h.AppendWith(AppendOptions{Commit: &pending}, h.batch(1, 10), true, result, 0); err != nil {
		d.t.Error(code, err)
	}
	finish(&pending)
	return result
}

// commitsItself reports whether a writer's append is durable when finish returns. Nothing else may run the journal.
func (d *testDir) commitsItself(finish func(*PendingCommit)) bool {
	result := d.write(d.all[0], finish)
	hasCommitted := len(result) > 0
	d.logDir.journalWriter.CommitNext(false /* gathers */)
	if code := <-result; code != errcode.None {
		d.t.Error(code)
	}
	return hasCommitted
}

func TestAppendsOfOneRequestShareOneCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newQuickDir(t, 5)
		defer d.run()()
		var pending PendingCommit
		var w outcomes
		for i, h := range d.all {
			synctest.Wait()
			if _, code, err := h.AppendWith(AppendOptions{Commit: &pending}, h.batch(1, 10), true, &w, i); err != nil {
				t.Fatal(code, err)
			}
		}
		pending.Start()
		synctest.Wait()
		for i := range d.all {
			w.expect(t, i, errcode.None)
		}
		if n := d.resetCalls("sync"); n != 1 {
			t.Errorf("%d syncs", n)
		}
	})
}

func TestWriterCommitsOnlyIfThatIsQuick(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*testDir)
		want    bool
	}{
		"quick":             {prepare: func(*testDir) {}, want: true},
		"after a pause":     {prepare: func(*testDir) { time.Sleep(time.Second) }},
		"other directories": {prepare: func(d *testDir) { d.logDir.IsOnly = false }},
		"beside bulk":       {prepare: func(d *testDir) { d.all[1].append(d.all[1].batch(1, 1<<20), true, nil, 0) }},
		"after a stall": {prepare: func(d *testDir) {
			d.fs.SetHook(func(memfs.Op) error {
				time.Sleep(20 * time.Millisecond)
				return nil
			})
			d.commitsItself((*PendingCommit).RunHere)
			d.fs.SetHook(nil)
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := newQuickDir(t, 2)
			c.prepare(d)
			if got := d.commitsItself((*PendingCommit).RunHere); got != c.want {
				t.Errorf("%s: the writer has committed: %t", name, got)
			}
		})
	}
}

// A writer that commits by itself hides other writers, so some commits are left to the journal's goroutine.
func TestOnlyALoneWriterCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newQuickDir(t, 2)
		own := 0
		for range 2 * loneProbe {
			if d.commitsItself((*PendingCommit).RunHereIfAlone) {
				own++
			}
		}
		if want := 2*loneProbe - (loneCommits - 1) - 2; own != want {
			t.Errorf("a lone writer has made %d commits, want %d", own, want)
		}
		d.write(d.all[1], (*PendingCommit).Start)
		for i := range 1 + loneCommits {
			if d.commitsItself((*PendingCommit).RunHereIfAlone) {
				t.Errorf("the writer has made commit %d after another writer's append", i)
			}
		}
	})
}

// The journal's goroutine takes over what arrives during a writer's commit, and does not end before that commit.
func TestTurnReturnsToTheJournal(t *testing.T) {
	for _, stops := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d := newQuickDir(t, 2)
			stop := sync.OnceFunc(d.run())
			defer stop()
			synctest.Wait()
			release := d.blockSyncs(journal.RingName)
			go d.write(d.all[0], (*PendingCommit).RunHere)
			synctest.Wait()
			second := d.write(d.all[1], (*PendingCommit).RunHere)
			var hasStopped atomic.Bool
			if stops {
				go func() {
					stop()
					hasStopped.Store(true)
				}()
			}
			synctest.Wait()
			if hasStopped.Load() || len(second) > 0 {
				t.Error("the first commit was overtaken")
			}
			release()
			synctest.Wait()
			if isCommitted := len(second) > 0; isCommitted == stops || hasStopped.Load() != stops {
				t.Errorf("with stops=%t, the second append is committed: %t", stops, isCommitted)
			}
		})
	}
}

func TestPanicInAWritersCommitFailsTheDirectory(t *testing.T) {
	d := newQuickDir(t, 1)
	d.write(d.all[0], (*PendingCommit).Start)
	d.fs.SetHook(func(memfs.Op) error { panic("a bug") })
	defer func() {
		d.fs.SetHook(nil)
		if recover() == nil || d.all[0].Online() {
			t.Error("the partition is still online")
		}
	}()
	d.logDir.journalWriter.CommitNext(false /* gathers */)
}

func TestFewerSyncsInPlaceOnAQuickDisk(t *testing.T) {
	for pause, want := range map[time.Duration]int32{0: 16, time.Minute: 30} {
		synctest.Test(t, func(t *testing.T) {
			d := newQuickDir(t, 30)
			defer d.run()()
			time.Sleep(pause)
			synctest.Wait()
			var syncs atomic.Int32
			released := make(chan struct{})
			d.fs.SetHook(func(op memfs.Op) error {
				if op.Kind == "sync" && strings.HasSuffix(op.Name, ".log") {
					syncs.Add(1)
					<-released
				}
				return nil
			})
			var w outcomes
			for i, h := range d.all {
				h.append(h.batch(1, 500<<10), true, &w, i)
			}
			synctest.Wait()
			if got := syncs.Load(); got != want {
				t.Errorf("%v after a quick commit, %d logs are synced at once", pause, got)
			}
			close(released)
			synctest.Wait()
			for i := range d.all {
				w.expect(t, i, errcode.None)
			}
		})
	}
}
