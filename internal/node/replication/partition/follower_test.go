package partition

import (
	"errors"
	"slices"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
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
	h.HandleFetch(pos, replica.FetchResponse{Records: h.batch(2, 10)}, nil)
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

// This test covers KIP-320.
func TestFollowerIgnoresResponseOfEarlierEpoch(t *testing.T) {
	h := newFollower(t, defaultSettings())
	pos, _ := h.NextFetch(1, nil)
	h.BecomeFollower(Leadership{Self: 1, Leader: 3, Epoch: 2})
	h.HandleFetch(pos, replica.FetchResponse{HighWatermark: 2, Records: h.batch(2, 10)}, nil)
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
		h.HandleFetch(pos, replica.FetchResponse{HighWatermark: pos.Offset, Records: records}, nil)
	})
	if allocs > 5 || h.Log().End() != batches*(runs+1) { // the in-memory file system allocates for each write
		t.Errorf("%v allocations per response, and the log ends at offset %d", allocs, h.Log().End())
	}
}

// fetch passes a response to the follower of epoch 1 and completes the truncation that it may cause.
func (h *harness) fetch(t *testing.T, r replica.FetchResponse) {
	t.Helper()
	h.LogDir().Checkpoint = func(p *Partition) {
		keep := func(*commitlog.Log, replica.Discard) error { return nil }
		if err := errors.Join(p.SetAside(keep), p.FinishCheckpoint(true)); err != nil {
			t.Error(err)
		}
	}
	pos, err := h.NextFetch(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if a := h.HandleFetch(pos, r, nil); a.Kind == replica.Retry {
		t.Fatalf("the response was rejected: %v", a.Err)
	}
}

// The records that remain after a truncation may still diverge, so they must not become visible.
func TestKAFKA14704DivergingResponseKeepsTheHighWatermark(t *testing.T) {
	h := newFollower(t, defaultSettings())
	for offset := range moldau.Offset(3) {
		b := h.batch(1, 10)
		b.SetBaseOffset(offset)
		h.fetch(t, replica.FetchResponse{HighWatermark: 1, Records: b})
	}
	h.fetch(t, replica.FetchResponse{HighWatermark: 50, Diverging: true, DivergingEnd: 2})
	if end, hw := h.Log().End(), h.HighWatermark(); end != 2 || hw != 1 {
		t.Errorf("the log ends at offset %d, and the high watermark is %d", end, hw)
	}
}

func TestKAFKA12153LastStableOffsetFollowsTruncation(t *testing.T) {
	h := newFollower(t, defaultSettings())
	replicate := func(b record.Batch, hw, wantStable moldau.Offset) {
		t.Helper()
		b.SetBaseOffset(h.Log().End())
		h.fetch(t, replica.FetchResponse{HighWatermark: hw, Records: b})
		if h.LastStableOffset() != wantStable {
			t.Fatalf("the last stable offset is %d, want %d", h.LastStableOffset(), wantStable)
		}
	}
	replicate(h.batch(1, 10), 1, 1)
	replicate(txnBatch(t, 0, 0), 1, 1)
	replicate(marker(0), 2, 1)
	// Without its marker, the transaction is open again.
	h.fetch(t, replica.FetchResponse{Diverging: true, DivergingEnd: 2})
	replicate(h.batch(1, 10), 3, 1)
	// Without its first record, it no longer exists.
	h.fetch(t, replica.FetchResponse{Diverging: true, DivergingEnd: 1})
	replicate(h.batch(1, 10), 2, 2)
}

// A follower whose producer state differs from the leader's copies the batches all the same.
func TestKAFKA6003FollowerDoesNotCheckSequences(t *testing.T) {
	h := newFollower(t, defaultSettings())
	for offset, sequence := range []ident.Sequence{40, 90, 90, 0} {
		b := h.sequenced(7, 0, sequence, 1)
		b.SetBaseOffset(moldau.Offset(offset))
		h.fetch(t, replica.FetchResponse{Records: b})
	}
	if end := h.Log().End(); end != 4 {
		t.Errorf("the log ends at offset %d", end)
	}
}

func TestFollowerBacksOffWhileAppendsFail(t *testing.T) {
	h := newFollower(t, defaultSettings())
	pos, _ := h.NextFetch(1, nil)
	h.LogDir().UpdateSpace(1<<30, 0, 1<<20)
	r := replica.FetchResponse{Records: h.batch(2, 10)}
	first, second := h.HandleFetch(pos, r, nil), h.HandleFetch(pos, r, nil)
	if second.Kind != replica.Retry || second.Delay <= first.Delay {
		t.Errorf("got %+v and then %+v", first, second)
	}
}

func TestFailedRestartKeepsTheHighWatermark(t *testing.T) {
	h := newFollower(t, defaultSettings())
	h.fetch(t, replica.FetchResponse{HighWatermark: 1, Records: h.batch(3, 10)})
	restart := &remoteRestart{at: 100, snapshot: []byte("invalid")}
	h.Partition.mu.Lock()
	_, err := h.truncateLocked(h.restartRequest(restart, h.Log()))
	h.Partition.mu.Unlock()
	if end, hw := h.Log().End(), h.HighWatermark(); err != nil || end != 3 || hw != 1 {
		t.Errorf("got %v, the log ends at offset %d, and the high watermark is %d", err, end, hw)
	}
}
