package commitlog

import (
	"fmt"
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
)

// Flush makes all records appended before the call durable and returns the new recovery point
// (L-44). It may be called from any goroutine, also during an Append; concurrent flushes run one at
// a time.
//
// Any error but a transient one (a lack of disk space or file descriptors before the sync) poisons
// the log, which then rejects all changes. The reason is that the unwritten pages may be lost and a
// second sync would not report that.
func (l *Log) Flush() (moldau.Offset, error) {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if l.corruption != nil {
		return l.RecoveryPoint(), nil // only Open finds corruption, so nothing has been appended
	}
	if err := l.checkWritable(); err != nil {
		return l.RecoveryPoint(), err
	}
	if err := l.flushLocked(); err != nil {
		return l.RecoveryPoint(), l.handleFlushError(err)
	}
	return l.RecoveryPoint(), nil
}

func (l *Log) handleFlushError(err error) error {
	return l.poisonUnlessTransient(fmt.Errorf("flush log %v: %w", l.partition, err))
}

// pendingFlush captures the state that a flush in progress will make durable.
type pendingFlush struct {
	view          *view         // the log's segments
	end           moldau.Offset // later records are not covered by the flush
	size          int64         // of the active segment at end
	durableTxnEnd moldau.Offset // transactions that began below it will have durable markers
	bytesAppended int64         // Log.bytesAppended when the flush began
}

func (l *Log) flushLocked() (err error) {
	f := l.beginFlush()
	dirDirty := l.dirDirty.Swap(false) // after f has its view, so that the names of those segments are covered
	defer func() {
		if err != nil && dirDirty {
			l.dirDirty.Store(true) // for the next flush
		}
	}()
	durable := l.RecoveryPoint()
	for i, s := range f.view.segs {
		sealed := i < len(f.view.segs)-1
		hasUnsyncedRecords := f.view.bounds(i).next > durable
		if hasUnsyncedRecords || (sealed && !s.indexesSynced()) {
			if sealed {
				// The producer snapshot at the segment's end lets recovery skip the segment.
				if err := l.syncSnapshotFile(f.view.segs[i+1].base); err != nil {
					return transientIfOutOfDescriptors(err)
				}
			}
			if err := l.syncSegment(s, sealed); err != nil {
				return err
			}
		}
	}
	// Recovery does not scan below the recovery point, so checkpoint the epochs before advancing
	// it.
	if err := l.saveEpochs(); err != nil {
		return WrapTransient(err) // only if disk space or descriptors ran out; a retry writes a new file
	}
	if dirDirty {
		if err := l.fsys.SyncDir(l.dir); err != nil {
			return transientIfOutOfDescriptors(err)
		}
	}
	l.endFlush(f)
	return nil
}

// beginFlush captures the state that a subsequent sync covers.
func (l *Log) beginFlush() pendingFlush {
	// Appends go on meanwhile, so the order of the reads matters. A transaction that began below
	// endBefore is either included in firstOpenTxn, or has its marker below f.end.
	endBefore := l.End()
	firstOpenTxn := moldau.Offset(l.firstOpenTxn.Load()) // MaxInt64 if none is open
	f := pendingFlush{
		durableTxnEnd: min(firstOpenTxn, endBefore),
		bytesAppended: l.bytesAppended.Load(),
		view:          l.view.Load(),
	}
	end := f.view.tail.end()
	f.end, f.size = end.next, end.pos
	return f
}

// endFlush records that the state captured in f is durable.
func (l *Log) endFlush(f pendingFlush) {
	l.refreshTxnIndexSizes() // lets recovery notice a lost transaction index
	raise(&l.bytesDurable, f.bytesAppended)
	raise(&f.view.active().writtenBack, f.size)
	f.view.active().markDurable(boundary{next: f.end, pos: f.size})
	if f.end >= l.RecoveryPoint() { // a Flush can overtake FlushTogether
		l.recoveryPoint.Store(int64(f.end))
		l.durableTxnEnd.Store(int64(f.durableTxnEnd))
	}
}

// UnsyncedBytes returns the number of appended bytes that are not yet durable. It may be called
// from any goroutine.
func (l *Log) UnsyncedBytes() int64 { return max(l.bytesAppended.Load()-l.bytesDurable.Load(), 0) }

