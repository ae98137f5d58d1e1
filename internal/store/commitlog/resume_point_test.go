package commitlog_test

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

const resumeFile = "/data/pageviews-0/moldau.resume"

// newResumeHarness creates a segment with two resume points below the recovery point, and batches
// after them.
func newResumeHarness(t *testing.T, seed uint64) (w *harness, pick chooser, uncoveredBytes int64) {
	t.Helper()
	pick = seeded(seed)
	c := DefaultConfig()
	c.IndexIntervalBytes = 300
	w = newHarness(c)
	requireNoError(t, w.openLog(false))
	for range 2 {
		for range 20 {
			requireNoError(t, w.append(pick))
			requireNoError(t, w.appendMarker(pick))
		}
		requireNoError(t, w.log.SaveResumePoint(w.log.ResumePoint(1)))
	}
	if w.log.ResumePoint(1) != nil || w.log.BytesSinceResumePoint() != 0 {
		t.Fatalf("%d bytes are to be read right after a resume point", w.log.BytesSinceResumePoint())
	}
	requireNoError(t, w.append(pick))
	requireNoError(t, w.flush(nil))
	requireNoError(t, w.checkpoint())
	requireNoError(t, w.append(pick))
	return w, pick, w.log.BytesSinceResumePoint()
}

func requireNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Recovery scans only the batches after the resume point, and reaches the same state as a full
// scan.
func TestRecoveryBeginsAtTheResumePoint(t *testing.T) {
	for seed := range uint64(20) {
		w, pick, _ := newResumeHarness(t, seed)
		for range 3 { // each recovery starts from the state left by the previous one
			want := w.log.BytesSinceResumePoint()
			requireNoError(t, w.crash(memfs.All, 0))
			if n := w.log.Recovery().Scanned; n != want || n != w.log.BytesSinceResumePoint() {
				t.Errorf("seed %d: %d bytes were scanned, want %d; the next time %d",
					seed, n, want, w.log.BytesSinceResumePoint())
			}
			requireNoError(t, w.check(pick))
			requireNoError(t, w.append(pick))
			requireNoError(t, w.log.SaveResumePoint(w.log.ResumePoint(1)))
			requireNoError(t, w.flush(nil))
			requireNoError(t, w.checkpoint())
			requireNoError(t, w.append(pick))
		}
	}
}

// A resume point above the recovery point is ignored, because the data it covers was not synced.
func TestResumePointAboveTheRecoveryPoint(t *testing.T) {
	w, pick, _ := newResumeHarness(t, 1)
	w.checkpointedRecoveryPoint = 3
	requireNoError(t, w.crash(memfs.All, 0))
	if n := w.log.Recovery().Scanned; n != w.log.Size() {
		t.Errorf("%d bytes were scanned of %d", n, w.log.Size())
	}
	requireNoError(t, w.check(pick))
	w.checkpointedRecoveryPoint = w.log.End() // the resume point becomes usable
	want := w.log.BytesSinceResumePoint()
	requireNoError(t, w.crash(memfs.All, 0))
	if n := w.log.Recovery().Scanned; n != want || n >= w.log.Size()/2 {
		t.Errorf("%d bytes were scanned of %d, want %d", n, w.log.Size(), want)
	}
}

// If any byte of the resume file is corrupt, recovery starts at the last valid resume point.
func TestCorruptResumePoint(t *testing.T) {
	for at := 0; ; at += 7 {
		w, pick, after := newResumeHarness(t, 2)
		f, err := w.fs.Open(resumeFile)
		requireNoError(t, err)
		size, err := f.Size()
		requireNoError(t, err)
		if int64(at) >= size {
			return
		}
		b, err := env.ReadFile(w.fs, resumeFile, size)
		requireNoError(t, err)
		_, err = f.WriteAt([]byte{b[at] ^ 0x10}, int64(at))
		requireNoError(t, err)
		requireNoError(t, f.Close())
		requireNoError(t, w.crash(memfs.All, 0))
		if n := w.log.Recovery().Scanned; n <= after {
			t.Fatalf("byte %d is wrong, and only %d bytes were scanned", at, n)
		}
		if err := w.check(pick); err != nil {
			t.Fatalf("byte %d is wrong: %v", at, err)
		}
	}
}

