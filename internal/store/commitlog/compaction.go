package commitlog

import (
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/record"
)

// ErrTruncated ends a compaction of a log that was truncated meanwhile: a batch that was superseded may be the last again.
var ErrTruncated = errors.New("the log was truncated")

// CompactionOptions say how to compact.
type CompactionOptions struct {
	// Limit is as for Dirt.
	Limit moldau.Offset
	Now   time.Time
	// MapBytes and MapLoad bound the map of keys: its size, and the share of it that is filled. A dirty part with more keys is
	// cleaned as far as they reach; the rest is for another pass.
	MapBytes int64
	MapLoad  float64
	// BufferBytes is how much is read and written at once, at least 16 KiB; a larger batch takes what it needs.
	BufferBytes int
	// Secret keys the hashes of keys. Whoever does not know it cannot make two keys that are taken for one.
	Secret [keySecretLen]byte
	// Yield, unless nil, is called within a step after each tenth of a millisecond of work or so: a large batch takes ten times that.
	Yield func()
}

// CompactionStats tells what a pass has done.
type CompactionStats struct {
	From, End                     moldau.Offset // the dirty part that was cleaned
	BytesRead, BytesWritten       int64
	RecordsRead, RecordsDropped   int64
	SegmentsBefore, SegmentsAfter int // of those that were read
	SegmentsSkipped               int // segments that are as they were, since retention has taken away others beside them
	KeysRead                      int64
	MapFill                       float64 // how full the map was, of what it may be
	// Unreadable is the first batch whose records could not be decoded, or nil. Such a batch is
	// copied unchanged, and no later tombstone is removed.
	Unreadable *UnreadableBatch
}

// UnreadableBatch describes a batch with a valid CRC whose records cannot be decoded.
type UnreadableBatch struct {
	Base, Last moldau.Offset
	Err        error
}

// Stage says what a Compaction wants next.
type Stage int

// The stages.
const (
	Working       Stage = iota // another Step
	ReadyToCommit              // Commit, and then another Step
	Done                       // nothing: the pass is over
)

// Compaction is a pass over one log: of the records with the same key, those before the last are dropped. It first notes the last
// offset of each key of the dirty part, then copies all segments up to there without what is superseded, several small ones into
// one. Offsets never change (L-60 to L-64).
//
// The pass is made of steps that take no lock and do a bounded amount of work each; they run beside appends, reads, retention and
// truncations. Commit alone wants to be serialized with other changes of the log, and touches no segment's bytes. A pass may be
// left at any time, by Abandon or by a crash: what is in place stays in place, and the rest is as it was.
type Compaction struct {
	l            *Log
	o            CompactionOptions
	cfg          Config
	cleanable    CleanableRange
	truncations  int64 // truncations of the log before the pass
	segs         []*segment
	reading      *segment // kept open
	lastBatches  map[moldau.ProducerID]lastBatch
	keys         *offsetMap
	recordFilter *record.RecordFilter
	sc           scanner
	txns         txnTracker

	stage        func() (Stage, error)
	group        []*segment // that is being copied
	at           int        // index of the segment being read: of segs at first, of group later
	remaining    []*segment // behind group
	out          *cleanedSegment
	unread       int64 // bytes of the group from the current batch on
	skippedDirty bool  // a group was given up
	stepIOBytes  int64 // bytes since the step began
	recordsSeen  int   // records so far, of both parts
	end          moldau.Offset
	// keepTombstones is set once the pass has left records in place without looking at them. Any
	// later tombstone may delete one of them, and removing it would resurrect the key.
	keepTombstones bool
	// prevFirstDirty is the first dirty offset before the pass. A start takes it that a transaction which began below it has ended, so
	// that markers below may go: the state of producers may come from a snapshot that was taken before they did.
	prevFirstDirty moldau.Offset
	stats          CompactionStats
}

