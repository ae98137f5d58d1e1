package commitlog_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// sizeOf returns the size in bytes of the first n batches.
func (h *harness) sizeOf(n int) (size int) {
	for _, e := range h.entries[:n] {
		size += len(e.raw)
	}
	return size
}

// logFiles returns the content of every .log file, by name.
func (h *harness) logFiles() map[string]string {
	all := map[string]string{}
	entries, _ := h.fs.ReadDir(dir)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".log") {
			b, _ := env.ReadFile(h.fs, dir+e.Name(), 1<<20)
			all[e.Name()] = string(b)
		}
	}
	return all
}

func sameFiles(a, b map[string]string) bool {
	if len(a) != len(b) {
		return false
	}
	for name := range a {
		if a[name] != b[name] {
			return false
		}
	}
	return true
}

// corruptionCase is a way to corrupt a segment of four batches.
type corruptionCase struct {
	name         string
	corrupt      func(w *harness, b []byte) []byte
	validBatches int  // valid batches before the corruption
	needsCRC     bool // only the CRC detects it
}

var corruptionCases = []corruptionCase{
	{"bit flip midway", func(w *harness, b []byte) []byte { b[w.sizeOf(1)+200] ^= 1; return b }, 1, true},
	{"size flipped to more than is left", func(w *harness, b []byte) []byte {
		b[w.sizeOf(1)+8] ^= 1
		return b
	}, 1, false},
	{"size flipped to less than a header", func(w *harness, b []byte) []byte {
		clear(b[w.sizeOf(1)+8 : w.sizeOf(1)+12])
		return b
	}, 1, false},
	{"size flipped by a little", func(w *harness, b []byte) []byte { b[w.sizeOf(1)+11] ^= 1; return b }, 1, false},
	{"magic", func(w *harness, b []byte) []byte { b[w.sizeOf(2)+16] = 1; return b }, 2, false},
	{"offset flipped (KAFKA-3955)", func(w *harness, b []byte) []byte { b[w.sizeOf(2)+7] = 3; return b }, 2, false},
	{"512 bytes of zeros midway", func(w *harness, b []byte) []byte {
		clear(b[w.sizeOf(1) : w.sizeOf(1)+512])
		return b
	}, 1, false},
	{"stale block of an older file", func(w *harness, b []byte) []byte {
		copy(b[w.sizeOf(1):w.sizeOf(2)-17], b[100:])
		return b
	}, 1, false},
	{"bytes removed", func(w *harness, b []byte) []byte {
		return slices.Delete(b, w.sizeOf(1)+10, w.sizeOf(1)+90)
	}, 1, false},
}

// Recovery neither skips nor truncates corruption in the middle of a log. The log serves the
// earlier records and rejects appends (NATS 7549, KAFKA-3955). Only after a power loss may unsynced
// valid batches be truncated along with an invalid one.
func TestCorruptionIsNotTruncated(t *testing.T) {
	for _, c := range corruptionCases {
		for _, shutdown := range []ShutdownKind{ShutdownUnknown, ShutdownKilled, ShutdownRebooted} {
			for _, synced := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/shutdown kind %d/synced %v", c.name, shutdown, synced), func(t *testing.T) {
					w := newClosedLog(t, DefaultConfig())
					w.opt.RequireComplete, w.opt.ShutdownKind = true, shutdown
					if synced {
						w.checkpointedRecoveryPoint = 40
						if c.needsCRC {
							return // only Scrub checks the CRCs of synced data
						}
					}
					editFile(t, w.fs, firstLog, func(b []byte) []byte { return c.corrupt(w, b) })
					before := w.logFiles()
					if err := w.openLog(false); err != nil {
						t.Fatal(err)
					}
					if shutdown == ShutdownRebooted && !synced {
						r := w.log.Recovery()
						if w.log.Corruption() != nil || !r.DiscardedValidBatches ||
							w.log.End() != w.entries[c.validBatches].base() {
							t.Fatalf("recovery %+v, corruption %v, end %d", r, w.log.Corruption(), w.log.End())
						}
						return
					}
					w.checkCorrupt(t, c.validBatches)
					if err := w.log.Close(); !errors.Is(err, ErrCorrupt) {
						t.Errorf("Close returned %v", err)
					}
					if !sameFiles(before, w.logFiles()) {
						t.Error("the files have changed")
					}
					if n := w.fs.Opened(); n != 0 {
						t.Errorf("%d files are open", n)
					}
				})
			}
		}
	}
}

