package commitlog

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Recovery is what Open had to do.
type Recovery struct {
	// Scanned is how many bytes of batches were read.
	Scanned int64
	// Reason says what was wrong where the log was cut; empty where nothing was.
	Reason string
	// TruncatedAt is the end of the log after the cut, TruncatedBytes what was behind it, all segments together.
	TruncatedAt    moldau.Offset
	TruncatedBytes int64
	// SegmentsRemoved is the number of segments behind the one that was cut.
	SegmentsRemoved int
	// DiscardedValidBatches says that whole batches stood behind the cut. None of them was synced: a power loss has kept them and lost one before.
	DiscardedValidBatches bool
	// Notes tells of files that could be built anew, one sentence each.
	Notes []string
}

// Recovery returns what Open had to repair.
func (l *Log) Recovery() Recovery {
	if l.recovery == nil {
		return Recovery{}
	}
	return *l.recovery
}

// recoverer opens the segments of a log and establishes where it ends.
type recoverer struct {
	l               *Log
	clean           bool
	requireComplete bool          // nothing before point may be missing
	compacted       bool          // offsets may be missing between segments behind point too
	recoveryPoint   moldau.Offset // everything before was synced
	logStart        moldau.Offset
	startKnown      bool // logStart is that of a checkpoint
	shutdownKind    ShutdownKind
	markedCorrupt   bool // an earlier start has found the log damaged
	durableAt       func(record.Batch) moldau.Offset
	progress        func(done, total int64, segments int)

	segs         []*segment
	scanner      scanner
	totalBytes   int64              // bytes to scan
	segmentsLeft int                // segments to scan, with the one under way
	epoch        moldau.LeaderEpoch // of the last batch scanned
	epochs       []epochStart       // changes of epoch met by the scan
	firstScanned moldau.Offset      // base of the first segment whose indexes were built anew
	rebuilt      []*segment         // believed, with indexes in memory that are built anew
	resume       *resumeState       // where the scan of the last segment begins; nil: at its beginning

	// What the file of resume points has: it is there, and all of it may be gone on from.
	hasResumeFile bool
	resumePoints  *resumeState
	reason        string // why the scan ended, without the place
	report        Recovery
}

func (r *recoverer) addNote(format string, args ...any) {
	r.report.Notes = append(r.report.Notes, fmt.Sprintf(format, args...))
}

// setReason keeps why the log cannot be believed further, and where.
func (r *recoverer) setReason(where, reason string) {
	r.reason = reason
	r.report.Reason = where + reason
}

func (r *recoverer) openSegments(f dirListing) error {
	for _, base := range f.bases {
		s, err := openSegment(r.l.fsys, r.l.dir, base)
		if err != nil {
			return err
		}
		if !f.names[filePrefix(base)+txnExt] {
			s.aborted.Store(&noAborted)
		}
		s.indexSynced.Store(true)
		r.segs = append(r.segs, s)
	}
	return nil
}

// run recovers the log and publishes its view.
func (r *recoverer) run() error {
	l := r.l
	r.firstScanned = math.MaxInt64
	if err := r.recoverSegments(); err != nil {
		return err
	}
	if err := r.checkBounds(); err != nil {
		return err
	}
	if err := r.maybeClearCorruptionMarker(); err != nil {
		return err
	}
	if n := len(r.segs); n == 0 || r.segs[n-1].next < r.logStart {
		if err := r.resetTo(r.logStart); err != nil {
			return err
		}
	}
	end := r.segs[len(r.segs)-1].next
	start := max(r.logStart, r.segs[0].base)
	if err := r.recoverEpochs(start, end); err != nil {
		return err
	}
	if err := r.recoverProducers(start, end); err != nil {
		return err
	}
	if err := r.saveRebuiltIndexes(); err != nil {
		return err
	}
	switch {
	case l.corruption != nil:
		l.recoveryPoint.Store(int64(r.recoveryPoint)) // as checkpointed: the next start has to find the same
	case r.clean:
		l.recoveryPoint.Store(int64(end))
	default:
		l.recoveryPoint.Store(int64(min(r.recoveryPoint, end)))
	}
	if err := r.reconcileResumePoints(); err != nil {
		return err
	}
	l.publishFirstOpenTxn()
	if l.RecoveryPoint() == end {
		l.durableTxnEnd.Store(min(l.firstOpenTxn.Load(), int64(end)))
	}
	active := r.segs[len(r.segs)-1]
	l.view.Store(&view{start, r.segs, newTail(1, boundary{end, active.size})})
	return nil
}

