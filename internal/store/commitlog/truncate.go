package commitlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/filecache"
)

// TruncateTo durably removes the batch that contains offset to and all later batches, and returns
// the new log end offset.
//
// A power loss during truncation may leave the file at its old length with zeros at the end, which
// recovery detects only above the recovery point. TruncateTo therefore first lowers the recovery
// point if necessary, and calls checkpoint to persist it. If checkpoint fails, nothing is
// truncated.
//
// checkpoint may be nil if the log is never truncated below the recovery point passed to the next
// Open. The segment is then atomically replaced with a truncated copy.
func (l *Log) TruncateTo(to moldau.Offset, checkpoint func() error) (moldau.Offset, error) {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if err := l.checkWritable(); err != nil {
		return l.End(), err
	}
	if to >= l.End() {
		return l.End(), nil
	}
	err := l.finishPendingRenamesLocked() // of compacted and deleted segments
	v := l.view.Load()                    // the readers' immutable list of the segments
	if err != nil {
		// A poisoned log rejects all changes. A lack of disk space or descriptors is transient.
		return l.End(), l.poisonUnlessTransient(err)
	}
	if err := l.checkReleased(v.segs[v.find(to):]); err != nil {
		return l.End(), err
	}
	if err := l.lowerRecoveryPoint(l.RecoveryPointBefore(to), checkpoint); err != nil {
		return l.End(), fmt.Errorf("truncate log %v to offset %d: %w", l.partition, to, err)
	}
	l.beginTruncation(to)        // tells running compactions and backups
	err = l.removeResumePoints() // they would let recovery skip to byte positions that no longer hold
	switch {
	case err != nil: // handled below
	case to < v.segs[0].base:
		err = l.resetTo(producerTable{end: to})
	default:
		inPlace := checkpoint != nil
		err = l.truncate(v, to, inPlace)
	}
	if err != nil {
		return l.End(), l.poison(fmt.Errorf("truncate log %v to offset %d: %w", l.partition, to, err))
	}
	return l.End(), nil
}

// RecoveryPointBefore returns the highest recovery point that may be checkpointed while the log is
// truncated to offset to. It may be called from any goroutine.
func (l *Log) RecoveryPointBefore(to moldau.Offset) moldau.Offset {
	v := l.view.Load()
	if to < v.segs[0].base {
		return 0
	}
	return v.segs[v.find(to)].base
}

// lowerRecoveryPoint lowers the recovery point to the given offset and checkpoints it. The caller
// must hold flushMu, so that no flush raises it again.
func (l *Log) lowerRecoveryPoint(to moldau.Offset, checkpoint func() error) error {
	before := l.RecoveryPoint()
	if before <= to {
		return nil
	}
	l.recoveryPoint.Store(int64(to))
	if checkpoint == nil {
		return nil
	}
	err := checkpoint()
	if err != nil {
		// The checkpoint may still hold the old value, so a retry must write it again. The old
		// value is still correct, because nothing has been truncated.
		l.recoveryPoint.Store(int64(before))
	}
	return err
}

// TruncateFullyAndStartAt durably removes all records and restarts the log at offset at. If the
// caller checkpoints the log's offsets, it must first checkpoint the recovery point 0 and no log
// start offset.
func (l *Log) TruncateFullyAndStartAt(at moldau.Offset) error {
	return l.restart(producerTable{end: at})
}

// RestartAt is like TruncateFullyAndStartAt, but the log continues with the producer state in
// snapshot, which was uploaded with a remote segment; nil means none. After a crash the log is a
// prefix of the old one, empty at offset 0, or at the new offset with that state.
func (l *Log) RestartAt(at moldau.Offset, snapshot []byte) error {
	if snapshot == nil {
		return l.TruncateFullyAndStartAt(at)
	}
	producers, err := decodeSnapshot(snapshot, at, l.now())
	if err != nil {
		return fmt.Errorf("restart log %v at offset %d: invalid producer snapshot: %w", l.partition, at, err)
	}
	return l.restart(producers)
}

// restart empties the log and continues at producers.end.
func (l *Log) restart(producers producerTable) error {
	at := producers.end
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if err := l.checkWritable(); err != nil {
		return err
	}
	if l.NeedsCreate() {
		return fmt.Errorf("reset log %v to offset %d: %w", l.partition, at, ErrNotCreated)
	}
	if err := l.checkReleased(l.view.Load().segs); err != nil {
		return err
	}
	l.beginTruncation(0)
	// Resume points that cannot be removed poison the log. The new segment then stays empty, so
	// recovery cannot apply them to other batches.
	if err := errors.Join(l.removeResumePoints(), l.resetTo(producers)); err != nil {
		return l.poison(fmt.Errorf("reset log %v to offset %d: %w", l.partition, at, err))
	}
	return nil
}

