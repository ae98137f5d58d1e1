package api

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

const (
	consumerMaxWait = 500 * time.Millisecond

	loadingPartition = "NOT_LEADER_OR_FOLLOWER 0 records"
	emptyPartition   = "NONE 0 records"
)

// createHalfLoadedTopic creates the topic "t". Partition 0 is empty, and partition 1 is loading
// until the test calls finishLoading.
func (h *harness) createHalfLoadedTopic() (id ident.TopicID, finishLoading func()) {
	h.deferLogOpen = true
	id = h.createTopic("t", 2)
	h.deferredOpens[0]()
	return id, h.deferredOpens[1]
}

// createRecoveredTopic creates the durable topic "t" as it is after a crash. Its only partition has a
// batch for each value and the checkpointed high watermark hw, and is not synced before Flush.
func (h *harness) createRecoveredTopic(hw moldau.Offset, values ...string) *partition.Partition {
	h.enableDurableMode()
	h.deferLogOpen = true
	p := h.Partitions.Get(h.createTopic("t", 1), 0)
	log, err := commitlog.Open(commitlog.Options{
		FS:        h.Env.FS,
		Now:       h.Env.Clock.Now,
		Dir:       h.dir + "/recovered",
		Partition: p.Name,
		TopicID:   p.ID,
		Config:    p.Settings().Log,
	})
	if err != nil {
		h.t.Fatal(err)
	}
	for _, value := range values {
		if _, err := log.Append(batchOf(h.t, value), 0); err != nil {
			h.t.Fatal(err)
		}
	}
	if err := p.FinishLoading(log, hw); err != nil {
		h.t.Fatal(err)
	}
	return p
}

// expectFetch sends req with consumerMaxWait, and checks the partitions and the delay of the
// response.
func (h *harness) expectFetch(req *kmsg.FetchRequest, want map[int32]string, after time.Duration) *kmsg.FetchResponse {
	h.t.Helper()
	req.MaxWaitMillis = int32(consumerMaxWait.Milliseconds())
	start := time.Now()
	resp := call[*kmsg.FetchResponse](h, req, 18)
	if got, took := summarizeFetch(resp), time.Since(start); !maps.Equal(got, want) || took != after {
		h.t.Errorf("session epoch %d: got %v after %v, want %v after %v", req.SessionEpoch, got, took, want, after)
	}
	return resp
}

// Java's FetchSessionHandler discards a full response that lacks a partition of the request.
func TestFullFetchListsALoadingPartition(t *testing.T) {
	for _, sessionEpoch := range []int32{-1, 0} {
		synctest.Test(t, func(t *testing.T) {
			h := newHarness(t)
			id, _ := h.createHalfLoadedTopic()
			req := fetchRequest(id, 0, sessionEpoch, map[int32]moldau.Offset{0: 0, 1: 0})
			want := map[int32]string{0: "NONE 1 records", 1: loadingPartition}
			time.AfterFunc(time.Millisecond, func() { h.produce("t", 0, "a") })
			h.expectFetch(req, want, time.Millisecond) // the error does not end the wait
			h.expectFetch(req, want, 0)
		})
	}
}

// An empty response would tell a consumer such as `kcat -e` that it has read the whole partition.
func TestFetchFindsNoFalseEndAfterACrash(t *testing.T) {
	for _, isIncremental := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			h := newHarness(t)
			p := h.createRecoveredTopic(1 /* hw */, "a", "b", "c")
			var session, epoch int32
			expect := func(at moldau.Offset, want string, after time.Duration) {
				t.Helper()
				req := fetchRequest(p.ID, session, epoch, map[int32]moldau.Offset{0: at})
				resp := h.expectFetch(req, map[int32]string{0: want}, after)
				if isIncremental {
					session = resp.SessionID
					epoch++
				}
			}
			expect(0, "NONE 1 records", 0) // these stay readable if a full disk delays the sync
			expect(1, loadingPartition, consumerMaxWait)
			expect(2, loadingPartition, consumerMaxWait)
			time.AfterFunc(time.Millisecond, func() {
				if err := p.Flush(); err != nil {
					t.Error(err)
				}
			})
			expect(1, "NONE 2 records", time.Millisecond)
			atEnd := fetchRequest(p.ID, 0, -1, map[int32]moldau.Offset{0: 3})
			h.expectFetch(atEnd, map[int32]string{0: emptyPartition}, consumerMaxWait)
		})
	}
}

func TestIncrementalFetchReportsALoadingPartitionWhenItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		id, finishLoading := h.createHalfLoadedTopic()
		session := call[*kmsg.FetchResponse](h, fetchRequest(id, 0, 0, map[int32]moldau.Offset{0: 0}), 18).SessionID
		loading := map[int32]string{1: loadingPartition}
		h.expectFetch(fetchRequest(id, session, 1, map[int32]moldau.Offset{1: 0}), loading, consumerMaxWait)
		h.expectFetch(fetchRequest(id, session, 2, nil), loading, consumerMaxWait)

		// A response that leaves the error out does not make the session forget it.
		h.produce("t", 0, "a")
		h.expectFetch(fetchRequest(id, session, 3, nil), map[int32]string{0: "NONE 1 records"}, 0)
		h.expectFetch(fetchRequest(id, session, 4, map[int32]moldau.Offset{0: 1}), loading, consumerMaxWait)

		finishLoading()
		h.expectFetch(fetchRequest(id, session, 5, nil), map[int32]string{1: emptyPartition}, consumerMaxWait)
		h.expectFetch(fetchRequest(id, session, 6, nil), nil, consumerMaxWait)
	})
}

// A consumer computes its lag from these offsets (W-41).
func TestIncrementalFetchReportsNewOffsetsWhenItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		id := h.createTopic("t", 2)
		h.produce("t", 1, "a")
		session := call[*kmsg.FetchResponse](h, fetchRequest(id, 0, 0, map[int32]moldau.Offset{0: 0}), 18).SessionID
		added := fetchRequest(id, session, 1, map[int32]moldau.Offset{1: 1})
		h.expectFetch(added, map[int32]string{1: emptyPartition}, consumerMaxWait)
		h.expectFetch(fetchRequest(id, session, 2, nil), nil, consumerMaxWait)
	})
}

func TestIncrementalFetchReportsAnUnknownLeaderEpochWhenItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		id := h.createTopic("t", 1)
		fetch := func(session, epoch int32, offsets map[int32]moldau.Offset) *kmsg.FetchResponse {
			req := fetchRequest(id, session, epoch, offsets)
			req.ReplicaState.ID = 2
			if len(offsets) > 0 {
				req.Topics[0].Partitions[0].CurrentLeaderEpoch = 5
			}
			return h.expectFetch(req, map[int32]string{0: "UNKNOWN_LEADER_EPOCH 0 records"}, consumerMaxWait)
		}
		session := fetch(0, 0, map[int32]moldau.Offset{0: 0}).SessionID
		fetch(session, 1, nil)
	})
}