// checkBounds finds records missing at either end of a log that is to be whole: one that begins above its start, and one that
// ends below its recovery point or, after a clean stop, below its start. An end that is missing is damage like any other.
func (r *recoverer) checkBounds() error {
	if r.l.corruption != nil || !r.requireComplete {
		return nil
	}
	n := len(r.segs)
	if n == 0 {
		if r.recoveryPoint > 0 || r.clean && r.logStart > 0 {
			return fmt.Errorf("all before offset %d was synced, and no segment is there: %w", max(r.recoveryPoint, r.logStart), ErrIncomplete)
		}
		return nil
	}
	last := r.segs[n-1]
	switch {
	case r.startKnown && r.segs[0].base > r.logStart:
		return fmt.Errorf("it begins at offset %d, and its start is %d (%s): %w", r.segs[0].base, r.logStart, LogStarts, ErrIncomplete)
	case last.next < r.recoveryPoint:
		r.setReason("", fmt.Sprintf("the log ends at offset %d, and all before %d was synced", last.next, r.recoveryPoint))
		return r.markCorrupt(n-1, last.size, false)
	case r.clean && last.next < r.logStart:
		return fmt.Errorf("it ends at offset %d, below its start %d of the checkpoint: %w", last.next, r.logStart, ErrIncomplete)
	}
	return nil
}

// resetTo replaces all segments by an empty one at logStart: in a new log, and in one whose end was lost further back
// than records had been deleted.
func (r *recoverer) resetTo(logStart moldau.Offset) error {
	if n := len(r.segs); n > 0 {
		r.addNote("the log ended at offset %d, below its start %d, and begins anew there", r.segs[n-1].next, logStart)
	}
	if err := r.deleteSegmentsFrom(0); err != nil {
		return err
	}
	s, err := createSegment(r.l.fsys, r.l.dir, logStart, r.l.now())
	if err != nil {
		return err
	}
	r.l.dirDirty.Store(true)
	r.segs = append(r.segs, s)
	r.firstScanned = math.MaxInt64 // none of the segments scanned is left
	return nil
}

// deleteSegmentsFrom removes the segments from number i on.
func (r *recoverer) deleteSegmentsFrom(i int) error {
	for len(r.segs) > i {
		n := len(r.segs) - 1
		s := r.segs[n]
		r.segs = slices.Clip(r.segs[:n])
		s.aborted.CompareAndSwap(nil, new([]AbortedTxn)) // nobody is going to ask
		if err := r.l.renameForDeletion(s); err != nil {
			return err
		}
	}
	return nil
}

// recoverSegments believes or scans each segment, and cuts the log where a scan ends early.
func (r *recoverer) recoverSegments() error {
	// A segment whose end lies below the recovery point was sealed when a Flush moved that, which then synced its indexes.
	// Of one that ends just there it may not have synced them.
	trusted := r.recoveryPoint
	if r.clean {
		trusted = math.MaxInt64
	}
	if err := r.loadResumePoints(); err != nil {
		return err
	}
	for i, s := range r.segs {
		if next := r.nextBase(i); next >= trusted && !r.clean {
			r.totalBytes += s.size
			r.segmentsLeft++
		}
	}
	if r.resume != nil {
		r.totalBytes -= r.resume.pos
	}
	for i := 0; i < len(r.segs); i++ {
		s, next, last := r.segs[i], r.nextBase(i), i == len(r.segs)-1
		switch {
		case !last && next < trusted:
			if valid, err := r.loadSealedSegment(i, next); err != nil || !valid {
				return err
			}
			continue
		case last && r.clean:
			err := errors.Join(s.loadActive(&r.scanner), r.resumePoints.checkAborted(s))
			if err == nil {
				continue
			}
			r.addNote("segment %d was scanned after a clean stop: %v", s.base, err)
		}
		valid, err := r.scanWithCRCFallback(s, r.crcFrom())
		if err != nil {
			return err
		}
		if !valid {
			return r.handleInvalidBatch(i)
		}
		r.segmentsLeft--
		if last {
			continue
		}
		if gap := next - s.next; gap < 0 || gap > 0 && gap <= maxRelativeOffset && !r.compacted {
			// Where segments meet, offsets do; only what was synced may have been compacted.
			r.setReason("", discontinuityReason(s, next))
			return r.handleInvalidBatch(i)
		}
		if err := s.seal(next, s.size); err != nil {
			return err
		}
	}
	return nil
}

