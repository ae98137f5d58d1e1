package api

import (
	"testing"
	"time"
)

func TestMarkerBarrierDefersWrites(t *testing.T) {
	g, written := newMarkerBarrier(), 0
	write := func() { written++ }
	ok := g.runExclusive(nil, func() {
		if g.enter(write); written != 0 {
			t.Error("a marker was written during the cut")
		}
	})
	if !ok || written != 1 {
		t.Fatalf("cut: %t, and %d written after it", ok, written)
	}
	if g.runExclusive(time.After(time.Millisecond), func() {}) {
		t.Error("a cut was taken while markers were under way")
	}
	if g.enter(write); written != 2 {
		t.Error("the gate stays shut after a time-out")
	}
	g.leave()
	empty := g.block()
	g.leave()
	<-empty
}
