package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// activeBrokers reports every broker as unfenced, with broker epoch 1.
type activeBrokers struct{}

func (activeBrokers) Broker(id ident.BrokerID) *metadata.Broker {
	return &metadata.Broker{ID: id, Epoch: 1}
}

// replicated returns the leadership of broker 1's replica, where brokers 1 to 3 are the replicas.
func replicated(leader ident.BrokerID, epoch ident.LeaderEpoch, inSync ...ident.BrokerID) Leadership {
	return Leadership{Self: 1, Leader: leader, Epoch: epoch, Replicas: []ident.BrokerID{1, 2, 3}, InSync: inSync}
}

// newReplicatedLeader returns the leader in epoch 1, with a full ISR and min.insync.replicas=2.
func newReplicatedLeader(t *testing.T, s Settings) *harness {
	s.MinInSync, s.ReplicaLagMax = 2, time.Hour
	h := newHarness(t, s)
	h.open()
	h.becomeLeader(replicated(1, 1, 1, 2, 3))
	return h
}

func (h *harness) becomeLeader(l Leadership) {
	h.t.Helper()
	if err := h.BecomeLeader(l, h.Settings()); err != nil {
		h.t.Fatal(err)
	}
}

// fetchAs reads as a follower in the current epoch. It releases the region.
func (h *harness) fetchAs(id ident.BrokerID, offset moldau.Offset, lastEpoch ident.LeaderEpoch) ReadResult {
	res := h.Read(ReadRequest{
		Offset:           offset,
		Epoch:            h.Epoch(),
		LastFetchedEpoch: lastEpoch,
		MaxBytes:         1 << 20,
		Replica:          &ReplicaRead{ID: id, BrokerEpoch: 1, Brokers: activeBrokers{}},
	})
	res.Region.Release()
	return res
}

func (h *harness) replicateTo(offset moldau.Offset) {
	h.fetchAs(2, offset, ident.NoEpoch)
	h.fetchAs(3, offset, ident.NoEpoch)
}

// One metadata delta can change both min.insync.replicas and the ISR. Neither the old value with the
// new ISR nor the new value with the old ISR may commit a record.
func TestLeaderAppliesISRAndMinISRTogether(t *testing.T) {
	type state struct {
		minISR int
		isr    []ident.BrokerID
	}
	for name, states := range map[string][2]state{
		"lowered while the ISR grows":  {{2, []ident.BrokerID{1}}, {1, []ident.BrokerID{1, 2}}},
		"raised while the ISR shrinks": {{1, []ident.BrokerID{1, 2}}, {2, []ident.BrokerID{1}}},
	} {
		h := newReplicatedLeader(t, defaultSettings())
		h.append(h.batch(5, 10), false, nil, 0)
		for n, st := range states {
			s := *h.Settings()
			s.MinInSync = st.minISR
			if err := h.BecomeLeader(replicated(1, ident.LeaderEpoch(2+2*n), st.isr...), &s); err != nil {
				t.Fatal(err)
			}
		}
		if h.HighWatermark() != 0 {
			t.Errorf("%s: the high watermark is %d, want 0", name, h.HighWatermark())
		}
	}
}

func TestAppendCommitsOnceEveryInSyncReplicaHasIt(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	consumer, follower := ReadyList{}, ReadyList{Follower: true}
	h.Watch(NewWatch(&consumer, nil))
	h.Watch(NewWatch(&follower, nil))
	var o outcomes
	h.append(h.batch(5, 10), true, &o, 0)
	if follower.Wait(1) != nil || woken(&consumer) {
		t.Error("an append must wake followers and no consumers")
	}
	if res := h.fetchAs(2, 0, ident.NoEpoch); res.Region.Next != 5 || res.HighWatermark != 0 {
		t.Errorf("the follower read up to %d, with high watermark %d", res.Region.Next, res.HighWatermark)
	}
	h.fetchAs(2, 5, 1)
	o.expectNone(t, 0)
	follower.Drain(nil)
	if res := h.fetchAs(3, 5, 1); res.HighWatermark != 5 {
		t.Errorf("the fetch that commits returned high watermark %d", res.HighWatermark)
	}
	o.expect(t, 0, errcode.None)
	if consumer.Wait(1) != nil || follower.Wait(1) == nil || !woken(&follower) {
		t.Error("a commit must wake consumers, and mark followers without waking them")
	}
}

