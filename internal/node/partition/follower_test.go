package partition

import (
	"errors"
	"slices"
	"testing"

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

func TestFollowerAppendDoesNotAllocate(t *testing.T) {
	h := newFollower(t, defaultSettings())
	b := h.batch(1, 1)
	records := slices.Concat(b, b)
	allocs := testing.AllocsPerRun(500, func() {
		pos, _ := h.NextFetch(1, nil)
		b.SetBaseOffset(pos.Offset)
		copy(records, b)
		b.SetBaseOffset(pos.Offset + 1)
		copy(records[len(b):], b)
		h.HandleFetch(pos, replica.FetchResponse{HighWatermark: pos.Offset, Records: records})
	})
	if allocs > 1 || h.Log().End() != 2*501 { // the in-memory file system records each write
		t.Errorf("%v allocations per response, and the log ends at offset %d", allocs, h.Log().End())
	}
}