// The CRC does not cover the offset and epoch. If corruption increases one, the following batches
// look stale, but must not be truncated.
func TestCorruptOffsetOrEpochIsNotTruncated(t *testing.T) {
	for name, at := range map[string]int{"offset": 4, "epoch": 13} {
		for _, shutdown := range []ShutdownKind{ShutdownUnknown, ShutdownKilled} {
			for _, point := range []moldau.Offset{0, 40} {
				w := newClosedLog(t, DefaultConfig())
				w.opt.RequireComplete = true
				w.opt.ShutdownKind = shutdown
				w.checkpointedRecoveryPoint = point
				editFile(t, w.fs, firstLog, func(b []byte) []byte { b[w.sizeOf(2)+at] = 1; return b })
				before := w.logFiles()
				if err := w.openLog(false); err != nil {
					t.Fatal(err)
				}
				if w.log.Corruption() == nil || w.log.AssignEpoch(5) != nil {
					t.Errorf("%s, shutdown kind %d, synced to %d: the log ends at %d",
						name, shutdown, point, w.log.End())
				}
				_ = w.log.Close()
				if !sameFiles(before, w.logFiles()) {
					t.Error("the files have changed")
				}
			}
		}
	}
}

// checkCorrupt checks the behavior of a log that is corrupt after its first n batches.
func (h *harness) checkCorrupt(t *testing.T, n int) {
	t.Helper()
	l, end := h.log, h.entries[n-1].last()+1
	d := l.Corruption()
	if d == nil || d.Offset != end || l.End() != end || !strings.HasSuffix(d.File, ".log") {
		t.Fatalf("corruption %+v, the log ends at %d; want %d", d, l.End(), end)
	}
	for _, part := range []string{
		fmt.Sprint("offset ", end), d.File, fmt.Sprint("byte ", d.Byte), "moldau log repair /data/pageviews-0",
	} {
		if !strings.Contains(d.Error(), part) {
			t.Errorf("message %q lacks %q", d, part)
		}
	}
	_, err := l.Append(batch(t, 1, 1000, 10), 9)
	if !errors.Is(err, ErrCorrupt) {
		t.Errorf("an append: %v", err)
	}
	if _, err := l.ApplyRetention(h.now, end); !errors.Is(err, ErrCorrupt) {
		t.Errorf("retention: %v", err)
	}
	if err := l.AssignEpoch(9); err != nil {
		t.Errorf("AssignEpoch: %v", err)
	}
	if _, err := l.Flush(); err != nil || l.RecoveryPoint() != h.checkpointedRecoveryPoint {
		t.Errorf("flush: %v, recovery point %d, want %d", err, l.RecoveryPoint(), h.checkpointedRecoveryPoint)
	}
	if l.Durable() != end { // the high watermark of a durable topic stops there
		t.Errorf("the log is durable up to offset %d, want %d", l.Durable(), end)
	}
	var got []byte
	for at := l.Start(); at < end; {
		r, err := l.Read(at, 1<<20, end, true)
		if err == nil {
			got, err = r.Append(got)
			at = r.Next
		}
		r.Release()
		if err != nil {
			t.Fatal(err)
		}
	}
	var want []byte
	for _, e := range h.entries[:n] {
		want = append(want, e.raw...)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%d bytes are served, want %d", len(got), len(want))
	}
}

