package record

import (
	"bytes"
	"math"
	"testing"

	"github.com/moldau/moldau"
)

// Retained records are unchanged, in every codec. A tombstone sets the batch's delete horizon
// exactly once, without changing record timestamps.
func TestRecordFilter(t *testing.T) {
	c := new(Codecs)
	s := NewRecordFilter(c)
	for codec := range Codec(5) {
		records := sample(9)
		for i := range records {
			records[i].Key = []byte{byte('a' + i)}
		}
		records[4].Value = nil
		b := build(t, Compression{Codec: codec}, records...)
		b.SetBaseOffset(70)
		original := bytes.Clone(b)
		read := func(b Batch) (list []Record) {
			for r, err := range b.Records(c) {
				if err != nil {
					t.Fatal(err)
				}
				list = append(list, Record{
					Offset:    r.Offset,
					Timestamp: r.Timestamp,
					Key:       bytes.Clone(r.Key),
					Value:     bytes.Clone(r.Value),
				})
			}
			return list
		}
		all := read(b)
		const horizon = moldau.Timestamp(1 << 42)
		got, err := s.Filter(b, FilterOptions{Horizon: horizon, MaxBytes: testLimit}, func(it KeyInfo) bool {
			return it.Offset%2 == 0
		})
		if err != nil || got.Kept != 5 || !got.Batch.CRCValid() || got.Batch.LastOffset() != 78 ||
			got.Batch.Codec() != codec ||
			!got.Batch.HasDeleteHorizon() || got.Batch.BaseTimestamp() != horizon || !bytes.Equal(b, original) {
			t.Fatalf("%v: %v %v", codec, got.Batch, err)
		}
		again := Batch(bytes.Clone(got.Batch))
		for i, r := range read(again) {
			w := all[2*i]
			if r.Offset != w.Offset || r.Timestamp != w.Timestamp || !bytes.Equal(r.Key, w.Key) ||
				(r.Value == nil) != (w.Value == nil) {
				t.Errorf("%v: record %d is %+v, was %+v", codec, i, r, w)
			}
		}
		if same, err := s.Filter(again, FilterOptions{Horizon: horizon + 5, MaxBytes: testLimit}, func(KeyInfo) bool {
			return true
		}); err != nil || &same.Batch[0] != &again[0] {
			t.Errorf("%v: an unchanged batch that already has a delete horizon was rebuilt: %v", codec, err)
		}
		if none, err := s.Filter(b, FilterOptions{Horizon: horizon, MaxBytes: testLimit}, func(KeyInfo) bool {
			return false
		}); err != nil || none.Kept != 0 || none.Batch != nil {
			t.Errorf("%v: %+v %v", codec, none, err)
		}
		e := s.Empty(again)
		if len(e) != HeaderLen || !e.CRCValid() || e.Count() != 0 || e.LastOffset() != 78 ||
			e.HasDeleteHorizon() || e.Codec() != Uncompressed {
			t.Errorf("%v: %v", codec, e)
		}
	}
}

// With delete.retention.ms at its maximum, the deltas of negative timestamps wrap. A later
// compaction must still find the batch's highest timestamp, which retention depends on.
func TestRecordFilterWithLatestDeleteHorizon(t *testing.T) {
	s := NewRecordFilter(new(Codecs))
	b := build(t, Compression{}, Record{Timestamp: 1000, Key: []byte("a")}, Record{Timestamp: -2, Key: []byte("b")},
		Record{Timestamp: 5, Key: []byte("c")})
	for _, end := range []moldau.Offset{3, 2} {
		got, err := s.Filter(b, FilterOptions{Horizon: math.MaxInt64, MaxBytes: testLimit}, func(it KeyInfo) bool {
			return it.Offset < end
		})
		if err != nil {
			t.Fatal(err)
		}
		b = bytes.Clone(got.Batch)
		if b.MaxTimestamp() != 1000 {
			t.Errorf("with %d records the max timestamp is %d, want 1000", end, b.MaxTimestamp())
		}
	}
}
