package commitlog

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// RegionCheck verifies the batches of a region while they are sent, in pieces of any size. Some clients, such as
// librdkafka by default, check no CRC, and none can check a base offset.
//
// A sender that withholds the piece for which Verify fails never completes a response with a damaged batch. The
// segment remembers the damage, so that TrimAtCorruption ends the next read before it.
type RegionCheck struct {
	region    Region
	isRecent  bool
	validator batchValidator

	pos      int64 // in the segment, of the next byte
	batch    checkedBatch
	previous checkedBatch
	header   [record.HeaderLen]byte // of batch, as far as it has arrived
	crc      uint32                 // of the same
}

type checkedBatch struct {
	pos, end int64 // end is 0 until the header is complete
	offset   moldau.Offset
	// hasJumped means that its offset or epoch is not known to continue those of its predecessor. If it conflicts with
	// its successor, it is the one that has changed.
	hasJumped bool
}

// NewCheck returns a check of the region, which must not be empty. now is on the log's clock.
func (r Region) NewCheck(now time.Time) *RegionCheck {
	return &RegionCheck{
		region:    r,
		isRecent:  r.IsRecent(now),
		validator: batchValidator{base: r.seg.base, next: max(r.previousEnd, r.seg.base), epoch: ident.NoEpoch},
		pos:       r.Pos,
		batch:     checkedBatch{pos: r.Pos},
	}
}

// IsRecent reports whether this process has just appended the region, so that it needs no check while it is in the
// page cache. The region must not be empty.
func (r Region) IsRecent(now time.Time) bool { return r.seg.recentWrites.include(r.Pos, now) }

// IsRecent is Region.IsRecent as of NewCheck.
func (c *RegionCheck) IsRecent() bool { return c.isRecent }

// NoteEvicted records that a recent region has left the page cache.
func (c *RegionCheck) NoteEvicted() { c.region.seg.recentWrites.isEvicted.Store(true) }

// Verify takes the next bytes of the region, and returns ErrCorrupt if they show damage.
func (c *RegionCheck) Verify(b []byte) (err error) {
	for len(b) > 0 && err == nil {
		var n int
		if c.batch.end == 0 {
			n, err = c.verifyHeader(b)
		} else {
			n = int(min(int64(len(b)), c.batch.end-c.pos))
			c.crc = record.ContinueCRC(c.crc, b[:n])
		}
		b = b[n:]
		c.pos += int64(n)
		switch {
		case err != nil || c.pos != c.batch.end:
		case c.crc != record.Batch(c.header[:]).CRC():
			err = c.fail(c.batch, fmt.Errorf("CRC mismatch in the batch at offset %d", c.batch.offset))
		default:
			err = c.endBatch()
		}
	}
	return err
}

// verifyHeaderOnly takes the header of the next batch, and skips its records.
func (c *RegionCheck) verifyHeaderOnly(header record.Batch) error {
	if _, err := c.verifyHeader(header); err != nil {
		return err
	}
	c.pos = c.batch.end
	return c.endBatch()
}

func (c *RegionCheck) end() int64 { return c.region.Pos + int64(c.region.Len) }

// verifyHeader takes the bytes of b that belong to the header, and returns their number.
func (c *RegionCheck) verifyHeader(b []byte) (int, error) {
	isFirst := c.batch.pos == c.region.Pos
	c.batch.offset = c.validator.next
	if c.end()-c.batch.pos < record.HeaderLen {
		return 0, c.fail(c.batch, errors.New("a batch header is incomplete"))
	}
	filled := int(c.pos - c.batch.pos)
	n := copy(c.header[filled:], b)
	if filled+n < record.HeaderLen {
		return n, nil
	}
	h := record.Batch(c.header[:])
	if h.Magic() != 2 || h.Size() < record.HeaderLen || int64(h.Size()) > c.end()-c.batch.pos {
		return n, c.fail(c.batch, errors.New("a batch header is invalid"))
	}
	if err := c.checkOrder(h); err != nil {
		return n, err
	}
	hasNewEpoch := !isFirst && h.LeaderEpoch() > c.validator.epoch
	c.batch.hasJumped = h.BaseOffset() > c.validator.next || hasNewEpoch
	if isFirst && c.region.previousEnd == noOffset {
		c.batch.offset = h.BaseOffset()
	}
	c.batch.end = c.batch.pos + int64(h.Size())
	c.crc = h.BeginCRC()
	c.validator.advance(h)
	return n, nil
}

// checkOrder compares the header h with the previous batch.
func (c *RegionCheck) checkOrder(h record.Batch) error {
	err := c.validator.checkOrder(h)
	if err == nil {
		return nil
	}
	// The first batch has no predecessor here that could vouch for its epoch.
	isPreviousFirst := c.previous.end > 0 && c.previous.pos == c.region.Pos
	hasLowerEpoch := h.BaseOffset() == c.validator.next
	if c.previous.hasJumped || (isPreviousFirst && hasLowerEpoch) {
		return c.fail(c.previous, err)
	}
	return c.fail(c.batch, err)
}

func (c *RegionCheck) endBatch() error {
	c.previous, c.batch = c.batch, checkedBatch{pos: c.pos}
	if c.pos < c.end() || !c.previous.hasJumped {
		return nil
	}
	return c.checkGap()
}

// checkGap tells whether compaction has left the gap before the region's last batch. If the batch has moved instead,
// it overlaps with what follows the region.
func (c *RegionCheck) checkGap() error {
	limit := c.region.segmentEnd.next
	if c.pos < c.region.segmentEnd.pos {
		next, err := readUpTo(c.region.File(), c.header[:], c.pos)
		if err != nil || len(next) < record.HeaderLen {
			return nil // the next read reports it
		}
		limit = min(limit, record.Batch(next).BaseOffset())
	}
	if c.validator.next > limit {
		return c.fail(c.previous, fmt.Errorf("a batch ends at offset %d, above offset %d", c.validator.next, limit))
	}
	return nil
}

// fail records that a batch is damaged. A read that begins after it is checked by itself.
func (c *RegionCheck) fail(b checkedBatch, cause error) error {
	s := c.region.seg
	ranges := []CorruptRange{{From: b.pos, To: b.pos + 1, Offset: b.offset, Next: -1, Reason: cause.Error()}}
	if known := s.corruptRanges.Load(); known != nil {
		ranges = mergeCorruptRanges(ranges, *known)
	}
	s.corruptRanges.Store(&ranges) // if that loses a concurrent finding, the next read repeats it
	return wrapSegmentError(s, b.pos, fmt.Errorf("%w: %w", ErrCorrupt, cause))
}
