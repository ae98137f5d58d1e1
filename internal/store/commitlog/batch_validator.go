package commitlog

import (
	"fmt"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// batchValidator checks that each batch is consistent with its segment and with the preceding
// batch.
type batchValidator struct {
	base  moldau.Offset     // of the segment
	next  moldau.Offset     // minimum base offset of the next batch
	epoch ident.LeaderEpoch // the highest so far; a batch without an epoch has a negative one
	// knownEnd is an offset at which the log or a segment once ended, or 0.
	knownEnd moldau.Offset
}

// checkOrder returns an invalidBatchError if the batch with header h cannot follow the preceding
// batch. Offsets may have gaps, which compaction leaves, but never repeat.
func (v batchValidator) checkOrder(h record.Batch) error {
	switch {
	case h.BaseOffset() < v.next:
		return invalidBatchError{fmt.Sprintf("offset %d is below the expected minimum %d", h.BaseOffset(), v.next)}
	case h.LastOffset()-v.base > MaxRelativeOffset: // an index stores relative offsets in 31 bits
		return invalidBatchError{fmt.Sprintf("offset %d is too far from the segment's base offset", h.LastOffset())}
	case v.hasJumpedOverEnd(h):
		return invalidBatchError{fmt.Sprintf("offset %d should be %d, to fit the end offset %d",
			h.BaseOffset(), v.next, v.knownEnd)}
	case h.LeaderEpoch() >= 0 && h.LeaderEpoch() < v.epoch:
		return invalidBatchError{fmt.Sprintf("leader epoch %d follows higher epoch %d", h.LeaderEpoch(), v.epoch)}
	}
	return nil
}

// hasJumpedOverEnd reports whether a gap precedes h without which it would end at knownEnd. No CRC covers a base
// offset, and the last batch has no successor with which it could overlap. The gaps of compaction never match,
// because a log ends only at the end of a batch, and is compacted only below that.
func (v batchValidator) hasJumpedOverEnd(h record.Batch) bool {
	return h.BaseOffset() > v.next && v.next+moldau.Offset(h.LastOffsetDelta())+1 == v.knownEnd
}

// isImplausible is a cheap filter for the byte-by-byte search for a batch after corrupt data. It
// never rejects a valid header.
func (v batchValidator) isImplausible(h record.Batch) bool {
	return h.BaseOffset() < v.next || h.BaseOffset()-v.base > MaxRelativeOffset || h.Size() < record.HeaderLen
}

// Values of crcFrom, the offset from which CRCs are checked.
const (
	checkAllCRCs moldau.Offset = 0
	checkNoCRCs  moldau.Offset = math.MaxInt64
)

// check validates and returns the batch at the scanner's position. If the batch reaches offset
// crcFrom, check reads it completely and verifies its CRC; otherwise it returns only the header.
// The result is valid until the scanner is used again. check returns io.EOF at the end and an
// invalidBatchError for invalid data. Recovery, the background check for corruption (Scrub) and the
// log tools all use this check.
func (v batchValidator) check(sc *scanner, crcFrom moldau.Offset) (record.Batch, error) {
	// This only tunes the read-ahead: the scanner reads less of large batches if headers are enough.
	sc.needRecords = v.next >= crcFrom
	h, err := sc.header()
	if err == nil {
		err = v.checkOrder(h)
	}
	if err != nil {
		return h, err
	}
	if h.LastOffset() < crcFrom {
		return h, nil
	}
	b, err := sc.readBatch(h)
	if err == nil && !b.CRCValid() {
		err = invalidBatchError{fmt.Sprintf("CRC mismatch in the batch at offset %d", b.BaseOffset())}
	}
	return b, err
}

// advance makes b the preceding batch.
func (v *batchValidator) advance(b record.Batch) {
	v.next = b.LastOffset() + 1
	v.epoch = max(v.epoch, b.LeaderEpoch())
}
