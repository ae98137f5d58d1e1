package commitlog

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/tombstone"
)

// ErrTruncated aborts the compaction of a log that was truncated during the pass. The truncation
// may have removed the records that superseded older ones.
var ErrTruncated = errors.New("the log was truncated")

// CompactionOptions configures a compaction pass.
type CompactionOptions struct {
	// Volume holds the log. If it is not nil, the pass writes its output back in small steps.
	Volume env.Volume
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
	RecordsDropped                int64
	SegmentsBefore, SegmentsAfter int     // input and output segment counts; a skipped group has no output
	SegmentsSkipped               int     // left unchanged because retention deleted part of their group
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
	// dropped. Recovery may load a producer snapshot in which a transaction is open, and then not
	// find its marker. It ends such a transaction if none of its batches remain. One that began
	// below the log start offset must also have begun below the first dirty offset, which this pass
	// advances only at its end.
	prevFirstDirty moldau.Offset

	// Both phases use these fields.
	stage        func() (Stage, error) // what the next Step does
	segs         []*segment
	segIndex     int      // of the current segment: in segs, later in group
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
	group               []*segment        // the segments being copied
	remaining           []*segment        // the segments after group
	out                 *cleanedSegment   // the segment that replaces group
	groupBytesLeft      int64             // bytes of the group from the current batch on
	removedDeletionsEnd moldau.Offset     // offset after the last tombstone or marker removed from group
	removedTombstones   tombstone.Removed // from group
	skippedDirty        bool              // a group in the dirty range was skipped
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
	c.stage = c.beginKeys // allocates the offset map, and starts step 1
	c.stats.From = cleanable.From
	return c, nil
}

// Stats returns the work done so far.
func (c *Compaction) Stats() CompactionStats { return c.stats }

// End returns the offset at which the pass ends, as far as that is known.
func (c *Compaction) End() moldau.Offset { return c.end }

// KeepDeletions makes the rest of the pass keep expired tombstones and markers, for a follower that
// is still copying the range and may have the records that they delete.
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
	c.closeSegment()
	if c.keys != nil {
		c.keys.free()
	}
	c.segs, c.keys = nil, nil
}

// openSegment acquires s and points the scanner at it, until closeSegment. It returns errDropped if
// retention has deleted s.
func (c *Compaction) openSegment(s *segment) error {
	if err := s.acquire(); err != nil {
		return err
	}
	c.reading = s
	c.scanner.reset(s.file, 0, s.size)
	c.scanner.readAhead = c.opt.BufferBytes
	return nil
}

func (c *Compaction) closeSegment() {
	if c.reading != nil {
		c.reading.release()
		c.reading = nil
	}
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
		c.closeSegment()
		c.segIndex++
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
	c.yieldCPUIfLarge(b)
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

// countRecord counts a processed record and yields periodically.
func (c *Compaction) countRecord() {
	c.recordsSeen++
	if c.recordsSeen%yieldRecords == 0 {
		c.opt.Yield()
	}
}

// yieldCPUIfLarge yields after a large batch was read or built.
func (c *Compaction) yieldCPUIfLarge(b record.Batch) {
	if len(b) >= yieldBytes {
		c.opt.Yield()
	}
}

// Commit replaces the current group with the new segment in the view, the list of segments that
// readers use. It must be serialized with other changes to the log. It writes no data; the next
// Step renames the files. If retention has deleted a segment of the group, Commit discards the new
// segment.
//
// Commit returns ErrClosed, ErrPoisoned, ErrTruncated, ErrJournaled or, during a backup, ErrPinned. The
// caller must then call Abandon.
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
	if err := c.log.checkReleased(c.out.old); err != nil {
		return err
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
	if err := l.finishPendingRenamesLocked(); err != nil {
		// Unless disk space or file descriptors ran out, the log now rejects all changes.
		return l.poisonUnlessTransient(err)
	}
	return nil
}

// finish advances the first dirty offset, unless a dirty group was skipped or the log was
// truncated. After a truncation the range may hold new records that the pass has not seen.
func (c *Compaction) finish() (Stage, error) {
	l := c.log
	if err := l.saveTombstones(tombstonesFile{passEnd: c.end}); err != nil {
		return Working, err
	}
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if l.truncations.Load() == c.truncations && !c.skippedDirty {
		l.firstDirty.Store(int64(c.end))
	}
	return Done, nil
}
