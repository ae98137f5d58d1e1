package commitlog

import (
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// ErrTruncated aborts the compaction of a log that was truncated during the pass. The truncation
// may have removed the records that superseded older ones.
var ErrTruncated = errors.New("the log was truncated")

// CompactionOptions configures a compaction pass.
type CompactionOptions struct {
	// Limit is the offset below which the log may be compacted: the lower of the last stable offset
	// and the checkpointed recovery point.
	Limit moldau.Offset
	Now   time.Time
	// MapBytes is the maximum size of the offset map, and MapLoad its maximum load factor. If the
	// map fills up, the pass ends there and a later pass cleans the rest.
	MapBytes int64
	MapLoad  float64
	// BufferBytes is the I/O buffer size, at least 16 KiB. The buffer grows for a larger batch.
	BufferBytes int
	// Secret is mixed into the key hashes, so that a producer cannot construct colliding keys.
	Secret [keySecretLen]byte
	// Yield, if not nil, is called after roughly every 0.1 ms of work, because one large batch can
	// make a step take ten times as long.
	Yield func()
}

// CompactionStats describes the work of a compaction pass.
type CompactionStats struct {
	From, End                     moldau.Offset // the dirty range that was cleaned
	BytesRead, BytesWritten       int64
	RecordsRead, RecordsDropped   int64
	SegmentsBefore, SegmentsAfter int // input and output segment counts
	SegmentsSkipped               int // left unchanged because retention deleted part of their group
	KeysRead                      int64
	MapFill                       float64 // entries in the offset map, as a fraction of its capacity
	// Unreadable is the first batch whose records could not be decoded, or nil. Such a batch is
	// copied unchanged, and no later tombstone is removed.
	Unreadable *UnreadableBatch
}

// UnreadableBatch describes a batch with a valid CRC whose records cannot be decoded.
type UnreadableBatch struct {
	Base, Last moldau.Offset
	Err        error
}

// Stage tells the caller of Compaction.Step what to do next.
type Stage int

// The stages.
const (
	Working       Stage = iota // call Step again
	ReadyToCommit              // call Commit, then Step
	Done                       // the pass is complete
)

// Compaction is one pass of the log cleaner over a log. It keeps only the latest record of each key
// (L-60 to L-64).
//
// The caller drives the pass with Step. Each step does a bounded amount of work and runs
// concurrently with appends, reads, retention and truncation. Only Commit must be serialized with
// other changes to the log, and it writes no segment data.
//
// # Invariants
//
//   - Records keep their offsets and their order.
//   - Only sealed segments whose records and transaction markers are durable are cleaned. Otherwise
//     a power loss could remove a record after it had superseded another.
//   - A tombstone, or a marker whose transaction has no data left, is kept until its delete
//     horizon: delete.retention.ms after the first pass over it (L-62, L-63).
//   - The last batch of each live producer, of each output segment and of the pass is kept, as an
//     empty batch if necessary (L-64). So is the batch at which the leader epoch changes.
//
// # Steps
//
//  1. Scan the dirty range and record the latest offset of each key in the offset map, ignoring
//     aborted records. If the map fills up, the pass ends at that offset.
//  2. Divide the segments from the start of the log to the end of the pass into groups that each
//     fit into one segment. Steps 3 to 5 run once per group.
//  3. Copy the retained records of the group to .cleaned files and sync them.
//  4. Commit: replace the group with the new segment in the view.
//  5. Rename .log.cleaned to .log.swap, rename the old files to *.deleted, and rename .log.swap to
//     .log. The directory is synced after each of the three.
//  6. Advance the first dirty offset.
//
// # Crashes and concurrent changes
//
//   - A crash before the .log.swap file is durable leaves the old segments intact. Open removes the
//     .cleaned files.
//   - After a later crash, Open deletes the old segments that the .log.swap file covers and
//     completes the rename.
//   - After a crash or Abandon between groups, the finished groups stay compacted. The first dirty
//     offset has not moved, so the next pass covers the range again.
//   - If retention deletes a segment of the current group, that group is skipped.
//   - If the log is truncated, the pass fails with ErrTruncated.
type Compaction struct {
	// These fields describe the log when the pass began, and do not change.
	log         *Log
	opt         CompactionOptions
	cfg         Config
	cleanable   CleanableRange
	truncations int64                          // the pass fails once Log.truncations differs
	lastBatches map[ident.ProducerID]lastBatch // of the live producers
	// prevFirstDirty is the first dirty offset when the pass began. Only markers below it may be
	// dropped. Recovery assumes that transactions that began below the first dirty offset have
	// ended, because it may load a snapshot that predates a dropped marker.
	prevFirstDirty moldau.Offset

	// Both phases use these fields.
	stage        func() (Stage, error) // what the next Step does
	segs         []*segment
	at           int      // index of the current segment: in segs, later in group
	reading      *segment // the acquired segment that scanner reads
	scanner      scanner
	txns         txnTracker
	recordFilter *record.RecordFilter
	stepIOBytes  int64 // bytes read and written in the current step
	recordsSeen  int
	stats        CompactionStats

	// The first phase maps the keys of the dirty range.
	keys *offsetMap
	end  moldau.Offset // cleanable.To, or lower if the map does not cover the whole range

	// The second phase copies segs in groups, each of which becomes one segment. group and remaining
	// are adjacent parts of segs.
	group               []*segment      // the segments being copied
	remaining           []*segment      // the segments after group
	out                 *cleanedSegment // the segment that replaces group
	unread              int64           // bytes of the group from the current batch on
	removedDeletionsEnd moldau.Offset   // offset after the last tombstone or marker removed from group
	skippedDirty        bool            // a group in the dirty range was skipped
	// keepTombstones is set once the pass has left records in place without looking at them. Any
	// later tombstone may delete one of them, and removing it would resurrect the key.
	keepTombstones bool
	keepMarkers    bool // expired transaction markers are kept too
}

// lastBatch identifies the batch that must be kept to preserve a producer's state: the data batch
// that ends at offset data or, if the producer has sent none in its current epoch, the markers of
// that epoch.
type lastBatch struct {
	data  moldau.Offset // noOffset if there is none
	epoch ident.ProducerEpoch
}

// bufferMin is the minimum I/O buffer size in bytes.
const bufferMin = 16 << 10

// stepBytes is the approximate I/O per step. A step then takes less than a millisecond, so the
// caller can throttle finely. A batch is never split across steps.
const stepBytes = 32 << 10

// CompactionOptions.Yield is called after this many records or bytes.
const (
	yieldRecords = 128
	yieldBytes   = 64 << 10
)

// BeginCompaction starts a pass over the log's cleanable range, or returns nil if that range is
// empty. It must be serialized with other changes to the log. The caller then calls Step, and
// Commit when requested, and finally Abandon.
//
// BeginCompaction returns ErrClosed, ErrPoisoned (an earlier write or sync has failed), ErrCorrupt
// or a read error.
func (l *Log) BeginCompaction(o CompactionOptions) (*Compaction, error) {
	if err := l.checkWritable(); err != nil {
		return nil, err
	}
	cleanable, err := l.CleanableRange(o.Now, o.Limit)
	if err != nil {
		return nil, err
	}
	if cleanable.From >= cleanable.To {
		return nil, nil
	}
	o.BufferBytes = max(o.BufferBytes, bufferMin)
	if o.Yield == nil {
		o.Yield = func() {}
	}
	c := &Compaction{
		log:            l,
		opt:            o,
		cfg:            *l.cfg.Load(),
		cleanable:      cleanable,
		end:            cleanable.To,
		truncations:    l.truncations.Load(),
		prevFirstDirty: l.FirstDirty(),
		recordFilter:   record.NewRecordFilter(&l.pools.codecs),
		lastBatches:    make(map[ident.ProducerID]lastBatch, len(l.producers.byID)),
	}
	for id, p := range l.producers.byID {
		last := lastBatch{noOffset, p.epoch}
		if p.windowLen > 0 { // it has data batches in its current epoch
			last.data = p.window[p.windowLen-1].last // the window holds its latest batches
		}
		c.lastBatches[id] = last
	}
	for _, s := range l.view.Load().segs {
		if s.base < cleanable.To {
			c.segs = append(c.segs, s)
		}
	}
	c.stage = c.beginKeys
	c.stats.From = cleanable.From
	return c, nil
}

// Stats returns the work done so far.
func (c *Compaction) Stats() CompactionStats { return c.stats }

// End returns the offset at which the pass ends, as far as that is known.
func (c *Compaction) End() moldau.Offset { return c.end }

// KeepDeletions makes the rest of the pass keep expired tombstones and markers.
func (c *Compaction) KeepDeletions() { c.keepTombstones, c.keepMarkers = true, true }

// RemovedDeletionsEnd returns the offset after the last expired tombstone or marker that the next
// Commit removes, or 0 if it removes none.
func (c *Compaction) RemovedDeletionsEnd() moldau.Offset { return c.removedDeletionsEnd }

// Step advances the pass and returns the number of bytes read and written, so that the caller can
// throttle.
//
// Step returns ErrTruncated, ErrCorrupt for an invalid batch, or ErrNoSpace. Any other write or
// sync failure poisons the log, which then rejects all changes until it is reopened. After an error
// the caller must call Abandon.
func (c *Compaction) Step() (ioBytes int64, next Stage, err error) {
	c.stepIOBytes = 0
	next, err = c.stage()
	if c.log.truncations.Load() != c.truncations {
		err = ErrTruncated // takes precedence: the truncation may have caused err
	}
	if err != nil {
		err = fmt.Errorf("compact log %v: %w", c.log.partition, err)
	}
	return c.stepIOBytes, next, err
}

// Abandon releases the resources of a finished or unfinished pass. Committed groups stay compacted.
func (c *Compaction) Abandon() {
	if c.out != nil {
		c.out.discard()
		c.out = nil
	}
	c.close()
	if c.keys != nil {
		c.keys.free()
	}
	c.segs, c.keys = nil, nil
}

// beginKeys allocates the offset map and starts the first phase.
func (c *Compaction) beginKeys() (Stage, error) {
	aborted, err := c.log.AbortedIn(c.cleanable.From, c.cleanable.To)
	if err != nil {
		return Working, err
	}
	c.txns = newTxnTracker(aborted)
	c.keys = newOffsetMap(c.opt.MapBytes, c.opt.MapLoad, int64(c.cleanable.To-c.cleanable.From), c.opt.Secret)
	c.at = 0
	for c.segs[c.at].next <= c.cleanable.From { // skip the clean segments
		c.at++
	}
	c.stage = c.collectKeys
	return Working, nil
}

// open acquires s and points the scanner at it, until close. It returns errDropped if retention has
// deleted s.
func (c *Compaction) open(s *segment) error {
	if err := s.acquire(); err != nil {
		return err
	}
	c.reading = s
	c.scanner.reset(s.file, 0, s.size)
	c.scanner.readAhead = c.opt.BufferBytes
	return nil
}

func (c *Compaction) close() {
	if c.reading != nil {
		c.reading.release()
		c.reading = nil
	}
}

// openDirty opens the next dirty segment at or shortly before its first dirty batch. It returns
// io.EOF after the last one.
func (c *Compaction) openDirty() error {
	for ; c.at < len(c.segs); c.at++ {
		s := c.segs[c.at]
		err := c.open(s)
		if errors.Is(err, errDropped) {
			continue // deleted records supersede nothing
		}
		if err == nil && s.base < c.cleanable.From {
			c.scanner.pos, err = c.log.floorPosition(s, c.cleanable.From)
		}
		return err
	}
	return io.EOF
}

// collectKeys is one step of the first phase: it adds the keys of the next dirty batches to the
// offset map.
func (c *Compaction) collectKeys() (Stage, error) {
	for c.stepIOBytes < stepBytes {
		b, err := c.nextBatch(c.openDirty)
		if errors.Is(err, io.EOF) {
			return Working, c.beginCopy()
		}
		if err != nil {
			return Working, err
		}
		full, err := c.addKeys(b)
		if err != nil {
			return Working, wrapSegmentError(c.reading, c.scanner.pos, err)
		}
		if full {
			return Working, c.beginCopy()
		}
		c.scanner.skip(b.Size())
	}
	return Working, nil
}

// nextBatch returns the batch at the scanner's position. At the end of a segment it calls open for
// the next one and returns any error from it, including io.EOF. The batch is valid until the next
// call.
func (c *Compaction) nextBatch(open func() error) (record.Batch, error) {
	for {
		if c.reading == nil {
			if err := open(); err != nil {
				return nil, err
			}
		}
		b, err := c.readBatch(c.reading)
		if !errors.Is(err, io.EOF) {
			return b, err
		}
		c.close()
		c.at++
	}
}

// readBatch reads the batch at the scanner's position and verifies its CRC. It returns io.EOF at
// the end of s.
func (c *Compaction) readBatch(s *segment) (record.Batch, error) {
	c.scanner.needRecords = true
	b, err := c.scanner.header()
	if err == nil {
		b, err = c.scanner.readBatch(b)
	}
	c.yieldIfLarge(b)
	if err == nil && !b.CRCValid() {
		err = invalidBatchError{fmt.Sprintf("CRC mismatch in the batch at offset %d", b.BaseOffset())}
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil, io.EOF
	case errors.As(err, new(invalidBatchError)):
		return nil, wrapSegmentError(s, c.scanner.pos, fmt.Errorf("%w: %w", ErrCorrupt, err))
	case err != nil:
		return nil, wrapSegmentError(s, c.scanner.pos, err)
	}
	c.stepIOBytes += int64(b.Size())
	c.stats.BytesRead += int64(b.Size())
	return b, nil
}

func wrapSegmentError(s *segment, pos int64, err error) error {
	return fmt.Errorf("segment %d at byte %d: %w", s.base, pos, err)
}

// addKeys adds the keys of b to the offset map. If the map is full, the pass ends before the first
// record that did not fit.
func (c *Compaction) addKeys(b record.Batch) (full bool, err error) {
	if b.LastOffset() < c.cleanable.From {
		return false, nil
	}
	if b.IsControl() {
		c.txns.onControlBatch(b)
		return false, nil
	}
	isAborted := c.txns.onDataBatch(b)
	if isAborted {
		return false, nil
	}
	err = c.recordFilter.Each(b, func(rec record.KeyInfo) bool {
		c.stats.KeysRead++
		c.countRecord()
		if rec.Key == nil || rec.Offset < c.cleanable.From {
			return true
		}
		full = !c.keys.put(rec.Key, rec.Offset)
		if full {
			c.end = rec.Offset
		}
		return !full
	})
	if errors.Is(err, record.ErrUnreadable) {
		return false, nil // it supersedes nothing; the second phase reports it
	}
	return full, err
}

// countRecord counts a processed record and yields periodically.
func (c *Compaction) countRecord() {
	c.recordsSeen++
	if c.recordsSeen%yieldRecords == 0 {
		c.opt.Yield()
	}
}

// yieldIfLarge yields after a large batch was read or built.
func (c *Compaction) yieldIfLarge(b record.Batch) {
	if len(b) >= yieldBytes {
		c.opt.Yield()
	}
}

// beginCopy starts the second phase, which copies segments from the start of the log.
func (c *Compaction) beginCopy() error {
	c.close()
	c.stats.End = c.end
	c.stats.MapFill = float64(c.keys.entries) / float64(c.keys.limit)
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
	c.at = 0
	c.out = newCleanedSegment(c.log, c.group, c.opt.BufferBytes, c.opt.Yield)
	c.unread, c.removedDeletionsEnd = 0, 0
	for _, s := range c.group {
		c.unread += s.size
	}
	c.txns.index = nil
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
	return o.size, t.size, nil
}

// openNextInGroup opens the next segment of the group. It returns io.EOF after the last one, or
// errDropped.
func (c *Compaction) openNextInGroup() error {
	if c.at == len(c.group) {
		return io.EOF
	}
	return c.open(c.group[c.at])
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
		c.yieldIfLarge(kept)
		if err := c.out.add(kept, b); err != nil {
			return Working, c.log.poisonUnlessTransient(WrapTransient(err))
		}
		c.stepIOBytes += int64(len(kept))
		c.unread -= int64(len(b))
		c.scanner.skip(b.Size())
	}
	return Working, nil
}

