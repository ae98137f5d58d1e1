package commitlog

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// Recovery describes the work that Open did to recover a log.
type Recovery struct {
	// Scanned is the number of bytes of batches that were scanned.
	Scanned int64
	// Reason describes the first invalid batch, or is empty if all batches were valid.
	Reason string
	// TruncatedAt is the log end offset after truncation. TruncatedBytes is the number of bytes
	// removed from all segments.
	TruncatedAt    moldau.Offset
	TruncatedBytes int64
	// SegmentsRemoved is the number of segments removed after the truncated one.
	SegmentsRemoved int
	// DiscardedValidBatches reports that valid batches followed the truncation point. They had not
	// been synced: a power loss preserved them but lost an earlier write.
	DiscardedValidBatches bool
	// Notes describes other repairs, such as rebuilt indexes, in one sentence each.
	Notes []string
}

// Recovery returns the recovery work that Open did.
func (l *Log) Recovery() Recovery {
	if l.recovery == nil {
		return Recovery{}
	}
	return *l.recovery
}

// recoverer holds the state of log recovery, which determines the log end offset and rebuilds the
// state derived from the batches.
//
// # Invariants
//
//   - Records below the recovery point were synced, as were all records before a clean shutdown.
//     Invalid data there is corruption and cannot be a torn write. (For the recovery point this
//     requires Options.RequireComplete.)
//   - Recovery truncates only data that may be a torn write. It leaves corrupt data on disk.
//   - Indexes, snapshots, leader epochs and resume points are derived from the batches, and are
//     rebuilt or ignored if invalid.
//   - Recovery may itself crash at any point and run again.
//
// # Steps
//
//  1. Remove leftover files and complete committed compactions (Log.cleanUpAndList).
//  2. Load each sealed segment that ends below the recovery point, checking only the end of its
//     indexes and its last batches (loadSealedSegment).
//  3. Scan the other segments and rebuild their indexes, checking CRCs from the recovery point
//     onward. The scan of the active segment starts at its resume point, a saved state of an
//     earlier scan, if it has one. After a clean shutdown the saved indexes are loaded instead.
//  4. At the first invalid batch, truncate the log or mark it corrupt (handleInvalidBatch).
//  5. Check the log against the checkpointed log start offset and recovery point (checkBounds).
//  6. Rebuild the leader epochs, producer state and transaction indexes, and publish the view.
//
// # Crash cases
//
// Above the recovery point, step 4 depends on the kind of shutdown:
//
//   - The process was killed. The page cache survived, so only the last write can be incomplete.
//     The data is a torn write if it is the prefix of a batch, or zeros, and no valid batch
//     follows.
//   - The machine rebooted. Any unsynced page may be lost, so valid batches may follow a torn
//     write. They were not durable and are truncated too.
//   - The kind is unknown. The data is a torn write only if no valid batch follows.
//
// Anything else is corruption, as is data that a later batch proves to have been synced
// (Options.DurableAt). Recovery then syncs the affected segments and writes a corruption marker
// file, so that a later reboot cannot make the corruption look like a torn write. The log serves
// the records before the corruption and rejects all changes.
type recoverer struct {
	log             *Log
	clean           bool          // the last shutdown was clean
	requireComplete bool          // records that are missing below recoveryPoint are corruption
	recoveryPoint   moldau.Offset // all records below it were synced
	logStart        moldau.Offset
	startKnown      bool // logStart comes from a checkpoint
	shutdownKind    ShutdownKind
	markedCorrupt   bool // the corruption marker file exists
	durableAt       func(record.Batch) moldau.Offset
	progress        func(done, total int64, segments int)

	segs         []*segment // ascending; a segment's next is its exclusive end offset
	scanner      scanner
	totalBytes   int64             // bytes to scan
	segmentsLeft int               // including the one being scanned
	epoch        ident.LeaderEpoch // of the last batch scanned
	epochs       []epochStart      // epoch changes found by the scan
	firstScanned moldau.Offset     // base of the first scanned segment, where the producer replay begins
	rebuilt      []*segment        // trusted segments whose indexes were rebuilt in temporary files
	resume       *resumeState      // where the scan of the last segment starts; nil for byte 0

	// hasResumeFile reports whether moldau.resume exists. resumePoints is its full content if new
	// resume points may be appended to it, and nil otherwise.
	hasResumeFile bool
	resumePoints  *resumeState
	reason        string // why the scan stopped, without the location
	report        Recovery
}

func (r *recoverer) addNote(format string, args ...any) {
	r.report.Notes = append(r.report.Notes, fmt.Sprintf(format, args...))
}

// setReason records where and why the log is invalid.
func (r *recoverer) setReason(where, reason string) {
	r.reason = reason
	r.report.Reason = where + reason
}