// lastBatch is what has to stay of a producer: the batch that ends at data, or where it has sent none in its epoch, markers of that.
type lastBatch struct {
	data  moldau.Offset // noOffset: none
	epoch moldau.ProducerEpoch
}

// bufferMin is the least that is read and written at once, in bytes.
const bufferMin = 16 << 10

// stepBytes is about how much a step reads and writes: some tenths of a millisecond of work, so that whoever paces a pass can do it
// finely. A batch is never divided.
const stepBytes = 32 << 10

// CompactionOptions.Yield is called after so many records were looked at, or bytes moved.
const (
	yieldRecords = 128
	yieldBytes   = 64 << 10
)

// BeginCompaction begins a pass over what Dirt finds; nil where that is nothing. It is to be serialized with other changes of the
// log. The caller calls Step, and Commit where that says so, until it is done, or Abandon.
// Errors: ErrClosed, ErrPoisoned, ErrCorrupt; files that cannot be read.
func (l *Log) BeginCompaction(o CompactionOptions) (*Compaction, error) {
	if err := l.checkWritable(); err != nil {
		return nil, err
	}
	cleanable, err := l.CleanableRange(o.Now, o.Limit)
	if err != nil || cleanable.From >= cleanable.To {
		return nil, err
	}
	o.BufferBytes = max(o.BufferBytes, bufferMin)
	if o.Yield == nil {
		o.Yield = func() {}
	}
	c := &Compaction{
		l: l, o: o, cfg: *l.cfg.Load(), cleanable: cleanable, end: cleanable.To, truncations: l.truncations.Load(), prevFirstDirty: l.FirstDirty(), recordFilter: record.NewRecordFilter(&l.pools.codecs),
		lastBatches: make(map[moldau.ProducerID]lastBatch, len(l.producers.byID)),
	}
	for id, p := range l.producers.byID {
		last := lastBatch{noOffset, p.epoch}
		if p.n > 0 {
			last.data = p.window[p.n-1].last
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

// Stats tells what the pass has done so far.
func (c *Compaction) Stats() CompactionStats { return c.stats }

// Step goes on with the pass and returns how many bytes it has read and written, for the caller to throttle.
// Errors: ErrTruncated; ErrCorrupt where a batch is not what it should be; ErrNoSpace; a failed write or sync poisons the log. After an error
// the pass is to be abandoned.
func (c *Compaction) Step() (ioBytes int64, next Stage, err error) {
	c.stepIOBytes = 0
	next, err = c.stage()
	if c.l.truncations.Load() != c.truncations {
		err = ErrTruncated // whatever else it is that went wrong
	}
	if err != nil {
		err = fmt.Errorf("compact log %v: %w", c.l.partition, err)
	}
	return c.stepIOBytes, next, err
}

// Abandon ends a pass, finished or not, and gives back what it holds. Groups of segments that were committed stay so.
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

// beginKeys makes the map.
func (c *Compaction) beginKeys() (Stage, error) {
	aborted, err := c.l.AbortedIn(c.cleanable.From, c.cleanable.To)
	if err != nil {
		return Working, err
	}
	c.txns = newTxnTracker(aborted)
	c.keys = newOffsetMap(c.o.MapBytes, c.o.MapLoad, int64(c.cleanable.To-c.cleanable.From), c.o.Secret)
	for c.at = 0; c.segs[c.at].next <= c.cleanable.From; c.at++ {
	}
	c.stage = c.collectKeys
	return Working, nil
}

// open begins to read s, and keeps it open until close. errDropped: retention has taken it away.
func (c *Compaction) open(s *segment) error {
	if err := s.acquire(); err != nil {
		return err
	}
	c.reading = s
	c.sc.reset(s.file, 0, s.size)
	c.sc.readAhead = c.o.BufferBytes
	return nil
}

func (c *Compaction) close() {
	if c.reading != nil {
		c.reading.release()
		c.reading = nil
	}
}

// openDirty begins to read the next segment of the dirty part at its first dirty batch; io.EOF behind the last.
func (c *Compaction) openDirty() error {
	for ; c.at < len(c.segs); c.at++ {
		s := c.segs[c.at]
		err := c.open(s)
		if errors.Is(err, errDropped) {
			continue // what is not there supersedes nothing
		}
		if err == nil && s.base < c.cleanable.From {
			c.sc.pos, err = c.l.floorPosition(s, c.cleanable.From)
		}
		return err
	}
	return io.EOF
}

// collectKeys notes the keys of some batches of the dirty part.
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
			return Working, wrapSegmentError(c.reading, c.sc.pos, err)
		}
		if full {
			return Working, c.beginCopy()
		}
		c.sc.skip(b.Size())
	}
	return Working, nil
}

