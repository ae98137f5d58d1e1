package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/filecache"
)

// cleanedSegment is the segment that compaction builds from a group of consecutive segments. Its
// files have the suffix .cleaned until swapFiles renames them. The log file is created only once
// the output differs from the input, so an unchanged segment is not copied.
type cleanedSegment struct {
	l           *Log
	old         []*segment
	seg         *segment
	created     bool  // the log file exists
	size        int64 // bytes of batches added so far
	written     int64 // bytes written to the file
	synced      int64
	buf         []byte
	bufferBytes int // buf is written once it reaches this size
	yield       func()
	aborted     []AbortedTxn

	pinned   bool
	swapStep int // completed steps of swapFiles
}

// cleanedSyncBytes is the number of bytes between syncs of a cleaned segment. One large sync would
// delay the flushes of other partitions.
const cleanedSyncBytes = 16 << 20

func newCleanedSegment(l *Log, old []*segment, buffer int, yield func()) *cleanedSegment {
	w := &cleanedSegment{l: l, old: old, bufferBytes: buffer, yield: yield, seg: newSegment(l.fsys, l.dir, old[0].base)}
	w.seg.clearIndexes()
	for _, s := range old {
		w.seg.createdMs = max(w.seg.createdMs, s.createdMs)
		w.seg.modifiedMs = max(w.seg.modifiedMs, s.modifiedMs)
	}
	return w
}

// isUnchanged reports whether the output is identical to its single input segment.
func (w *cleanedSegment) isUnchanged() bool {
	return !w.created && w.size == w.old[0].size && len(w.old) == 1
}

// add appends kept, the retained part of original. kept may be nil.
func (w *cleanedSegment) add(kept, original record.Batch) error {
	if !w.created && !(len(w.old) == 1 && len(kept) == len(original) && &kept[0] == &original[0]) {
		if err := w.create(); err != nil {
			return err
		}
	}
	if len(kept) == 0 {
		return nil
	}
	w.seg.indexBatch(kept, w.size, w.l.cfg.Load().IndexIntervalBytes)
	w.size += int64(len(kept))
	if !w.created {
		return nil
	}
	w.buf = append(w.buf, kept...)
	if len(w.buf) < w.bufferBytes {
		return nil
	}
	if aligned := len(w.buf) - int(w.size%yieldBytes); aligned > 0 {
		return w.flush(aligned) // aligned writes are cheaper for the page cache
	}
	return w.flush(len(w.buf))
}

// create creates the log file and copies the unchanged batches added so far.
func (w *cleanedSegment) create() error {
	name := w.seg.path + logExt + cleanedExt
	if err := w.l.fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	w.seg.file.Drop()
	w.seg.file = w.l.fsys.File(name)
	if err := w.seg.file.Create(); err != nil {
		return err
	}
	w.created = true
	var inputBytes int64
	for _, s := range w.old {
		inputBytes += s.size
	}
	w.buf = make([]byte, 0, min(inputBytes, int64(w.bufferBytes)+64<<10))
	for w.written < w.size {
		w.buf = w.buf[:min(w.size-w.written, int64(cap(w.buf)))]
		if n, err := w.old[0].file.ReadAt(w.buf, w.written); n < len(w.buf) {
			return fmt.Errorf("read segment %d at byte %d: %w", w.seg.base, w.written, err)
		}
		if err := w.flush(len(w.buf)); err != nil {
			return err
		}
	}
	return nil
}

// flush writes the first n buffered bytes to the file.
func (w *cleanedSegment) flush(n int) error {
	for piece := range slices.Chunk(w.buf[:n], yieldBytes) {
		w.yield()
		if _, err := w.seg.file.WriteAt(piece, w.written); err != nil {
			return fmt.Errorf("write segment %d: %w", w.seg.base, err)
		}
		w.written += int64(len(piece))
	}
	w.buf = append(w.buf[:0], w.buf[n:]...)
	w.yield()
	if w.written-w.synced < cleanedSyncBytes {
		w.seg.writeBack() // spreads the CPU cost that the sync would incur at once
		return nil
	}
	w.synced = w.written
	return w.seg.file.Sync()
}

// finish writes and syncs all files, and seals the segment.
func (w *cleanedSegment) finish() error {
	if !w.created { // the input segments contained no batches
		if err := w.create(); err != nil {
			return err
		}
	}
	if err := w.flush(len(w.buf)); err != nil {
		return err
	}
	if err := w.seg.file.Sync(); err != nil {
		return err
	}
	w.buf = nil
	s := w.seg
	s.maybeAddTimeEntry()
	var err error
	if err = s.offsets.saveAs(w.l.fsys, s.offsets.name()+cleanedExt); err == nil {
		err = s.times.saveAs(w.l.fsys, s.times.name()+cleanedExt)
	}
	if err != nil {
		return fmt.Errorf("write the indexes of segment %d: %w", s.base, err)
	}
	s.indexSaved = true
	s.indexSynced.Store(true)
	s.aborted.Store(&w.aborted)
	if len(w.aborted) > 0 {
		if err := writeAborted(w.l.fsys, s.path+txnExt+cleanedExt, w.aborted); err != nil {
			return fmt.Errorf("write the transaction index of segment %d: %w", s.base, err)
		}
	}
	s.markSealed(w.old[len(w.old)-1].next, w.size)
	return w.pin()
}

