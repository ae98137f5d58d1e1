package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/plant"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// deletionQueue is what is on its way out of a log: segments that the view has lost and whose files have their names yet,
// and files that have been renamed and wait for file.delete.delay.ms.
type deletionQueue struct {
	mu struct {
		sync.Mutex
		// retired are the segments that retention has deleted, oldest first, while the checkpoint has an older start of the log: the
		// next start would miss them.
		retired  []*segment
		obsolete []obsoleteSegment // in the order in which the view has lost them
	}
	// The rest is guarded by Log.flushing.
	files       []obsoleteFile
	renameCount int // number of files renamed since Open, which makes their names unique
}

// obsoleteSegment is a segment that the view has lost, or some that a compaction has replaced.
type obsoleteSegment struct {
	seg        *segment
	replacedBy *cleanedSegment
}

// drop takes what is doomed from the log, which is closed.
func (d obsoleteSegment) drop() {
	if d.replacedBy == nil {
		d.seg.drop()
		return
	}
	d.replacedBy.unpin()
	for _, s := range d.replacedBy.old {
		s.drop()
	}
}

// obsoleteFile is a renamed file.
type obsoleteFile struct {
	path string
	due  time.Time
}

// retire leaves the files of the log's first segments, which no view has any more, to a Sweep that knows of the new start.
func (g *deletionQueue) retire(segs []*segment) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.retired = append(g.mu.retired, segs...)
}

// markObsolete leaves d to whoever buries next.
func (g *deletionQueue) markObsolete(d obsoleteSegment) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.obsolete = append(g.mu.obsolete, d)
}

// markRetiredObsolete condemns the retired segments that end at start or below.
func (g *deletionQueue) markRetiredObsolete(start moldau.Offset) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for len(g.mu.retired) > 0 && g.mu.retired[0].next <= start {
		g.mu.obsolete = append(g.mu.obsolete, obsoleteSegment{seg: g.mu.retired[0]})
		g.mu.retired = g.mu.retired[1:]
	}
	if len(g.mu.retired) == 0 {
		g.mu.retired = nil
	}
}

// deletionQueue is that of the log, which has one once something is deleted.
func (l *Log) deletionQueue() *deletionQueue {
	if l.deletions.Load() == nil {
		l.deletions.CompareAndSwap(nil, new(deletionQueue))
	}
	return l.deletions.Load()
}

func (g *deletionQueue) takeObsolete() []obsoleteSegment {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	segs := g.mu.obsolete
	g.mu.obsolete = nil
	return segs
}

// requeue puts segments before those that were condemned meanwhile.
func (g *deletionQueue) requeue(segs []obsoleteSegment) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.obsolete = append(segs, g.mu.obsolete...)
}

// DeleteObsoleteFiles clears away the files of deleted segments: first they get names that nobody looks for, and once
// file.delete.delay.ms have passed they are removed (L-52). It is called after Retain, and now and then. It may be called
// from any goroutine, also during an Append.
//
// start is the log's start as it is checkpointed. Segments that retention has deleted above it keep their names: a start that
// misses them takes them for lost.
func (l *Log) DeleteObsoleteFiles(now time.Time, start moldau.Offset) error {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	g := l.deletions.Load()
	if l.closed.Load() || g == nil {
		return nil
	}
	g.markRetiredObsolete(start)
	if err := l.renameObsoleteLocked(); err != nil {
		return l.poisonUnlessTransient(fmt.Errorf("log %v: %w", l.partition, err))
	}
	kept := g.files[:0]
	var errs []error
	for _, f := range g.files {
		if now.Before(f.due) {
			kept = append(kept, f)
			continue
		}
		if err := l.fsys.Remove(f.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("remove a deleted file of log %v: %w", l.partition, err))
		}
	}
	if g.files = kept; len(kept) == 0 {
		g.files = nil
	}
	return errors.Join(errs...)
}

// renameObsoleteLocked buries what is condemned, oldest first. What a full volume has no room to rename stays so. The caller holds flushing.
func (l *Log) renameObsoleteLocked() error {
	segs := l.deletions.Load().takeObsolete()
	for i, d := range segs {
		rename := func() error { return l.renameForDeletion(d.seg) }
		if d.replacedBy != nil {
			rename = d.replacedBy.swapFiles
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

// renameForDeletion takes the files of s, which no view has any more, out of the log, durably, and drops s. After an error that is
// Transient it may be tried again.
//
// The new names are not used twice, so that a late removal never hits a file of the same base (KAFKA-12964). What
// readers that hold s may still need of its files is opened first. Segments at the end of a log are buried from the last
// on, those at its beginning from the first on: each step is durable before the next, so that after a crash those that
// are there have no gap between them. The caller holds flushing.
func (l *Log) renameForDeletion(s *segment) error {
	err := l.renameFiles(s)
	if err == nil {
		err = wrapNoFiles(l.fsys.SyncDir(l.dir))
	}
	if err != nil {
		err = fmt.Errorf("delete segment %d: %w", s.base, err)
	}
	if !IsTransient(err) {
		s.drop()
	}
	return err
}

// renameFiles gives the files of s names that nobody looks for, for the caller to sync the directory.
func (l *Log) renameFiles(s *segment) error {
	if err := s.keepOpen(); err != nil {
		return wrapNoFiles(err)
	}
	g, due := l.deletionQueue(), l.now().Add(saturate.Millis(l.cfg.Load().FileDeleteDelayMs))
	for _, ext := range [...]string{logExt, indexExt, timeExt, txnExt} {
		g.renameCount++
		to := fmt.Sprintf("%s%s.%d%s", s.path, ext, g.renameCount, deletedExt)
		if plant.Has(plant.DeletedByOldName) {
			to = s.path + ext
		}
		err := l.fsys.Rename(s.path+ext, to)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return rollBack(err, noUndo)
		}
		g.files = append(g.files, obsoleteFile{to, due})
	}
	return nil
}