// A log stays marked corrupt across any kind of shutdown, until its files are restored.
func TestCorruptionMarkerPersists(t *testing.T) {
	w := newClosedLog(t, DefaultConfig())
	w.opt.RequireComplete, w.opt.ShutdownKind = true, ShutdownKilled
	var original []byte
	editFile(t, w.fs, firstLog, func(b []byte) []byte {
		original = slices.Clone(b)
		return corruptionCases[0].corrupt(w, b)
	})
	for _, shutdown := range []ShutdownKind{ShutdownKilled, ShutdownRebooted, ShutdownUnknown} {
		w.opt.ShutdownKind = shutdown
		if err := w.openLog(false); err != nil {
			t.Fatal(err)
		}
		w.checkCorrupt(t, 1)
		_ = w.log.Close()
		w.fs = w.fs.Crash(memfs.None, 0)
	}
	editFile(t, w.fs, firstLog, func([]byte) []byte { return original }) // restore from a backup
	if err := w.openLog(false); err != nil || w.log.Corruption() != nil {
		t.Fatal(err, w.log.Corruption())
	}
	if err := errors.Join(w.check(seeded(1)), w.reopen(nil)); err != nil {
		t.Error(err)
	}
}

// Consumers see the records before the corruption, so those must survive a power loss.
func TestRecordsBeforeCorruptionAreSynced(t *testing.T) {
	config := DefaultConfig()
	config.SegmentBytes = 1000
	w := newHarness(config)
	w.opt.RequireComplete, w.opt.ShutdownKind = true, ShutdownKilled
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	for range 4 { // one segment each
		if _, err := w.log.Append(batch(t, 1, 1000, 600), 0); err != nil {
			t.Fatal(err)
		}
	}
	w.log.Discard()
	editFile(t, w.fs, "00000000000000000002.log", func(b []byte) []byte { b[200] ^= 1; return b })
	for _, shutdown := range []ShutdownKind{ShutdownKilled, ShutdownRebooted} {
		w.opt.ShutdownKind = shutdown
		if err := w.openLog(false); err != nil {
			t.Fatal(err)
		}
		if w.log.Corruption() == nil || w.log.End() != 2 || w.log.Durable() != 2 {
			t.Fatalf("shutdown kind %d: the log ends at %d and is durable up to %d, want 2; corruption: %v",
				shutdown, w.log.End(), w.log.Durable(), w.log.Corruption())
		}
		w.fs = w.fs.Crash(memfs.None, 0)
	}
}

// A kill leaves a prefix of the last write. A last batch that has its full length but is invalid is
// therefore corrupt.
func TestLastBatchAfterAKill(t *testing.T) {
	for _, tt := range []struct {
		name     string
		shutdown ShutdownKind
		change   func(w *harness, b []byte) []byte
		corrupt  bool
	}{
		{"partial batch", ShutdownKilled, func(_ *harness, b []byte) []byte { return b[:len(b)-100] }, false},
		{"partial header", ShutdownKilled, func(w *harness, b []byte) []byte { return b[:w.sizeOf(3)+20] }, false},
		{"zeros", ShutdownKilled, func(w *harness, b []byte) []byte { clear(b[w.sizeOf(3):]); return b }, false},
		{"flipped", ShutdownKilled, func(w *harness, b []byte) []byte { b[w.sizeOf(3)+200] ^= 1; return b }, true},
		{"flipped, power loss", ShutdownRebooted, func(w *harness, b []byte) []byte {
			b[w.sizeOf(3)+200] ^= 1
			return b
		}, false},
		{"flipped, unknown", ShutdownUnknown, func(w *harness, b []byte) []byte {
			b[w.sizeOf(3)+200] ^= 1
			return b
		}, false},
		{"partly zeroed", ShutdownKilled, func(w *harness, b []byte) []byte {
			clear(b[w.sizeOf(3)+100:])
			return b
		}, true},
		{"partly zeroed, power loss", ShutdownRebooted, func(w *harness, b []byte) []byte {
			clear(b[w.sizeOf(3)+100:])
			return b
		}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newClosedLog(t, DefaultConfig())
			w.opt.RequireComplete, w.opt.ShutdownKind = true, tt.shutdown
			editFile(t, w.fs, firstLog, func(b []byte) []byte { return tt.change(w, b) })
			if err := w.openLog(false); err != nil {
				t.Fatal(err)
			}
			if tt.corrupt {
				w.checkCorrupt(t, 3)
				return
			}
			if w.log.Corruption() != nil || w.log.End() != 30 {
				t.Errorf("corruption %v, end %d", w.log.Corruption(), w.log.End())
			}
		})
	}
}