// resetTo deletes all segments, and continues with an empty one at producers.end.
func (l *Log) resetTo(producers producerTable) error {
	at, old := producers.end, l.view.Load().segs
	for _, s := range old {
		if err := s.acquire(); err != nil { // readers may use s until the new view is published
			return err
		}
		defer s.release()
	}
	// First delete the files of the segments that retention has already removed. They otherwise
	// wait for a checkpoint of the log start offset. The call affects only those that wait now.
	l.deletions.Load().allowDeletionBelow(math.MaxInt64 /* start */)
	if err := l.finishPendingRenamesLocked(); err != nil {
		return err
	}
	for _, s := range slices.Backward(old) {
		if err := l.renameForDeletion(s); err != nil {
			return err
		}
	}
	for len(l.snapshots) > 0 {
		if err := l.removeSnapshot(l.snapshots[0]); err != nil {
			return err
		}
	}
	if len(producers.byID) > 0 {
		// No batch can rebuild this snapshot, so it must be durable before the segment exists.
		if err := env.WriteFile(l.fsys, l.dir, filePrefix(at)+snapshotExt, producers.encode()); err != nil {
			return err
		}
		l.snapshots = append(l.snapshots, at)
		l.snapshotDurable = at
	}
	s, err := createSegment(l.fsys, l.dir, at, l.now())
	if err != nil {
		return err
	}
	// The view's tail holds the end offsets and byte positions of the latest batches.
	l.view.Store(&view{start: at, segs: []*segment{s}, tail: newTail(tailLen, boundary{next: at, pos: 0})})
	l.producers = producers
	l.LimitProducers()
	l.snapshotAt = at // recovery needs no replay here: there is a snapshot, or no producer
	l.linked = nil    // no segment that CopyTail has hard-linked remains
	l.unreportedCorruption.Store(nil)
	l.epochs.Store(&noEpochs)
	l.noteTruncation(noOffset) // tells a move to another log directory that the log was emptied
	return l.syncTruncation(at)
}

// syncTruncation lowers the offsets that exceed the new log end offset and makes the truncation
// durable.
func (l *Log) syncTruncation(end moldau.Offset) error {
	if err := l.view.Load().active().file.Sync(); err != nil {
		return err
	}
	l.recoveryPoint.Store(min(l.recoveryPoint.Load(), int64(end)))
	// The first dirty offset must not pass the log end or the start of an open transaction.
	dirty := end
	if open := l.producers.open; len(open) > 0 {
		dirty = min(dirty, open[0].first) // its marker may have been truncated
	}
	l.lowerFirstDirty(dirty)
	l.publishFirstOpenTxn()
	// Transactions that began below durableTxnEnd have durable markers.
	l.durableTxnEnd.Store(min(l.durableTxnEnd.Load(), int64(dirty)))
	l.dirDirty.Store(false) // the directory is synced below, or else the log is poisoned
	if err := l.saveEpochs(); err != nil {
		return err
	}
	return l.fsys.SyncDir(l.dir)
}

// truncate truncates the segment that contains offset to and deletes all later segments. inPlace
// allows truncating the file itself instead of replacing it with a copy.
func (l *Log) truncate(v *view, to moldau.Offset, inPlace bool) error {
	i := v.find(to)
	old, deleted := v.segs[i], v.segs[i+1:]
	if err := old.keepOpen(); err != nil {
		return err
	}
	buf := l.pools.readBuffers.get()
	newEnd, err := l.locate(v, i, to, v.bounds(i), buf)
	l.pools.readBuffers.put(buf)
	if err != nil {
		return err
	}
	s, err := l.prefixSegment(old, newEnd.pos)
	if err != nil {
		return err
	}
	publish := func(s *segment) {
		start := min(v.start, s.next)
		l.view.Store(&view{
			start: start,
			segs:  append(v.segs[:i:i], s),
			tail:  newTail(tailLen, boundary{next: s.next, pos: s.size}),
		})
	}
	publish(s)
	l.noteTruncation(s.next) // for a move to another log directory
	for _, later := range slices.Backward(deleted) {
		if err := l.renameForDeletion(later); err != nil {
			return err
		}
	}
	// CopyTail may have hard-linked the file into another directory, to save the truncated records.
	isLinked := l.linked[old.base]
	for _, later := range v.segs[i:] {
		delete(l.linked, later.base)
	}
	wasLastReference := old.drop()
	if wasLastReference && inPlace && !isLinked {
		// No reader holds or can acquire the old segment, so its bytes may be overwritten.
		if err := s.file.Truncate(s.size); err != nil {
			return err
		}
	} else {
		// Continue in a copy, so that readers of the truncated bytes keep the original file.
		copied, err := l.copySegment(s)
		if err != nil {
			return err
		}
		publish(copied)
		s.drop()
		s = copied
	}
	return l.truncateDerivedState(s)
}