func (r *recoverer) openSegments(f dirListing) error {
	for _, base := range f.bases {
		s, err := openSegment(r.log.fsys, r.log.dir, base)
		if err != nil {
			return err
		}
		// Without a transaction index file, the list of aborted transactions is known to be empty.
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
	l := r.log
	r.firstScanned = math.MaxInt64
	// A segment whose transaction index is shorter than its saved size must be scanned.
	if err := r.invalidateShortTxnIndexes(); err != nil {
		return err
	}
	if err := r.recoverSegments(); err != nil {
		return err
	}
	if err := r.checkBounds(); err != nil {
		return err
	}
	// The marker is obsolete if the corruption is gone, for example because the files were
	// restored.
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
	if err := r.recoverProducers(end); err != nil {
		return err
	}
	if err := r.saveRebuiltIndexes(); err != nil {
		return err
	}
	switch {
	case l.corruption != nil:
		l.recoveryPoint.Store(int64(r.recoveryPoint)) // keep the checkpoint, so the next recovery agrees
	case r.clean:
		l.recoveryPoint.Store(int64(end))
	default:
		l.recoveryPoint.Store(int64(min(r.recoveryPoint, end)))
	}
	if err := r.reconcileResumePoints(); err != nil {
		return err
	}
	active := r.segs[len(r.segs)-1]
	active.writtenBack.Store(active.size) // the first flush writes what a killed process has left
	// The view is what readers see. Its tail holds the end positions of the latest batches.
	v := &view{start: start, segs: r.segs, tail: newTail(1 /* slots */, boundary{next: end, pos: active.size})}
	if err := r.recoverOpenTxns(v); err != nil {
		return err
	}
	// durableTxnEnd limits compaction: transactions that began below it have durable markers.
	if l.RecoveryPoint() == end {
		l.durableTxnEnd.Store(min(l.firstOpenTxn.Load(), int64(end)))
		active.markDurable(v.tail.end())
	}
	l.view.Store(v)
	return nil
}

// checkBounds detects records missing at either end of a log opened with RequireComplete. A log
// that begins above its log start offset, or ends below it after a clean shutdown, fails with
// ErrIncomplete. A log that ends below its recovery point is marked corrupt.
func (r *recoverer) checkBounds() error {
	if r.log.corruption != nil || !r.requireComplete {
		return nil
	}
	n := len(r.segs)
	// If the recovery point is below the log start offset, segments may be missing without any
	// loss: an earlier recovery may have crashed in resetTo.
	hasSyncedRecords := r.recoveryPoint > 0 && r.recoveryPoint >= r.logStart
	if n == 0 {
		if hasSyncedRecords || (r.clean && r.logStart > 0) {
			return fmt.Errorf("no segments found, but the log was synced up to offset %d: %w",
				max(r.recoveryPoint, r.logStart), ErrIncomplete)
		}
		return nil
	}
	last := r.segs[n-1]
	switch {
	case r.startKnown && r.segs[0].base > r.logStart:
		return fmt.Errorf("first segment begins at offset %d, above log start offset %d (%s): %w",
			r.segs[0].base, r.logStart, LogStartCheckpointName, ErrIncomplete)
	case hasSyncedRecords && last.next < r.recoveryPoint:
		r.setReason("",
			fmt.Sprintf("the log ends at offset %d, but was synced up to offset %d", last.next, r.recoveryPoint))
		return r.markCorrupt(n-1, last.size, false /* hasLaterBatches */)
	case r.clean && last.next < r.logStart:
		return fmt.Errorf("the log ends at offset %d, below the checkpointed log start offset %d: %w",
			last.next, r.logStart, ErrIncomplete)
	}
	return nil
}

// resetTo replaces all segments with an empty one at logStart. It is used for a new log, and for a
// log whose recovered end is below its log start offset.
func (r *recoverer) resetTo(logStart moldau.Offset) error {
	if n := len(r.segs); n > 0 {
		r.addNote("the log ended at offset %d, below log start offset %d, and was reset to the log start offset",
			r.segs[n-1].next, logStart)
	}
	if err := r.deleteSegmentsFrom(0); err != nil {
		return err
	}
	s, err := createSegment(r.log.fsys, r.log.dir, logStart, r.log.now())
	if err != nil {
		return err
	}
	r.log.dirDirty.Store(true)
	r.segs = append(r.segs, s)
	r.firstScanned = math.MaxInt64 // no scanned segment remains
	return nil
}

// deleteSegmentsFrom durably deletes the segments from index i onward, newest first.
func (r *recoverer) deleteSegmentsFrom(i int) error {
	for len(r.segs) > i {
		n := len(r.segs) - 1
		s := r.segs[n]
		r.segs = slices.Clip(r.segs[:n])
		s.aborted.CompareAndSwap(nil, new([]AbortedTxn)) // there are no readers, so skip loading the file
		if err := r.log.renameForDeletion(s); err != nil {
			return err
		}
	}
	return nil
}

// recoverSegments loads or scans each segment in order, and stops at the first invalid batch.
func (r *recoverer) recoverSegments() error {
	// A segment that ends below the recovery point was already sealed when Flush advanced that
	// point, so its indexes are durable. A segment that ends exactly there may still have been
	// active.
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
		s := r.segs[i]
		next := r.nextBase(i)
		last := i == len(r.segs)-1
		switch {
		case !last && next < trusted:
			valid, err := r.loadSealedSegment(i, next)
			if err != nil {
				return err
			}
			if !valid {
				return nil // the log is marked corrupt
			}
			continue
		case last && r.clean:
			// Resume points, if there are any, list the aborted transactions of s, and so reveal a
			// transaction index that has lost entries.
			err := errors.Join(s.loadActive(&r.scanner, r.knownEnd()), r.resumePoints.checkAborted(s))
			if err == nil {
				continue
			}
			r.addNote("segment %d was scanned despite a clean shutdown: %v", s.base, err)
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
		gap := next - s.next
		lacksRecords := gap > 0 && gap <= MaxRelativeOffset
		if gap < 0 || lacksRecords {
			// The segment reaches the recovery point, and this package compacts only below that, so
			// the next segment must follow without a gap. The exception is a gap beyond the range of
			// relative offsets, which forces a roll.
			r.setReason("", discontinuityReason(s, next))
			return r.handleInvalidBatch(i)
		}
		if err := s.seal(next, s.size); err != nil {
			return err
		}
	}
	return nil
}

// loadResumePoints reads the resume points of the last segment and selects where its scan starts.
func (r *recoverer) loadResumePoints() error {
	n := len(r.segs)
	if n == 0 || !r.hasResumeFile {
		return nil
	}
	last := r.segs[n-1]
	// A clean log needs no scan, and a corrupt one needs a full scan.
	limit := r.recoveryPoint
	if r.clean || r.markedCorrupt {
		limit = noOffset
	}
	// below is the last usable resume point that is not above the limit, and all is the last valid
	// one. errResumePoint means that an invalid one follows.
	below, all, err := r.log.readResumeFile(last, limit)
	if err == nil {
		r.resumePoints = all
	} else if !errors.Is(err, errResumePoint) {
		r.addNote("ignored unreadable resume points, which only slows down recovery: %v", err)
	}
	if below == nil {
		return nil
	}
	fits, err := below.validate(last, &r.scanner, r.log.now())
	if fits {
		r.resume = below
	} else {
		r.resumePoints = nil
	}
	return err
}

// reconcileResumePoints keeps the resume points that match the recovered log and otherwise removes
// them. After a possible power loss the removal is synced before any append. Otherwise a second
// power loss could restore stale resume points that happen to match different batches.
func (r *recoverer) reconcileResumePoints() error {
	if !r.hasResumeFile {
		return nil
	}
	wereReindexed := r.report.Scanned > 0 && r.resumePoints != r.resume
	if err := r.log.keepResumePointsIfValid(r.resumePoints, r.segs[len(r.segs)-1], wereReindexed); err != nil {
		return err
	}
	wereRemoved := r.log.resumeExtent.Load() == nil // the part of the segment that they cover
	mayHaveLostPower := !r.clean && r.shutdownKind != ShutdownKilled
	if !wereRemoved || !mayHaveLostPower {
		return nil
	}
	return r.log.fsys.SyncDir(r.log.dir)
}

// crcFrom returns the offset from which a scan checks CRCs.
func (r *recoverer) crcFrom() moldau.Offset {
	if r.clean {
		return checkAllCRCs // a scan after a clean shutdown means that something is wrong
	}
	return r.recoveryPoint
}

// knownEnd returns an offset at which the log once ended, or 0. Only RequireComplete promises that it was not
// truncated below that since.
func (r *recoverer) knownEnd() moldau.Offset {
	if !r.requireComplete {
		return 0
	}
	return r.recoveryPoint
}

// nextBase returns the base offset of the segment after index i, or MaxInt64 for the last segment.
func (r *recoverer) nextBase(i int) moldau.Offset {
	if i == len(r.segs)-1 {
		return math.MaxInt64
	}
	return r.segs[i+1].base
}

// discontinuityReason describes a gap or overlap between s and the next segment.
func discontinuityReason(s *segment, next moldau.Offset) string {
	return fmt.Sprintf("segment %d ends at offset %d and the next one begins at %d", s.base, s.next, next)
}

// loadSealedSegment accepts sealed segment i without a scan if its indexes are plausible and its
// last batches end at next. Otherwise it scans the segment and rebuilds the indexes. If records are
// missing or invalid, it marks the log corrupt and returns false.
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
	s.indexNames = temporaryNames // see saveRebuiltIndexes
	valid, scanErr := r.scanWithCRCFallback(s, checkNoCRCs)
	// The epoch checkpoint is as durable as the segment, so it has these epochs already. r.epoch and
	// r.firstScanned keep their new values: later batches must not have a lower epoch, and the
	// transaction index of this segment must be rebuilt.
	r.epochs = r.epochs[:known]
	if scanErr != nil {
		return false, scanErr
	}
	if valid && (s.next > next || (r.requireComplete && s.next < next)) {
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
	r.addNote("rebuilt the indexes of segment %d: %v", s.base, err)
	s.next = next
	r.rebuilt = append(r.rebuilt, s)
	return true, nil
}

// saveRebuiltIndexes installs the indexes that loadSealedSegment rebuilt. The next recovery will
// trust them, so they are replaced atomically, and only after the rebuilt transaction indexes are
// durable. Until then, a crash causes the segment to be scanned again. A corrupt log keeps using
// the temporary files.
func (r *recoverer) saveRebuiltIndexes() error {
	if len(r.rebuilt) == 0 || r.log.corruption != nil {
		return nil
	}
	for _, s := range r.segs {
		if err := s.syncAborted(); err != nil {
			return err
		}
	}
	if err := r.log.fsys.SyncDir(r.log.dir); err != nil {
		return err
	}
	for _, s := range r.rebuilt {
		if !slices.Contains(r.segs, s) {
			continue // deleted by resetTo
		}
		if err := s.replaceIndexes(); err != nil {
			return err
		}
		s.indexSaved = true
		s.indexSynced.Store(true)
		s.markSealed(s.next, s.size)
	}
	return nil
}

// checkLastBatches walks the batch headers of the sealed segment s from its last index entry e.
// They must end at the end of the file and, with RequireComplete, at the base offset of the next
// segment. One read thus detects a truncated segment or a missing successor.
func (r *recoverer) checkLastBatches(s *segment, e indexEntry, next moldau.Offset) error {
	chain := batchValidator{base: s.base, next: s.base, epoch: ident.NoEpoch}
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
		isIndexedBatch := e.pos > 0 && sc.pos == int64(e.pos) // e is zero if the index is empty
		indexedOffset := s.base + moldau.Offset(e.rel)
		// An offset that is too low makes lookups skip batches. A higher one only slows them down.
		if isIndexedBatch && indexedOffset < h.LastOffset() {
			return fmt.Errorf("index %s does not match the batch at byte %d", s.offsets.name(), e.pos)
		}
		chain.next = h.LastOffset() + 1
		sc.skip(h.Size())
	}
	if chain.next > next || (r.requireComplete && chain.next < next) {
		return fmt.Errorf("segment ends at offset %d, but the next one begins at %d", chain.next, next)
	}
	return nil
}

