package logmanager

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/logdir"
)

// diverge tells the follower p that the leader has no records from offset at on, and waits for the
// truncation.
func (h *harness) diverge(p *partition.Partition, at moldau.Offset, elections staterecord.Elections) {
	h.t.Helper()
	p.BecomeFollower(partition.Leadership{Self: 1, Leader: 2, Epoch: followerEpoch, Elections: elections})
	p.HandleFetch(h.nextFetch(p), replica.FetchResponse{Diverging: true, DivergingEpoch: 1, DivergingEnd: at}, nil)
	if pos := h.nextFetch(p); pos.Offset != at {
		h.t.Fatalf("next fetch at %d, want %d", pos.Offset, at)
	}
}

// reportedOffsets returns the offsets that are set aside until an operator decides.
func (h *harness) reportedOffsets() map[moldau.Offset]bool {
	h.t.Helper()
	offsets := make(map[moldau.Offset]bool)
	for _, s := range h.SetAsideLogs() {
		if !replica.Cause(s.Cause).NeedsOperator() {
			continue
		}
		for at := new(logdir.Cursor); at != nil; {
			page, err := logdir.ReadPage(h.env.FS, s.Dir, *at, 1)
			if err != nil {
				h.t.Fatal(err)
			}
			if len(page.Batches) > 0 {
				offsets[record.Batch(page.Batches).BaseOffset()] = true
			}
			at = page.Next
		}
	}
	return offsets
}

// A crash may come after the checkpoint has lowered the high watermark, and before the truncation. The
// next run no longer knows that the records were committed, and its log still shares files with them.
func TestRecordsStaySetAsideAfterCrash(t *testing.T) {
	const from, end = 9, 20 // the first record of a segment stays, so that the segment is linked
	for name, elections := range map[string]staterecord.Elections{
		"leader from the ISR": {},
		"leader from the ELR": {OutsideISR: followerEpoch},
	} {
		t.Run(name, func(t *testing.T) {
			for i, image := range crashesDuringDivergence(t, from, end, elections) {
				t.Run(fmt.Sprint(i), func(t *testing.T) {
					h := openHarness(t, image, "/data")
					h.diverge(h.addFollowers(1)[0], from, elections)
					reported := h.reportedOffsets()
					for o := moldau.Offset(from); o < end; o++ {
						if !reported[o] {
							t.Fatalf("the committed record at offset %d is not among %v", o, h.SetAsideLogs())
						}
					}
				})
			}
		})
	}
}

// crashesDuringDivergence returns the disk before each rename of a follower that truncates its
// committed records from offset from to end.
func crashesDuringDivergence(t *testing.T, from, end moldau.Offset, elections staterecord.Elections) []*memfs.FS {
	var mu sync.Mutex
	var images []*memfs.FS
	recording := false
	disk := memfs.NewLikeWindows()
	disk.SetHook(func(op memfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if recording && op.Kind == "rename" {
			images = append(images, disk.Crash(memfs.All, 0))
		}
		return nil
	})
	setRecording := func(on bool) {
		mu.Lock()
		defer mu.Unlock()
		recording = on
	}
	h := newHarness(t, disk, "/data")
	p := h.addFollowers(1)[0]
	for range end {
		h.replicate(p, 1, 0)
	}
	h.checkpointAll()
	setRecording(true)
	h.diverge(p, from, elections)
	setRecording(false)
	if len(images) == 0 {
		t.Fatal("the truncation has renamed no file")
	}
	return images
}

// fixedClusterClock shows one time, whatever the node's own clock says.
type fixedClusterClock struct {
	env.ClusterClock
	now       time.Time
	confirmed bool
}

func (c fixedClusterClock) Now() time.Time          { return c.now }
func (c fixedClusterClock) Confirms(time.Time) bool { return c.confirmed }

func TestUnconfirmedRecordsExpireByClusterTime(t *testing.T) {
	setAsideAt := time.Date(2001, time.January, 1, 0, 0, 0, 0, time.UTC) // the node's clock is years ahead
	due := setAsideAt.Add(unconfirmedRetention)
	for name, tc := range map[string]struct {
		clock fixedClusterClock
		want  int
	}{
		"not due":       {fixedClusterClock{now: due.Add(-time.Hour), confirmed: true}, 1},
		"not confirmed": {fixedClusterClock{now: due}, 1},
		"due":           {fixedClusterClock{now: due, confirmed: true}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			e := env.Real()
			e.FS = memfs.NewLikeWindows()
			e.Cluster = tc.clock
			s := logdir.SetAsideLog{Dir: "/data/t-0.1-stray"}
			s.Cause = string(replica.Unconfirmed)
			s.Time = setAsideAt
			if err := e.FS.MkdirAll(s.Dir); err != nil {
				t.Fatal(err)
			}
			lm := &Manager{env: e, logger: slog.New(slog.DiscardHandler)}
			lm.setAside.add(s)
			lm.checkSetAside(s)
			if got := len(lm.SetAsideLogs()); got != tc.want {
				t.Errorf("%d set-aside logs remain, want %d", got, tc.want)
			}
		})
	}
}
