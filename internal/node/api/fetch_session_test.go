package api

import (
	"testing"

	"github.com/moldau/moldau/internal/kit/env"
)

// The request of a busy session modifies its partitions without the cache's lock, so eviction and
// the metrics must not see the change before the request has ended.
func TestSessionCacheDoesNotReadBusyPartitions(t *testing.T) {
	b := &Broker{sessions: newFetchSessionCache(1)}
	withPartitions := func(n int) *fetchPartitions {
		return &fetchPartitions{order: make([]*cachedPartition, n)}
	}
	s := b.sessions.create(env.Real().Rand, withPartitions(3), false, sessionOwner{replica: -1}, 0)
	s.usedAt = 2 * evictionAge // old, but not idle
	s.partitions.order = s.partitions.order[:1]
	if _, n, _ := b.FetchSessions(); n != 3 {
		t.Errorf("%d partitions are reported during the request, want 3", n)
	}
	if b.sessions.create(env.Real().Rand, withPartitions(2), false, sessionOwner{replica: -1}, s.usedAt) != nil {
		t.Error("a session was evicted because of a change that is still in progress")
	}
	s.release()
	if _, n, _ := b.FetchSessions(); n != 1 {
		t.Errorf("%d partitions are reported after the request, want 1", n)
	}
}