// nextBatch returns the batch at the scanner, which it moves to the next segment at the end of one: open begins to read that, and its
// error, io.EOF where there is none, is returned. The batch is valid until the next call.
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

// readBatch returns the whole batch at the scanner, checked; io.EOF at the end of the segment s.
func (c *Compaction) readBatch(s *segment) (record.Batch, error) {
	c.sc.needRecords = true
	b, err := c.sc.header()
	if err == nil {
		b, err = c.sc.readBatch(b)
	}
	c.yieldIfLarge(b)
	if err == nil && !b.CRCValid() {
		err = invalidBatchError{fmt.Sprintf("the CRC of the batch at offset %d is wrong", b.BaseOffset())}
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil, io.EOF
	case errors.As(err, new(invalidBatchError)):
		return nil, wrapSegmentError(s, c.sc.pos, fmt.Errorf("%w: %w", ErrCorrupt, err))
	case err != nil:
		return nil, wrapSegmentError(s, c.sc.pos, err)
	}
	c.stepIOBytes += int64(b.Size())
	c.stats.BytesRead += int64(b.Size())
	return b, nil
}

func wrapSegmentError(s *segment, pos int64, err error) error {
	return fmt.Errorf("segment %d at byte %d: %w", s.base, pos, err)
}

// addKeys enters the keys of b. Where the map is full, the pass ends before the first record that found no room.
func (c *Compaction) addKeys(b record.Batch) (full bool, err error) {
	if b.LastOffset() < c.cleanable.From {
		return false, nil
	}
	if b.IsControl() {
		c.txns.onControlBatch(b)
		return false, nil
	}
	if c.txns.onDataBatch(b) {
		return false, nil
	}
	err = c.recordFilter.Each(b, func(it record.KeyInfo) bool {
		c.stats.KeysRead++
		c.countRecord()
		if it.Key == nil || it.Offset < c.cleanable.From {
			return true
		}
		if full = !c.keys.put(it.Key, it.Offset); full {
			c.end = it.Offset
		}
		return !full
	})
	if errors.Is(err, record.ErrUnreadable) {
		return false, nil // it supersedes nothing; sift reports it
	}
	return full, err
}

// countRecord counts a record that is looked at.
func (c *Compaction) countRecord() {
	if c.recordsSeen++; c.recordsSeen%yieldRecords == 0 {
		c.o.Yield()
	}
}

// yieldIfLarge is told of a batch that was read or built.
func (c *Compaction) yieldIfLarge(b record.Batch) {
	if len(b) >= yieldBytes {
		c.o.Yield()
	}
}

// beginCopy goes over to the second part, which begins at the start of the log.
func (c *Compaction) beginCopy() error {
	c.close()
	c.stats.End = c.end
	c.stats.MapFill = float64(c.keys.n) / float64(c.keys.limit)
	for n := len(c.segs); n > 0 && c.segs[n-1].base >= c.end; n-- { // the map did not reach it
		c.segs = c.segs[:n-1]
	}
	aborted, err := c.l.AbortedIn(c.segs[0].base, c.segs[len(c.segs)-1].next)
	if err != nil {
		return err
	}
	c.txns = newTxnTracker(aborted)
	c.remaining = c.segs
	c.stats.SegmentsBefore = len(c.segs)
	return c.beginGroup()
}