// saveAs writes the in-memory entries to the named file and syncs it. It is used while the index's
// regular name still belongs to the segment being replaced.
func (x *index[E]) saveAs(fsys *filecache.FS, name string) error {
	if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	b := x.encode()
	f := fsys.File(name)
	err := f.Create()
	if err == nil && len(b) > 0 {
		_, err = f.WriteAt(b, 0)
	}
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		f.Drop()
		return err
	}
	x.file.Store(&indexFile{f, int64(len(b))})
	return nil
}

// writeAborted writes a transaction index to the named file and syncs it.
func writeAborted(fsys env.FS, name string, list []AbortedTxn) error {
	if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(name)
	if err != nil {
		return err
	}
	var b []byte
	for _, a := range list {
		b = a.append(b)
	}
	if _, err = f.WriteAt(b, 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// files returns the files of the new segment that the file cache reopens by name.
func (w *cleanedSegment) files() [3]*filecache.File {
	return [...]*filecache.File{w.seg.file, w.seg.offsets.file.Load().File, w.seg.times.file.Load().File}
}

// pin keeps the files open until swapFiles has given them their final names.
func (w *cleanedSegment) pin() error {
	files := w.files()
	for i, f := range files {
		if err := f.Acquire(); err != nil {
			for _, held := range files[:i] {
				held.Release()
			}
			return err
		}
	}
	w.pinned = true
	return nil
}

func (w *cleanedSegment) unpin() {
	if !w.pinned {
		return
	}
	w.pinned = false
	for _, f := range w.files() {
		if f.Release() && f == w.seg.file {
			w.seg.closeIndexes()
		}
	}
}

// discard deletes a segment that was never committed. The next Open removes any files that remain.
func (w *cleanedSegment) discard() {
	w.unpin()
	w.seg.drop()
	if !w.created {
		return
	}
	for _, ext := range [...]string{logExt, indexExt, timeExt, txnExt} {
		_ = w.l.fsys.Remove(w.seg.path + ext + cleanedExt)
	}
}

// replaceSegments replaces the input segments of w with its output in the view, and queues the file
// renames. It returns false if an input segment has left the view.
func (l *Log) replaceSegments(w *cleanedSegment) bool {
	v := l.view.Load()
	i := slices.Index(v.segs, w.old[0])
	n := i + len(w.old)
	if i < 0 || n > len(v.segs) || !slices.Equal(v.segs[i:n], w.old) {
		return false
	}
	segs := slices.Concat(v.segs[:i:i], []*segment{w.seg}, v.segs[n:])
	l.view.Store(&view{v.start, segs, v.tail})
	l.deletionQueue().markObsolete(obsoleteSegment{replacedBy: w})
	l.txnSizesStale.Store(true)
	return true
}

// swapFiles durably gives the files of w their final names and deletes the segments it replaces:
//
//  1. Rename .log.cleaned to .log.swap. From here on, recovery uses the new segment.
//  2. Rename the old files to *.deleted, and the new indexes to their final names.
//  3. Rename .log.swap to .log.
//
// After a crash, recovery finds the old segments, the .log.swap file or the new segment. swapFiles
// may be retried after an error. The caller must hold flushMu.
func (w *cleanedSegment) swapFiles() error {
	fsys, path := w.l.fsys, w.seg.path
	if w.swapStep == 0 {
		if err := w.rename(logExt+cleanedExt, logExt+swapExt); err != nil {
			return err
		}
		w.swapStep++
	}
	if w.swapStep == 1 {
		for _, s := range w.old {
			if err := w.l.renameFiles(s); err != nil {
				return err
			}
		}
		w.swapStep++
	}
	if w.swapStep == 2 {
		for _, ext := range [...]string{indexExt, timeExt, txnExt} {
			if err := fsys.Rename(path+ext+cleanedExt, path+ext); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return WrapTransient(err)
			}
		}
		if err := fsys.SyncDir(w.l.dir); err != nil {
			return wrapNoFiles(err)
		}
		w.swapStep++
	}
	if w.swapStep == 3 {
		if err := w.rename(logExt+swapExt, logExt); err != nil {
			return err
		}
		w.swapStep++
	}
	for i, f := range w.files() {
		f.SetName(path + [...]string{logExt, indexExt, timeExt}[i])
	}
	w.unpin()
	for _, s := range w.old {
		s.drop()
	}
	w.old = nil
	return nil
}

func (w *cleanedSegment) rename(from, to string) error {
	if err := w.l.fsys.Rename(w.seg.path+from, w.seg.path+to); err != nil {
		return WrapTransient(err)
	}
	return wrapNoFiles(w.l.fsys.SyncDir(w.l.dir))
}
