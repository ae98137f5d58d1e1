package logmanager

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

const followerEpoch = 3

// addFollowers adds n partitions of one topic as followers, and waits until they are loaded.
func (h *harness) addFollowers(n int32) (all []*partition.Partition) {
	s := &partition.Settings{
		Log:           commitlog.DefaultConfig(),
		MinInSync:     1,
		FlushMessages: math.MaxInt64,
		FlushMs:       math.MaxInt64,
	}
	s.Log.SegmentBytes = 300
	u := h.BeginUpdate()
	for i := range n {
		p := u.AddPartition(moldau.TopicPartition{Topic: "t", Partition: i}, ident.TopicID{1},
			ident.DirectoryID{}, true, new(partition.TopicStats), s)
		p.BecomeFollower(partition.Leadership{Self: 1, Leader: 2, Epoch: followerEpoch})
		all = append(all, p)
	}
	u.Commit()
	for _, p := range all {
		<-p.Loaded()
	}
	return all
}

// nextFetch waits until p can fetch.
func (h *harness) nextFetch(p *partition.Partition) replica.FetchPosition {
	h.t.Helper()
	for {
		resumed := make(chan struct{})
		pos, err := p.NextFetch(followerEpoch, func() { close(resumed) })
		if err == nil {
			return pos
		}
		if !errors.Is(err, partition.ErrFetchDeferred) {
			h.t.Fatal(err)
		}
		<-resumed
	}
}

// replicate appends n committed records to the follower p, and syncs them.
func (h *harness) replicate(p *partition.Partition, n int, logStart moldau.Offset) {
	h.t.Helper()
	<-p.Writable()
	pos := h.nextFetch(p)
	r := replica.FetchResponse{HighWatermark: pos.Offset + moldau.Offset(n), LogStart: logStart}
	for i := range n {
		b := record.NewBuilder(pos.Offset + moldau.Offset(i))
		b.LeaderEpoch = 1
		b.Add(record.Record{Value: []byte("value")})
		batch, err := b.Build(nil)
		if err != nil {
			h.t.Fatal(err)
		}
		r.Records = append(r.Records, batch...)
	}
	if err := errors.Join(p.HandleFetch(pos, r, nil).Err, p.Flush()); err != nil {
		h.t.Fatal(err)
	}
	h.nextFetch(p)
}

func (h *harness) checkpointAll() {
	for c := range checkpointKind(partition.NumCheckpoints) {
		h.checkpoint(c)
	}
}

// After a power loss at any point of a truncation, the log opens without corruption and has the
// records that were to remain. The high watermark follows the new log end (KAFKA-9491).
func TestTruncationSurvivesPowerLoss(t *testing.T) {
	for name, tc := range map[string]struct {
		r         replica.FetchResponse
		end, kept moldau.Offset
	}{
		"truncate":       {replica.FetchResponse{Diverging: true, DivergingEpoch: 1, DivergingEnd: 10}, 10, 10},
		"restart higher": {replica.FetchResponse{Code: errcode.OffsetOutOfRange, LogStart: 50}, 50, 0},
		"restart lower": {replica.FetchResponse{
			Diverging:      true,
			DivergingEpoch: 1,
			DivergingEnd:   2,
			LogStart:       1,
		}, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var mu sync.Mutex
			var images []*memfs.FS
			var recording atomic.Bool
			disk := memfs.NewLikeWindows()
			disk.SetHook(func(op memfs.Op) error {
				mu.Lock()
				if recording.Load() && op.Kind != "read" && op.Kind != "open" {
					images = append(images, disk.Crash(memfs.Some, uint64(len(images))), disk.Crash(memfs.All, 0))
				}
				mu.Unlock()
				return nil
			})
			h := newHarness(t, disk, "/data")
			p := h.addFollowers(1)[0]
			h.replicate(p, 20, 5)
			h.checkpointAll()
			recording.Store(true)
			p.HandleFetch(h.nextFetch(p), tc.r, nil)
			if pos := h.nextFetch(p); pos.Offset != tc.end || p.HighWatermark() != tc.end {
				t.Fatalf("next fetch at %d with high watermark %d, want %d", pos.Offset, p.HighWatermark(), tc.end)
			}
			h.replicate(p, 1, 0)
			mu.Lock()
			recording.Store(false)
			mu.Unlock()
			for i, image := range images {
				t.Run(fmt.Sprint(i), func(t *testing.T) {
					p := openHarness(t, image, "/data").addFollowers(1)[0]
					if err := p.Fault(); err != nil {
						t.Fatal(err)
					}
					end := p.Log().End()
					if end < tc.kept || (tc.kept > 0 && end == tc.kept+1 && p.HighWatermark() > tc.kept) {
						t.Errorf("the log ends at %d with high watermark %d", end, p.HighWatermark())
					}
				})
			}
		})
	}
}

// One checkpoint serves many truncations. A replica that is elected in the meantime keeps its
// records (KAFKA-13207).
func TestTruncationsShareCheckpoints(t *testing.T) {
	var writes atomic.Int32
	var gate atomic.Pointer[chan struct{}]
	disk := memfs.NewLikeWindows()
	disk.SetHook(func(op memfs.Op) error {
		if open := gate.Load(); open != nil && op.To == "/data/recovery-point-offset-checkpoint" {
			<-*open
			writes.Add(1)
		}
		return nil
	})
	h := newHarness(t, disk, "/data")
	all := h.addFollowers(20)
	for _, p := range all {
		h.replicate(p, 2, 0)
	}
	h.checkpointAll()
	open := make(chan struct{})
	gate.Store(&open)
	for _, p := range all {
		p.HandleFetch(h.nextFetch(p), replica.FetchResponse{Diverging: true, DivergingEpoch: 1, DivergingEnd: 1}, nil)
	}
	elected := all[19] // while its truncation waits for the checkpoint
	err := elected.BecomeLeader(partition.Leadership{
		Self:     1,
		Epoch:    followerEpoch + 1,
		Replicas: []ident.BrokerID{1},
	}, elected.Settings())
	if err != nil {
		t.Fatal(err)
	}
	close(open)
	for _, p := range all[:19] {
		if pos := h.nextFetch(p); pos.Offset != 1 {
			t.Errorf("%v fetches at offset %d, want 1", p.Name, pos.Offset)
		}
	}
	elected.BecomeFollower(partition.Leadership{Self: 1, Leader: 2, Epoch: followerEpoch + 2})
	resumed := make(chan struct{})
	if _, err := elected.NextFetch(followerEpoch+2, func() { close(resumed) }); err != nil {
		<-resumed
	}
	if n := writes.Load(); n < 1 || n > 2 || elected.Log().End() != 2 {
		t.Errorf("%d checkpoint writes, and the new leader's log ends at %d", n, elected.Log().End())
	}
}