// scanWithCRCFallback scans s and, if it finds an invalid batch, scans again with all CRCs checked.
// The real fault may be a wrong size in the preceding batch, which only its CRC reveals.
func (r *recoverer) scanWithCRCFallback(s *segment, crcFrom moldau.Offset) (valid bool, err error) {
	knownEpochs, epoch := len(r.epochs), r.epoch
	valid, err = r.scan(s, crcFrom)
	if valid || err != nil || crcFrom <= s.base {
		return valid, err
	}
	r.epochs, r.epoch = r.epochs[:knownEpochs], epoch // forget what the first scan found
	return r.scan(s, checkAllCRCs)
}

// scan reads s, from its resume point if it has one, and rebuilds its indexes. It checks
// the CRC of batches whose last offset is at least crcFrom. At the first invalid batch it records
// the reason and returns false.
func (r *recoverer) scan(s *segment, crcFrom moldau.Offset) (valid bool, err error) {
	sc := &r.scanner
	sc.reset(s.file, 0, s.size)
	s.clearIndexes()
	s.next = s.base
	if p := r.resume; p != nil && p.base == s.base {
		if err := p.restoreSegment(s); err != nil {
			return false, err
		}
		r.epoch = max(r.epoch, p.epoch)
		sc.reset(s.file, p.pos, s.size)
	}
	r.firstScanned = min(r.firstScanned, s.base)
	for {
		validator := batchValidator{base: s.base, next: s.next, epoch: r.epoch, knownEnd: r.knownEnd()}
		h, err := validator.check(sc, crcFrom)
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
		s.indexBatch(h, sc.pos, r.log.cfg.Load().IndexIntervalBytes)
		if err := s.writeFullIndexes(); err != nil {
			return false, err
		}
		s.next = h.LastOffset() + 1
		r.report.Scanned += int64(h.Size())
		if r.progress != nil {
			r.progress(r.report.Scanned, max(r.totalBytes, r.report.Scanned), max(r.segmentsLeft, 1))
		}
		sc.skip(h.Size())
	}
}

// truncate durably truncates segment i at byte pos and deletes all later segments.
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
