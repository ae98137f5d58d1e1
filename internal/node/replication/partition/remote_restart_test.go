package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// oneBatchPerSegment returns the settings of a tiered topic whose records have all expired.
func oneBatchPerSegment() Settings {
	s := defaultSettings()
	s.Log = commitlog.DefaultConfig()
	s.Log.SegmentBytes = 1
	s.Log.RetentionMs = 1
	s.Tier = config.Tier{Enabled: true, LocalRetentionMs: 1, LocalRetentionBytes: -1}
	return s
}

// uploadedLeader returns a leader in epoch 1 with four records, and a remote log with the first
// three and their snapshots. Producer 7 has written offset 0.
func uploadedLeader(t *testing.T) (h *harness, remote *metadata.RemoteLog, snapshots map[moldau.Offset][]byte) {
	h, snapshots = newLeader(t, oneBatchPerSegment()), make(map[moldau.Offset][]byte)
	h.append(h.sequenced(7, 0, 0, 1), false, nil, 0)
	for offset := range moldau.Offset(3) {
		h.append(h.batch(1, 10), false, nil, 0)
		e, err := h.Log().Export(offset)
		if err != nil {
			t.Fatal(err)
		}
		s := metadata.RemoteSegment{Base: e.Base, End: e.End, FirstOpen: e.FirstOpen, Epoch: 1}
		remote = remote.With(metadata.RemoteLogChange{Append: []metadata.RemoteSegment{s}, Epochs: e.Epochs})
		snapshots[e.End] = e.Snapshot
		e.Release()
	}
	h.SetRemoteLog(remote)
	return h, remote, snapshots
}

// serveDirectory makes the harness serve the requests of its partition at once.
func (h *harness) serveDirectory() {
	h.LogDir().Create = func(p *Partition) { p.FinishCreate(p.Log().Create(p.ID)) }
	h.LogDir().Checkpoint = func(p *Partition) {
		setAsideErr := p.SetAside(func(*commitlog.Log, replica.Discard) error { return nil })
		if err := errors.Join(setAsideErr, p.FinishCheckpoint(true)); err != nil {
			h.t.Error(err)
		}
	}
}

// newWithoutFiles returns an online partition that has never been written.
func newWithoutFiles(t *testing.T) *harness {
	h := newHarness(t, oneBatchPerSegment())
	h.serveDirectory()
	log := commitlog.New(commitlog.Options{
		FS:        h.fs,
		Now:       time.Now,
		Dir:       "/data/pageviews-3",
		Partition: pageviews,
		Config:    h.Settings().Log,
	})
	if err := h.FinishLoading(log, 0); err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *harness) deliverSnapshot(snapshots map[moldau.Offset][]byte, want moldau.Offset) {
	h.t.Helper()
	s, ok := h.WantedSnapshot()
	if !ok || s.End != want {
		h.t.Fatalf("the replica wants the snapshot of %+v (%t), want the one at offset %d", s, ok, want)
	}
	if h.RestartFromRemote(s, snapshots[want][1:]) == nil {
		h.t.Error("an invalid snapshot was accepted")
	}
	if err := h.RestartFromRemote(s, snapshots[want]); err != nil {
		h.t.Fatal(err)
	}
	log := h.Log()
	if log.Start() != want || log.End() != want || h.HighWatermark() != want || h.ProducerCount() != 1 ||
		h.LogStart() != 0 {
		h.t.Fatalf("the local log has offsets %d to %d and %d producers, and the high watermark is %d",
			log.Start(), log.End(), h.ProducerCount(), h.HighWatermark())
	}
}

func TestLocalRetentionStopsAtTheVerifiedSegment(t *testing.T) {
	h, remote, _ := uploadedLeader(t)
	now := time.Now()
	if res, err := h.ApplyRetention(now); err != nil || res.Segments > 0 || !res.Sealed {
		t.Errorf("the replica must only roll its idle segment, but got %+v, %v", res, err)
	}
	if s, ok := h.SegmentToVerify(now); !ok || s != remote.At(2) {
		t.Errorf("the segment to verify is %+v, %t", s, ok)
	}
	if res, _ := h.ApplyLocalRetention(now, metadata.RemoteSegment{Base: 2, End: 3, Nonce: 9}); res.Segments > 0 {
		t.Errorf("an uncommitted segment allowed %+v", res)
	}
	if res, err := h.ApplyLocalRetention(now, remote.At(1)); err != nil || res.Start != 2 || h.LogStart() != 0 {
		t.Errorf("got %+v, %v, and the log start offset %d", res, err, h.LogStart())
	}
}

