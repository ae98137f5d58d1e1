package commitlog_test

import (
	"bytes"
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// fullAt returns a hook that lets n calls that need disk space succeed, and fails the given number
// of calls after them with ENOSPC. Every second failing write is partial.
func fullAt(n, calls int) func(memfs.Op) error {
	count := 0
	return func(op memfs.Op) error {
		if op.Kind != "create" && op.Kind != "write" && op.Kind != "rename" {
			return nil
		}
		count++
		switch {
		case count <= n || count > n+calls:
			return nil
		case op.Kind == "write" && count%2 == 0:
			return memfs.ShortWrite{N: op.Len / 2, Err: syscall.ENOSPC}
		}
		return syscall.ENOSPC
	}
}

// handleNoSpace continues after the named step failed with ENOSPC, and checks that the step was
// rolled back if it has to be.
func (h *harness) handleNoSpace(name string, stepErr error) error {
	h.pending = nil
	switch name {
	case "truncate": // a truncation cannot be rolled back
		return h.crash(memfs.All, 0)
	case "reopen", "kill":
		h.fs = h.fs.Crash(memfs.All, 0) // Open failed, so retry it
		return h.openLog(false)
	case "compact":
		// The pass has ended. Complete the renames of its committed groups.
		for range 5 { // the volume is full for at most four calls
			if err := h.log.DeleteObsoleteFiles(h.now, h.log.Start()); err == nil {
				break
			}
		}
		h.beforePass = nil
	}
	if !errors.Is(stepErr, ErrNoSpace) {
		return fmt.Errorf("the error does not wrap ErrNoSpace: %w", stepErr)
	}
	segs := h.log.Segments()
	active := segs[len(segs)-1]
	info, err := h.fs.Stat(fmt.Sprintf("%s/%020d.log", h.log.Dir(), active.Base))
	if err != nil || info.Size() != active.Bytes {
		return fmt.Errorf("the file of the active segment has %d bytes, want %d: %w", info.Size(), active.Bytes, err)
	}
	return h.log.Poisoned()
}

// TestNoSpaceAtEveryCall injects ENOSPC at every call that needs disk space, for one or several
// calls. The affected operation must fail and leave the log, its files and the producer state
// unchanged (KAFKA-6683), also after a kill.
func TestNoSpaceAtEveryCall(t *testing.T) {
	seeds, steps := uint64(10), 50
	if testing.Short() {
		seeds, steps = 3, 30
	}
	failures := map[string]int{}
	for seed := range seeds {
		for n := 0; ; n++ {
			full, err := runWithNoSpace(seed, steps, n, 1+int(seed+uint64(n))%4, failures)
			if err != nil {
				t.Fatalf("trace %d, call %d: %v", seed, n, err)
			}
			if !full {
				break
			}
		}
	}
	for _, name := range []string{"append", "marker", "flush", "reopen"} {
		if failures[name] == 0 && !testing.Short() {
			t.Errorf("%s never hit a full volume: %v", name, failures)
		}
	}
}

// runWithNoSpace runs a workload with injected ENOSPC and reports whether any step hit it.
func runWithNoSpace(seed uint64, steps, n, calls int, failures map[string]int) (full bool, err error) {
	pick := seeded(seed)
	c := pickConfig(pick)
	if seed%3 > 0 {
		c.SegmentBytes = 600
	}
	w := newHarness(c)
	w.noTruncation = true // the model cannot represent a truncation that fails during a pass
	if err := w.openLog(false); err != nil {
		return false, err
	}
	w.fs.SetHook(fullAt(n, calls))
	for i := range steps {
		name, err := w.step(pick)
		if i%9 == 8 && err == nil {
			name, err = "flush", w.flush(pick)
		}
		if err != nil && env.NoSpace(err) {
			full = true
			failures[name]++
			err = w.handleNoSpace(name, err)
		}
		if err == nil {
			err = w.check(pick)
		}
		if err != nil {
			return full, fmt.Errorf("step %d, %s: %w", i, name, err)
		}
	}
	if err := w.crash(memfs.All, 0); err != nil {
		return full, err
	}
	return full, w.check(pick)
}

// Appends fail on a full volume and succeed again after retention frees space.
func TestAppendsResumeAfterSpaceIsFreed(t *testing.T) {
	c := DefaultConfig()
	c.SegmentBytes, c.FileDeleteDelayMs = 4000, 0
	w := newHarness(c)
	w.fs.Capacity = 30_000
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	pick := seeded(1)
	for range 3 {
		var err error
		for n := 0; err == nil; n++ {
			if n > 1000 {
				t.Fatal("the volume does not fill")
			}
			err = w.append(pick)
		}
		if !errors.Is(err, ErrNoSpace) || w.log.Poisoned() != nil {
			t.Fatalf("a full volume: %v, poisoned: %v", err, w.log.Poisoned())
		}
		w.pending = nil
		if err := w.check(pick); err != nil {
			t.Fatal(err)
		}
		w.start = w.log.End() - 3
		if err := w.log.AdvanceStart(w.start); err != nil {
			t.Fatal(err)
		}
		w.fs.SetHook(func(op memfs.Op) error { // at first, even a rename finds no space
			if op.Kind == "rename" {
				return syscall.ENOSPC
			}
			return nil
		})
		if err := w.applyRetention(func(string, int) int {
			return 1
		}); !errors.Is(err, ErrNoSpace) || w.log.Poisoned() != nil {
			t.Fatal(err)
		}
		w.fs.SetHook(nil)
		if err := w.log.DeleteObsoleteFiles(w.now, w.log.Start()); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.crash(memfs.All, 0); err != nil {
		t.Fatal(err)
	}
	if err := w.check(pick); err != nil {
		t.Fatal(err)
	}
}

// ENOSPC poisons the log if the rollback fails, because the content of the file is unknown.
func TestNoSpaceThatCannotBeUndone(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	w.fs.SetHook(func(op memfs.Op) error {
		switch op.Kind {
		case "write":
			return memfs.ShortWrite{N: 10, Err: syscall.ENOSPC}
		case "truncate":
			return syscall.EIO
		}
		return nil
	})
	err := w.append(seeded(1))
	if err == nil || errors.Is(err, ErrNoSpace) || !errors.Is(w.log.Poisoned(), ErrPoisoned) {
		t.Errorf("%v, poisoned: %v", err, w.log.Poisoned())
	}
}

// ENOSPC from a sync poisons the log, because the unwritten pages may be lost (fsyncgate).
func TestNoSpaceInSyncIsAFailure(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	if err := w.append(seeded(1)); err != nil {
		t.Fatal(err)
	}
	w.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "sync" {
			return syscall.ENOSPC
		}
		return nil
	})
	if _, err := w.log.Flush(); err == nil || errors.Is(err, ErrNoSpace) || !errors.Is(w.log.Poisoned(), ErrPoisoned) {
		t.Errorf("%v, poisoned: %v", err, w.log.Poisoned())
	}
}