// skipGroup leaves a group unchanged because retention has deleted a part of it during the pass.
// The dirty part stays dirty, so that the next pass removes the superseded records of the group.
func (c *Compaction) skipGroup() error {
	c.out.discard()
	c.out = nil
	c.txns.skippedBatches = true
	c.recordSkippedGroup()
	return c.beginGroup()
}

func (c *Compaction) recordSkippedGroup() {
	c.stats.SegmentsSkipped += len(c.group)
	c.skippedDirty, c.keepTombstones = true, true
}

// filterBatch returns the retained part of b: b itself if nothing changes, or nil if nothing is
// retained.
func (c *Compaction) filterBatch(b record.Batch) (record.Batch, error) {
	discard, emptyTxnMarker := c.classifyBatch(b)
	c.stats.RecordsRead += int64(b.Count())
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
			c.keepTombstones = true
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
	unread := c.unread - int64(len(b))
	o := record.FilterOptions{
		Horizon:  c.deleteHorizon(),
		Marker:   emptyTxnMarker,
		MaxBytes: int(math.MaxInt32 - c.out.size - unread),
	}
	keep := func(rec record.KeyInfo) bool {
		c.countRecord()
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
	isExpired := b.HasDeleteHorizon() && c.horizonPassed(b)
	discard = isExpired && b.LastOffset() < c.prevFirstDirty && !c.keepMarkers
	if discard {
		c.removedDeletionsEnd = b.LastOffset() + 1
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
		return false
	}
	return true
}

// horizonPassed reports whether the delete horizon of b, which is stored in its base timestamp, has
// passed.
func (c *Compaction) horizonPassed(b record.Batch) bool {
	return int64(b.BaseTimestamp()) <= c.opt.Now.UnixMilli()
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
	endsGroup := c.at == len(c.group)-1 && c.scanner.pos+int64(b.Size()) == c.scanner.end
	if endsPass || endsGroup {
		return true
	}
	last, live := c.lastBatches[b.ProducerID()]
	switch {
	case !live || !b.HasProducer():
		return false
	case last.data != noOffset:
		return !b.IsControl() && b.LastOffset() == last.data
	}
	return b.IsControl() && b.ProducerEpoch() == last.epoch
}

// endGroup syncs the new segment, or discards it if it is identical to the old one.
func (c *Compaction) endGroup() (Stage, error) {
	c.stats.SegmentsAfter++
	if c.out.isUnchanged() {
		c.out.discard()
		c.out = nil
		return Working, c.beginGroup()
	}
	c.out.aborted = c.txns.index
	if err := c.out.finish(); err != nil {
		return Working, c.log.poisonUnlessTransient(WrapTransient(err))
	}
	c.stats.BytesWritten += c.out.size
	c.stage = c.swapFiles
	return ReadyToCommit, nil
}

// Commit replaces the current group with the new segment in the view, the list of segments that
// readers use. It must be serialized with other changes to the log. It writes no data; the next
// Step renames the files. If retention has deleted a segment of the group, Commit discards the new
// segment.
//
// Commit returns ErrClosed, ErrPoisoned, ErrTruncated or, during a backup, ErrPinned. The caller
// must then call Abandon.
func (c *Compaction) Commit() error {
	if err := c.log.checkWritable(); err != nil {
		return fmt.Errorf("compact: %w", err)
	}
	if c.log.truncations.Load() != c.truncations {
		return fmt.Errorf("compact log %v: %w", c.log.partition, ErrTruncated)
	}
	if c.log.Pinned() {
		return fmt.Errorf("compact log %v: %w", c.log.partition, ErrPinned)
	}
	isReplaced := c.log.replaceSegments(c.out)
	if !isReplaced {
		c.out.discard()
		c.recordSkippedGroup()
	}
	c.out = nil
	return nil
}

// swapFiles renames the files of the committed segment and starts the next group.
func (c *Compaction) swapFiles() (Stage, error) {
	if err := c.log.renameObsolete(); err != nil {
		return Working, err
	}
	return Working, c.beginGroup()
}

// renameObsolete durably applies all pending segment replacements and deletions to the directory.
func (l *Log) renameObsolete() error {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if err := l.checkWritable(); err != nil {
		return err
	}
	if err := l.renameObsoleteLocked(); err != nil {
		return l.poisonUnlessTransient(err)
	}
	return nil
}

// finish advances the first dirty offset, unless a dirty group was skipped or the log was
// truncated. After a truncation the range may hold new records that the pass has not seen.
func (c *Compaction) finish() (Stage, error) {
	l := c.log
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if l.truncations.Load() == c.truncations && !c.skippedDirty {
		l.firstDirty.Store(int64(c.end))
	}
	return Done, nil
}
