package store

import (
	"context"
	"encoding/binary"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/state"
)

// HistoryID identifies a series of commits of a task, in which each continues from the previous one.
// A reset starts another series. It is 0 if it is unknown.
type HistoryID int64

// ConsumedInput describes the committed offsets of a task, for its stores without a changelog.
type ConsumedInput struct {
	Sum     moldau.Offset // grows with each input record that the task has committed
	History HistoryID
	// IsSetByTool means that no task has committed any of the offsets, as after a reset.
	IsSetByTool bool
}

// ClearIfStale clears a store without a changelog unless its rows result from input. From then on,
// the rows belong to the history next. isKept reports whether the store had the state for input.
func (s *Store) ClearIfStale(ctx context.Context, input ConsumedInput, next HistoryID) (isKept bool, err error) {
	s.history = next
	if s.position == 0 {
		return false, nil
	}
	stored, err := s.loadHistory()
	if err != nil {
		return false, err
	}
	// Earlier versions record no history. The position alone decides then.
	isOfOtherHistory := stored != 0 && input.History != 0 && stored != input.History
	isOfOtherInput := input.IsSetByTool || isOfOtherHistory || s.position != input.Sum
	isKept = !isOfOtherInput && s.storedLayout == s.layout
	s.batch = &state.Batch{}
	switch {
	case !isKept:
		s.manager.config.Logger.Info("clearing stale store without a changelog: it does not match the committed "+
			"offsets, or was changed", "store", s.spec.Name, "partition", s.partition)
		s.clear()
	case stored == next:
		return true, nil
	}
	s.setHistory()
	return isKept, s.flush(ctx)
}

// historyRowBytes is the size of a position and its history ID in the engine. The row takes the
// place of the anchor, which a store without a changelog lacks. It counts only together with the
// same position, because earlier versions do not update it.
const historyRowBytes = 8 + 8

func (s *Store) loadHistory() (HistoryID, error) {
	row, _, err := s.engine.Get(s.anchorKey(), nil /* dst */)
	if len(row) != historyRowBytes || moldau.Offset(binary.BigEndian.Uint64(row)) != s.position {
		return 0, err
	}
	return HistoryID(binary.BigEndian.Uint64(row[8:])), err
}

// setHistory adds the history ID of the current position to the pending batch.
func (s *Store) setHistory() {
	row := binary.BigEndian.AppendUint64(make([]byte, 0, historyRowBytes), uint64(s.position))
	s.batch.Set(s.anchorKey(), binary.BigEndian.AppendUint64(row, uint64(s.history)))
}