func TestDivergedReplicaKeepsItsSegments(t *testing.T) {
	_, remote, _ := uploadedLeader(t)
	h := newHarness(t, oneBatchPerSegment())
	h.lead(0, 1)
	h.open()
	h.append(h.batch(2, 10), false, nil, 0)
	h.SetRemoteLog(remote)
	h.BecomeFollower(Leadership{Self: 1, Leader: 2, Epoch: 1})
	if res, _ := h.ApplyLocalRetention(time.Now(), remote.At(2)); res.Segments > 0 {
		t.Errorf("it has deleted the records by which the leader would find the divergence: %+v", res)
	}
}

func TestFollowerRestartsFromTheRemoteLog(t *testing.T) {
	leader, remote, snapshots := uploadedLeader(t)
	if _, err := leader.ApplyLocalRetention(time.Now(), remote.At(1)); err != nil {
		t.Fatal(err)
	}
	h := newWithoutFiles(t)
	h.BecomeFollower(Leadership{Self: 2, Leader: 1, Epoch: 1})
	fetch := func() replica.ActionKind {
		pos, _ := h.NextFetch(1, nil)
		res := leader.Read(ReadRequest{
			Offset:           pos.Offset,
			Epoch:            1,
			LastFetchedEpoch: pos.LastFetchedEpoch,
			Replica:          &ReplicaRead{ID: 2},
		})
		return h.HandleFetch(pos, replica.FetchResponse{
			Code:          res.Code,
			HighWatermark: res.HighWatermark,
			LogStart:      res.LogStartOffset,
		}, nil).
			Kind
	}
	if kind := fetch(); kind != replica.Retry {
		t.Errorf("with outdated metadata, the action is %v", kind)
	}
	h.SetRemoteLog(remote)
	if kind := fetch(); kind != replica.AwaitSnapshot {
		t.Errorf("the action is %v", kind)
	}
	h.deliverSnapshot(snapshots, 2)
}

func TestKAFKA15241LeaderRestartsUnlessItContinuesTheRemoteLog(t *testing.T) {
	_, remote, snapshots := uploadedLeader(t)
	for name, records := range map[string]int{"without files": 0, "too short": 2, "diverged": 5} {
		t.Run(name, func(t *testing.T) {
			h := newWithoutFiles(t)
			h.lead(0, 1)
			if records > 0 {
				<-h.Writable()
				h.append(h.batch(records, 10), false, nil, 0)
			}
			h.SetRemoteLog(remote)
			h.lead(2, 1)
			_, code, _ := h.Append(h.batch(1, 10), false, nil, 0)
			_, err := h.DeleteRecords(0)
			read := h.Read(ReadRequest{Epoch: 2, AnyReplica: true})
			if h.Serving() || code != errcode.NotLeaderOrFollower || read.Code != code ||
				!errors.Is(err, ErrNotLeader) {
				t.Errorf("before the restart, an append got %v, a read %v and DeleteRecords %v", code, read.Code, err)
			}
			h.deliverSnapshot(snapshots, 3)
			duplicate := h.append(h.sequenced(7, 0, 0, 1), false, nil, 0)
			if duplicate.Base != 0 || !h.Serving() || !h.DiscardedTail() {
				t.Errorf("a retry of the first batch got offset %d", duplicate.Base)
			}
		})
	}
}

func TestRestartIsAbandonedWithTheLeadership(t *testing.T) {
	_, remote, snapshots := uploadedLeader(t)
	h := newLeader(t, oneBatchPerSegment())
	h.LogDir().Checkpoint = func(*Partition) {}
	h.SetRemoteLog(remote)
	h.lead(2, 1)
	err := h.RestartFromRemote(remote.At(2), snapshots[3])
	h.BecomeFollower(Leadership{Self: 1, Leader: 2, Epoch: 3})
	err = errors.Join(err, h.FinishCheckpoint(true))
	if err != nil || h.Log().End() != 0 || h.CheckpointRequest() != nil {
		t.Errorf("got %v, and the log ends at offset %d", err, h.Log().End())
	}
}

func TestLeaderRestartsAtACommittedStartWithoutSegments(t *testing.T) {
	h := newWithoutFiles(t)
	h.SetRemoteLog(metadata.NewRemoteLog(50, 1, nil, nil))
	h.lead(1, 1)
	if at := h.append(h.batch(1, 10), false, nil, 0); at.Base != 50 || at.LogStart != 50 {
		t.Errorf("got %+v", at)
	}
}
