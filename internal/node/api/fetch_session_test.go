package api

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
)

// The request of a busy session modifies its partitions without the cache's lock, so eviction and
// the metrics must not see the change before the request has ended.
func TestSessionCacheDoesNotReadBusyPartitions(t *testing.T) {
	h := &Handlers{sessions: newFetchSessionCache(1)}
	withPartitions := func(n int) *fetchPartitions {
		return &fetchPartitions{order: make([]*cachedPartition, n)}
	}
	s := h.sessions.create(env.Real().Rand, withPartitions(3), false, sessionOwner{replica: -1}, 0)
	s.usedAt = 2 * evictionAge // old, but not idle
	s.partitions.order = s.partitions.order[:1]
	if _, n, _ := h.FetchSessions(); n != 3 {
		t.Errorf("%d partitions are reported during the request, want 3", n)
	}
	if h.sessions.create(env.Real().Rand, withPartitions(2), false, sessionOwner{replica: -1}, s.usedAt) != nil {
		t.Error("a session was evicted because of a change that is still in progress")
	}
	s.release()
	if _, n, _ := h.FetchSessions(); n != 1 {
		t.Errorf("%d partitions are reported after the request, want 1", n)
	}
}

func TestOnePrincipalCannotTakeTheSessionCache(t *testing.T) {
	cache := newFetchSessionCache(10)
	create := func(principal string, partitions int, now int64) bool {
		for _, s := range cache.byID {
			s.usedAt = now
		}
		set := &fetchPartitions{order: make([]*cachedPartition, partitions)}
		return cache.create(env.Real().Rand, set, false, sessionOwner{replica: -1, principal: principal}, now) != nil
	}
	for range 10 {
		create("User:greedy", 100, 0)
	}
	if !create("User:alice", 1, 0) {
		t.Error("another principal got no session")
	}
	if create("User:greedy", 100, 2*evictionAge) {
		t.Error("the principal with the most sessions has evicted the only one of another")
	}
}

// Only the first batch of a response may exceed the limits (KIP-74).
func TestBusyPartitionDoesNotStarveALargeBatch(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 2)
	fetch := func(session, epoch int32, offsets map[int32]moldau.Offset) *kmsg.FetchResponse {
		req := fetchRequest(id, session, epoch, offsets)
		for i := range req.Topics[0].Partitions {
			req.Topics[0].Partitions[i].PartitionMaxBytes = 500
		}
		return call[*kmsg.FetchResponse](h, req, 18)
	}
	session := fetch(0, 0, map[int32]moldau.Offset{0: 0, 1: 0}).SessionID
	for range 20 {
		call[*kmsg.ProduceResponse](h, produceRequest("t", 0, acksOne, batchOf(t, strings.Repeat("x", 300))), 9)
	}
	call[*kmsg.ProduceResponse](h, produceRequest("t", 1, acksOne, batchOf(t, strings.Repeat("x", 1000))), 9)
	for round := range int32(3) {
		for _, p := range fetch(session, round+1,
			map[int32]moldau.Offset{0: moldau.Offset(round)}).Topics[0].Partitions {
			if p.Partition == 1 && len(p.RecordBatches) > 0 {
				return
			}
		}
	}
	t.Error("the large batch was not returned")
}
