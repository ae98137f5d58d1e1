package commitlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/internal/store/filecache"
)

// AdvanceStart makes to the first offset that may be read; it does not go back. The caller has compared it with the high
// watermark, and checkpoints it. Segments below it go with the next Retain. L-54.
// Errors: ErrOutOfRange above the end, ErrClosed, ErrPoisoned.
func (l *Log) AdvanceStart(to moldau.Offset) error {
	if err := l.checkWritable(); err != nil {
		return err
	}
	v := l.view.Load()
	if to > v.tail.end().next {
		return fmt.Errorf("advance the start of log %v to %d: %w", l.partition, to, ErrOutOfRange)
	}
	if to > v.start {
		l.view.Store(&view{to, v.segs, v.tail})
		l.setEpochs(l.epochs.Load().advanceTo(to))
	}
	return nil
}

// RetentionResult tells what Retain deleted.
type RetentionResult struct {
	Segments int
	Bytes    int64
	// Start is the log's start afterwards.
	Start moldau.Offset
	// ByTime, BySize and ByStart say how many of the segments went for which reason.
	ByTime, BySize, ByStart int
	// FutureTimestamp is the time of a record that keeps the oldest segment for it has not come yet, although the segment itself is older than
	// retention.ms (L-51). It is told once for each segment; else it is 0.
	FutureTimestamp moldau.Timestamp
	// Sealed says that the active segment was sealed for a compaction, which waits for the next flush.
	Sealed bool
}

// ApplyRetention deletes the oldest segments as far as retention.ms, retention.bytes and the log's start say, never one that
// reaches above highWatermark. Where all may go, the active one too, an empty segment follows. Their files go with the
// next Sweep. L-50 to L-53. It also seals an active segment that is overdue for compaction.
func (l *Log) ApplyRetention(now time.Time, highWatermark moldau.Offset) (RetentionResult, error) {
	if err := l.checkWritable(); err != nil {
		return RetentionResult{Start: l.Start()}, err
	}
	l.shrinkTailIfIdle()
	res, err := l.deleteOldSegments(now, highWatermark)
	if err != nil {
		return res, l.poisonUnlessTransient(fmt.Errorf("delete old segments of log %v: %w", l.partition, err))
	}
	if res.Sealed = l.isActiveSegmentOverdue(now); !res.Sealed {
		return res, nil
	}
	if err := l.roll(l.End(), now); err != nil {
		return res, l.poisonUnlessTransient(fmt.Errorf("seal the active segment of log %v: %w", l.partition, err))
	}
	return res, nil
}

func (l *Log) deleteOldSegments(now time.Time, highWatermark moldau.Offset) (res RetentionResult, err error) {
	v := l.view.Load()
	res.Start = v.start
	cfg := l.cfg.Load()
	excess := l.Size() - cfg.RetentionBytes
	n, reason := 0, new(int)
walk:
	for ; n < len(v.segs); n++ {
		end := v.bounds(n)
		if end.next > highWatermark && !plant.Has(plant.RetentionAboveCommitted) || end.pos == 0 && n == len(v.segs)-1 {
			break
		}
		expired, err := cfg.isExpired(v.segs[n], now)
		if err != nil {
			return res, wrapNoFiles(err)
		}
		switch {
		case expired:
			reason = &res.ByTime
		case cfg.DeleteEnabled && cfg.RetentionBytes >= 0 && excess >= end.pos:
			reason = &res.BySize
		case end.next <= v.start && n < len(v.segs)-1:
			reason = &res.ByStart
		default:
			res.FutureTimestamp = cfg.reportFutureTimestamp(v.segs[n], now)
			break walk
		}
		*reason++
		excess -= end.pos
	}
	if n == len(v.segs) { // an empty one has to follow
		err := l.roll(v.tail.end().next, now)
		if IsTransient(err) {
			n-- // the active one stays until those before it have made room
			*reason--
		} else if err != nil {
			return res, err
		}
	}
	if err := l.syncSnapshotBeforeDelete(n); err != nil {
		return RetentionResult{Start: l.Start()}, wrapNoFiles(err)
	}
	l.deleteOldest(n, &res)
	return res, nil
}

// syncSnapshotBeforeDelete makes durable what is known of producers at the end of the n oldest segments, before these are deleted: a start could
// not tell it from their batches any more (L-26). A flush has done that, unless there was none.
func (l *Log) syncSnapshotBeforeDelete(n int) error {
	segs := l.view.Load().segs
	if n == 0 || segs[n-1].indexesSynced() {
		return nil
	}
	if err := l.syncSnapshotFile(segs[n].base); err != nil {
		return err
	}
	return l.fsys.SyncDir(l.dir)
}

