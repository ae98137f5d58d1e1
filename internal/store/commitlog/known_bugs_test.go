package commitlog_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// This file has regression tests for bugs of other systems (docs/internals/verification.md) that no
// broader test is named after.

// must fails the test on an error.
func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// always returns a chooser that always picks n.
func always(n int) chooser { return func(string, int) int { return n } }

// exists reports whether the log's directory contains the named file.
func (h *harness) exists(name string) bool {
	_, err := h.fs.Stat(dir + name)
	return err == nil
}

// Closing a log with pending segment deletions is still a clean shutdown (KAFKA-13315), and no file
// is touched afterwards.
func TestKAFKA13315CloseDuringRetention(t *testing.T) {
	w := newCompactionHarness(t, 300)
	for range 6 {
		w.appendKeyed(t, 0, "a", 200)
	}
	w.start = 4
	must(t, w.log.AdvanceStart(4))
	if r, err := w.log.ApplyRetention(w.now, w.end()); err != nil || r.Segments < 3 {
		t.Fatalf("retention: %+v %v", r, err)
	}
	closed := w.log
	must(t, w.reopen(nil)) // fails unless the shutdown was clean
	var ops []string
	w.fs.SetHook(func(op memfs.Op) error { ops = append(ops, op.String()); return nil })
	if err := closed.DeleteObsoleteFiles(w.now.Add(time.Hour), closed.Start()); err != nil || len(ops) > 0 {
		t.Errorf("DeleteObsoleteFiles after Close: %v, %q", err, ops)
	}
	must(t, w.check(seeded(1)))
}

// A delayed deletion does not remove a new file with the same name (KAFKA-12964).
func TestKAFKA12964DelayedDeletionKeepsNewFiles(t *testing.T) {
	w := newCompactionHarness(t, 300)
	for range 3 {
		w.appendKeyedFrom(t, 1, 0, "a", 200)
	}
	must(t, w.truncate(always(2)))
	for range 3 {
		w.appendKeyedFrom(t, 1, 0, "b", 200)
	}
	must(t, w.flush(nil))
	w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
	w.now = w.now.Add(time.Hour)
	must(t, w.log.DeleteObsoleteFiles(w.now, w.log.Start()))
	for _, s := range w.log.Segments()[1:] {
		for _, ext := range []string{".log", ".snapshot"} {
			if name := fmt.Sprintf("%020d%s", s.Base, ext); !w.exists(name) {
				t.Errorf("%s is gone", name)
			}
		}
	}
	must(t, w.crash(memfs.None, 1), w.check(seeded(1)))
}

// Recovery completes an interrupted segment swap and scans only the swapped segment and the active
// one (KAFKA-12520).
func TestKAFKA12520FinishedCompactionIsNotReadAgain(t *testing.T) {
	interrupted := 0
	for n := range 40 {
		w := newCompactionHarness(t, 2000)
		for i := range 40 {
			w.appendKeyed(t, 0, string(rune('a'+i%20)), 300)
		}
		hook, count := powerLoss(n)
		must(t, w.flush(nil))
		w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
		w.fs.SetHook(hook)
		err := w.runPass(w.checkpointedRecoveryPoint, 1000, func() error { return nil })
		if *count <= n {
			break
		}
		if err == nil {
			continue
		}
		interrupted++
		must(t, w.crash(memfs.All, 0), w.check(seeded(1)))
		active := w.log.Segments()[len(w.log.Segments())-1].Bytes
		if r := w.log.Recovery(); r.Scanned > active+2000 || len(r.Notes) > 1 {
			t.Errorf("killed at write %d: scanned %d bytes, want at most the active segment's %d plus 2000 for "+
				"the swapped segment: %q", n, r.Scanned, active, r.Notes)
		}
	}
	if interrupted < 10 {
		t.Errorf("only %d passes were interrupted", interrupted)
	}
}

// A marker is kept while its transaction has data, however many segments lie between them
// (KAFKA-8351).
func TestKAFKA8351MarkerInAnotherSegment(t *testing.T) {
	for _, commit := range []bool{true, false} {
		t.Run(fmt.Sprintf("commit: %v", commit), func(t *testing.T) {
			w := newCompactionHarness(t, 300)
			const id = 100
			w.appendKeyed(t, 0, "k", 20)
			w.appendKeyedFrom(t, id, 0, "k", 30) // the latest value of the key, if committed
			for i := range 8 {
				w.appendKeyed(t, 0, "other "+string(rune('a'+i)), 200)
			}
			must(t, w.endTransaction(id, commit))
			w.appendKeyed(t, 0, "more", 280)
			for range 3 {
				w.compactAll(t) // also checks that the remaining data has its markers
				w.now = w.now.Add(time.Hour)
				w.appendKeyed(t, 0, "more", 280)
			}
			want := map[bool]int{true: 30, false: 20}[commit]
			if latest, _ := w.latestByKey(w.entries); len(latest["k"].value) != want {
				t.Errorf("the value has %d bytes, want %d", len(latest["k"].value), want)
			}
		})
	}
}