// syncSegment syncs a segment's log file and, if the segment is sealed, its index files. Files of a
// segment that retention has just deleted still have their names, because DeleteObsoleteFiles waits
// for flushMu.
func (l *Log) syncSegment(s *segment, sealed bool) error {
	err := s.acquire()
	switch {
	case err == errDropped: // the segment has been deleted or replaced
		return nil
	case err != nil:
		return transientIfOutOfDescriptors(err)
	}
	defer s.release()
	err = s.file.Sync()
	if err == nil && sealed {
		err = s.syncIndexes()
	}
	if err == nil && sealed {
		err = s.syncAborted()
	}
	return transientIfOutOfDescriptors(err)
}

// transientIfOutOfDescriptors marks err as transient if a file could not be opened for lack of
// descriptors, so that no sync was attempted. Unlike WrapTransient, it leaves a lack of disk space
// unmarked, because a sync that has failed must not be retried.
func transientIfOutOfDescriptors(err error) error {
	if env.TooManyFiles(err) {
		return WrapTransient(err)
	}
	return err
}

// saveEpochs writes the leader epoch checkpoint if it has changed. The caller must hold flushMu.
func (l *Log) saveEpochs() error {
	t := l.unsavedEpochs()
	if t == nil {
		return nil
	}
	if err := t.write(l.fsys, l.dir); err != nil {
		return err
	}
	l.epochsSaved = t
	return nil
}

// unsavedEpochs returns the leader epochs if they differ from the checkpoint, and otherwise nil. It
// ignores an epoch without records, because losing it is harmless and a leader assigns its epoch
// again after a restart. The caller must hold flushMu.
func (l *Log) unsavedEpochs() *epochTable {
	t := l.epochs.Load()
	if t == l.epochsSaved {
		return nil
	}
	var saved epochTable
	if l.epochsSaved != nil {
		saved = *l.epochsSaved
	}
	if end := l.End(); slices.Equal(t.truncateTo(end), saved.truncateTo(end)) {
		return nil
	}
	return t
}

// Close flushes and closes the log, saving the indexes and producer state so that the next Open
// needs no scan. Regions, the byte ranges that Read has returned, stay readable. After an error the
// next Open must recover the log.
func (l *Log) Close() error {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if l.closed.Load() {
		return nil
	}
	err := l.Poisoned()
	if l.corruption != nil {
		err = l.corruption // force recovery on the next Open
	}
	if err == nil {
		if err = l.flushLocked(); err == nil {
			err = l.saveForClose()
		}
		if err == nil {
			err = l.finishPendingRenamesLocked() // of compacted and deleted segments
		}
		if err != nil {
			err = fmt.Errorf("close log %v: %w", l.partition, err)
		}
	}
	l.dropSegments()
	return err
}

// Discard closes the log without flushing it, for a log that is about to be deleted. Outstanding
// regions stay readable.
func (l *Log) Discard() {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if !l.closed.Load() {
		l.dropSegments()
	}
}

// dropSegments marks the log closed and releases its references to all segments.
func (l *Log) dropSegments() {
	l.closed.Store(true)
	l.leaveProducerLimit()
	// Include the deleted segments whose files still exist.
	l.deletions.Load().allowDeletionBelow(math.MaxInt64 /* start */)
	for _, d := range l.deletions.Load().takeObsolete() {
		d.drop()
	}
	for _, s := range l.view.Load().segs {
		s.drop()
	}
}

// saveForClose writes and syncs the indexes of the active segment and a producer snapshot.
func (l *Log) saveForClose() error {
	v := l.view.Load()
	end := v.tail.end()
	if s := v.active(); !s.indexSaved && end.pos > 0 { // pos is the size of s, and next the log end offset
		if err := s.seal(end.next, end.pos); err != nil {
			return err
		}
		if err := s.syncIndexes(); err != nil {
			return err
		}
		l.dirDirty.Store(true)
	}
	v.active().saveWriteTime()
	if err := v.active().syncAborted(); err != nil {
		return err
	}
	// The saved sizes let the next Open notice a transaction index that was lost or truncated.
	if err := l.saveTxnIndexSizes(v, len(v.segs)); err != nil {
		return err
	}
	if err := l.writeSnapshot(end.next); err != nil {
		return err
	}
	if err := l.syncSnapshot(end.next); err != nil {
		return err
	}
	if !l.dirDirty.Swap(false) {
		return nil
	}
	return l.fsys.SyncDir(l.dir)
}
