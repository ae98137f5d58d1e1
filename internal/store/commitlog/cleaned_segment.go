package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/filecache"
)

// cleanedSegment is the segment that compaction builds from a group of consecutive segments. Its
// files have the suffix .cleaned until swapFiles renames them. The log file is created only once
// the output differs from the input, so an unchanged segment is not copied.
type cleanedSegment struct {
	log     *Log
	old     []*segment // the input
	seg     *segment   // the output
	created bool       // the log file exists
	size    int64      // bytes of batches added so far
	written int64      // bytes written to the file
	synced  int64      // the value of written at the last sync
	buf     []byte     // is written once it has opt.BufferBytes
	opt     *CompactionOptions
	aborted []AbortedTxn // the transaction index of the output

	// innerSnapshots are the producer snapshots between the output's base offset and its end.
	innerSnapshots []moldau.Offset

	pinned        bool // the files are held open until they have their final names
	swapStep      int  // completed steps of swapFiles, from which a retry continues
	awaitsDirSync bool // the current step has renamed the log file, and must only sync the directory
}

// cleanedSyncBytes is the number of bytes between syncs of a cleaned segment. One large sync would
// delay the flushes of other partitions.
const cleanedSyncBytes = 16 << 20

func newCleanedSegment(l *Log, old []*segment, opt *CompactionOptions) *cleanedSegment {
	c := &cleanedSegment{
		log: l,
		old: old,
		opt: opt,
		seg: newSegment(l.fsys, l.dir, old[0].base),
	}
	c.seg.indexNames = cleanedNames
	c.seg.awaitsName.Store(true)
	c.seg.clearIndexes()
	for _, s := range old {
		c.seg.createdMs = max(c.seg.createdMs, s.createdMs)
		c.seg.modifiedMs.Store(max(c.seg.modifiedMs.Load(), s.modifiedMs.Load()))
	}
	return c
}

// isUnchanged reports whether the output is identical to its single input segment.
func (c *cleanedSegment) isUnchanged() bool {
	return !c.created && c.size == c.old[0].size && len(c.old) == 1
}

// add appends kept, the retained part of original. kept may be nil.
func (c *cleanedSegment) add(kept, original record.Batch) error {
	// A group of one segment needs no new file until a batch changes.
	isUnchanged := len(kept) == len(original) && &kept[0] == &original[0] // the same slice
	needsFile := len(c.old) != 1 || !isUnchanged
	if needsFile && !c.created {
		if err := c.create(); err != nil {
			return err
		}
	}
	if len(kept) == 0 {
		return nil
	}
	c.seg.indexBatch(kept, c.size, c.log.cfg.Load().IndexIntervalBytes)
	c.size += int64(len(kept))
	if err := c.seg.writeFullIndexes(); err != nil {
		return err
	}
	if !c.created {
		return nil
	}
	c.buf = append(c.buf, kept...)
	if len(c.buf) < c.opt.BufferBytes {
		return nil
	}
	// Write up to a multiple of yieldBytes (64 KiB) in the file.
	if aligned := len(c.buf) - int(c.size%yieldBytes); aligned > 0 {
		return c.flush(aligned) // aligned writes are cheaper for the page cache
	}
	return c.flush(len(c.buf))
}

// create creates the log file and copies the unchanged batches added so far.
func (c *cleanedSegment) create() error {
	name := c.seg.path + logExt + cleanedExt
	if err := c.log.fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	c.seg.file.Drop()
	c.seg.file = c.log.fsys.File(name)
	if err := c.seg.file.Create(); err != nil {
		return err
	}
	c.created = true
	var inputBytes int64
	for _, s := range c.old {
		inputBytes += s.size
	}
	const slackBytes = 64 << 10 // for the batch that takes buf beyond BufferBytes
	c.buf = make([]byte, 0, min(inputBytes, int64(c.opt.BufferBytes)+slackBytes))
	for c.written < c.size {
		c.buf = c.buf[:min(c.size-c.written, int64(cap(c.buf)))]
		if n, err := c.old[0].file.ReadAt(c.buf, c.written); n < len(c.buf) {
			return fmt.Errorf("read segment %d at byte %d: %w", c.seg.base, c.written, err)
		}
		if err := c.flush(len(c.buf)); err != nil {
			return err
		}
	}
	return nil
}

