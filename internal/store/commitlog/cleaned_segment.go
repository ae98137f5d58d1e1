package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/filecache"
)

// cleanedSegment is a segment that a compaction makes out of some that follow one another. Its files end in .cleaned until it is in the
// view. A file is made only when it turns out to differ from the one segment that it would replace.
type cleanedSegment struct {
	l           *Log
	old         []*segment
	seg         *segment
	created     bool  // the file is there
	size        int64 // bytes of batches so far
	written     int64 // of these, in the file
	synced      int64
	buf         []byte
	bufferBytes int // how many bytes are gathered before they are written
	yield       func()
	aborted     []AbortedTxn

	pinned   bool
	swapStep int // how far the names are: see settle
}

// cleanedSyncBytes is after how many bytes the file is synced: what a sync has to write back keeps those of the partitions waiting.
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

// isUnchanged reports whether nothing has changed, so that there is nothing to be replaced.
func (w *cleanedSegment) isUnchanged() bool {
	return !w.created && w.size == w.old[0].size && len(w.old) == 1
}

// add writes kept, which may be nil: what stays of was.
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
		return w.flush(aligned) // pieces that are aligned cost the page cache less
	}
	return w.flush(len(w.buf))
}

// create makes the file, with the batches before that have stayed what they were.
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

// flush writes the first n bytes of what is buffered.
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
		w.seg.writeBack() // or the sync would keep the processor for all of it at once
		return nil
	}
	w.synced = w.written
	return w.seg.file.Sync()
}

// finish makes the content of all files durable. The segment is then as one that was sealed long ago.
func (w *cleanedSegment) finish() error {
	if !w.created { // several segments, none of which has a batch left, or had one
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

// saveAs writes the entries in memory to a new file and syncs it. It is for an index whose own name is that of one that is still in
// use.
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

// writeAborted makes a transaction index of its own name, and syncs it.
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

// files are those of the new segment that readers open by their names.
func (w *cleanedSegment) files() [3]*filecache.File {
	return [...]*filecache.File{w.seg.file, w.seg.offsets.file.Load().File, w.seg.times.file.Load().File}
}

// pin keeps the files open for as long as their names are not those that the segment has in the view.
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

// discard gives up a segment that is in no view. Files that cannot be removed go with the next start.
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

// replaceSegments puts the segment of w into the view, in the place of those it was made of; false where one of these is not there any more.
// Their names are left to the next sweep.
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
	return true
}

// swapFiles gives the files of w their names, durably, and takes away those of the segments that it replaces. It may be called again
// where it has failed. At any moment a start finds either those segments whole, or a .log.swap that says what to do, or the new one:
//
//  1. .log.cleaned becomes .log.swap. From here on it is the new segment that counts.
//  2. The old files get names that nobody looks for, and the new indexes theirs.
//  3. .log.swap becomes .log.
//
// The caller holds flushing.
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
				return rollBack(err, noUndo)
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
		return rollBack(err, noUndo)
	}
	if plant.Has(plant.SwapUnsynced) {
		return nil
	}
	return wrapNoFiles(w.l.fsys.SyncDir(w.l.dir))
}