// isExpired reports whether all records of s are older than retention.ms. Records from the future keep it (L-51).
func (c *Config) isExpired(s *segment, now time.Time) (bool, error) {
	if !c.DeleteEnabled || c.RetentionMs < 0 {
		return false, nil
	}
	ts, err := s.largestTimestamp()
	if err != nil {
		return false, err
	}
	if ts < 0 {
		ts = moldau.Timestamp(s.modifiedMs)
	}
	return now.UnixMilli()-int64(ts) > c.RetentionMs, nil
}

// reportFutureTimestamp is what Retained.FutureTimestamp tells of s, which has not expired.
func (c *Config) reportFutureTimestamp(s *segment, now time.Time) moldau.Timestamp {
	ts := s.maxTimestamp.Load()
	if !c.DeleteEnabled || c.RetentionMs < 0 || s.futureReported || ts <= now.UnixMilli() || now.UnixMilli()-s.createdMs <= c.RetentionMs {
		return 0
	}
	s.futureReported = true
	return moldau.Timestamp(ts)
}

// deleteOldest deletes the n oldest segments, which are not all.
func (l *Log) deleteOldest(n int, res *RetentionResult) {
	if n == 0 {
		return
	}
	v := l.view.Load()
	deleted := v.segs[:n]
	for i := range deleted {
		res.Segments++
		res.Bytes += v.bounds(i).pos
	}
	res.Start = max(v.start, v.segs[n].base)
	l.view.Store(&view{res.Start, v.segs[n:], v.tail})
	l.setEpochs(l.epochs.Load().advanceTo(res.Start))
	l.deletionQueue().retire(deleted)
}

// TruncateTo removes the records from offset to on, and whole the batch that contains it, and returns the new end. The
// result is durable when it returns.
//
// A power loss may leave the file that was being cut with its old length and zeros behind the cut. Only a start that checks what
// is there finds them, so where the log is cut below its recovery point, that goes back first, and checkpoint makes it durable
// before the file is touched. An error of checkpoint is returned, and nothing was cut. Nil is for a log that is never cut below
// the recovery point that its next start is given: there a copy takes the place of the file, so that a crash leaves one of them.
func (l *Log) TruncateTo(to moldau.Offset, checkpoint func() error) (moldau.Offset, error) {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if err := l.checkWritable(); err != nil {
		return l.End(), err
	}
	if to >= l.End() {
		return l.End(), nil
	}
	err := l.renameObsoleteLocked() // what a compaction has put into the view bears its own names from here on
	v := l.view.Load()
	if err != nil {
		return l.End(), l.poisonUnlessTransient(err)
	}
	safe := moldau.Offset(0)
	if to >= v.segs[0].base {
		safe = v.segs[v.find(to)].base
	}
	if err := l.lowerRecoveryPoint(safe, checkpoint); err != nil {
		return l.End(), fmt.Errorf("truncate log %v to offset %d: %w", l.partition, to, err)
	}
	l.truncations.Add(1)
	err = l.removeResumePoints()
	switch {
	case err != nil:
	case to < v.segs[0].base:
		err = l.resetTo(to)
	default:
		err = l.truncate(v, to, checkpoint != nil)
	}
	if err != nil {
		return l.End(), l.poison(fmt.Errorf("truncate log %v to offset %d: %w", l.partition, to, err))
	}
	return l.End(), nil
}

