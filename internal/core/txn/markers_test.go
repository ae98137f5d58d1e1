package txn

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
)

// After a reload the markers are requested again, and the result of the other attempt arrives late,
// during the next transaction. It must not count for that transaction, although under version 1 the
// producer and partitions are the same (KAFKA-16352).
func TestKAFKA16352StaleMarkerResultIsIgnored(t *testing.T) {
	s := newHarness(t)
	for _, c := range []string{"init x", "add x 100/0 v=0 t-0", "commit x 100/0 v=0", "reload"} {
		s.run(c)
	}
	late := s.lastMarkers["x"]
	for _, c := range []string{"markers-written x", "add x 100/0 v=0 t-0", "commit x 100/0 v=0"} {
		s.run(c)
	}
	s.apply(s.m.OnMarkersWritten(s.now, rsm.NoTicket, late, late.Partitions))
	if state := s.m.byID["x"].state; state != PrepareCommit {
		t.Fatalf("state is %v after a stale marker result, want PrepareCommit", state)
	}
	s.run("markers-written x")
	if state := s.m.byID["x"].state; state != CompleteCommit {
		t.Fatalf("state is %v, want CompleteCommit", state)
	}
	s.wait(time.Minute)
}
