package commitlog_test

import (
	"encoding/binary"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	. "github.com/moldau/moldau/internal/store/commitlog"
)

// store appends one batch without validating it. change, unless nil, may alter the batch.
func (h *harness) store(t *testing.T, codec record.Codec, change func(record.Batch), records ...record.Record) {
	t.Helper()
	b := record.NewBuilder(h.log.End())
	b.Compression.Codec, b.LeaderEpoch = codec, h.epoch
	for _, r := range records {
		b.Add(r)
	}
	batch, err := b.Build(h.codecs)
	if err != nil {
		t.Fatal(err)
	}
	if change != nil {
		change(batch)
		batch.SetMaxTimestamp(batch.MaxTimestamp()) // stamps the CRC
	}
	if _, err := h.log.AppendAsFollower(batch); err != nil {
		t.Fatal(err)
	}
}

// compactTwice runs two passes, so that the second can remove the tombstones that the first saw.
func (h *harness) compactTwice(t *testing.T) (done CompactionStats) {
	t.Helper()
	for range 2 {
		for range 2 { // each of them starts a segment
			h.store(t, record.Uncompressed, nil, record.Record{Key: []byte("filler"), Value: make([]byte, 900_000)})
		}
		if err := h.sync(false); err != nil {
			t.Fatal(err)
		}
		h.now = h.now.Add(time.Hour)
		c, err := h.log.BeginCompaction(CompactionOptions{
			Limit:    h.log.End(),
			Now:      h.now,
			MapBytes: 1 << 20,
			MapLoad:  0.9,
		})
		for stage := Working; err == nil && stage != Done; {
			_, stage, err = c.Step()
			if err == nil && stage == ReadyToCommit {
				err = c.Commit()
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		done = c.Stats()
		c.Abandon()
	}
	return done
}

// storedOffsets returns the offsets of the records in readable batches, except fillers.
func (h *harness) storedOffsets(t *testing.T) (offsets []moldau.Offset) {
	t.Helper()
	segments, _, err := SegmentFiles(h.fs, h.opt.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range segments {
		f, err := h.fs.Open(s.Path)
		if err != nil {
			t.Fatal(err)
		}
		_, err = Walk(f, 0, s.Size, func(_ int64, b record.Batch) error {
			if _, err := b.CheckRecords(h.codecs); err == nil {
				for r := range b.Records(h.codecs) {
					if string(r.Key) != "filler" {
						offsets = append(offsets, r.Offset)
					}
				}
			}
			return nil
		})
		if err != nil || f.Close() != nil {
			t.Fatal(err)
		}
	}
	return offsets
}

func keyValue(key string, value []byte) record.Record {
	return record.Record{Timestamp: 500, Key: []byte(key), Value: value}
}

func TestCompactionOfHighlyCompressedBatch(t *testing.T) {
	w := newCompactionHarness(t, 1<<20)
	value := make([]byte, 20<<20)
	w.store(t, record.Zstd, nil, keyValue("a", value), keyValue("b", value), keyValue("c", value))
	if st, ok, err := w.log.OffsetForTimestamp(500, math.MaxInt64); !ok || err != nil || st.Offset != 0 {
		t.Errorf("lookup: %v, %t, %v", st, ok, err)
	}
	w.store(t, record.Zstd, nil, keyValue("a", nil), keyValue("c", nil))
	done, got := w.compactTwice(t), w.storedOffsets(t)
	if done.Unreadable != nil || !slices.Equal(got, []moldau.Offset{1}) {
		t.Errorf("offsets %v remain, unreadable: %v", got, done.Unreadable)
	}
}

// An unreadable batch supersedes nothing, keeps later tombstones and does not stop the pass.
func TestCompactionOfUnreadableBatch(t *testing.T) {
	for name, c := range map[string]struct {
		codec  record.Codec
		change func(record.Batch)
	}{
		"corrupt frame": {record.Gzip, func(b record.Batch) { b[len(b)-5]++ }},
		"wrong count":   {record.LZ4, func(b record.Batch) { binary.BigEndian.PutUint32(b[57:], 1) }},
		"wrong offset":  {record.Uncompressed, func(b record.Batch) { b[record.HeaderLen+3] = 100 }},
	} {
		t.Run(name, func(t *testing.T) {
			w := newCompactionHarness(t, 1<<20)
			v := []byte("v")
			w.store(t, record.Uncompressed, nil, keyValue("a", v), keyValue("early", nil))
			w.store(t, c.codec, c.change, keyValue("a", v), keyValue("b", v))
			w.store(t, record.Uncompressed, nil, keyValue("b", nil), keyValue("c", v), keyValue("c", v))
			done := w.compactTwice(t)
			if got := w.storedOffsets(t); !slices.Equal(got, []moldau.Offset{0, 4, 6}) {
				t.Errorf("offsets %v remain", got)
			}
			if done.Unreadable == nil || done.Unreadable.Base != 2 {
				t.Errorf("reported %v", done.Unreadable)
			}
		})
	}
}

func TestLookupInUnreadableBatch(t *testing.T) {
	w := newCompactionHarness(t, 1<<20)
	w.store(t, record.Uncompressed, nil, record.Record{Timestamp: 100})
	w.store(t, record.Zstd, func(b record.Batch) { b[record.HeaderLen]++ }, record.Record{Timestamp: 200},
		record.Record{Timestamp: 300})
	if st, ok, err := w.log.OffsetForTimestamp(250, math.MaxInt64); !ok || err != nil || st.Offset != 1 {
		t.Errorf("got %v, %t, %v", st, ok, err)
	}
}
