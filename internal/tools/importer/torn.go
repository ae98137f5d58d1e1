package importer

import (
	"bytes"
	"io"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

const (
	sectorBytes           = 512     // the smallest unit that a disk writes or loses
	lostBytesMin          = 64      // more zeros than a batch usually ends in
	metadataBatchBytesMax = 8 << 20 // KRaft's limit
)

// validEnd returns the offset after the last valid batch in f, the file of s. It skips invalid data.
func validEnd(f env.File, s commitlog.SegmentFile) (moldau.Offset, error) {
	ignoreBatch := func(int64, record.Batch) error { return nil }
	ignoreRange := func(commitlog.CorruptRange) error { return nil }
	end, _, err := new(commitlog.Inspector).Segment(f, s.Size, s.Base, ident.NoEpoch, ignoreBatch, ignoreRange)
	return end, err
}

// isTornWrite reports whether f, the file of the last segment s of the metadata log, ends from the
// start of r on in the prefix of one batch, in zeros, or in both. A batch that was written completely
// may have been committed and corrupted later.
func isTornWrite(f env.File, s commitlog.SegmentFile, r commitlog.CorruptRange) (bool, error) {
	var inspector commitlog.Inspector
	c := commitlog.RangeContext{ShutdownKind: commitlog.ShutdownUnknown, LastSegment: true, LastRange: true}
	isTail, err := inspector.IsTornWrite(f, s, r, c) // no valid batch follows
	if err != nil || !isTail {
		return false, err
	}
	zerosFrom, err := trailingZerosStart(f, r.From, s.Size)
	if err != nil {
		return false, err
	}
	if zerosFrom-r.From < record.HeaderLen {
		return true, nil
	}
	beforeZeros := s
	beforeZeros.Size = zerosFrom
	c.ShutdownKind = commitlog.ShutdownKilled // the kind that leaves only the prefix of a batch
	isPrefix, err := inspector.IsTornWrite(f, beforeZeros, r, c)
	if err != nil || !isPrefix {
		return false, err
	}
	rest := make(record.Batch, min(s.Size-r.From, metadataBatchBytesMax))
	if _, err := io.ReadFull(io.NewSectionReader(f, r.From, s.Size-r.From), rest); err != nil {
		return false, err
	}
	// A complete batch with a wrong length field looks like a prefix, but its CRC matches. It ends
	// somewhere in the first zeros.
	dataBytes := int(zerosFrom - r.From)
	for size := dataBytes; size <= min(dataBytes+sectorBytes, len(rest)); size++ {
		if rest[:size].CRCValid() {
			return false, nil
		}
	}
	if rest.Size() > len(rest) {
		return true, nil
	}
	// Every batch ends in a few zeros of its own. Only a longer run that includes its part of its last
	// sector shows a lost write.
	batchEnd := r.From + int64(rest.Size())
	lastSector := (batchEnd - 1) / sectorBytes * sectorBytes
	return zerosFrom <= min(lastSector, batchEnd-lostBytesMin), nil
}

// trailingZerosStart returns the position of the zeros with which bytes [from, end) of f end.
func trailingZerosStart(f io.ReaderAt, from, end int64) (int64, error) {
	buf := make([]byte, 64<<10)
	for end > from {
		start := max(from, end-int64(len(buf)))
		chunk := buf[:end-start]
		if _, err := io.ReadFull(io.NewSectionReader(f, start, end-start), chunk); err != nil {
			return 0, err
		}
		if data := bytes.TrimRight(chunk, "\x00"); len(data) > 0 {
			return start + int64(len(data)), nil
		}
		end = start
	}
	return from, nil
}