// beginGroup takes as many of the segments that are left as go into one.
func (c *Compaction) beginGroup() error {
	if len(c.remaining) == 0 {
		c.stage = c.finish
		return nil
	}
	n, err := c.groupLen()
	if err != nil {
		return err
	}
	c.group, c.remaining, c.at = c.remaining[:n], c.remaining[n:], 0
	c.out = newCleanedSegment(c.l, c.group, c.o.BufferBytes, c.o.Yield)
	c.unread = 0
	for _, s := range c.group {
		c.unread += s.size
	}
	c.txns.index = nil
	c.stage = c.copyBatches
	return nil
}

// groupLen is how many of the segments that are left go into one: by segment.bytes, segment.index.bytes and the range of 32 bits.
func (c *Compaction) groupLen() (int, error) {
	first := c.remaining[0]
	var size, offsets, times int64
	for n, s := range c.remaining {
		o, t, err := s.indexSizes()
		if errors.Is(err, errDropped) { // it is found out when it is read
			return max(n, 1), nil
		}
		if err != nil {
			return 0, wrapSegmentError(s, 0, err)
		}
		size, offsets, times = size+s.size, offsets+o+offsetEntryLen, times+t+timeEntryLen
		if n > 0 && (size > c.cfg.SegmentBytes || s.next-1-first.base > maxRelativeOffset || max(offsets, times) > c.cfg.IndexBytesMax) {
			return n, nil
		}
	}
	return len(c.remaining), nil
}

// indexSizes is how many bytes the files of the indexes of a sealed segment have.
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

// openNextInGroup begins to read the next segment of the group; io.EOF behind the last, errDropped as of open.
func (c *Compaction) openNextInGroup() error {
	if c.at == len(c.group) {
		return io.EOF
	}
	return c.open(c.group[c.at])
}

// copyBatches copies what stays of some batches.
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
			return Working, wrapSegmentError(s, c.sc.pos, err)
		}
		c.yieldIfLarge(kept)
		if err := c.out.add(kept, b); err != nil {
			return Working, c.l.poisonUnlessTransient(rollBack(err, noUndo))
		}
		c.stepIOBytes += int64(len(kept))
		c.unread -= int64(len(b))
		c.sc.skip(b.Size())
	}
	return Working, nil
}

// skipGroup leaves a group unchanged because retention has deleted a part of it during the pass. The
// dirty part stays dirty, so that the next pass removes the superseded records of the group.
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

// filterBatch returns what stays of b: b itself where nothing changes, nil where nothing stays.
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
		return b, nil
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
func (c *Compaction) filter(b record.Batch, marker bool) (record.FilterResult, error) {
	unread := c.unread - int64(len(b))
	o := record.FilterOptions{Horizon: c.deleteHorizon(), Marker: marker, MaxBytes: int(math.MaxInt32 - c.out.size - unread)}
	keep := func(it record.KeyInfo) bool {
		c.countRecord()
		return b.IsControl() || c.shouldRetainRecord(b, it)
	}
	sifted, err := c.recordFilter.Filter(b, o, keep)
	if errors.Is(err, record.ErrTooLarge) {
		o.Horizon = moldau.NoTimestamp
		return c.recordFilter.Filter(b, o, keep)
	}
	return sifted, err
}

// classifyBatch tells whether all records of b go, since they were aborted, or since they are a marker of a transaction that has no data
// left whose horizon has passed. marker says that b is such a marker whose horizon has not passed, or is not set yet (L-63).
func (c *Compaction) classifyBatch(b record.Batch) (discard, emptyTxnMarker bool) {
	if !b.IsControl() {
		return c.txns.onDataBatch(b), false
	}
	if !c.txns.onControlBatch(b) && !plant.Has(plant.MarkerEarly) {
		return false, false
	}
	discard = b.HasDeleteHorizon() && c.horizonPassed(b) && b.LastOffset() < c.prevFirstDirty
	return discard, !discard
}

