package commitlog_test

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// volumeLogs is a set of logs on one volume.
type volumeLogs struct {
	t      *testing.T
	fs     *memfs.FS
	volume env.Volume
	logs   []*Log
}

func newVolumeLogs(t *testing.T, n int) *volumeLogs {
	t.Helper()
	s := &volumeLogs{t: t, fs: memfs.New()}
	if err := errors.Join(s.fs.MkdirAll("/data"), s.fs.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	s.open(n)
	return s
}

func (v *volumeLogs) open(n int) {
	v.t.Helper()
	var err error
	if v.volume, err = v.fs.OpenVolume("/data"); err != nil {
		v.t.Fatal(err)
	}
	v.logs = nil
	for i := range n {
		l, err := Open(Options{
			FS:        v.fs,
			Now:       time.Now,
			Dir:       fmt.Sprintf("/data/t-%d", i),
			Partition: moldau.TopicPartition{Topic: "t", Partition: int32(i)},
			Config:    Config{SegmentBytes: 1000, SegmentMs: 1 << 40, IndexBytesMax: 1 << 20},
		})
		if err != nil {
			v.t.Fatal(err)
		}
		v.t.Cleanup(func() { _ = l.Close() }) // fails for a poisoned log
		v.logs = append(v.logs, l)
	}
}

func (v *volumeLogs) append(i, n int) {
	v.t.Helper()
	for range n {
		if _, err := v.logs[i].Append(batch(v.t, 1, 1000, 300), ident.LeaderEpoch(i)); err != nil {
			v.t.Fatal(err)
		}
	}
}

// countCalls installs a hook that counts file system calls of one kind.
func (v *volumeLogs) countCalls(kind string) *int {
	n := new(int)
	v.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == kind {
			*n++
		}
		return nil
	})
	return n
}

// Volume syncs alone make the records, directory entries, indexes and epochs of all logs durable,
// and a later Flush syncs nothing. New epochs cost a second volume sync, however many logs have one.
func TestFlushTogether(t *testing.T) {
	s := newVolumeLogs(t, 20)
	for i := range s.logs {
		s.append(i, 1+i%7) // some of them roll
	}
	calls := make(map[string]int)
	s.fs.SetHook(func(op memfs.Op) error { calls[op.Kind]++; return nil })
	for i, err := range FlushTogether(s.volume, s.logs) {
		l := s.logs[i]
		if err != nil || l.RecoveryPoint() != l.End() || l.UnsyncedBytes() != 0 {
			t.Errorf("log %d: %v, recovery point %d of %d, %d bytes unsynced",
				i, err, l.RecoveryPoint(), l.End(), l.UnsyncedBytes())
		}
	}
	FlushTogether(s.volume, s.logs)
	if calls["syncvolume"] != 2+1 || calls["sync"]+calls["syncdir"] > 0 {
		t.Errorf("calls with and then without new epochs: %v", calls)
	}
	syncs := s.countCalls("sync")
	for _, l := range s.logs {
		if _, err := l.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	if *syncs != 0 {
		t.Errorf("%d files were synced again", *syncs)
	}
	s.append(3, 2) // not flushed
	s.fs = s.fs.Crash(memfs.None, 0)
	s.open(len(s.logs))
	for i, l := range s.logs {
		if want := moldau.Offset(1 + i%7); l.End() != want || l.LatestEpoch() != ident.LeaderEpoch(i) {
			t.Errorf("after the power loss, log %d ends at %d, epoch %d; want %d", i, l.End(), l.LatestEpoch(), want)
		}
	}
}

// A failed volume sync poisons every log in the call. A log that is closed, or has no space for its
// epoch checkpoint, does not affect the others.
func TestFlushTogetherErrors(t *testing.T) {
	s := newVolumeLogs(t, 4)
	for i := range s.logs {
		s.append(i, 1)
	}
	if err := s.logs[3].Close(); err != nil {
		t.Fatal(err)
	}
	s.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "create" && op.Name == "/data/t-0/leader-epoch-checkpoint.staged.tmp" {
			return syscall.ENOSPC
		}
		return nil
	})
	errs := FlushTogether(s.volume, s.logs)
	if !errors.Is(errs[0], ErrNoSpace) || errs[1] != nil || errs[2] != nil || !errors.Is(errs[3], ErrClosed) {
		t.Fatal(errs)
	}
	if s.logs[0].RecoveryPoint() != 0 || s.logs[0].Poisoned() != nil || s.logs[1].RecoveryPoint() != 1 {
		t.Errorf("recovery points %d, %d; %v",
			s.logs[0].RecoveryPoint(), s.logs[1].RecoveryPoint(), s.logs[0].Poisoned())
	}
	s.append(2, 1)
	errDisk := errors.New("the disk has failed")
	s.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "syncvolume" {
			return errDisk
		}
		return nil
	})
	for i, err := range FlushTogether(s.volume, s.logs[:3]) {
		if l := s.logs[i]; !errors.Is(err, errDisk) || l.Poisoned() == nil || (l.RecoveryPoint() == l.End() && i != 1) {
			t.Errorf("log %d: %v, poisoned: %v, recovery point %d of %d",
				i, err, l.Poisoned(), l.RecoveryPoint(), l.End())
		}
	}
	s.fs.SetHook(nil)
	if _, err := s.logs[2].Flush(); !errors.Is(err, ErrPoisoned) {
		t.Errorf("the next flush: %v", err)
	}
}

