package record

import (
	"encoding/binary"
	"fmt"

	"github.com/moldau/moldau"
)

// RecordFilter removes records from batches for log compaction, and sets delete horizons (KIP-534).
// It reuses its buffers across batches to avoid allocating per record. It is not safe for
// concurrent use.
type RecordFilter struct {
	codecs *Codecs
	kept   []uint64 // a bit for each record of the current batch
	out    []byte   // buffer of the last batch returned
}

// NewRecordFilter returns a filter that compresses and decompresses with c.
func NewRecordFilter(c *Codecs) *RecordFilter { return &RecordFilter{codecs: c} }

// KeyInfo is the part of a record that a RecordFilter passes to its callback. Key is valid only
// during the call, and is nil for a null key. A very long key is shortened in a way that preserves
// equality between keys.
type KeyInfo struct {
	Offset    moldau.Offset
	Key       []byte
	Tombstone bool // the value is null
}

// FilterResult is the result of filtering one batch.
type FilterResult struct {
	// Batch is the input batch if nothing changed, and nil if no record was kept. Otherwise it is a
	// new batch that is valid until the filter's next use.
	Batch Batch
	Kept  int
}

// Each calls fn for every record of b until fn returns false. It returns ErrUnreadable, without
// having called fn, if any part of b is unreadable: such a batch must not supersede other records.
func (f *RecordFilter) Each(b Batch, fn func(KeyInfo) bool) error {
	if _, err := b.CheckRecords(f.codecs); err != nil {
		return err
	}
	// Only the offset, the key and whether the value is null are decoded.
	return b.forEach(f.codecs, false /* whole */, func(raw rawRecord) bool {
		return fn(KeyInfo{b.BaseOffset() + moldau.Offset(raw.offsetDelta), raw.key, raw.value == nil})
	})
}

// FilterOptions configures Filter.
type FilterOptions struct {
	// Horizon is the delete horizon for a batch that has none and keeps a tombstone. It becomes the
	// base timestamp (L-62). NoTimestamp sets no horizon.
	Horizon moldau.Timestamp
	// Marker gives the batch the horizon even if it has no tombstone. It is for the batch of a
	// transaction marker, which expires like a tombstone.
	Marker bool
	// MaxBytes limits the size of a rewritten batch, which can be larger than the original.
	MaxBytes int
}

// Filter retains the records of b for which keep returns true. It preserves their offsets and
// timestamps, and the offset range, producer, leader epoch and codec of the batch. It corrects a
// wrong max timestamp. The batch is read as a stream, once to select the records and once to copy
// them.
//
// Filter returns ErrUnreadable if b is unreadable, and ErrTooLarge if the result exceeds
// o.MaxBytes.
func (f *RecordFilter) Filter(b Batch, o FilterOptions, keep func(KeyInfo) bool) (FilterResult, error) {
	var result FilterResult
	f.kept = f.kept[:0]
	seen := 0
	highest := moldau.NoTimestamp
	tombstones := false
	err := b.forEachOrdered(f.codecs, func(r Record) {
		if seen%64 == 0 {
			f.kept = append(f.kept, 0)
		}
		if keep(KeyInfo{r.Offset, r.Key, r.Value == nil}) {
			f.kept[seen/64] |= 1 << (seen % 64)
			result.Kept++
			highest = max(highest, r.Timestamp)
			tombstones = tombstones || r.Value == nil
		}
		seen++
	})
	if err != nil {
		return FilterResult{}, err
	}
	needsHorizon := tombstones || o.Marker
	setHorizon := needsHorizon && !b.HasDeleteHorizon() && o.Horizon != moldau.NoTimestamp
	isMaxTimestampRight := highest == max(b.MaxTimestamp(), moldau.NoTimestamp)
	switch {
	case result.Kept == 0:
		return result, nil
	case result.Kept == seen && !setHorizon && isMaxTimestampRight:
		result.Batch = b
		return result, nil
	}
	if result.Batch, err = f.rebuild(b, o, highest, setHorizon); err != nil {
		return FilterResult{}, fmt.Errorf("rebuild %v: %w", b, err)
	}
	return result, nil
}

// rebuild returns a copy of b with only the kept records. highest is their max timestamp.
func (f *RecordFilter) rebuild(b Batch, o FilterOptions, highest moldau.Timestamp, setHorizon bool) (Batch, error) {
	batch, err := b.rewrite(f.out, f.codecs, Compression{Codec: b.Codec()}, o.MaxBytes,
		func(i int32, h *recordHead) bool {
			if setHorizon {
				// The horizon replaces the base timestamp, and the record must keep its timestamp.
				h.timestampDelta += int64(b.BaseTimestamp() - o.Horizon)
			}
			return f.kept[i/64]&(1<<(i%64)) != 0
		})
	if err != nil {
		return nil, err
	}
	f.out = batch
	batch.setMaxTimestamp(highest)
	if setHorizon {
		binary.BigEndian.PutUint16(batch[attributesAt:], uint16(b.attributes()|deleteHorizonBit))
		binary.BigEndian.PutUint64(batch[baseTimestampAt:], uint64(o.Horizon))
	}
	batch.updateCRC()
	return batch, nil
}

// Empty returns a copy of b without its records. The header remains, because it preserves the
// producer's state and the log end offset (L-64). The result is valid until the filter's next use.
func (f *RecordFilter) Empty(b Batch) Batch {
	f.out = append(f.out[:0], b[:HeaderLen]...)
	out := Batch(f.out)
	binary.BigEndian.PutUint32(out[lengthAt:], HeaderLen-Overhead)
	binary.BigEndian.PutUint16(out[attributesAt:], uint16(b.attributes()&^(codecMask|deleteHorizonBit)))
	none := int64(moldau.NoTimestamp)
	binary.BigEndian.PutUint64(out[baseTimestampAt:], uint64(none))
	binary.BigEndian.PutUint32(out[countAt:], 0)
	out.updateCRC()
	return out
}
