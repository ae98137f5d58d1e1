package coordinator

import (
	"testing"

	"github.com/moldau/moldau/internal/core/rsm"
)

func TestNobodyEntersPastWhatWaits(t *testing.T) {
	in := newInbox[rsm.Machine[rsm.Record]]()
	if in.putAlways(nil); in.enter() {
		t.Error("a job that waits was overtaken")
	}
	if in.take(nil); in.enter() {
		t.Error("two rounds at a time")
	}
	if in.leave(); !in.enter() {
		t.Error("an idle loop lets nobody in")
	}
}
