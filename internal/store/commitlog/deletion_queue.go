package commitlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// deletionQueue tracks segments that have left the view, the list that readers use, but whose files
// still exist. Deletion has up to three stages:
//
//  1. A segment deleted by retention is retired until the new log start offset is checkpointed.
//     Otherwise recovery would report its records as lost. A backup's Pin prolongs this stage.
//  2. An obsolete segment waits for its files to be renamed to *.deleted.
//  3. A renamed file is removed after file.delete.delay.ms.
type deletionQueue struct {
	mu struct {
		sync.Mutex
		// retired holds the segments in stage 1, oldest first.
		retired  []*segment
		obsolete []obsoleteSegment // stage 2, in order of removal from the view
		pins     []*Pin
		// onDisk is the oldest retired segment that recovery would still find, or nil.
		onDisk *segment
	}
	// The remaining fields are guarded by Log.flushMu.
	files       []obsoleteFile
	renameCount int // makes the names of renamed files unique
}

// obsoleteSegment is either a segment that has left the view, or a compaction output together with
// the segments it replaced. Exactly one field is set.
type obsoleteSegment struct {
	seg        *segment
	replacedBy *cleanedSegment
}

// drop releases the log's references to the segments when the log is closed.
func (o obsoleteSegment) drop() {
	if o.replacedBy == nil {
		o.seg.drop()
		return
	}
	o.replacedBy.unpin()
	for _, s := range o.replacedBy.old {
		s.drop()
	}
}

// obsoleteFile is a renamed file that is to be removed at the time due.
type obsoleteFile struct {
	path string
	due  time.Time
}

// retire queues segments that retention deleted until the new log start offset is checkpointed.
func (q *deletionQueue) retire(segs []*segment) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.retired = append(q.mu.retired, segs...)
	q.mu.onDisk = cmp.Or(q.mu.onDisk, segs[0])
}

// firstBaseOnDisk returns the base offset of the segment from which recovery would start.
func (l *Log) firstBaseOnDisk() moldau.Offset {
	first := l.view.Load().segs[0].base
	if q := l.deletions.Load(); q != nil {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.mu.onDisk != nil {
			first = min(first, q.mu.onDisk.base)
		}
	}
	return first
}

// noteObsoleteRenamed records that only the segments in stage 1 have their files.
func (q *deletionQueue) noteObsoleteRenamed() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.onDisk = nil
	if len(q.mu.retired) > 0 {
		q.mu.onDisk = q.mu.retired[0]
	}
}

// markObsolete queues o for the next finishPendingRenamesLocked.
func (q *deletionQueue) markObsolete(o obsoleteSegment) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.obsolete = append(q.mu.obsolete, o)
}

// allowDeletionBelow marks the retired segments that end at or below start as obsolete, unless they
// are pinned.
func (q *deletionQueue) allowDeletionBelow(start moldau.Offset) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range q.mu.pins {
		start = min(start, p.Start) // a backup needs the files from p.Start on
	}
	for len(q.mu.retired) > 0 && q.mu.retired[0].next <= start {
		q.mu.obsolete = append(q.mu.obsolete, obsoleteSegment{seg: q.mu.retired[0]})
		q.mu.retired = q.mu.retired[1:]
	}
	if len(q.mu.retired) == 0 {
		q.mu.retired = nil
	}
}

// deletionQueue returns the log's deletion queue, allocating it on first use.
func (l *Log) deletionQueue() *deletionQueue {
	if l.deletions.Load() == nil {
		l.deletions.CompareAndSwap(nil, new(deletionQueue))
	}
	return l.deletions.Load()
}

func (q *deletionQueue) takeObsolete() []obsoleteSegment {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	segs := q.mu.obsolete
	q.mu.obsolete = nil
	return segs
}

// requeue puts segs back at the front of the obsolete list.
func (q *deletionQueue) requeue(segs []obsoleteSegment) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.obsolete = append(segs, q.mu.obsolete...)
}

