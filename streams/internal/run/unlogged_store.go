package run

import (
	"context"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/state"
)

// A store without a changelog is on one machine alone. Its position is that of the task's inputs, so that rows which have missed something are
// known: the task was elsewhere meanwhile, or the process was killed after a commit and before the engine had it.

// inputOffsetSum is how much of its inputs a task has behind it.
func (t *Task) inputOffsetSum() (sum moldau.Offset) {
	for _, in := range t.inputs {
		sum += in.position
	}
	return sum
}

// clearIfStale sees that a store without a changelog is empty where it has missed something. consumed is what the group has committed.
func (s *Store) clearIfStale(ctx context.Context, consumed moldau.Offset) error {
	if s.position == consumed || s.position == 0 {
		return nil
	}
	s.instance.log(fmt.Sprintf("store %s begins empty: it has no changelog, and records were processed without it", s.spec.Name), nil)
	s.batch = &state.Batch{}
	s.clear()
	return s.flush(ctx)
}
