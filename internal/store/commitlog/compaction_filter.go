package commitlog

import (
	"errors"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/tombstone"
)

// This file decides which records and batches a Compaction retains. c.keys holds the latest offset of
// each key, and c.end is the offset at which the pass ends. Rules such as L-61 are those of
// docs/internals/contract.md.

// filterBatch returns the retained part of b: b itself if nothing changes, or nil if nothing is
// retained.
func (c *Compaction) filterBatch(b record.Batch) (record.Batch, error) {
	discard, emptyTxnMarker := c.classifyBatch(b)
	switch {
	case b.BaseOffset() >= c.end:
		return b, nil
	case b.Count() == 0:
		if c.mustRetainBatch(b) {
			return b, nil
		}
		return nil, nil
	case !discard && b.IsControl() && (!emptyTxnMarker || b.HasDeleteHorizon()):
		return b, nil // the marker stays, and needs no new delete horizon
	}
	var filtered record.FilterResult
	if !discard {
		var err error
		filtered, err = c.filter(b, emptyTxnMarker)
		if errors.Is(err, record.ErrUnreadable) {
			c.keepTombstones = true // a later tombstone may be all that deletes one of its records
			if c.stats.Unreadable == nil {
				c.stats.Unreadable = &UnreadableBatch{b.BaseOffset(), b.LastOffset(), err}
			}
			return b, nil
		}
		if err != nil {
			return nil, err
		}
	}
	c.stats.RecordsDropped += int64(int(b.Count()) - filtered.Kept)
	if filtered.Kept == 0 && c.mustRetainBatch(b) {
		return c.recordFilter.Empty(b), nil
	}
	return filtered.Batch, nil
}

// filter removes the superseded records of b. The result can be larger than b, because of a delete
// horizon or a weaker compressor, and positions in a segment have 32 bits. If it does not fit, the
// horizon is left out; if it still does not fit, the pass fails instead of keeping the records.
func (c *Compaction) filter(b record.Batch, emptyTxnMarker bool) (record.FilterResult, error) {
	// The output segment must keep room for the batches after b, which may all be retained.
	unread := c.groupBytesLeft - int64(len(b))
	o := record.FilterOptions{
		Horizon:  c.deleteHorizon(),
		Marker:   emptyTxnMarker,
		MaxBytes: int(math.MaxInt32 - c.out.size - unread),
	}
	keep := func(rec record.KeyInfo) bool {
		c.countRecord() // yields the CPU now and then
		return b.IsControl() || c.shouldRetainRecord(b, rec)
	}
	filtered, err := c.recordFilter.Filter(b, o, keep)
	if errors.Is(err, record.ErrTooLarge) {
		o.Horizon = moldau.NoTimestamp
		return c.recordFilter.Filter(b, o, keep)
	}
	return filtered, err
}

// classifyBatch reports in discard whether all records of b can be dropped: they were aborted, or b
// is an expired marker of a transaction with no data left. emptyTxnMarker reports that b is such a
// marker but cannot be dropped yet (L-63).
func (c *Compaction) classifyBatch(b record.Batch) (discard, emptyTxnMarker bool) {
	if !b.IsControl() {
		return c.txns.onDataBatch(b), false
	}
	noDataLeft := c.txns.onControlBatch(b)
	if !noDataLeft {
		return false, false
	}
	// An expired marker is dropped only from the part that was clean when the pass began, because
	// recovery ends a transaction below the log start offset only if it began in that part. A leader
	// sets keepMarkers while one of its followers has yet to fetch the compacted offsets.
	isExpired := b.HasDeleteHorizon() && c.horizonPassed(b)
	discard = isExpired && b.LastOffset() < c.prevFirstDirty && !c.keepMarkers
	if discard {
		c.removedDeletionsEnd = b.LastOffset() + 1 // a follower below this offset has missed a deletion
	}
	return discard, !discard
}

// shouldRetainRecord reports whether a data record survives compaction (L-61, L-62).
func (c *Compaction) shouldRetainRecord(b record.Batch, rec record.KeyInfo) bool {
	switch {
	case rec.Offset >= c.end:
		return true
	case rec.Key == nil:
		return false // records without a key are dropped (L-65)
	case rec.Offset < c.keys.latestOffset(rec.Key):
		return false
	case rec.Tombstone && b.HasDeleteHorizon() && c.horizonPassed(b) && !c.keepTombstones:
		c.removedDeletionsEnd = rec.Offset + 1
		removed := tombstone.Removed{End: rec.Offset + 1, CleanedMs: c.cleanedMs(b)}
		c.removedTombstones = c.removedTombstones.Union(removed)
		return false
	}
	return true
}

// horizonPassed reports whether the delete horizon of b, which is stored in its base timestamp, has
// passed.
func (c *Compaction) horizonPassed(b record.Batch) bool {
	return int64(b.BaseTimestamp()) <= c.opt.Now.UnixMilli()
}

// cleanedMs returns when a pass gave b its delete horizon. The timestamp of b corrects that if
// delete.retention.ms has been raised since.
func (c *Compaction) cleanedMs(b record.Batch) int64 {
	horizon := int64(b.BaseTimestamp())
	return max(horizon-c.cfg.DeleteRetentionMs, min(int64(b.MaxTimestamp()), horizon))
}

// deleteHorizon returns the delete horizon for tombstones and markers that have none yet.
func (c *Compaction) deleteHorizon() moldau.Timestamp {
	return moldau.Timestamp(saturate.Add(c.opt.Now.UnixMilli(), c.cfg.DeleteRetentionMs))
}

// mustRetainBatch reports whether b must be kept even if it has no records left (L-64). The last
// batch of a producer preserves its state. The last batch of the pass preserves the end offset. The
// last batch of an output segment keeps segments contiguous, so that recovery can detect a missing
// one. The first batch of a leader epoch shows a follower that copies the log where the previous
// epoch ends; it needs that to find diverging replicas if it becomes the leader.
func (c *Compaction) mustRetainBatch(b record.Batch) bool {
	if before := c.log.EpochAt(b.BaseOffset() - 1); before != ident.NoEpoch && before < b.LeaderEpoch() {
		return true
	}
	endsPass := b.LastOffset()+1 == c.end
	// c.group holds the input segments of one output segment.
	endsGroup := c.segIndex == len(c.group)-1 && c.scanner.pos+int64(b.Size()) == c.scanner.end
	if endsPass || endsGroup {
		return true
	}
	// last.data is the last offset of the producer's last data batch. If it has sent none in its
	// current epoch, the markers of that epoch preserve its state.
	last, live := c.lastBatches[b.ProducerID()]
	switch {
	case !live || !b.HasProducer():
		return false
	case last.data != noOffset:
		return !b.IsControl() && b.LastOffset() == last.data
	}
	return b.IsControl() && b.ProducerEpoch() == last.epoch
}
