package commitlog

import (
	"errors"
	"io"

	"github.com/moldau/moldau/internal/proto/tombstone"
)

// This file has the second phase of a Compaction. It divides the segments into groups that fit into
// one segment, and copies the retained records of each group. errDropped means that retention has
// deleted a segment during the pass.
//
// The pass runs in steps of about stepBytes of I/O, so that its caller can throttle it. c.stage is
// the function for the next step. A step returns Working, or ReadyToCommit once a new segment can
// replace its group.

// beginCopy starts the second phase, which copies segments from the start of the log.
func (c *Compaction) beginCopy() error {
	c.closeSegment()
	// The output of an interrupted pass may still have the temporary names that this pass needs.
	if err := c.log.renameObsolete(); err != nil {
		return err
	}
	c.stats.End = c.end
	c.stats.MapFill = float64(c.keys.entries) / float64(c.keys.limit)
	// The first segment always remains, because the offset map holds at least one key.
	for n := len(c.segs); n > 0 && c.segs[n-1].base >= c.end; n-- { // not covered by the offset map
		c.segs = c.segs[:n-1]
	}
	aborted, err := c.log.AbortedIn(c.segs[0].base, c.segs[len(c.segs)-1].next)
	if err != nil {
		return err
	}
	c.txns = newTxnTracker(aborted)
	c.remaining = c.segs
	c.stats.SegmentsBefore = len(c.segs)
	return c.beginGroup()
}

// beginGroup starts copying the next group, or schedules finish if no segments remain.
func (c *Compaction) beginGroup() error {
	if len(c.remaining) == 0 {
		c.stage = c.finish
		return nil
	}
	n, err := c.groupLen()
	if err != nil {
		return err
	}
	c.group = c.remaining[:n]
	c.remaining = c.remaining[n:]
	c.segIndex = 0
	c.out = newCleanedSegment(c.log, c.group, &c.opt)
	// This is the offset after the last tombstone or marker that is removed from the group. A
	// follower below it has missed a deletion.
	c.removedDeletionsEnd = 0
	c.removedTombstones = tombstone.Removed{}
	c.groupBytesLeft = 0
	for _, s := range c.group {
		c.groupBytesLeft += s.size
	}
	c.txns.outputTxnIndex = nil
	c.stage = c.copyBatches
	return nil
}

// groupLen returns how many of the remaining segments fit into one, given segment.bytes,
// segment.index.bytes and the range of relative offsets.
func (c *Compaction) groupLen() (int, error) {
	first := c.remaining[0]
	var size, offsetIndexBytes, timeIndexBytes int64
	for n, s := range c.remaining {
		offsetBytes, timeBytes, err := s.indexSizes()
		if errors.Is(err, errDropped) { // copyBatches will skip the group
			return max(n, 1), nil
		}
		if err != nil {
			return 0, wrapSegmentError(s, 0, err)
		}
		size += s.size
		// The merged indexes may have a further entry where two segments meet.
		offsetIndexBytes += offsetBytes + offsetEntryLen
		timeIndexBytes += timeBytes + timeEntryLen
		filesFit := size <= c.cfg.SegmentBytes && max(offsetIndexBytes, timeIndexBytes) <= c.cfg.IndexBytesMax
		offsetsFit := s.next-1-first.base <= MaxRelativeOffset
		if n > 0 && (!filesFit || !offsetsFit) {
			return n, nil
		}
	}
	return len(c.remaining), nil
}

// indexSizes returns the sizes in bytes of a sealed segment's index files.
func (s *segment) indexSizes() (offsets, times int64, err error) {
	if err := s.acquire(); err != nil {
		return 0, 0, err
	}
	defer s.release()
	o, err := s.offsets.open(s.fsys)
	if err != nil {
		return 0, 0, err
	}
	t, err := s.times.open(s.fsys)
	if err != nil {
		return 0, 0, err
	}
	return o.size.Load(), t.size.Load(), nil
}

// openNextInGroup opens the next segment of the group. It returns io.EOF after the last one, or
// errDropped.
func (c *Compaction) openNextInGroup() error {
	if c.segIndex == len(c.group) {
		return io.EOF
	}
	return c.openSegment(c.group[c.segIndex])
}

// copyBatches is one step of the second phase: it copies the retained records of the next batches.
func (c *Compaction) copyBatches() (Stage, error) {
	for c.stepIOBytes < stepBytes {
		b, err := c.nextBatch(c.openNextInGroup)
		switch {
		case errors.Is(err, io.EOF):
			return c.endGroup()
		case errors.Is(err, errDropped):
			return Working, c.skipGroup()
		case err != nil:
			return Working, err
		}
		s := c.reading
		kept, err := c.filterBatch(b)
		if err != nil {
			return Working, wrapSegmentError(s, c.scanner.pos, err)
		}
		c.yieldCPUIfLarge(kept)
		// A failed write makes the log reject all further changes, unless it only lacked disk space
		// or file descriptors.
		if err := c.out.add(kept, b); err != nil {
			return Working, c.log.poisonUnlessTransient(WrapTransient(err))
		}
		c.stepIOBytes += int64(len(kept))
		c.groupBytesLeft -= int64(len(b))
		c.scanner.skip(b.Size())
	}
	return Working, nil
}

// skipGroup leaves a group unchanged because retention has deleted a part of it during the pass.
// The dirty part stays dirty, so that the next pass removes the superseded records of the group.
func (c *Compaction) skipGroup() error {
	c.out.discard()
	c.out = nil
	c.txns.skippedBatches = true // any transaction may have data in them, so later markers must stay
	c.recordSkippedGroup()
	return c.beginGroup()
}

func (c *Compaction) recordSkippedGroup() {
	c.stats.SegmentsSkipped += len(c.group)
	c.skippedDirty = true
	c.keepTombstones = true // a later tombstone may be all that deletes a record of the group
}

// endGroup syncs the new segment, or discards it if it is identical to the old one.
func (c *Compaction) endGroup() (Stage, error) {
	c.stats.SegmentsAfter++
	if c.out.isUnchanged() {
		c.out.discard()
		c.out = nil
		return Working, c.beginGroup()
	}
	c.out.aborted = c.txns.outputTxnIndex
	if err := c.out.finish(); err != nil {
		return Working, c.log.poisonUnlessTransient(WrapTransient(err))
	}
	if err := c.log.NoteRemovedTombstones(c.removedTombstones); err != nil {
		return Working, err
	}
	c.stats.BytesWritten += c.out.size
	c.stage = c.swapFiles
	return ReadyToCommit, nil
}
