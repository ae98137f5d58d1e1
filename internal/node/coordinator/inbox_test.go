package coordinator

import (
	"testing"

	"github.com/moldau/moldau/internal/core/rsm"
)

func TestNobodyEntersPastWhatWaits(t *testing.T) {
	in := newInbox[rsm.Machine[rsm.Record]]()
	if in.putInternal(nil); in.enter() {
		t.Error("a job that waits was overtaken")
	}
	if in.beginRound(nil); in.enter() {
		t.Error("two rounds at a time")
	}
	if in.endRound(); !in.enter() {
		t.Error("an idle loop lets nobody in")
	}
}
