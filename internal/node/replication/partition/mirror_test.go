package partition

import (
	"errors"
	"testing"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
)

func mirrorSettings(state staterecord.MirrorState, failover bool) Settings {
	s := defaultSettings()
	s.Mirror = &metadata.TopicMirror{MirrorTopic: staterecord.MirrorTopic{State: state, Failover: failover}}
	return s
}

func TestFailoverOfAMirroredPartition(t *testing.T) {
	h := newLeader(t, mirrorSettings(staterecord.Mirroring, false /* failover */))
	open := txnBatch(t, 0, 0)
	open.SetLeaderEpoch(h.Epoch())
	if err := h.AppendMirrored(h.Epoch(), [][]byte{open}, 0 /* written */); err != nil {
		t.Fatal(err)
	}
	_, code, _ := h.AppendWith(AppendOptions{FromCoordinator: true}, marker(0), false, nil, 0)
	if code != errcode.PolicyViolation || h.IsSettled() {
		t.Errorf("a local marker for the source's transaction returns %v", code)
	}

	promoting := mirrorSettings(staterecord.Promoting, true /* failover */)
	h.Reconfigure(&promoting)
	inFlight := h.batch(1, 10)
	inFlight.SetBaseOffset(h.Log().End())
	if err := h.AppendMirrored(h.Epoch(), [][]byte{inFlight}, 0 /* written */); !errors.Is(err, ErrNotLeader) {
		t.Errorf("a response that was in flight returns %v", err)
	}
	h.LogDir().UpdateSpace(1<<30, 0, 1<<20)
	if err := h.AbortCopiedTransactions(); err != nil || !h.IsSettled() {
		t.Errorf("the failover does not finish on a full disk: %v", err)
	}
}

func TestMirrorWaitsForDiskSpace(t *testing.T) {
	h := newLeader(t, mirrorSettings(staterecord.Mirroring, false /* failover */))
	runs := [][]byte{record.BuildEmptyBatch(0, 4, h.Epoch())}
	h.LogDir().UpdateSpace(1<<30, 0, 1<<20)
	if err := h.AppendMirrored(h.Epoch(), runs, 0 /* written */); !errors.Is(err, commitlog.ErrNoSpace) || h.Log().End() != 0 {
		t.Errorf("on a full disk the append returns %v, and the log ends at %d", err, h.Log().End())
	}
	h.LogDir().UpdateSpace(1<<30, 1<<29, 1<<20)
	if err := h.AppendMirrored(h.Epoch(), runs, 0 /* written */); err != nil {
		t.Error(err)
	}
}

func TestFollowerOnAFullDiskFinishesAPromotion(t *testing.T) {
	h := newFollower(t, mirrorSettings(staterecord.Promoting, true /* failover */))
	h.LogDir().UpdateSpace(1<<30, 0, 1<<20)
	h.fetch(t, replica.FetchResponse{Records: record.BuildEmptyBatch(0, 4, 1)})
	if end := h.Log().End(); end != 5 {
		t.Errorf("the log ends at offset %d", end)
	}
}
