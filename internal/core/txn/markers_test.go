package txn

import (
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
)

// TestKAFKA16352StaleMarkerResultIsIgnored: after a restart markers are asked for a second time, and the word of the first time comes late,
// in the next transaction. It says nothing of that one's markers, though producer and partitions are the same (version 1).
func TestKAFKA16352StaleMarkerResultIsIgnored(t *testing.T) {
	s := newHarness(t)
	for _, c := range []string{"init x", "add x 100/0 v=0 t-0", "commit x 100/0 v=0", "reload"} {
		s.run(c)
	}
	late := s.lastMarkers["x"]
	for _, c := range []string{"marked x", "add x 100/0 v=0 t-0", "commit x 100/0 v=0"} {
		s.run(c)
	}
	s.apply(s.m.OnMarkersWritten(s.now, rsm.NoTicket, late, late.Partitions))
	if state := s.m.byID["x"].state; state != PrepareCommit {
		t.Fatalf("the transaction is in %v, and none of its markers is known to be written", state)
	}
	s.run("marked x")
	if state := s.m.byID["x"].state; state != CompleteCommit {
		t.Fatalf("the transaction is in %v", state)
	}
	s.wait(time.Minute)
}