func TestInvalidFetchCommitsNothing(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	h.append(h.batch(2, 10), false, nil, 0)
	h.becomeLeader(replicated(1, 3, 1, 2))
	h.append(h.batch(3, 10), false, nil, 0)
	if res := h.fetchAs(2, 4, 1); !res.Diverging || res.DivergeEnd != 2 || res.Region.Len > 0 {
		t.Errorf("a follower with 4 records of epoch 1 got %+v", res)
	}
	res := h.fetchAs(2, 9, ident.NoEpoch)
	if res.Code != errcode.OffsetOutOfRange || res.LogStartOffset != 0 || res.HighWatermark != 0 {
		t.Errorf("a fetch beyond the end got %+v", res)
	}
	if res := h.fetchAs(4, 5, 3); res.Code != errcode.UnknownLeaderEpoch {
		t.Errorf("a broker without a replica got %v", res.Code)
	}
	stale := ReadRequest{
		Offset:           5,
		Epoch:            1,
		LastFetchedEpoch: ident.NoEpoch,
		Replica:          &ReplicaRead{ID: 2, Brokers: activeBrokers{}},
	}
	if res := h.Read(stale); res.Code != errcode.FencedLeaderEpoch {
		t.Errorf("a fetch in an old epoch got %v", res.Code)
	}
	if hw := h.HighWatermark(); hw != 0 {
		t.Errorf("high watermark %d", hw)
	}
}

// This test covers Redpanda c230235c.
func TestBecomeFollowerFailsWaitersAndFencesRequests(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	var o outcomes
	var ready ReadyList
	h.append(h.batch(1, 10), true, &o, 0)
	h.Watch(NewWatch(&ready, nil))
	h.BecomeFollower(replicated(2, 2, 2, 3))
	o.expect(t, 0, errcode.NotLeaderOrFollower)
	if ready.Wait(1) != nil {
		t.Error("a waiting fetch was not woken")
	}
	if _, code, _ := h.Append(h.batch(1, 10), false, nil, 0); code != errcode.NotLeaderOrFollower {
		t.Errorf("append: %v", code)
	}
	if code := h.fetchAs(3, 0, ident.NoEpoch).Code; code != errcode.NotLeaderOrFollower {
		t.Errorf("a follower's fetch: %v", code)
	}
	if _, err := h.DeleteRecords(0); !errors.Is(err, ErrNotLeader) {
		t.Errorf("DeleteRecords: %v", err)
	}

	h.becomeLeader(replicated(1, 3, 1, 2))
	for epoch, want := range map[ident.LeaderEpoch]errcode.Code{1: errcode.NotLeaderOrFollower, 3: errcode.None} {
		opts, b := AppendOptions{ExpectedEpoch: &epoch}, h.batch(1, 10)
		checked, _ := h.CheckAppend(opts, b)
		if _, code, _ := h.AppendWith(opts, b, false, nil, 0); code != want || checked != want {
			t.Errorf("append for epoch %d: %v, checked as %v, want %v", epoch, code, checked, want)
		}
	}
}

func TestBecomeFollowerWhileLoading(t *testing.T) {
	h := newHarness(t, defaultSettings())
	h.becomeLeader(replicated(1, 1, 1))
	h.BecomeFollower(replicated(2, 2, 2))
	h.open()
	_, code, _ := h.Append(h.batch(1, 10), false, nil, 0)
	if code != errcode.NotLeaderOrFollower || h.Log().LatestEpoch() != ident.NoEpoch {
		t.Errorf("append: %v; the log's epoch is %d", code, h.Log().LatestEpoch())
	}
}