// DeleteObsoleteFiles renames the files of deleted segments to *.deleted, and removes those renamed
// at least file.delete.delay.ms ago (L-52). Call it after ApplyRetention and periodically. It may
// be called from any goroutine, also during an Append.
//
// start is the checkpointed log start offset. Segments that end above it keep their files, because
// recovery would report them as lost.
func (l *Log) DeleteObsoleteFiles(now time.Time, start moldau.Offset) error {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	q := l.deletions.Load()
	if l.closed.Load() || q == nil {
		return nil
	}
	q.allowDeletionBelow(start)
	if err := l.finishPendingRenamesLocked(); err != nil {
		// Unless disk space or file descriptors ran out (a transient error), the log now rejects
		// all changes.
		return l.poisonUnlessTransient(fmt.Errorf("log %v: %w", l.partition, err))
	}
	q.noteObsoleteRenamed()
	kept := q.files[:0]
	var errs []error
	for _, f := range q.files {
		if now.Before(f.due) {
			kept = append(kept, f)
			continue
		}
		// A file that cannot be removed is reported once, and is left to the next Open.
		if err := l.fsys.Remove(f.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("remove a deleted file of log %v: %w", l.partition, err))
		}
	}
	q.files = kept
	if len(kept) == 0 {
		q.files = nil
	}
	return errors.Join(errs...)
}

// finishPendingRenamesLocked renames the files of all obsolete segments in queue order. After a
// transient error the remaining segments stay queued. After any other error they must keep their
// names, because deleting one out of order could leave a gap in the log. The caller must hold
// flushMu.
func (l *Log) finishPendingRenamesLocked() error {
	segs := l.deletions.Load().takeObsolete()
	for i, o := range segs {
		rename := func() error { return l.renameForDeletion(o.seg) }
		if o.replacedBy != nil {
			rename = o.replacedBy.swapFiles
		}
		if err := rename(); err != nil {
			if IsTransient(err) {
				l.deletionQueue().requeue(segs[i:])
			}
			return err
		}
	}
	return nil
}

// renameForDeletion durably renames the files of s, which has left the view, and drops s. It may be
// retried after a transient error. The caller must hold flushMu.
//
// The new names are unique, so a delayed removal never hits a newer segment with the same base
// offset (KAFKA-12964). Files that readers may still need are opened first. Callers delete from
// either end of the log inward, and each deletion is durable before the next begins, so a crash
// leaves no gap between segments.
func (l *Log) renameForDeletion(s *segment) error {
	var err error
	if s.base == 0 { // first remove the file that promises recovery a segment at offset 0
		err = transientIfOutOfDescriptors(l.unmarkUntrimmed())
	}
	if err == nil {
		err = l.renameFiles(s)
	}
	if err == nil {
		err = transientIfOutOfDescriptors(l.fsys.SyncDir(l.dir))
	}
	if err != nil {
		err = fmt.Errorf("delete segment %d: %w", s.base, err)
	}
	if !IsTransient(err) {
		s.drop()
	}
	return err
}

// renameFiles renames the files of s to unique *.deleted names. The caller must sync the directory.
func (l *Log) renameFiles(s *segment) error {
	if err := s.keepOpen(); err != nil {
		return transientIfOutOfDescriptors(err)
	}
	q := l.deletionQueue()
	due := l.now().Add(saturate.Millis(l.cfg.Load().FileDeleteDelayMs))
	for _, ext := range [...]string{logExt, indexExt, timeExt, txnExt} {
		q.renameCount++
		to := fmt.Sprintf("%s%s.%d%s", s.path, ext, q.renameCount, deletedExt)
		err := l.fsys.Rename(s.path+ext, to)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return WrapTransient(err) // unlike a sync, a rename may be retried on a full disk
		}
		q.files = append(q.files, obsoleteFile{to, due})
	}
	return nil
}
