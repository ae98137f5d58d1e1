package commitlog

import (
	"slices"
	"testing"
)

// TestEpochContinuesAfterLeaderWithoutRecords covers a replica that leads epoch 6 without appending,
// and then replicates more records of epoch 5. If epoch 5 restarted there, its earlier records would
// count as epoch 3, and a follower with other records of epoch 3 would not be told to truncate.
func TestEpochContinuesAfterLeaderWithoutRecords(t *testing.T) {
	got := epochTable{{3, 0}, {5, 10}}.assign(6, 20).assign(5, 20)
	if want := (epochTable{{3, 0}, {5, 10}}); !slices.Equal(got, want) {
		t.Errorf("got the epochs %v, want %v", got, want)
	}
}