// A read that overlaps the end of the leadership may have seen a truncated and rewritten log.
func TestReadDuringStepDownReturnsNoRecords(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	for range 1000 { // enough that the read must search the file
		h.append(h.batch(1, 10), false, nil, 0)
	}
	h.replicateTo(1000)
	h.onOp("read", func() { h.BecomeFollower(replicated(2, 2, 2)) })
	res := h.Read(ReadRequest{Offset: 1, Epoch: ident.NoEpoch, LastFetchedEpoch: ident.NoEpoch, MaxBytes: 1 << 20})
	if res.Code != errcode.NotLeaderOrFollower || res.Region.Len > 0 {
		t.Errorf("got %v and %d bytes", res.Code, res.Region.Len)
	}
}

func TestWaitersSurviveANewEpochOfTheSameLeader(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	var o outcomes
	if _, code, _ := h.AppendWith(AppendOptions{Sync: true}, h.batch(1, 10), true, &o, 0); code != errcode.None {
		t.Fatal(code)
	}
	h.becomeLeader(replicated(1, 2, 1, 2, 3))
	h.replicateTo(1)
	o.expectNone(t, 0) // the sync is still required
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	o.expect(t, 0, errcode.None)
}

func TestISRBelowTheMinimum(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	var o outcomes
	h.append(h.batch(1, 10), true, &o, 0)
	h.becomeLeader(replicated(1, 1, 1))
	o.expect(t, 0, errcode.NotEnoughReplicasAfterAppend)
	if _, code, _ := h.Append(h.batch(1, 10), true, &o, 1); code != errcode.NotEnoughReplicas {
		t.Errorf("acks=all: %v", code)
	}
	h.append(h.batch(1, 10), false, nil, 0)
	if h.HighWatermark() != 0 {
		t.Errorf("high watermark %d", h.HighWatermark())
	}
	s := defaultSettings()
	h.Reconfigure(&s)
	if h.HighWatermark() != 2 {
		t.Errorf("high watermark %d after lowering min.insync.replicas", h.HighWatermark())
	}
}

// A reassignment that adds replicas does not raise the effective minimum until it completes.
func TestMinimumISRDuringReassignment(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	l := replicated(1, 1, 1)
	l.Adding = 2
	h.becomeLeader(l)
	if at := h.append(h.batch(1, 10), true, new(outcomes), 0); at.Pending {
		t.Error("the append waits for the new replicas")
	}
}

func TestExplicitlySyncedTopicWaitsForFollowersWithAcksOne(t *testing.T) {
	s := syncedSettings()
	s.IsFlushExplicit = true
	h := newReplicatedLeader(t, s)
	var o outcomes
	h.append(h.batch(1, 10), false, &o, 0)
	if err := h.Flush(); err != nil {
		t.Fatal(err)
	}
	o.expectNone(t, 0)
	h.replicateTo(1)
	o.expect(t, 0, errcode.None)
	h.becomeLeader(replicated(1, 1, 1))
	if _, code, _ := h.Append(h.batch(1, 10), false, &o, 1); code != errcode.NotEnoughReplicas {
		t.Errorf("below the minimum ISR: %v", code)
	}
}

// A late request from an abandoned connection must not leave an idle session's progress too low.
func TestLateFetchMakesTheSessionReadAgain(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	h.append(h.batch(1, 10), false, nil, 0)
	h.fetchAs(2, 1, 1)
	session := ReadyList{Follower: true}
	h.Watch(NewWatch(&session, nil))
	h.fetchAs(2, 0, ident.NoEpoch)
	if session.Wait(1) != nil {
		t.Error("the session was not woken")
	}
}

func TestRetentionKeepsUnreplicatedRecords(t *testing.T) {
	h := newReplicatedLeader(t, defaultSettings())
	s := *h.Settings()
	s.Log.SegmentBytes = 1000
	s.Log.RetentionMs = 1
	s.Log.DeleteEnabled = true
	h.Reconfigure(&s)
	for range 3 {
		h.append(h.batch(1, 800), false, nil, 0)
	}
	h.replicateTo(1)
	if _, err := h.ApplyRetention(time.Now().Add(time.Second)); err != nil || h.Log().Start() != 1 {
		t.Errorf("log start offset %d with high watermark 1: %v", h.Log().Start(), err)
	}
}