// A batch appended during a sync may not be covered by it, and is left to the next flush (INV-L1).
func TestAppendDuringSync(t *testing.T) {
	for kind, flush := range map[string]func(*volumeLogs) error{
		"sync":       func(s *volumeLogs) error { _, err := s.logs[0].Flush(); return err },
		"syncvolume": func(s *volumeLogs) error { return FlushTogether(s.volume, s.logs)[0] },
	} {
		t.Run(kind, func(t *testing.T) {
			s := newVolumeLogs(t, 1)
			s.append(0, 2)
			s.fs.SetHook(func(op memfs.Op) error {
				if op.Kind == kind {
					s.fs.SetHook(nil)
					s.append(0, 1)
				}
				return nil
			})
			for _, durable := range []moldau.Offset{2, 3} {
				if err := flush(s); err != nil {
					t.Fatal(err)
				}
				if l := s.logs[0]; l.RecoveryPoint() != durable || l.UnsyncedBytes() > 0 != (durable < 3) {
					t.Errorf("recovery point %d, want %d of %d; %d bytes unsynced",
						l.RecoveryPoint(), durable, l.End(), l.UnsyncedBytes())
				}
			}
		})
	}
}

// TestPowerLossAfterRetentionOfUnsyncedSegments deletes segments that were never synced. Their files
// still exist at the power loss, below the recovery point.
func TestPowerLossAfterRetentionOfUnsyncedSegments(t *testing.T) {
	fsys, o := memfs.New(), options(t)
	o.FS = fsys
	o.Dir = "/pageviews-0"
	o.RequireComplete = true
	o.Config.SegmentBytes, o.Config.RetentionBytes = 1024, 1024
	l := open(t, o)
	for range 10 {
		if _, err := l.Append(batch(t, 1, moldau.Timestamp(o.Now().UnixMilli()), 600), 0); err != nil {
			t.Fatal(err)
		}
	}
	if res, err := l.ApplyRetention(o.Now(), l.End()); err != nil || res.Segments == 0 {
		t.Fatalf("retention deleted %d segments: %v", res.Segments, err)
	}
	if _, err := l.Flush(); err != nil {
		t.Fatal(err)
	}
	o.RecoveryPoint = l.RecoveryPoint()
	o.LogStart = l.Start()
	o.LogStartKnown = true
	o.ShutdownKind = ShutdownRebooted
	for _, keep := range memfs.Keeps {
		o.FS = fsys.Crash(keep, 1)
		if recovered := open(t, o); recovered.Corruption() != nil || recovered.End() != l.End() {
			t.Errorf("%v: the log ends at %d instead of %d: %v", keep, recovered.End(), l.End(), recovered.Corruption())
		}
	}
}

// TestPowerLossKeepsFirstSegment rolls a log that was never flushed. If the second segment survived
// without the first, the log would appear to start later, and a follower would never fetch the
// missing records.
func TestPowerLossKeepsFirstSegment(t *testing.T) {
	fsys, o := memfs.New(), options(t)
	o.FS = fsys
	o.Dir = "/pageviews-0"
	o.Config.SegmentBytes = 1024
	l := open(t, o)
	for range 3 {
		if _, err := l.Append(batch(t, 1, 1, 600), 0); err != nil {
			t.Fatal(err)
		}
	}
	o.RequireComplete, o.ShutdownKind = true, ShutdownRebooted
	for seed := range uint64(50) {
		o.FS = fsys.Crash(memfs.Some, seed)
		if start := open(t, o).Start(); start != 0 {
			t.Fatalf("seed %d: the log starts at offset %d", seed, start)
		}
	}
}

// TestPowerLossWhileRecoveryResetsLog covers a log whose unsynced records were deleted and then
// lost, so that recovery restarts it at the log start offset. The power fails again at each change.
func TestPowerLossWhileRecoveryResetsLog(t *testing.T) {
	first, o := memfs.New(), options(t)
	o.FS = first
	o.Dir = "/pageviews-0"
	o.Config.SegmentBytes = 1024
	l := open(t, o)
	for range 3 {
		if _, err := l.Append(batch(t, 1, 1, 600), 0); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := l.Flush(); err != nil {
		t.Fatal(err)
	}
	o.RequireComplete = true
	o.ShutdownKind = ShutdownRebooted
	o.RecoveryPoint = 3
	o.LogStart = 8
	o.LogStartKnown = true
	second := first.Crash(memfs.None, 1)
	var states []*memfs.FS
	second.SetHook(func(memfs.Op) error {
		states = append(states, second.Crash(memfs.None, 1), second.Crash(memfs.All, 1))
		return nil
	})
	o.FS = second
	open(t, o)
	for _, o.FS = range append(states, second.Crash(memfs.None, 1)) {
		if l := open(t, o); l.Corruption() != nil || l.Start() != 8 || l.End() != 8 {
			t.Fatalf("the log has the offsets %d to %d, want 8 to 8: %v", l.Start(), l.End(), l.Corruption())
		}
	}
}