// shouldRetainRecord reports whether a record stays (L-61, L-62).
func (c *Compaction) shouldRetainRecord(b record.Batch, it record.KeyInfo) bool {
	switch {
	case it.Offset >= c.end:
		return true
	case it.Key == nil:
		return false // L-65
	case it.Offset < c.keys.latestOffset(it.Key):
		return false
	case it.Tombstone && b.HasDeleteHorizon():
		return c.keepTombstones || !c.horizonPassed(b)
	}
	return true
}

// horizonPassed reports whether the delete horizon of b has passed.
func (c *Compaction) horizonPassed(b record.Batch) bool {
	return int64(b.BaseTimestamp()) <= c.o.Now.UnixMilli() || plant.Has(plant.TombstoneEarly)
}

// deleteHorizon is the delete horizon of tombstones that this pass sees for the first time.
func (c *Compaction) deleteHorizon() moldau.Timestamp {
	return moldau.Timestamp(saturate.Add(c.o.Now.UnixMilli(), c.cfg.DeleteRetentionMs))
}

// mustRetainBatch reports whether a batch has to stay, without records if need be (L-64): the last of a producer, for its state; the last of
// the pass, for the end offset; the last of a segment, so that segments meet and one that is missing shows.
func (c *Compaction) mustRetainBatch(b record.Batch) bool {
	if b.LastOffset()+1 == c.end || c.at == len(c.group)-1 && c.sc.pos+int64(b.Size()) == c.sc.end {
		return true
	}
	last, live := c.lastBatches[b.ProducerID()]
	switch {
	case !live || !b.HasProducer() || plant.Has(plant.ProducerForgotten):
		return false
	case last.data != noOffset:
		return !b.IsControl() && b.LastOffset() == last.data
	}
	return b.IsControl() && b.ProducerEpoch() == last.epoch
}

// endGroup makes the new segment durable. Where it would be the old one, that stays.
func (c *Compaction) endGroup() (Stage, error) {
	c.stats.SegmentsAfter++
	if c.out.isUnchanged() {
		c.out.discard()
		c.out = nil
		return Working, c.beginGroup()
	}
	c.out.aborted = c.txns.index
	if err := c.out.finish(); err != nil {
		return Working, c.l.poisonUnlessTransient(rollBack(err, noUndo))
	}
	c.stats.BytesWritten += c.out.size
	c.stage = c.swapFiles
	return ReadyToCommit, nil
}

// Commit puts the segment that was made in the place of those that it was made of. It is to be serialized with other changes of the
// log, and writes nothing: the names follow with the next Step. Where retention has taken one of those segments out of the log
// meanwhile, the new one is given up.
// Errors: ErrClosed, ErrPoisoned; ErrTruncated, after which the pass is to be abandoned.
func (c *Compaction) Commit() error {
	if err := c.l.checkWritable(); err != nil {
		return fmt.Errorf("compact: %w", err)
	}
	if c.l.truncations.Load() != c.truncations {
		return fmt.Errorf("compact log %v: %w", c.l.partition, ErrTruncated)
	}
	if !c.l.replaceSegments(c.out) {
		c.out.discard()
		c.recordSkippedGroup()
	}
	c.out = nil
	return nil
}

// swapFiles makes the names of a committed segment durable.
func (c *Compaction) swapFiles() (Stage, error) {
	if err := c.l.renameObsolete(); err != nil {
		return Working, err
	}
	return Working, c.beginGroup()
}

// renameObsolete makes the names of everything that the view has changed durable.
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

// finish moves the first dirty offset, unless a part was not cleaned, or the log was truncated meanwhile: what was appended after
// that nobody has looked at.
func (c *Compaction) finish() (Stage, error) {
	l := c.l
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if l.truncations.Load() == c.truncations && !c.skippedDirty {
		l.firstDirty.Store(int64(c.end))
	}
	return Done, nil
}
