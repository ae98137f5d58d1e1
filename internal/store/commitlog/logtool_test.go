package commitlog_test

import (
	"bytes"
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

// The tests in this file run package logtool against the model and the corruption cases of this
// package, to check that offline verification and repair agree with recovery.

// verify runs VerifyLog with the offsets that the next Open would get.
func (h *harness) verify(t *testing.T, clean bool) logtool.LogReport {
	t.Helper()
	report, err := logtool.VerifyLog(logtool.VerifyOptions{
		FS:            h.fs,
		Dir:           strings.TrimSuffix(dir, "/"),
		RecoveryPoint: h.checkpointedRecoveryPoint,
		Clean:         clean,
		LogStart:      h.start,
		LogStartKnown: h.opt.LogStartKnown,
		ShutdownKind:  h.opt.ShutdownKind,
	})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

// repair plans and applies a repair, and checkpoints the offsets that the plan requires.
func (h *harness) repair(t *testing.T, report logtool.LogReport, mode logtool.RepairMode) *logtool.RepairPlan {
	t.Helper()
	plan := logtool.PlanLogRepair(h.fs, report, mode)
	if err := plan.Apply(); err != nil {
		t.Fatalf("%v; findings: %+v", err, report.Findings)
	}
	if plan.RecoveryPoint != nil {
		h.checkpointedRecoveryPoint = *plan.RecoveryPoint
	}
	if plan.LogStart != nil {
		h.start = *plan.LogStart
	}
	return plan
}

// readBatches returns the non-empty batches that the log serves.
func (h *harness) readBatches(t *testing.T) (list []record.Batch) {
	t.Helper()
	for at := h.log.Start(); at < h.log.End(); {
		r, err := h.log.Read(at, 1<<20, h.log.End(), true)
		if err != nil {
			t.Fatal(err)
		}
		b, err := r.Append(nil)
		if err != nil || len(b) == 0 {
			t.Fatal(at, r, err)
		}
		at = r.Next
		r.Release()
		for len(b) > 0 {
			var one record.Batch
			one, b, err = record.Split(b)
			if err != nil || !one.CRCValid() {
				t.Fatal(err)
			}
			if one.Count() > 0 {
				list = append(list, one)
			}
		}
	}
	return list
}

// A healthy log has no findings, after a clean shutdown or a kill.
func TestVerifyFindsNothingInHealthyLogs(t *testing.T) {
	for seed := range uint64(20) {
		pick := seeded(seed)
		c := pickConfig(pick)
		w := newHarness(c)
		if err := w.openLog(false); err != nil {
			t.Fatal(err)
		}
		for range 40 {
			if name, err := w.step(pick); err != nil {
				t.Fatal(name, err)
			}
		}
		alive := w.fs
		w.fs = w.fs.Crash(memfs.All, 0)
		found := w.verify(t, false).Findings
		w.fs = alive
		if err := w.reopen(nil); err != nil {
			t.Fatal(err)
		}
		for _, f := range append(found, w.verify(t, true).Findings...) {
			if !f.Kind.IsHarmless() && f.Kind != logtool.Gap { // followers leave gaps
				t.Errorf("seed %d: %+v", seed, f)
			}
		}
	}
}

// Verify detects each injected fault, both repair modes remove it, and the log then serves all
// recoverable records.
func TestVerifyAndRepair(t *testing.T) {
	small := DefaultConfig()
	small.SegmentBytes, small.IndexIntervalBytes = 700, 1
	type fault struct {
		name           string
		config         Config
		inject         func(t *testing.T, w *harness)
		kind           logtool.Kind
		lost           []int // batches lost in either mode
		keptByTruncate int   // number of batches
	}
	var all []fault
	for _, c := range corruptionCases {
		p := fault{c.name, DefaultConfig(), func(t *testing.T, w *harness) {
			editFile(t, w.fs, firstLog, func(b []byte) []byte { return c.corrupt(w, b) })
		}, logtool.CorruptData, []int{c.validBatches}, c.validBatches}
		all = append(all, p)
	}
	all = append(all,
		fault{"base offset increased", DefaultConfig(), func(t *testing.T, w *harness) {
			editFile(t, w.fs, firstLog, func(b []byte) []byte { b[w.sizeOf(2)+4] = 1; return b })
		}, logtool.CorruptData, []int{2}, 2},
		fault{"leader epoch increased", DefaultConfig(), func(t *testing.T, w *harness) {
			editFile(t, w.fs, firstLog, func(b []byte) []byte { b[w.sizeOf(1)+13] = 1; return b })
		}, logtool.CorruptData, []int{1}, 1},
		fault{"third segment gone", small, func(_ *testing.T, w *harness) {
			_ = w.fs.Remove(dir + "00000000000000000020.log")
		}, logtool.Gap, []int{2}, 2},
		fault{"third segment torn", small, func(t *testing.T, w *harness) {
			editFile(t, w.fs, "00000000000000000020.log", func(b []byte) []byte { return b[:len(b)-9] })
		}, logtool.CorruptData, []int{2}, 2},
		fault{"third segment empty", small, func(t *testing.T, w *harness) {
			editFile(t, w.fs, "00000000000000000020.log", func([]byte) []byte { return nil })
		}, logtool.Gap, []int{2}, 2},
		fault{"last segment gone", small, func(_ *testing.T, w *harness) {
			_ = w.fs.Remove(dir + "00000000000000000030.log")
		}, logtool.MissingEnd, []int{3}, 3},
		fault{"last segment torn", small, func(t *testing.T, w *harness) {
			editFile(t, w.fs, "00000000000000000030.log", func(b []byte) []byte { return b[:100] })
		}, logtool.CorruptData, []int{3}, 3},
		fault{"first segment gone", small, func(_ *testing.T, w *harness) {
			_ = w.fs.Remove(dir + firstLog)
		}, logtool.MissingStart, []int{0}, 4},
	)
	for _, p := range all {
		for _, mode := range []logtool.RepairMode{logtool.RepairTruncate, logtool.RepairSkipCorrupt} {
			t.Run(fmt.Sprint(p.name, "/", mode), func(t *testing.T) {
				w := newClosedLog(t, p.config)
				w.opt.RequireComplete = true
				w.opt.ShutdownKind = ShutdownKilled
				w.opt.LogStartKnown = true
				w.checkpointedRecoveryPoint = 40
				p.inject(t, w)
				before := allBytes(w.fs)
				report := w.verify(t, false)
				if !slices.ContainsFunc(report.Findings, func(f logtool.Finding) bool { return f.Kind == p.kind }) {
					t.Fatalf("found %+v, want %q", report.Findings, p.kind)
				}
				if plan := logtool.PlanLogRepair(w.fs, report, ""); !plan.NeedsMode {
					t.Errorf("steps planned without a repair mode: %+v", plan.Steps)
				}
				if after := allBytes(w.fs); after != before {
					t.Error("planning modified the files")
				}
				_ = w.openLog(false) // writes the corruption marker, which the repair must remove
				if w.log != nil {
					_ = w.log.Close()
				}
				w.repair(t, report, mode)
				if found := w.verify(t, false).Findings; len(found) > 0 {
					t.Fatalf("after the repair: %+v", found)
				}
				if err := w.openLog(false); err != nil || w.log.Corruption() != nil {
					t.Fatal(err, w.log.Corruption())
				}
				var want []moldau.Offset
				for i, e := range w.entries {
					if !slices.Contains(p.lost, i) && (mode == logtool.RepairSkipCorrupt || i < p.keptByTruncate) {
						want = append(want, e.base())
					}
				}
				var got []moldau.Offset
				for _, b := range w.readBatches(t) {
					got = append(got, b.BaseOffset())
				}
				if !slices.Equal(got, want) {
					t.Errorf("the log serves the batches at %v, want %v", got, want)
				}
				if mode == logtool.RepairSkipCorrupt && w.log.End() != 40 {
					t.Errorf("the log ends at %d, so offsets would be reassigned", w.log.End())
				}
				if _, err := w.log.Append(batch(t, 1, 1000, 10), 9); err != nil {
					t.Error(err)
				}
				if err := w.log.Close(); err != nil {
					t.Error(err)
				}
				if err := w.openLog(true); err != nil || len(w.log.Recovery().Notes) > 0 {
					t.Errorf("a clean start after the repair: %v %+v", err, w.log.Recovery())
				}
			})
		}
	}
}

// Verify reports data loss exactly if recovery reports corruption, and the log opens normally after
// either repair mode. This holds for every fault, shutdown kind and recovery point, whether or not
// recovery has run before.
func TestVerifyAgreesWithRecovery(t *testing.T) {
	more := append(slices.Clone(corruptionCases),
		corruptionCase{"last batch flipped", func(w *harness, b []byte) []byte {
			b[w.sizeOf(3)+200] ^= 1
			return b
		}, 3, true},
		corruptionCase{"tail torn", func(w *harness, b []byte) []byte { return b[:len(b)-9] }, 3, false},
		corruptionCase{"tail torn in a header", func(w *harness, b []byte) []byte {
			return b[:w.sizeOf(3)+30]
		}, 3, false},
		corruptionCase{"tail of zeros", func(w *harness, b []byte) []byte {
			return append(b, make([]byte, 5000)...)
		}, 4, false},
		corruptionCase{"garbage after the end", func(w *harness, b []byte) []byte {
			return append(b, bytes.Repeat([]byte("moldau"), 50)...)
		}, 4, false},
		corruptionCase{"stale block after the end", func(w *harness, b []byte) []byte {
			return append(b, b[:w.sizeOf(1)]...)
		}, 4, false},
		corruptionCase{"all gone", func(*harness, []byte) []byte { return nil }, 0, false},
	)
	for _, c := range more {
		for _, shutdown := range []ShutdownKind{ShutdownUnknown, ShutdownKilled, ShutdownRebooted} {
			for _, point := range []moldau.Offset{0, 20, 40} {
				for _, recoveredBefore := range []bool{false, true} {
					name := fmt.Sprintf("%s, shutdown kind %d, synced to %d, recovered before %v",
						c.name, shutdown, point, recoveredBefore)
					w := newClosedLog(t, DefaultConfig())
					w.opt.RequireComplete = true
					w.opt.ShutdownKind = shutdown
					w.checkpointedRecoveryPoint = point
					editFile(t, w.fs, firstLog, func(b []byte) []byte { return c.corrupt(w, b) })
					before := w.fs.Crash(memfs.All, 0)
					startErr := w.openLog(false)
					corrupt := startErr != nil || w.log.Corruption() != nil
					if startErr == nil {
						_ = w.log.Close()
					}
					if !recoveredBefore {
						w.fs = before
					}
					if recoveredBefore && !corrupt {
						continue // recovery truncated the fault
					}
					lost := slices.ContainsFunc(w.verify(t, false).Findings, func(f logtool.Finding) bool {
						return f.Kind.IsDataLoss()
					})
					// recovery skips the CRCs of synced data
					onlyByCRC := c.needsCRC && point > w.entries[c.validBatches].base()
					if lost != corrupt && !onlyByCRC {
						t.Errorf("%s: recovery reports corruption %v (%v), Verify %v: %+v",
							name, corrupt, startErr, lost, w.verify(t, false).Findings)
						continue
					}
					for _, mode := range []logtool.RepairMode{logtool.RepairTruncate, logtool.RepairSkipCorrupt} {
						w.repairCopy(t, name, mode)
					}
				}
			}
		}
	}
}

// repairCopy repairs a copy of the log, opens it and appends to it.
func (h *harness) repairCopy(t *testing.T, name string, mode logtool.RepairMode) {
	t.Helper()
	original, point := h.fs, h.checkpointedRecoveryPoint
	defer func() { h.fs, h.checkpointedRecoveryPoint = original, point }()
	h.fs = h.fs.Crash(memfs.All, 0)
	h.repair(t, h.verify(t, false), mode)
	if err := h.openLog(false); err != nil || h.log.Corruption() != nil {
		t.Errorf("%s: Open after repair %s: %v, %v", name, mode, err, h.log.Corruption())
		return
	}
	if _, err := h.log.Append(batch(t, 1, 1000, 10), 9); err != nil {
		t.Errorf("%s: after %s: %v", name, mode, err)
	}
	_ = h.log.Close()
}

// allBytes dumps the names and content of all files in the log's directory, for comparison.
func allBytes(fsys env.FS) string {
	var all bytes.Buffer
	entries, _ := fsys.ReadDir(dir)
	for _, e := range entries {
		b, _ := env.ReadFile(fsys, dir+e.Name(), 1<<24)
		fmt.Fprintf(&all, "%s %d %x\n", e.Name(), len(b), b)
	}
	return all.String()
}

// Corrupt derived files are detected and rebuilt, without a repair mode and without losing records.
func TestRepairRebuildsDerivedFiles(t *testing.T) {
	for name, kind := range map[string]logtool.Kind{
		"00000000000000000000.index":     logtool.BadIndex,
		"00000000000000000020.timeindex": logtool.BadIndex, "00000000000000000040.snapshot": logtool.BadSnapshot,
		"leader-epoch-checkpoint": logtool.BadEpochs, "00000000000000000010.txnindex": logtool.BadTxnIndex,
	} {
		for how, change := range map[string]func([]byte) []byte{
			"flip":  func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
			"short": func(b []byte) []byte { return b[:len(b)-1] },
		} {
			t.Run(name+" "+how, func(t *testing.T) {
				c := DefaultConfig()
				c.SegmentBytes, c.IndexIntervalBytes = 1400, 1
				w := newClosedLog(t, c)
				if kind == logtool.BadTxnIndex {
					w.appendAbortedTxn(t)
				}
				if _, err := w.fs.Stat(dir + name); err != nil {
					name = w.firstFileWithExt(strings.TrimLeft(name, "0123456789"))
				}
				editFile(t, w.fs, name, change)
				report := w.verify(t, true)
				if len(report.Findings) != 1 || report.Findings[0].Kind != kind ||
					!strings.HasSuffix(report.Findings[0].File, name) {
					t.Fatalf("found %+v", report.Findings)
				}
				plan := w.repair(t, report, "")
				if plan.NeedsMode || plan.Lost > 0 {
					t.Errorf("the plan needs a repair mode or loses records: %+v", plan)
				}
				if found := w.verify(t, true).Findings; len(found) > 0 {
					t.Errorf("after the repair: %+v", found)
				}
				if err := w.openLog(true); err != nil {
					t.Fatal(err)
				}
				if err := w.check(seeded(1)); err != nil {
					t.Error(err)
				}
			})
		}
	}
}

// appendAbortedTxn opens the log, appends an aborted transaction and closes the log.
func (h *harness) appendAbortedTxn(t *testing.T) {
	t.Helper()
	if err := h.openLog(true); err != nil {
		t.Fatal(err)
	}
	zero := func(string, int) int { return 0 }
	e := h.buildBatch(zero, 100)
	a, err := h.log.Append(e.raw, h.epoch)
	if err == nil {
		err = h.recordAppend(e, a, 100)
	}
	if err == nil {
		err = h.appendMarker(func(label string, _ int) int { return map[string]int{"commit": 1}[label] })
	}
	if err == nil {
		err = h.log.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
}

// firstFileWithExt returns the name of the first file with the given extension.
func (h *harness) firstFileWithExt(ext string) string {
	entries, _ := h.fs.ReadDir(dir)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ext) {
			return e.Name()
		}
	}
	return ""
}
