package store

import (
	"context"
	"errors"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A changelog is trimmed if DeleteRecords or retention has removed records at its start that the
// store needs. Local rows that include those records are still complete, so the task keeps running.
// It refills the changelog meanwhile, by adding some of its rows to each commit.
//
// What is left of the changelog is valid, so no tombstones are needed. Each commit has an ordinary
// checkpoint, but only the one with the last rows moves the start. Until then, an instance without
// the rows finds the changelog incomplete.

// trimmed is the progress of the refill of a trimmed changelog.
type trimmed struct {
	start    moldau.Offset // the changelog is needed from here once all rows are written
	next     []byte        // the engine key of the next row, without the store's prefix
	hasBegun bool          // ContinueRefill has made the task commit
}

// NoteLogStart starts a refill if the changelog, which starts at logStart, is trimmed. A refill that
// has lost its own first records starts again.
func (s *Store) NoteLogStart(logStart moldau.Offset) {
	needed := s.start
	if s.trimmed != nil {
		needed = max(needed, s.trimmed.start)
	}
	if logStart <= needed {
		return
	}
	s.manager.config.Logger.Warn("refilling a changelog from the local rows, because DeleteRecords or a "+
		"retention setting has removed its start",
		"store", s.spec.Name, "changelog", s.Changelog(), "needed_from", needed, "log_start", logStart)
	s.trimmed = &trimmed{start: max(s.position, logStart)}
}

// IsTrimmed reports whether the task must call ContinueRefill.
func (s *Store) IsTrimmed() bool { return s.trimmed != nil }

// ContinueRefill writes the next rows of an open store to its trimmed changelog. The task must then
// commit. streamTime is the task's stream time, or NoTimestamp.
func (s *Store) ContinueRefill(streamTime, now moldau.Timestamp) error {
	// A committed row must not follow a newer, uncommitted record of its key.
	if !s.pending.IsEmpty() {
		return nil
	}
	// The first commit has no rows. The marker after the store's last record may be deleted too. The position must
	// pass it first, or the rows could not resume after a crash between the next commit and the write to the engine.
	if !s.trimmed.hasBegun {
		s.trimmed.hasBegun = true
		s.setPosition(max(s.position, s.trimmed.start))
		return nil
	}
	defaultTime := s.defaultTime(streamTime, now)
	bytes := 0
	isComplete := true
	err := s.Each(s.trimmed.next, nil /* high */, func(key, value []byte, at moldau.Timestamp) (bool, error) {
		if bytes >= refillCommitBytes {
			s.trimmed.next = slices.Clone(s.rowKey(key)[len(s.prefix):])
			isComplete = false
			return false, nil
		}
		row := s.rowRecord(key, value, at, defaultTime)
		bytes += s.addToChangelog(&row)
		return true, nil
	})
	if err != nil || !isComplete {
		return err
	}
	s.start = max(s.start, s.trimmed.start)
	return nil
}

// endRefill is called after a commit. It ends the refill if that commit has moved the start.
func (s *Store) endRefill() {
	if s.trimmed == nil || s.start < s.trimmed.start {
		return
	}
	s.trimmed = nil
	s.manager.config.Logger.Info("refilled the changelog", "store", s.spec.Name, "changelog", s.Changelog())
}

// resumeTrimmed restores a store whose changelog is trimmed, if its rows include the deleted records.
// Otherwise it returns lost, the error that describes the loss.
func (s *Store) resumeTrimmed(
	ctx context.Context, committed checkpoint, bounds cluster.Bounds, now moldau.Timestamp, lost error,
) error {
	if err := s.checkRest(ctx, committed, bounds, now, lost); err != nil {
		return err
	}
	err := s.replayAndCheck(ctx, committed, bounds, now)
	// The records after the checkpoint may be those of an interrupted Refill.
	if errors.As(err, new(*MismatchError)) {
		return lost
	}
	if err != nil {
		return err
	}
	s.markTrimmed(committed, bounds)
	return nil
}

// checkRest returns nil if the changelog lacks only its start, and the store can resume after that.
// Otherwise it returns lost or another loss.
func (s *Store) checkRest(
	ctx context.Context, committed checkpoint, bounds cluster.Bounds, now moldau.Timestamp, lost error,
) error {
	canResume, err := s.canResume(ctx, bounds, now)
	if err != nil {
		return err
	}
	if !canResume {
		return lost
	}
	rest := committed
	rest.start = bounds.LogStart
	return s.checkChangelog(ctx, rest, bounds, s.changelogID)
}

// markTrimmed makes a restored store keep the committed start until ContinueRefill has written all rows.
func (s *Store) markTrimmed(committed checkpoint, bounds cluster.Bounds) {
	s.start = committed.start
	s.purged = committed.start
	s.NoteLogStart(bounds.LogStart)
}
