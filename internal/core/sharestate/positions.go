package sharestate

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Position is the lowest offset of a share partition that may be unfinished.
type Position struct {
	Key    schema.ShareKey
	Offset moldau.Offset
}

// Positions returns the position of each share partition that has a start offset, in order. It lies below
// the start offset while a redriven record is unfinished.
func (s *States) Positions() (positions []Position) {
	for key, v := range s.byKey { // order does not matter: the result is sorted
		offset := v.State.Start
		if len(v.State.Redriven) > 0 {
			offset = min(offset, v.State.Redriven[0].First)
		}
		if offset >= 0 {
			positions = append(positions, Position{Key: key, Offset: offset})
		}
	}
	slices.SortFunc(positions, func(a, b Position) int { return a.Key.Compare(b.Key) })
	return positions
}