// A batch with blocks lost in a power loss is never served. LazyFS and real disks leave zeroed
// blocks of 512 bytes or 4 KiB, zeroed tails and stale blocks. Such a batch is truncated if it was
// unsynced, and reported as corrupt otherwise.
func TestTornBlocks(t *testing.T) {
	bd := record.NewBuilder(0)
	bd.Add(record.Record{Timestamp: 1000, Value: bytes.Repeat([]byte("moldau"), 3000)})
	big, err := bd.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, tear := range map[string]func(b []byte){
		"512 bytes of zeros": func(b []byte) { clear(b[1024:1536]) },
		"4 KiB of zeros":     func(b []byte) { clear(b[4096:8192]) },
		"zero tail":          func(b []byte) { clear(b[len(b)-9000:]) },
		"zero tail from 4K":  func(b []byte) { clear(b[4096:]) },
		"stale block":        func(b []byte) { copy(b[4096:8192], bytes.Repeat([]byte("an older file "), 300)) },
		"first block":        func(b []byte) { clear(b[:512]) },
	} {
		w := newHarness(DefaultConfig())
		w.opt.RequireComplete, w.opt.ShutdownKind = true, ShutdownRebooted
		if err := w.openLog(false); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := w.log.Append(slices.Clone(big), 0); err != nil {
				t.Fatal(err)
			}
		}
		w.fs = w.fs.Crash(memfs.All, 0)
		editFile(t, w.fs, firstLog, func(b []byte) []byte { tear(b[len(big):]); return b })
		if err := w.openLog(false); err != nil || w.log.End() != 1 || w.log.Corruption() != nil {
			t.Errorf("%s in unsynced data: %v, the log ends at %d, corruption %v",
				name, err, w.log.End(), w.log.Corruption())
		}
		_ = w.log.Close()
		editFile(t, w.fs, firstLog, func(b []byte) []byte {
			return append(b[:len(big):len(big)], tornCopy(big, tear)...)
		})
		w.checkpointedRecoveryPoint = 2
		if err := w.openLog(false); err != nil {
			t.Fatal(err)
		}
		if d := w.log.Corruption(); d == nil && w.log.End() == 2 {
			found := w.verify(t, false).Findings // recovery does not check the CRCs of synced data
			if len(found) != 1 || found[0].Kind != logtool.CorruptData || found[0].Offset != 1 {
				t.Errorf("%s in synced data: %+v", name, found)
			}
		} else if d == nil || d.Offset != 1 {
			t.Errorf("%s in synced data: corruption %v, the log ends at %d", name, d, w.log.End())
		}
		_ = w.log.Close()
	}
}

// tornCopy returns a copy of b at offset 1, modified by tear.
func tornCopy(b []byte, tear func([]byte)) []byte {
	b = slices.Clone(b)
	record.Batch(b).SetBaseOffset(1)
	record.Batch(b).SetLeaderEpoch(0)
	tear(b)
	return b
}

