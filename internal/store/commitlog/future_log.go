package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
)

// CopyFrom appends about bytesMax bytes of the batches that old has beyond l's end, and returns the
// number of bytes copied, or 0 if l has caught up. l is the future log of a move between log
// directories. If old has already deleted the next batches, l restarts at old's log start offset.
// If old was truncated, l is truncated too. Appends, retention and truncation may run on old
// concurrently, but only one log at a time may copy it.
//
// CopyFrom returns errors from old.Read and l.AppendCopied, and ErrCorrupt for a CRC mismatch.
func (l *Log) CopyFrom(old *Log, bytesMax int) (n int, err error) {
	at := max(l.End(), old.Start())
	b, written, err := old.readCopy(at, bytesMax)
	// Check after the read: the batches may have been appended in place of truncated ones.
	// lowestTruncation is the lowest offset to which old was truncated since the last call, -1 if
	// it was emptied, and otherwise nil.
	if to := old.lowestTruncation.Swap(nil); to != nil {
		if *to < l.Start() {
			err = l.restartLike(old, old.Start())
		} else {
			_, err = l.TruncateTo(*to, nil /* checkpoint */)
		}
		if err != nil {
			old.noteTruncation(*to)
			return 0, err
		}
		return l.CopyFrom(old, bytesMax)
	}
	if len(b) == 0 && err == nil {
		return 0, l.maybeRestartAt(old, at)
	}
	for len(b) > 0 && err == nil {
		var batch record.Batch
		if batch, b, err = record.Split(b); err != nil {
			break
		}
		if !batch.CRCValid() {
			return n, fmt.Errorf("copy log %v at offset %d: batch CRC mismatch: %w",
				l.partition, batch.BaseOffset(), ErrCorrupt)
		}
		if err = l.maybeRestartAt(old, batch.BaseOffset()); err == nil {
			_, err = l.AppendCopied(batch, written)
		}
		n += batch.Size()
	}
	return n, err
}

// readCopy returns a copy of about bytesMax bytes of batches from offset at, or nil at the end,
// and the time by which they had been written.
func (l *Log) readCopy(at moldau.Offset, bytesMax int) ([]byte, moldau.Timestamp, error) {
	end := l.End()
	if at >= end {
		return nil, 0, nil
	}
	r, err := l.Read(at, bytesMax, end, true /* minOne */)
	if err != nil || r.Len == 0 {
		return nil, 0, err
	}
	defer r.Release()
	batches, err := r.Append(nil)
	return batches, r.Written(), err
}

// noteTruncation records for CopyFrom that the records from offset to on were removed.
func (l *Log) noteTruncation(to moldau.Offset) {
	for {
		lowest := l.lowestTruncation.Load()
		if lowest != nil && *lowest <= to {
			return
		}
		if l.lowestTruncation.CompareAndSwap(lowest, &to) {
			return
		}
	}
}

// maybeRestartAt empties l if it ends below old's log start offset. l then restarts at that offset,
// or at offset at if the next batch begins earlier.
func (l *Log) maybeRestartAt(old *Log, at moldau.Offset) error {
	at = min(at, old.Start())
	if l.End() >= at {
		return nil
	}
	return l.restartLike(old, at)
}

// restartLike restarts l at offset at with the producer state that old has there. Without it, the
// transaction indexes of l would omit the records of a transaction that lie in the remote log.
func (l *Log) restartLike(old *Log, at moldau.Offset) error {
	for {
		v := old.view.Load()
		producers, err := old.producersAt(v, at)
		if err == nil {
			return l.restart(producers)
		}
		// Retry if a segment was deleted meanwhile and there is a newer view, or list of segments.
		if !errors.Is(err, errDropped) || v == old.view.Load() {
			err = transientIfOutOfDescriptors(err)
			return fmt.Errorf("read the producer state of log %v at offset %d: %w", old.partition, at, err)
		}
	}
}

// FinishCopy completes a copy that has caught up with old, and flushes it. It copies the log start
// offset, the leader epochs and the producer state, which can outlive the batches. The caller must
// have stopped appends to old.
//
// FinishCopy returns ErrOutOfOrder if the log end offsets differ, and errors as for Append and
// Flush.
func (l *Log) FinishCopy(old *Log) error {
	if err := l.checkWritable(); err != nil {
		return err
	}
	if l.End() != old.End() {
		return fmt.Errorf("log %v ends at %d, and its copy at %d: %w", l.partition, old.End(), l.End(), ErrOutOfOrder)
	}
	if err := l.saveTombstones(old.tombstones.load()); err != nil {
		return err
	}
	l.producers = old.producers.clone() // not counted against the limit: it replaces that of old
	// Flushes and compactions must see the open transactions of the copied state.
	l.publishFirstOpenTxn()
	l.snapshotAt = noOffset // no snapshot has this state yet
	end := l.view.Load().tail.end()
	var err error
	if end.pos > 0 { // the active segment has batches
		err = l.roll(end.next, l.now()) // recovery loads the snapshot at the last segment's base offset
	} else {
		err = l.writeSnapshot(end.next)
	}
	if err != nil {
		// A poisoned log rejects all changes. A lack of disk space or descriptors is transient.
		return l.poisonUnlessTransient(fmt.Errorf("finish the copy of log %v: %w", l.partition, err))
	}
	if err := l.persistCopiedProducers(end.next); err != nil {
		return l.poison(fmt.Errorf("finish the copy of log %v: %w", l.partition, err))
	}
	l.setEpochs(slices.Clone(*old.epochs.Load()))
	if err := l.AdvanceStart(old.Start()); err != nil {
		return err
	}
	_, err = l.Flush()
	return err
}

// persistCopiedProducers syncs the snapshot at end, which unlike other snapshots cannot be rebuilt
// from the batches. Recovery may rescan the preceding segment, starting from the snapshot at its
// base offset, so producers without later batches are added to that snapshot too.
func (l *Log) persistCopiedProducers(end moldau.Offset) error {
	if err := l.syncSnapshot(end); err != nil {
		return err
	}
	segs := l.view.Load().segs
	if len(segs) < 2 {
		return nil
	}
	base := segs[len(segs)-2].base
	t, err := l.readSnapshot(base)
	if errors.Is(err, fs.ErrNotExist) {
		// This is a segment at which the log began without any producer, or whose snapshot was lost.
		t.reset(base)
	} else if err != nil {
		return err
	}
	for id, p := range l.producers.byID {
		// The window holds the producer's last p.windowLen batches.
		if p.windowLen > 0 && p.window[p.windowLen-1].last >= base {
			continue // replaying its batches restores it
		}
		// Only a transaction that was open at base belongs in that snapshot.
		atBase := *p
		if before := t.byID[id]; before != nil {
			atBase.txnStart = before.txnStart
		} else if atBase.txnStart >= base {
			atBase.txnStart = noOffset
		}
		t.put(&atBase)
	}
	if !slices.Contains(l.snapshots, base) {
		l.snapshots = append(l.snapshots, base)
		slices.Sort(l.snapshots)
	}
	return env.WriteFile(l.fsys, l.dir, filePrefix(base)+snapshotExt, t.encode())
}

// clone returns a deep copy of t.
func (t *producerTable) clone() producerTable {
	c := producerTable{
		byID:         maps.Clone(t.byID),
		open:         slices.Clone(t.open),
		unreplicated: slices.Clone(t.unreplicated),
		end:          t.end,
	}
	for id, p := range c.byID {
		copied := *p
		c.byID[id] = &copied
	}
	return c
}
