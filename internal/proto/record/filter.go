package record

import (
	"encoding/binary"
	"fmt"

	"github.com/moldau/moldau"
)

// RecordFilter takes records out of batches, as compaction does. It is made once and used for batch after batch by one goroutine, so
// that nothing is allocated for a record. KIP-534.
type RecordFilter struct {
	codecs *Codecs
	kept   []uint64 // a bit for each record of the current batch
	out    []byte   // the batch that was made last
}

// NewRecordFilter makes a sieve that compresses and decompresses with c.
func NewRecordFilter(c *Codecs) *RecordFilter { return &RecordFilter{codecs: c} }

// KeyInfo is a record as a Sieve shows it. The key is borrowed until the next one; nil is null.
// A very long key is shortened in a way that preserves equality between keys.
type KeyInfo struct {
	Offset    moldau.Offset
	Key       []byte
	Tombstone bool // the value is null
}

// FilterResult is what is left of a batch.
type FilterResult struct {
	// Batch is the batch itself where all records stay as they are, else a new one in the sieve's memory, valid until it is used
	// again; nil where no record stays.
	Batch Batch
	Kept  int
}

// Each shows every record of b to fn, until fn returns false. It returns ErrUnreadable, without
// having called fn, if any part of b is unreadable: such a batch must not supersede other records.
func (s *RecordFilter) Each(b Batch, fn func(KeyInfo) bool) error {
	if _, err := b.CheckRecords(s.codecs); err != nil {
		return err
	}
	return b.forEach(s.codecs, false, func(it rawRecord) bool {
		return fn(KeyInfo{b.BaseOffset() + moldau.Offset(it.offsetDelta), it.key, it.value == nil})
	})
}

// FilterOptions control Sift.
type FilterOptions struct {
	// Horizon is the delete horizon for a batch that has none and keeps a tombstone. It becomes the
	// base timestamp (L-62). NoTimestamp sets no horizon.
	Horizon moldau.Timestamp
	// Marker gives the batch the horizon even if it has no tombstone.
	Marker bool
	// MaxBytes limits the size of a rewritten batch, which can be larger than the original.
	MaxBytes int
}

// Filter keeps the records of b that keep asks for. It preserves their offsets and timestamps, and
// the offset range, producer, leader epoch and codec of the batch. It corrects a wrong max
// timestamp. The batch is read as a stream, once to select the records and once to copy them.
//
// Sift returns ErrUnreadable if b is unreadable, and ErrTooLarge if the result exceeds o.MaxBytes.
func (s *RecordFilter) Filter(b Batch, o FilterOptions, keep func(KeyInfo) bool) (FilterResult, error) {
	var result FilterResult
	s.kept = s.kept[:0]
	seen, highest, tombstones := 0, moldau.NoTimestamp, false
	err := b.forEachOrdered(s.codecs, func(r Record) {
		if seen%64 == 0 {
			s.kept = append(s.kept, 0)
		}
		if keep(KeyInfo{r.Offset, r.Key, r.Value == nil}) {
			s.kept[seen/64] |= 1 << (seen % 64)
			result.Kept++
			highest = max(highest, r.Timestamp)
			tombstones = tombstones || r.Value == nil
		}
		seen++
	})
	if err != nil {
		return FilterResult{}, err
	}
	setHorizon := (tombstones || o.Marker) && !b.HasDeleteHorizon() && o.Horizon != moldau.NoTimestamp
	switch {
	case result.Kept == 0:
		return result, nil
	case result.Kept == seen && !setHorizon && highest == max(b.MaxTimestamp(), moldau.NoTimestamp):
		result.Batch = b
		return result, nil
	}
	if result.Batch, err = s.rebuild(b, o, highest, setHorizon); err != nil {
		return FilterResult{}, fmt.Errorf("rebuild %v: %w", b, err)
	}
	return result, nil
}

// rebuild makes a batch like b of the kept records, whose highest timestamp is known.
func (s *RecordFilter) rebuild(b Batch, o FilterOptions, highest moldau.Timestamp, setHorizon bool) (Batch, error) {
	batch, err := b.rewrite(s.out, s.codecs, Compression{Codec: b.Codec()}, o.MaxBytes, func(i int32, h *recordHead) bool {
		if setHorizon {
			h.timestampDelta += int64(b.BaseTimestamp() - o.Horizon)
		}
		return s.kept[i/64]&(1<<(i%64)) != 0
	})
	if err != nil {
		return nil, err
	}
	s.out = batch
	batch.setMaxTimestamp(highest)
	if setHorizon {
		binary.BigEndian.PutUint16(batch[attributesAt:], uint16(b.attributes()|deleteHorizonBit))
		binary.BigEndian.PutUint64(batch[baseTimestampAt:], uint64(o.Horizon))
	}
	batch.updateCRC()
	return batch, nil
}

// Empty makes the batch that is left of b without its records: it keeps what its producer's state and the end of the log are
// known by (L-64). It is valid until the sieve is used again.
func (s *RecordFilter) Empty(b Batch) Batch {
	s.out = append(s.out[:0], b[:HeaderLen]...)
	out := Batch(s.out)
	binary.BigEndian.PutUint32(out[lengthAt:], HeaderLen-Overhead)
	binary.BigEndian.PutUint16(out[attributesAt:], uint16(b.attributes()&^(codecMask|deleteHorizonBit)))
	none := int64(moldau.NoTimestamp)
	binary.BigEndian.PutUint64(out[baseTimestampAt:], uint64(none))
	binary.BigEndian.PutUint32(out[countAt:], 0)
	out.updateCRC()
	return out
}