// An abort marker is rolled back if there is no space for its transaction index entry.
func TestNoSpaceForTheTransactionIndex(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	data := w.buildBatch(seeded(3), 100)
	if _, err := w.log.Append(data.raw, 0); err != nil {
		t.Fatal(err)
	}
	end, before := w.log.End(), w.log.Producers()
	marker := record.BuildMarker(0, 1, 100, 0, record.Marker{Commit: false})
	w.fs.SetHook(func(op memfs.Op) error {
		if op.Kind == "write" && bytes.HasSuffix([]byte(op.Name), []byte(".txnindex")) {
			return memfs.ShortWrite{N: 5, Err: syscall.ENOSPC}
		}
		return nil
	})
	if _, err := w.log.Append(marker, 0); !errors.Is(err, ErrNoSpace) {
		t.Fatal(err)
	}
	if got := w.log.Producers(); w.log.End() != end || got[0] != before[0] {
		t.Errorf("the log ends at %d, want %d; its producer is %+v, was %+v", w.log.End(), end, got[0], before[0])
	}
	w.fs.SetHook(nil)
	if _, err := w.log.Append(marker, 0); err != nil {
		t.Fatal(err)
	}
	if list, err := w.log.AbortedIn(0, w.log.End()); err != nil || len(list) != 1 {
		t.Errorf("aborted: %v, %v", list, err)
	}
}
