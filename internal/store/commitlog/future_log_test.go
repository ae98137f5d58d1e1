package commitlog_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// moveTo copies the log to dir, interleaved with other operations, and then switches the harness to
// the copy.
func (h *harness) moveTo(dir string, pick chooser) error {
	o := h.opt
	o.FS, o.Dir = h.fs, dir
	future, err := Open(o)
	if err != nil {
		return err
	}
	for range pick("rounds", 4) {
		if _, err := future.CopyFrom(h.log, 1+pick("bytes", 2000)); err != nil {
			return fmt.Errorf("follow: %w", err)
		}
		for _, step := range []func(chooser) error{
			h.append, h.appendMarker, h.append, h.advanceStart, h.applyRetention,
		} {
			if err := step(pick); err != nil {
				return err
			}
		}
	}
	for n := 1; n > 0; {
		if n, err = future.CopyFrom(h.log, 1000); err != nil {
			return fmt.Errorf("follow to the end: %w", err)
		}
	}
	if err := future.FinishCopy(h.log); err != nil {
		return err
	}
	if err := errors.Join(future.Close(), h.log.Close()); err != nil {
		return err
	}
	h.opt.Dir = dir
	h.checkpointedRecoveryPoint = future.End()
	h.durable = future.End()
	if err := h.openLog(true); err != nil {
		return err
	}
	if r := h.log.Recovery(); r.Scanned > 0 || len(r.Notes) > 0 {
		return fmt.Errorf("recovery ran when the copy was opened: %+v", r)
	}
	return nil
}

// A future log that is copied during appends, record deletion and retention is equivalent to the
// original, also after kills and power losses.
func TestFutureLogReplacesOriginal(t *testing.T) {
	seeds := uint64(200)
	if testing.Short() {
		seeds = 30
	}
	for seed := range seeds {
		pick := seeded(seed)
		w := newHarness(pickConfig(pick))
		w.noTruncation = true
		if err := w.openLog(false); err != nil {
			t.Fatal(err)
		}
		for move := range 3 {
			for range 15 {
				op := ops[pick("op", len(ops))]
				if op.name == "truncate" { // the copy lacks the older snapshots that a truncation would restore
					continue
				}
				if err := op.run(w, pick); err != nil {
					t.Fatalf("seed %d, %s: %v", seed, op.name, err)
				}
			}
			if err := w.moveTo(fmt.Sprintf("/data/copy%d-0", move), pick); err != nil {
				t.Fatalf("seed %d, copy %d: %v", seed, move, err)
			}
			if err := w.check(pick); err != nil {
				t.Fatalf("seed %d, copy %d: %v", seed, move, err)
			}
			if err := w.crash(memfs.Keep(pick("keep", 3)), seed); err != nil {
				t.Fatalf("seed %d, crash after copy %d: %v", seed, move, err)
			}
			if err := w.check(pick); err != nil {
				t.Fatalf("seed %d, crash after copy %d: %v", seed, move, err)
			}
		}
	}
}

// CopyFrom detects corruption in the source log.
func TestCopyOfCorruptLogFails(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	if err := w.append(seeded(1)); err != nil {
		t.Fatal(err)
	}
	f, err := w.fs.Open(w.opt.Dir + "/00000000000000000000.log")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte{0xff}, record.HeaderLen+1); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	o := w.opt
	o.FS, o.Dir = w.fs, "/data/copy-0"
	future, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := future.CopyFrom(w.log, 1000); !errors.Is(err, ErrCorrupt) {
		t.Error(err)
	}
}
