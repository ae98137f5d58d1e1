package commitlog_test

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// fill appends a record that takes most of a segment of 1 MiB.
func (h *harness) fill(t *testing.T) {
	t.Helper()
	h.store(t, record.Uncompressed, nil, record.Record{
		Timestamp: 500,
		Key:       []byte("filler"),
		Value:     make([]byte, 900_000),
	})
}

// runPassWithHook compacts the log an hour later than before, and calls after with the result of
// each step.
func (h *harness) runPassWithHook(t *testing.T, after func(*Compaction, Stage)) (CompactionStats, error) {
	t.Helper()
	must(t, h.sync(false))
	h.now = h.now.Add(time.Hour)
	c, err := h.log.BeginCompaction(CompactionOptions{Limit: h.log.End(), Now: h.now, MapBytes: 1 << 20, MapLoad: 0.9})
	must(t, err)
	defer c.Abandon()
	for stage := Working; err == nil && stage != Done; {
		if _, stage, err = c.Step(); err != nil {
			break
		}
		after(c, stage)
		if stage == ReadyToCommit {
			err = c.Commit()
		}
	}
	return c.Stats(), err
}

// Retention deletes the first segment of a group in two passes in a row, so the value in the last
// segment of that group outlives the delete horizon of its tombstone.
func TestAbandonedGroupKeepsLaterTombstones(t *testing.T) {
	for name, trigger := range map[string]Stage{"before the copy": Working, "before the commit": ReadyToCommit} {
		t.Run(name, func(t *testing.T) {
			w := newCompactionHarness(t, 100) // one batch per segment
			for _, key := range []string{"a", "b", "deleted"} {
				w.store(t, record.Uncompressed, nil, keyValue(key, []byte("v")))
			}
			w.store(t, record.Uncompressed, nil, keyValue("deleted", nil), keyValue("large", make([]byte, 900_000)))
			w.fill(t)
			w.fill(t)
			config := w.opt.Config
			config.SegmentBytes = 1000 // the first three segments form a group
			w.log.Reconfigure(config)

			for range 2 {
				start := w.log.Start() + 1
				done, err := w.runPassWithHook(t, func(_ *Compaction, stage Stage) {
					if stage == trigger && w.log.Start() < start {
						must(t, w.log.AdvanceStart(start))
						_, err := w.log.ApplyRetention(w.now, w.log.End())
						must(t, err)
					}
				})
				if err != nil || done.SegmentsSkipped == 0 {
					t.Fatalf("the pass abandoned %d segments: %v", done.SegmentsSkipped, err)
				}
			}
			if got := w.offsetsOf(t, "deleted"); !slices.Equal(got, []int{2, 3}) {
				t.Fatalf("offsets %v remain, want the value and its tombstone", got)
			}
			_, err := w.runPassWithHook(t, func(*Compaction, Stage) {})
			if got := w.offsetsOf(t, "deleted"); err != nil || len(got) > 0 {
				t.Errorf("offsets %v remain after a complete pass: %v", got, err)
			}
		})
	}
}

// A pass that has no room for a rewritten batch fails. It must not keep the superseded record of
// that batch and go on to remove the tombstone.
func TestRewrittenBatchThatDoesNotFit(t *testing.T) {
	for codec := range record.Codec(codecCount) {
		t.Run(codec.String(), func(t *testing.T) {
			w := newCompactionHarness(t, 1<<20)
			w.store(t, codec, nil, keyValue("deleted", []byte("v")), keyValue("kept", []byte("v")))
			w.store(t, codec, nil, keyValue("deleted", nil))
			w.fill(t)
			w.fill(t)
			for range 2 {
				_, err := w.runPassWithHook(t, func(c *Compaction, _ Stage) { c.SetUnreadBytes(math.MaxInt32 + 30) })
				got := w.offsetsOf(t, "deleted")
				if !errors.Is(err, record.ErrTooLarge) || !slices.Equal(got, []int{0, 2}) {
					t.Fatalf("offsets %v remain, and the pass returned %v", got, err)
				}
			}
			w.compactTwice(t)
			if got := w.offsetsOf(t, "deleted"); len(got) > 0 {
				t.Errorf("offsets %v remain after two complete passes", got)
			}
		})
	}
}

func (h *harness) offsetsOf(t *testing.T, key string) (offsets []int) {
	t.Helper()
	batches, err := h.log.Batches()
	must(t, err)
	for _, b := range batches {
		for r := range b.Records(h.codecs) {
			if string(r.Key) == key {
				offsets = append(offsets, int(r.Offset))
			}
		}
	}
	return offsets
}