// lowerRecoveryPoint moves the recovery point back to an offset, durably, where it is above. The caller holds flushing, so that it stays there.
func (l *Log) lowerRecoveryPoint(to moldau.Offset, checkpoint func() error) error {
	before := l.RecoveryPoint()
	if before <= to {
		return nil
	}
	l.recoveryPoint.Store(int64(to))
	if checkpoint == nil || plant.Has(plant.CutBeforePoint) {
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

// TruncateFullyAndStartAt removes everything and begins anew at offset at. It is durable when it returns. Where the next start
// goes by a checkpointed recovery point, that has to be durably 0 before.
func (l *Log) TruncateFullyAndStartAt(at moldau.Offset) error {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if err := l.checkWritable(); err != nil {
		return err
	}
	if l.NeedsCreate() {
		return fmt.Errorf("begin log %v anew at offset %d: %w", l.partition, at, ErrNotCreated)
	}
	l.truncations.Add(1)
	if err := errors.Join(l.removeResumePoints(), l.resetTo(at)); err != nil {
		return l.poison(fmt.Errorf("begin log %v anew at offset %d: %w", l.partition, at, err))
	}
	return nil
}

func (l *Log) resetTo(at moldau.Offset) error {
	old := l.view.Load().segs
	for _, s := range old {
		if err := s.acquire(); err != nil { // readers may come until the next view is out
			return err
		}
		defer s.release()
	}
	l.deletions.Load().markRetiredObsolete(math.MaxInt64)
	if err := l.renameObsoleteLocked(); err != nil {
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
	s, err := createSegment(l.fsys, l.dir, at, l.now())
	if err != nil {
		return err
	}
	l.view.Store(&view{at, []*segment{s}, newTail(tailLen, boundary{at, 0})})
	l.producers.reset(at)
	l.snapshotAt = at
	l.epochs.Store(&noEpochs)
	return l.syncTruncation(at)
}

// syncTruncation makes a truncation durable.
func (l *Log) syncTruncation(end moldau.Offset) error {
	if err := l.view.Load().active().file.Sync(); err != nil {
		return err
	}
	l.recoveryPoint.Store(min(l.recoveryPoint.Load(), int64(end)))
	dirty := end
	if open := l.producers.open; len(open) > 0 {
		dirty = min(dirty, open[0].first) // its marker was cut off
	}
	l.firstDirty.Store(min(l.firstDirty.Load(), int64(dirty)))
	l.publishFirstOpenTxn()
	l.durableTxnEnd.Store(min(l.durableTxnEnd.Load(), int64(dirty)))
	l.dirDirty.Store(false)
	if err := l.saveEpochs(); err != nil {
		return err
	}
	return l.fsys.SyncDir(l.dir)
}

// truncate cuts the segment in which to lies and removes those behind it; inPlace says that the file may be cut, rather than replaced.
func (l *Log) truncate(v *view, to moldau.Offset, inPlace bool) error {
	i := v.find(to)
	old, deleted := v.segs[i], v.segs[i+1:]
	if err := old.keepOpen(); err != nil {
		return err
	}
	pg := l.pools.readBuffers.get()
	newEnd, err := l.locate(v, i, to, v.bounds(i), pg)
	l.pools.readBuffers.put(pg)
	if err != nil {
		return err
	}
	s, err := l.prefixSegment(old, newEnd.pos)
	if err != nil {
		return err
	}
	publish := func(s *segment) {
		start := min(v.start, s.next)
		l.view.Store(&view{start, append(v.segs[:i:i], s), newTail(tailLen, boundary{s.next, s.size})})
	}
	publish(s)
	for _, g := range slices.Backward(deleted) {
		if err := l.renameForDeletion(g); err != nil {
			return err
		}
	}
	if lastRef := old.drop(); lastRef && inPlace {
		// Nobody holds a region of old, and nobody can get one any more: the file is ours alone, to be written over.
		if err := s.file.Truncate(s.size); err != nil {
			return err
		}
	} else {
		// Readers that hold bytes behind the cut keep the file, and we go on in a copy.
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

// truncateDerivedState takes back what the log knew of records behind the end of s, its active segment.
func (l *Log) truncateDerivedState(s *segment) error {
	for n := len(l.snapshots); n > 0 && l.snapshots[n-1] > s.next; n = len(l.snapshots) {
		if err := l.removeSnapshot(l.snapshots[n-1]); err != nil {
			return err
		}
	}
	l.setEpochs(l.epochs.Load().truncateTo(s.next))
	segs := l.view.Load().segs
	if plant.Has(plant.TruncationKeepsProducers) {
		return l.syncTruncation(s.next)
	}
	if err := l.loadProducers(new(scanner), segs, s.base, s.next, nil, func(string, ...any) {}); err != nil {
		return err
	}
	return l.syncTruncation(s.next)
}

// prefixSegment makes an active segment of the first size bytes of old, in the same file.
func (l *Log) prefixSegment(old *segment, size int64) (*segment, error) {
	s := newSegment(l.fsys, l.dir, old.base)
	s.createdMs, s.modifiedMs, s.size = old.createdMs, old.modifiedMs, size
	s.clearIndexes()
	sc := new(scanner)
	for sc.reset(s.file, 0, size); sc.pos < size; {
		h, err := sc.header()
		if err != nil {
			return nil, fmt.Errorf("segment %d at byte %d: %w", s.base, sc.pos, err)
		}
		s.indexBatch(h, sc.pos, l.cfg.Load().IndexIntervalBytes)
		s.next = h.LastOffset() + 1
		sc.skip(h.Size())
	}
	for _, ext := range [...]string{indexExt, timeExt} {
		if err := l.fsys.Remove(s.path + ext); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return s, nil
}

// copySegment makes a segment like s, which is active, with a file of its own.
func (l *Log) copySegment(s *segment) (*segment, error) {
	copied, err := l.prefixSegment(s, s.size)
	if err != nil {
		return nil, err
	}
	copied.file.Drop()
	copied.file, err = l.copyPrefix(s, s.size)
	return copied, err
}

// copyBufferBytes is how many bytes a copy moves at once.
const copyBufferBytes = 256 << 10

// copyPrefix puts a copy of the first n bytes of old in the place of its file, which readers keep open.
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
		if got, err = readUpTo(old.file, buf, at); err == nil && len(got) < len(buf) {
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
		err = l.fsys.Rename(tmp, name)
	}
	if err != nil {
		f.Drop()
		return nil, err
	}
	f.SetName(name)
	return f, nil
}