// truncateDerivedState rolls the snapshots, leader epochs and producer state back to the end of the
// active segment s.
func (l *Log) truncateDerivedState(s *segment) error {
	for n := len(l.snapshots); n > 0 && l.snapshots[n-1] > s.next; n = len(l.snapshots) {
		if err := l.removeSnapshot(l.snapshots[n-1]); err != nil {
			return err
		}
	}
	l.setEpochs(l.epochs.Load().truncateTo(s.next))
	segs := l.view.Load().segs
	ignoreNote := func(string, ...any) {}
	if err := l.loadProducers(new(scanner), segs, s.base, s.next, nil /* resume */, ignoreNote); err != nil {
		return err
	}
	if err := l.correctReopenedTxns(l.view.Load()); err != nil {
		return err
	}
	return l.syncTruncation(s.next)
}

// prefixSegment returns an active segment for the first size bytes of old. It shares the log file, and
// builds new index files. Readers of old keep the former ones.
func (l *Log) prefixSegment(old *segment, size int64) (*segment, error) {
	if err := old.keepIndexesOpen(); err != nil {
		return nil, err
	}
	for _, ext := range [...]string{indexExt, timeExt} {
		if err := l.fsys.Remove(old.path + ext); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	s := newSegment(l.fsys, l.dir, old.base)
	s.createdMs = old.createdMs
	s.modifiedMs.Store(old.modifiedMs.Load())
	s.isBackdated = true // the truncation changes the time of the file
	s.size = size
	s.writtenBack.Store(size) // the truncation ends with a sync
	s.clearIndexes()
	sc := new(scanner)
	for sc.reset(s.file, 0, size); sc.pos < size; {
		h, err := sc.header()
		if err == nil {
			s.indexBatch(h, sc.pos, l.cfg.Load().IndexIntervalBytes)
			err = s.writeFullIndexes()
		}
		if err != nil {
			s.drop()
			return nil, fmt.Errorf("segment %d at byte %d: %w", s.base, sc.pos, err)
		}
		s.next = h.LastOffset() + 1
		sc.skip(h.Size())
	}
	return s, nil
}

// copySegment returns a copy of the active segment s that has its own log file.
func (l *Log) copySegment(s *segment) (*segment, error) {
	copied, err := l.prefixSegment(s, s.size)
	if err != nil {
		return nil, err
	}
	copied.file.Drop()
	copied.file, err = l.copyPrefix(s, s.size)
	return copied, err
}

// copyBufferBytes is the buffer size for copying files.
const copyBufferBytes = 256 << 10

// copyPrefix atomically replaces the log file of old with a copy of its first n bytes. Readers keep
// the original file open.
func (l *Log) copyPrefix(old *segment, n int64) (*filecache.File, error) {
	name := old.path + logExt
	tmp := name + tmpExt
	if err := l.fsys.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	f := l.fsys.File(tmp)
	err := f.Create()
	buf := make([]byte, min(n, copyBufferBytes))
	for at := int64(0); at < n && err == nil; at += int64(len(buf)) {
		buf = buf[:min(n-at, int64(len(buf)))]
		var got []byte
		got, err = readUpTo(old.file, buf, at)
		if err == nil && len(got) < len(buf) {
			err = fmt.Errorf("read segment %d at byte %d: %w", old.base, at, io.ErrUnexpectedEOF)
		}
		if err == nil {
			_, err = f.WriteAt(buf, at)
		}
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		old.file.CloseIfIdle() // Windows replaces an open file on NTFS, but not on exFAT or under Wine
		err = l.fsys.Rename(tmp, name)
	}
	if err != nil {
		f.Drop()
		return nil, err
	}
	f.SetName(name)
	return f, nil
}
