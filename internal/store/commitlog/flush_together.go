package commitlog

import (
	"fmt"
	"path/filepath"

	"github.com/moldau/moldau/internal/kit/env"
)

// FlushTogether flushes several logs with one sync of the volume that holds them. It returns one
// error per log, as Flush would. If the volume sync fails, all the logs fail, even if an unrelated
// file was the cause. Concurrent calls must not have a log in common.
//
// A volume sync can take seconds, so the logs stay free for a Flush or a truncation meanwhile. A log that
// is truncated gets no error, but keeps its recovery point.
//
// After a leader change, every log with new records needs a new leader epoch checkpoint. Those
// files are covered by the same sync, and their renames by a second one.
func FlushTogether(volume env.Volume, logs []*Log) []error {
	errs := make([]error, len(logs))
	flushes := make([]sharedFlush, len(logs))
	forEach := func(step func(*Log, *sharedFlush) error) {
		for i, l := range logs {
			if errs[i] == nil && l.corruption == nil { // only Open finds corruption, so nothing has been appended
				errs[i] = l.takeFlushStep(&flushes[i], step)
			}
		}
	}
	forEach((*Log).beginSharedFlush)
	syncErr := volume.Sync()
	hasRenamed := false
	forEach(func(l *Log, f *sharedFlush) error {
		if syncErr != nil || f.stagedEpochs == nil {
			return nil
		}
		hasRenamed = true
		return l.installStagedEpochs(f)
	})
	if hasRenamed {
		syncErr = volume.Sync()
	}
	forEach(func(l *Log, f *sharedFlush) error {
		if syncErr == nil {
			l.endSharedFlush(f)
		}
		return syncErr
	})
	return errs
}

// sharedFlush is the part of one log in FlushTogether.
type sharedFlush struct {
	pendingFlush
	truncations  int64       // Log.truncations at the start
	epochsSaved  *epochTable // Log.epochsSaved at the start
	stagedEpochs *epochTable // written to a temporary file, or nil
}

func (l *Log) takeFlushStep(f *sharedFlush, step func(*Log, *sharedFlush) error) error {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if err := l.checkWritable(); err != nil {
		return err
	}
	if err := step(l, f); err != nil {
		return l.handleFlushError(err)
	}
	return nil
}

// beginSharedFlush leaves dirDirty set, because a Flush that overtakes it must sync the directory itself.
func (l *Log) beginSharedFlush(f *sharedFlush) error {
	f.pendingFlush = l.beginFlush()
	f.truncations = l.truncations.Load()
	f.epochsSaved = l.epochsSaved
	f.stagedEpochs = l.unsavedEpochs()
	if f.stagedEpochs != nil {
		if err := f.stagedEpochs.stage(l.fsys, l.dir); err != nil {
			return WrapTransient(fmt.Errorf("write checkpoint: %w", err))
		}
	}
	f.view.active().startWriteback()
	return nil
}

func (l *Log) installStagedEpochs(f *sharedFlush) error {
	staged := filepath.Join(l.dir, stagedEpochsName)
	isOutdated := l.epochsSaved != f.epochsSaved || l.truncations.Load() != f.truncations
	if isOutdated {
		return WrapTransient(l.fsys.Remove(staged))
	}
	if err := l.fsys.Rename(staged, filepath.Join(l.dir, epochsName)); err != nil {
		return WrapTransient(fmt.Errorf("write checkpoint: %w", err))
	}
	l.epochsSaved = f.stagedEpochs
	l.dirDirty.Store(true)
	return nil
}

func (l *Log) endSharedFlush(f *sharedFlush) {
	if l.truncations.Load() != f.truncations {
		return
	}
	for _, s := range f.view.segs[:len(f.view.segs)-1] {
		if s.isSealed() && !s.indexesSynced() { // otherwise its index files are incomplete
			s.indexSynced.Store(true)
			s.abortedDirty.Store(false) // the transaction index is durable too
		}
	}
	l.endFlush(f.pendingFlush)
}