// loadResumePoints looks for resume points of the last segment.
func (r *recoverer) loadResumePoints() error {
	n := len(r.segs)
	if n == 0 || !r.hasResumeFile {
		return nil
	}
	last := r.segs[n-1]
	below, all, err := r.l.readResumeFile(last, r.recoveryPoint)
	if err == nil {
		r.resumePoints = all
	} else if !errors.Is(err, errResumePoint) {
		r.addNote("resume points cannot be read, which costs time alone: %v", err)
	}
	if below == nil || r.clean || r.markedCorrupt {
		return nil
	}
	fits, err := below.validate(last, &r.scanner, r.l.now())
	if fits {
		r.resume = below
	} else {
		r.resumePoints = nil
	}
	return err
}

// reconcileResumePoints keeps or removes them. Those that may tell of what a loss of power took are gone durably before anything is appended: another
// loss could bring them back, beside other batches that end where they say.
func (r *recoverer) reconcileResumePoints() error {
	if !r.hasResumeFile {
		return nil
	}
	err := r.l.keepResumePointsIfValid(r.resumePoints, r.segs[len(r.segs)-1])
	if err != nil || r.l.resumeExtent.Load() != nil || r.clean || r.shutdownKind == ShutdownKilled {
		return err
	}
	return r.l.fsys.SyncDir(r.l.dir)
}

// crcFrom is the offset from which batches have to prove themselves.
func (r *recoverer) crcFrom() moldau.Offset {
	if r.clean {
		return 0 // a scan although the stop was clean: something is wrong with this log
	}
	return r.recoveryPoint
}

// nextBase is the base of the segment behind number i, MaxInt64 behind the last.
func (r *recoverer) nextBase(i int) moldau.Offset {
	if i == len(r.segs)-1 {
		return math.MaxInt64
	}
	return r.segs[i+1].base
}

// discontinuityReason says that a segment does not end where the next one begins.
func discontinuityReason(s *segment, next moldau.Offset) string {
	return fmt.Sprintf("segment %d ends at offset %d and the next one begins at %d", s.base, s.next, next)
}

// loadSealedSegment takes sealed segment i as it is, once its indexes look like some and its last batches lead to its end. Where that is
// not so it is read whole; if records turn out to be missing, the log is broken there, and believe returns false.
func (r *recoverer) loadSealedSegment(i int, next moldau.Offset) (bool, error) {
	s := r.segs[i]
	s.next = next
	e, err := s.checkIndexes()
	if err == nil {
		err = r.checkLastBatches(s, e, next)
	}
	if err == nil {
		return true, nil
	}
	known := len(r.epochs)
	valid, scanErr := r.scanWithCRCFallback(s, math.MaxInt64)
	r.epochs = r.epochs[:known] // the checkpoint has them: it is as durable as the segment
	if scanErr != nil {
		return false, scanErr
	}
	if valid && (s.next > next || r.requireComplete && s.next < next) {
		r.setReason("", discontinuityReason(s, next))
		valid = false
	}
	if !valid {
		at := min(r.scanner.pos, s.size)
		following, err := r.findFollowingBatches(i, at)
		if err != nil {
			return false, err
		}
		return false, r.markCorrupt(i, at, following.found)
	}
	r.addNote("the indexes of segment %d were built anew: %v", s.base, err)
	s.next = next
	r.rebuilt = append(r.rebuilt, s)
	return true, nil
}

// saveRebuiltIndexes writes the indexes of the segments that believe had to read. They are believed at the next start, so it has to
// find these durable and whole, and before them the transaction indexes that were built anew on the way: until the indexes are there,
// a start reads the segment again. In a damaged log they stay in memory.
func (r *recoverer) saveRebuiltIndexes() error {
	if len(r.rebuilt) == 0 || r.l.corruption != nil {
		return nil
	}
	for _, s := range r.segs {
		if err := s.syncAborted(); err != nil {
			return err
		}
	}
	if err := r.l.fsys.SyncDir(r.l.dir); err != nil {
		return err
	}
	for _, s := range r.rebuilt {
		if !slices.Contains(r.segs, s) {
			continue // the log has begun anew
		}
		s.maybeAddTimeEntry()
		if err := errors.Join(s.offsets.replace(s.fsys), s.times.replace(s.fsys)); err != nil {
			return fmt.Errorf("write the indexes of segment %d: %w", s.base, err)
		}
		s.indexSaved = true
		s.indexSynced.Store(true)
		s.markSealed(s.next, s.size)
	}
	return nil
}