// A resume point is not reused after its batches were truncated and replaced by others of the same
// size.
func TestResumePointAfterTruncation(t *testing.T) {
	same := func(string, int) int { return 0 } // the batches differ only in their timestamps
	w := newHarness(DefaultConfig())
	requireNoError(t, w.openLog(false))
	fill := func() {
		for range 20 {
			w.now = w.now.Add(time.Minute)
			requireNoError(t, w.append(same))
		}
	}
	fill()
	requireNoError(t, w.log.SaveResumePoint(w.log.ResumePoint(1)))
	fill()
	late := w.log.ResumePoint(1)
	requireNoError(t, w.truncate(func(_ string, n int) int { return n - 1 }))
	requireNoError(t, w.log.SaveResumePoint(late))
	fill()
	fill()
	requireNoError(t, w.flush(nil))
	requireNoError(t, w.checkpoint())
	requireNoError(t, w.crash(memfs.All, 0))
	requireNoError(t, w.check(same))
	if n := w.log.Recovery().Scanned; n != w.log.Size() {
		t.Errorf("%d bytes were scanned of %d", n, w.log.Size())
	}
}

// Indexes rebuilt with a different index.interval.bytes are not mixed with the entries in the
// resume file.
func TestResumePointAfterIndexIntervalChange(t *testing.T) {
	for name, interval := range map[string]int64{"rarer": 1 << 20, "denser": 1} {
		t.Run(name, func(t *testing.T) {
			w, pick, _ := newResumeHarness(t, 4)
			w.checkpointedRecoveryPoint = 45 // above the first resume point, below the second
			for range 3 {
				w.opt.Config.IndexIntervalBytes = interval
				requireNoError(t, w.crash(memfs.All, 0))
				for range 20 {
					requireNoError(t, w.append(pick))
				}
				if p := w.log.ResumePoint(1); p != nil {
					requireNoError(t, w.log.SaveResumePoint(p))
				}
				requireNoError(t, w.flush(nil))
				requireNoError(t, w.checkpoint())
			}
			requireNoError(t, w.crash(memfs.All, 0))
			requireNoError(t, w.check(pick))
			requireNoError(t, w.closeAndVerify())
		})
	}
}

// If the resume file lists more aborted transactions than the transaction index, Open rebuilds the
// index even after a clean shutdown.
func TestResumePointAfterTheTransactionIndexIsLost(t *testing.T) {
	w, pick, _ := newResumeHarness(t, 1)
	requireNoError(t, w.log.Close())
	requireNoError(t, w.fs.Remove("/data/pageviews-0/00000000000000000000.txnindex"))
	requireNoError(t, w.openLog(true))
	requireNoError(t, w.append(pick))
	if p := w.log.ResumePoint(1); p != nil {
		requireNoError(t, w.log.SaveResumePoint(p))
	}
	requireNoError(t, w.flush(nil))
	requireNoError(t, w.checkpoint())
	requireNoError(t, w.crash(memfs.All, 0))
	requireNoError(t, w.check(pick))
}

// Recovery removes a resume point for records lost in a power loss, and another producer then
// writes batches of the same size. A second power loss must not restore the resume point.
func TestRemovedResumePointDoesNotReappear(t *testing.T) {
	w := newHarness(DefaultConfig())
	requireNoError(t, w.openLog(false))
	by := func(producer int) chooser {
		return func(label string, _ int) int { return map[string]int{"producer": producer}[label] }
	}
	requireNoError(t, w.append(by(1)))
	requireNoError(t, w.log.SaveResumePoint(w.log.ResumePoint(1)))
	requireNoError(t, w.flush(nil))
	requireNoError(t, w.checkpoint())
	requireNoError(t, w.append(by(1)))
	requireNoError(t, w.log.SaveResumePoint(w.log.ResumePoint(1)))
	f, err := w.fs.Open(resumeFile)
	requireNoError(t, err)
	requireNoError(t, f.Sync()) // the operating system may do this at any time
	requireNoError(t, f.Close())
	requireNoError(t, w.crash(memfs.None, 0))
	requireNoError(t, w.append(by(2)))
	requireNoError(t, w.crash(memfs.Content, 0))
	requireNoError(t, w.flush(nil))
	requireNoError(t, w.checkpoint())
	requireNoError(t, w.crash(memfs.All, 0))
	requireNoError(t, w.check(by(0)))
}