// If durable records are missing, the log serves the earlier ones, rejects appends and modifies no
// segment. If no record can be served, Open fails.
func TestMissingDurableRecords(t *testing.T) {
	const last, third = "00000000000000000030.log", "00000000000000000020.log"
	empty := func([]byte) []byte { return nil }
	half := func(b []byte) []byte { return b[:len(b)/2] }
	for _, tt := range []struct {
		name  string
		clean bool
		lose  func(t *testing.T, w *harness)
		left  int // batches that are served
	}{
		{"last segment torn, clean", true, func(t *testing.T, w *harness) { editFile(t, w.fs, last, half) }, 3},
		{"last segment torn", false, func(t *testing.T, w *harness) { editFile(t, w.fs, last, half) }, 3},
		{"last segment empty, clean", true, func(t *testing.T, w *harness) { editFile(t, w.fs, last, empty) }, 3},
		{"last segment empty", false, func(t *testing.T, w *harness) { editFile(t, w.fs, last, empty) }, 3},
		{"last segment gone, clean", true, func(t *testing.T, w *harness) { _ = w.fs.Remove(dir + last) }, 3},
		{"last segment gone", false, func(t *testing.T, w *harness) { _ = w.fs.Remove(dir + last) }, 3},
		{"third segment gone, clean", true, func(t *testing.T, w *harness) { _ = w.fs.Remove(dir + third) }, 2},
		{"third segment gone", false, func(t *testing.T, w *harness) { _ = w.fs.Remove(dir + third) }, 2},
		{"third segment empty", false, func(t *testing.T, w *harness) { editFile(t, w.fs, third, empty) }, 2},
		{"third segment torn, clean", true, func(t *testing.T, w *harness) { editFile(t, w.fs, third, half) }, 2},
		{"first segment gone", true, func(t *testing.T, w *harness) { _ = w.fs.Remove(dir + firstLog) }, 0},
		{"first segment empty", true, func(t *testing.T, w *harness) { editFile(t, w.fs, firstLog, empty) }, 0},
		{"first segment torn", true, func(t *testing.T, w *harness) { editFile(t, w.fs, firstLog, half) }, 0},
		{"all segments gone", false, func(t *testing.T, w *harness) {
			for _, base := range []string{"00", "10", "20", "30"} {
				_ = w.fs.Remove(dir + "000000000000000000" + base + ".log")
			}
		}, 0},
		{"start above the end", true, func(_ *testing.T, w *harness) { w.start = 1000 }, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := DefaultConfig()
			c.SegmentBytes, c.IndexIntervalBytes = 700, 1
			w := newClosedLog(t, c)
			w.opt.RequireComplete = true
			w.opt.LogStartKnown = true
			w.checkpointedRecoveryPoint = 40
			tt.lose(t, w)
			before := w.logFiles()
			for i, clean := range []bool{tt.clean, false} { // the second Open follows the shutdown of a corrupt log
				if i > 0 && w.start > 40 {
					break // after an unclean shutdown the log just restarts at its start offset
				}
				err := w.openLog(clean)
				switch {
				case tt.left == 0 && !errors.Is(err, ErrIncomplete) && !errors.Is(err, ErrCorrupt):
					t.Fatalf("Open returned %v, want ErrIncomplete or ErrCorrupt", err)
				case tt.left > 0 && err != nil:
					t.Fatal(err)
				case tt.left > 0:
					w.checkCorrupt(t, tt.left)
					_ = w.log.Close()
				}
				if !sameFiles(before, w.logFiles()) {
					t.Fatal("the files have changed")
				}
			}
		})
	}
}

// Record values may themselves be batches, as a mirroring tool may store them. Recovery must not
// mistake them for valid batches after a torn write.
func TestBatchesWithinABatch(t *testing.T) {
	w := newHarness(DefaultConfig())
	if err := w.openLog(false); err != nil {
		t.Fatal(err)
	}
	inner := batch(t, 2, 1000, 50) // offset 0, so it is out of order wherever it is found
	bd := record.NewBuilder(0)
	bd.Add(record.Record{Value: slices.Concat(inner, inner)})
	outer, err := bd.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := w.log.Append(slices.Clone(outer), 0); err != nil {
			t.Fatal(err)
		}
	}
	w.opt.ShutdownKind = ShutdownKilled
	w.fs = w.fs.Crash(memfs.All, 0)
	editFile(t, w.fs, firstLog, func(b []byte) []byte { return b[:len(b)-5] })
	if err := w.openLog(false); err != nil || w.log.Corruption() != nil || w.log.End() != 2 {
		t.Errorf("%v, corruption %v, end %d", err, w.log.Corruption(), w.log.End())
	}
}