// checkLastBatches walks the headers from the one that e, the last entry of the index of s, points to; s is sealed. They have to lead to the end of
// the file and, in a log that is to be whole, to the base of the next segment. It costs one read, and shows a segment that was
// cut short, and one that is missing behind it.
func (r *recoverer) checkLastBatches(s *segment, e offsetEntry, next moldau.Offset) error {
	chain := batchValidator{base: s.base, next: s.base, epoch: moldau.NoEpoch}
	sc := &r.scanner
	for sc.reset(s.file, int64(e.pos), s.size); ; {
		h, err := sc.header()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = chain.checkOrder(h)
		}
		if err != nil {
			return fmt.Errorf("byte %d: %w", sc.pos, err)
		}
		if e.pos > 0 && sc.pos == int64(e.pos) && h.LastOffset() > s.base+moldau.Offset(e.rel) {
			return fmt.Errorf("index %s does not fit the batch at byte %d", s.offsets.name(), e.pos)
		}
		chain.next = h.LastOffset() + 1
		sc.skip(h.Size())
	}
	if chain.next > next || r.requireComplete && chain.next < next {
		return fmt.Errorf("it ends at offset %d, and the next one begins at %d", chain.next, next)
	}
	return nil
}

// scanWithCRCFallback is scan, but that where it ends early the segment is read again with every CRC checked: the last batch before a
// place that makes no sense may be the one whose size is wrong.
func (r *recoverer) scanWithCRCFallback(s *segment, crcFrom moldau.Offset) (valid bool, err error) {
	known, epoch := len(r.epochs), r.epoch
	if valid, err = r.scan(s, crcFrom); valid || err != nil || crcFrom <= s.base {
		return valid, err
	}
	r.epochs, r.epoch = r.epochs[:known], epoch
	return r.scan(s, 0)
}

// scan reads the segment, from its resume point if it has one, and builds its indexes anew in memory. Batches that end at crcFrom or
// above have their CRC checked. It stops where no batch follows: then it is not whole, and the reason stands in the report.
func (r *recoverer) scan(s *segment, crcFrom moldau.Offset) (valid bool, err error) {
	sc := &r.scanner
	sc.reset(s.file, 0, s.size)
	s.clearIndexes()
	s.next = s.base
	if p := r.resume; p != nil && p.base == s.base {
		p.restoreSegment(s)
		r.epoch = max(r.epoch, p.epoch)
		sc.reset(s.file, p.pos, s.size)
	}
	r.firstScanned = min(r.firstScanned, s.base)
	for {
		h, err := batchValidator{base: s.base, next: s.next, epoch: r.epoch}.check(sc, crcFrom)
		if errors.Is(err, io.EOF) {
			return true, nil
		}
		if reason := (invalidBatchError{}); errors.As(err, &reason) {
			r.setReason(fmt.Sprintf("segment %d at byte %d: ", s.base, sc.pos), reason.reason)
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("read segment %d at byte %d: %w", s.base, sc.pos, err)
		}
		if e := h.LeaderEpoch(); e >= 0 && e != r.epoch {
			r.epochs = append(r.epochs, epochStart{e, h.BaseOffset()})
			r.epoch = e
		}
		s.indexBatch(h, sc.pos, r.l.cfg.Load().IndexIntervalBytes)
		s.next = h.LastOffset() + 1
		r.report.Scanned += int64(h.Size())
		if r.progress != nil {
			r.progress(r.report.Scanned, max(r.totalBytes, r.report.Scanned), max(r.segmentsLeft, 1))
		}
		sc.skip(h.Size())
	}
}

// truncate ends the log at byte pos of segment i, where the scan stopped, and removes the segments behind it.
func (r *recoverer) truncate(i int, pos int64) error {
	s := r.segs[i]
	r.report.TruncatedAt = s.next
	r.report.TruncatedBytes = s.size - pos
	for _, later := range r.segs[i+1:] {
		r.report.TruncatedBytes += later.size
		r.report.SegmentsRemoved++
		r.report.DiscardedValidBatches = r.report.DiscardedValidBatches || later.size > 0
	}
	if err := r.deleteSegmentsFrom(i + 1); err != nil {
		return err
	}
	if pos < s.size {
		if err := s.file.Truncate(pos); err != nil {
			return err
		}
		s.size = pos
	}
	r.recoveryPoint = min(r.recoveryPoint, s.next)
	return s.file.Sync()
}