// flush writes the first n buffered bytes to the file.
func (c *cleanedSegment) flush(n int) error {
	for piece := range slices.Chunk(c.buf[:n], yieldBytes) {
		c.opt.Yield()
		if _, err := c.seg.file.WriteAt(piece, c.written); err != nil {
			return fmt.Errorf("write segment %d: %w", c.seg.base, err)
		}
		c.written += int64(len(piece))
	}
	c.buf = append(c.buf[:0], c.buf[n:]...)
	c.opt.Yield()
	c.writeBack()
	if c.written-c.synced < cleanedSyncBytes {
		return nil
	}
	c.synced = c.written
	return c.seg.file.Sync()
}

// writeBack passes what has been written on to the disk. If possible it waits for that, so that the pass
// cannot fill the disk's queue.
func (c *cleanedSegment) writeBack() {
	if c.opt.Volume == nil {
		c.seg.startWriteback()
		return
	}
	for c.written-c.seg.writtenBack.Load() >= WritebackBytes {
		c.seg.writeBackStep(c.opt.Volume, c.written, WritebackBytes)
	}
}

// finish writes and syncs all files, and seals the segment.
func (c *cleanedSegment) finish() error {
	if !c.created { // the input segments contained no batches
		if err := c.create(); err != nil {
			return err
		}
	}
	if err := c.flush(len(c.buf)); err != nil {
		return err
	}
	// Retention counts from this time after a restart. If it is not set, the records are only kept longer.
	_ = c.log.fsys.SetModTime(c.seg.path+logExt+cleanedExt, time.UnixMilli(c.seg.modifiedMs.Load()))
	if err := c.seg.file.Sync(); err != nil {
		return err
	}
	c.buf = nil
	s := c.seg
	s.maybeAddTimeEntry() // the time index must end with the segment's maximum timestamp
	err := s.offsets.writeAndSync()
	if err == nil {
		err = s.times.writeAndSync()
	}
	if err != nil {
		return fmt.Errorf("write the indexes of segment %d: %w", s.base, err)
	}
	s.indexSaved = true
	s.indexSynced.Store(true)
	aborted := c.aborted // a pointer into c would keep the whole pass in memory for the life of the segment
	s.aborted.Store(&aborted)
	if len(c.aborted) > 0 {
		if err := writeAborted(c.log.fsys, s.path+txnExt+cleanedExt, c.aborted); err != nil {
			return fmt.Errorf("write the transaction index of segment %d: %w", s.base, err)
		}
	}
	s.markSealed(c.old[len(c.old)-1].next, c.size)
	return c.pin()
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
func (c *cleanedSegment) files() [3]*filecache.File {
	return [...]*filecache.File{c.seg.file, c.seg.offsets.file.Load().File, c.seg.times.file.Load().File}
}

// pin keeps the files open until swapFiles has given them their final names.
func (c *cleanedSegment) pin() error {
	files := c.files()
	for i, f := range files {
		if err := f.Acquire(); err != nil {
			for _, held := range files[:i] {
				held.Release()
			}
			return err
		}
	}
	c.pinned = true
	return nil
}

func (c *cleanedSegment) unpin() {
	if !c.pinned {
		return
	}
	c.pinned = false
	for _, f := range c.files() {
		wasLastReference := f.Release()
		// The log file's reference count stands for the whole segment. The last reference is
		// released here if the log has dropped the segment before its files were renamed.
		if wasLastReference && f == c.seg.file {
			c.seg.closeIndexes()
		}
	}
}

// discard deletes a segment that was never committed. The next Open removes any files that remain.
func (c *cleanedSegment) discard() {
	c.unpin()
	hasIndexFiles := c.seg.offsets.file.Load() != nil
	c.seg.drop() // closes its files
	if !c.created && !hasIndexFiles {
		return
	}
	for _, ext := range [...]string{logExt, indexExt, timeExt, txnExt} {
		_ = c.log.fsys.Remove(c.seg.path + ext + cleanedExt)
	}
}

// replaceSegments replaces the input segments of c with its output in the readers' view, and queues
// the file renames. It returns false if an input segment has left the view.
func (l *Log) replaceSegments(c *cleanedSegment) bool {
	v := l.view.Load()
	first := slices.Index(v.segs, c.old[0])
	end := first + len(c.old)
	if first < 0 || end > len(v.segs) || !slices.Equal(v.segs[first:end], c.old) {
		return false
	}
	segs := slices.Concat(v.segs[:first:first], []*segment{c.seg}, v.segs[end:])
	l.view.Store(&view{start: v.start, segs: segs, tail: v.tail})
	c.innerSnapshots = l.takeSnapshotsWithin(c.seg)
	l.deletionQueue().markObsolete(obsoleteSegment{replacedBy: c})
	l.txnSizesStale.Store(true) // the next flush saves the sizes of the transaction indexes
	return true
}

// swapFiles durably gives the files of c their final names and deletes the segments it replaces:
//
//  1. Rename .log.cleaned to .log.swap. From here on, recovery uses the new segment.
//  2. Rename the old files to *.deleted.
//  3. Give the new indexes their final names.
//  4. Rename .log.swap to .log.
//  5. Remove the producer snapshots of the merged segments, which a crash can no longer bring back.
//
// After a crash, recovery finds the old segments, the .log.swap file or the new segment. swapFiles
// may be retried after a transient error: a lack of file descriptors, or of disk space for a
// rename. The caller must hold Log.flushMu.
func (c *cleanedSegment) swapFiles() error {
	fsys, path := c.log.fsys, c.seg.path
	if c.swapStep == 0 {
		if err := c.rename(logExt+cleanedExt, logExt+swapExt); err != nil {
			return err
		}
		c.swapStep++
	}
	if c.swapStep == 1 {
		for _, s := range c.old {
			if err := c.log.renameFiles(s); err != nil {
				return err
			}
		}
		c.swapStep++
	}
	if c.swapStep == 2 {
		for _, ext := range [...]string{indexExt, timeExt, txnExt} {
			if err := fsys.Rename(path+ext+cleanedExt, path+ext); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return WrapTransient(err)
			}
		}
		if err := fsys.SyncDir(c.log.dir); err != nil {
			return transientIfOutOfDescriptors(err)
		}
		c.swapStep++
	}
	if c.swapStep == 3 {
		if err := c.rename(logExt+swapExt, logExt); err != nil {
			return err
		}
		c.swapStep++
	}
	for _, at := range c.innerSnapshots {
		if err := fsys.Remove(c.log.snapshotPath(at)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return WrapTransient(err)
		}
	}
	exts := [...]string{logExt, indexExt, timeExt} // in the order of c.files
	for i, f := range c.files() {
		f.SetName(path + exts[i])
	}
	c.seg.awaitsName.Store(false)
	c.unpin()
	for _, s := range c.old {
		s.drop()
	}
	c.old = nil
	return nil
}

// rename durably changes the extension of the log file. It may be retried after a transient error.
func (c *cleanedSegment) rename(from, to string) error {
	if !c.awaitsDirSync {
		if err := c.log.fsys.Rename(c.seg.path+from, c.seg.path+to); err != nil {
			return WrapTransient(err)
		}
		c.awaitsDirSync = true
	}
	if err := c.log.fsys.SyncDir(c.log.dir); err != nil {
		return transientIfOutOfDescriptors(err)
	}
	c.awaitsDirSync = false
	return nil
}