// Compaction keeps one batch per producer for its sequence number, not one per epoch (KAFKA-8335).
func TestKAFKA8335OneEmptyBatchForEachProducer(t *testing.T) {
	w := newCompactionHarness(t, 2000)
	for epoch := range ident.ProducerEpoch(10) {
		b := record.NewBuilder(0)
		b.ProducerID = 1
		b.ProducerEpoch = epoch
		b.BaseSequence = 0
		b.Add(record.Record{Timestamp: 1_000_000, Key: []byte("k"), Value: make([]byte, 100)})
		raw, err := b.Build(nil)
		must(t, err)
		e := modelBatch{raw: raw}
		e.records, _ = decodeRecords(w.codecs, raw)
		a, err := w.log.Append(raw, w.epoch)
		must(t, err, w.recordAppend(e, a, -1))
	}
	for range 2 {
		w.appendKeyed(t, 0, "k", 1900)
	}
	must(t, w.flushAndCompact(seeded(1)))
	left := 0
	for _, e := range w.entries {
		if e.raw.ProducerID() == 1 {
			left++
		}
	}
	if left > 2 { // the producer's last batch and the last batch of the segment
		t.Errorf("%d batches of the producer are left", left)
	}
}

// A pass terminates and cleans everything wherever the first dirty offset and the log start offset
// lie: in a gap, within a batch, below the start or past the end (KAFKA-8764, KAFKA-9826,
// KAFKA-8724, KAFKA-9133).
func TestKAFKA8764FirstDirtyAnywhere(t *testing.T) {
	for _, c := range []struct{ dirty, start moldau.Offset }{
		{0, 0}, {1, 0}, {3, 0}, {4, 2}, {10, 0}, {12, 15}, {20, 22}, {25, 0}, {26, 21}, {40, 0},
		{1000, 0}, {0, 20}, {5, 1},
	} {
		t.Run(fmt.Sprintf("dirty from %d, start %d", c.dirty, c.start), func(t *testing.T) {
			w := newCompactionHarness(t, 600)
			for i := range 20 {
				base := moldau.Offset(0)
				if i%4 == 3 {
					base = w.end() + 4 // a gap left by compaction on the leader
				}
				w.appendKeyed(t, base, string(rune('a'+i%3)), 150)
			}
			w.start = c.start
			must(t, w.log.AdvanceStart(c.start), w.flush(nil))
			w.firstDirty = c.dirty
			must(t, w.log.Close(), w.openLog(true))
			w.compactAll(t)
			first, last := w.log.FirstDirty(), w.log.Segments()[len(w.log.Segments())-1].Base
			if first < last {
				t.Errorf("compacted up to %d, and the active segment begins at %d", first, last)
			}
		})
	}
}

// Retention may delete segments in the middle of a pass (KAFKA-7322), and the log start offset
// never falls below the first segment (Redpanda d2ee5278).
func TestKAFKA7322RetentionDuringCompaction(t *testing.T) {
	for at := range 30 {
		w := newCompactionHarness(t, 300)
		for i := range 12 {
			w.appendKeyed(t, 0, string(rune('a'+i%5)), 200)
		}
		must(t, w.flush(nil))
		w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
		step := 0
		err := w.runPass(w.checkpointedRecoveryPoint, 1000, func() error {
			step++
			if step != at {
				return nil
			}
			w.start = 6
			if err := w.log.AdvanceStart(6); err != nil {
				return err
			}
			return w.applyRetention(always(1))
		})
		must(t, err, w.check(seeded(1)))
		must(t, w.flushAndCompact(seeded(1)), w.check(seeded(1)), w.closeAndVerify())
		if step < at {
			break
		}
	}
}

// Compacted records do not reappear when the indexes and producer state are rebuilt (NATS 7384,
// NATS 7387).
func TestNATS7384RemovedRecordsStayRemoved(t *testing.T) {
	w := newCompactionHarness(t, 300)
	w.appendKeyed(t, 0, "gone", 50)
	w.appendKeyed(t, 0, "gone", 0)
	for range 2 {
		w.appendKeyed(t, 0, "other", 250)
		w.compactAll(t)
		w.now = w.now.Add(time.Hour) // past the tombstone's delete horizon
	}
	w.appendKeyed(t, 0, "other", 250)
	w.compactAll(t)
	must(t, w.log.Close())
	w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
	for name := range w.logFiles() {
		if !strings.HasSuffix(name, ".log") {
			must(t, w.fs.Remove(dir+name))
		}
	}
	must(t, w.openLog(false), w.check(seeded(1)))
	if n := w.countRecords("gone"); n != 0 {
		t.Errorf("%d records of the removed key reappeared", n)
	}
}

