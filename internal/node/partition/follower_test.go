package partition

import (
	"errors"
	"slices"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
)

func newFollower(t *testing.T, s Settings) *harness {
	h := newHarness(t, s)
	h.BecomeFollower(Leadership{Self: 1, Leader: 2, Epoch: 1})
	h.open()
	return h
}

func TestSyncedFollowerReportsOnlySyncedRecords(t *testing.T) {
	h, resumed := newFollower(t, syncedSettings()), 0
	pos, _ := h.NextFetch(1, nil)
	h.HandleFetch(pos, replica.FetchResponse{Records: h.batch(2, 10)})
	if _, err := h.NextFetch(1, func() { resumed++ }); !errors.Is(err, ErrFetchDeferred) {
		t.Fatalf("got %v before the sync", err)
	}
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	if pos, err := h.NextFetch(1, nil); err != nil || pos.Offset != 2 || resumed != 1 {
		t.Errorf("got %+v, %v, and %d calls of resume", pos, err, resumed)
	}
}

func TestFollowerIgnoresResponseOfEarlierEpoch(t *testing.T) {
	h := newFollower(t, defaultSettings())
	pos, _ := h.NextFetch(1, nil)
	h.BecomeFollower(Leadership{Self: 1, Leader: 3, Epoch: 2})
	h.HandleFetch(pos, replica.FetchResponse{HighWatermark: 2, Records: h.batch(2, 10)})
	if _, err := h.NextFetch(1, nil); !errors.Is(err, ErrNotFollower) || h.Log().End() != 0 || h.HighWatermark() != 0 {
		t.Errorf("got %v, and the log ends at offset %d", err, h.Log().End())
	}
}

func TestFollowerDoesNotAllocatePerBatch(t *testing.T) {
	const batches, runs = 50, 100
	h := newFollower(t, defaultSettings())
	b := h.batch(1, 1)
	records := slices.Repeat(b, batches)
	allocs := testing.AllocsPerRun(runs, func() {
		pos, _ := h.NextFetch(1, nil)
		for i := range batches {
			records[i*len(b):].SetBaseOffset(pos.Offset + moldau.Offset(i))
		}
		h.HandleFetch(pos, replica.FetchResponse{HighWatermark: pos.Offset, Records: records})
	})
	if allocs > 5 || h.Log().End() != batches*(runs+1) { // the in-memory file system allocates for each write
		t.Errorf("%v allocations per response, and the log ends at offset %d", allocs, h.Log().End())
	}
}
