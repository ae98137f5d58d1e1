package broker

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/group"
)

// A group that rebalances constantly evicts only its own entries. At the total limit, the oldest
// entry of any group is evicted.
func TestJournalIsBounded(t *testing.T) {
	var j groupJournal
	now := time.Unix(1000, 0)
	rebalance := func(name string, generation int32) {
		now = now.Add(time.Second)
		r := group.Rebalance{Group: name, Began: now, Triggers: []group.Trigger{{Cause: group.CauseJoin}}}
		j.add(r)
		if last := j.forGroup(name); !last[len(last)-1].Ended.IsZero() {
			t.Fatal("a rebalance in progress is not the last entry of its group")
		}
		r.Ended = now.Add(time.Second)
		r.Generation = generation
		r.Moved = 2
		r.TotalPause = time.Minute
		j.add(r)
	}
	rebalance("quiet", 1)
	for g := range int32(journalGroupMax + 10) {
		rebalance("restless", g)
	}
	list := j.forGroup("restless")
	if len(list) != journalGroupMax || list[0].Generation != 10 || len(j.forGroup("quiet")) != 1 {
		t.Errorf("%d entries from generation %d on, and %d of another group",
			len(list), list[0].Generation, len(j.forGroup("quiet")))
	}
	for g := range journalMax {
		rebalance(fmt.Sprint("one of many ", g), 1)
	}
	n := len(j.mu.entries)
	if n != journalMax || len(j.forGroup("quiet")) != 0 || len(j.forGroup("one of many 0")) != 1 {
		t.Errorf("%d entries in total", n)
	}
	s := j.totals()
	if s.ByCause[group.CauseJoin] != journalMax+journalGroupMax+11 || s.Moved != 2*s.ByCause[group.CauseJoin] ||
		s.TotalPause < time.Hour {
		t.Errorf("totals: %+v", s)
	}
}