// Compaction preserves the codec of a batch and its retained records (NATS 8312).
func TestNATS8312EachCodecIsCompacted(t *testing.T) {
	for _, codec := range []record.Codec{record.Uncompressed, record.Gzip, record.Snappy, record.LZ4, record.Zstd} {
		t.Run(codec.String(), func(t *testing.T) {
			w := newCompactionHarness(t, 400)
			for i := range 8 {
				b := record.NewBuilder(0)
				b.Compression.Codec = codec
				for k := range 5 {
					b.Add(record.Record{
						Timestamp: 1_000_000,
						Key:       []byte{byte('a' + (i*2+k)%9)},
						Value:     bytes.Repeat([]byte{byte(i)}, 100),
					})
				}
				raw, err := b.Build(w.codecs)
				must(t, err)
				e := modelBatch{raw: raw}
				e.records, err = decodeRecords(w.codecs, raw)
				must(t, err)
				a, err := w.log.Append(raw, w.epoch)
				must(t, err, w.recordAppend(e, a, -1))
			}
			w.appendKeyed(t, 0, "more", 350)
			before := len(w.entries)
			w.compactAll(t) // compares records and codecs
			rewritten := 0
			for _, e := range w.entries {
				if len(e.records) > 0 && len(e.records) < 5 && e.raw.Codec() == codec {
					rewritten++
				}
			}
			if rewritten == 0 || len(w.entries) > before {
				t.Errorf("%d batches were rewritten, %d of %d are left", rewritten, len(w.entries), before)
			}
		})
	}
}

// Aborted records never appear committed after compaction, whether their marker is in the cleaned
// range, after it or was cleaned earlier (Redpanda 10097, Redpanda 16581).
func TestRedpanda10097AbortedStaysAborted(t *testing.T) {
	for fill := range 8 {
		w := newCompactionHarness(t, 300)
		const id = 100
		w.appendKeyed(t, 0, "k", 20)
		w.appendKeyedFrom(t, id, 0, "k", 40)
		for i := range fill {
			w.appendKeyed(t, 0, "other "+string(rune('a'+i)), 120)
		}
		must(t, w.endTransaction(id, false), w.flush(nil))
		w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
		for range 3 {
			must(t, w.runPass(w.checkpointedRecoveryPoint, 1000, func() error { return nil }), w.check(seeded(1)))
			w.appendKeyed(t, 0, "more", 200)
			must(t, w.flush(nil))
			w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
		}
		if latest, _ := w.latestByKey(w.entries); len(latest["k"].value) != 20 {
			t.Errorf("marker after %d batches: the value has %d bytes, want the 20 from before the transaction",
				fill, len(latest["k"].value))
		}
	}
}

// Compaction writes the same indexes that recovery would build (Redpanda 25974), also for a nonzero
// base offset.
func TestRedpanda25974IndexesAfterCompaction(t *testing.T) {
	w := newCompactionHarness(t, 2000)
	config := w.opt.Config
	config.IndexIntervalBytes = 1
	w.log.Reconfigure(config)
	w.opt.Config = config
	for i := range 40 {
		w.now = w.now.Add(time.Second)
		w.appendKeyed(t, 0, string(rune('a'+i%20)), 200)
	}
	w.start = 15
	must(t, w.log.AdvanceStart(15))
	if r, err := w.log.ApplyRetention(w.now, w.end()); err != nil || r.Segments == 0 {
		t.Fatalf("retention: %+v %v", r, err)
	}
	w.compactAll(t)
	first := w.log.Segments()[0]
	if first.Base == 0 || len(w.log.Segments()) < 2 {
		t.Fatalf("segments %+v", w.log.Segments())
	}
	must(t, w.log.Close())
	w.checkpointedRecoveryPoint = w.log.RecoveryPoint()
	for _, ext := range []string{".index", ".timeindex"} {
		path := fmt.Sprintf("%s%020d%s", dir, first.Base, ext)
		written, err := env.ReadFile(w.fs, path, 1<<20)
		must(t, err, w.fs.Remove(path))
		must(t, w.openLog(true), w.log.Close())
		built, err := env.ReadFile(w.fs, path, 1<<20)
		must(t, err)
		if len(written) < 16 || !bytes.Equal(written, built) {
			t.Errorf("%s: compaction wrote %x, recovery built %x", path, written, built)
		}
	}
}
