package disk

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestCompactionsArePostponed checks that no compaction runs before enable or during an ingestion
// burst, and that they run afterwards.
func TestCompactionsArePostponed(t *testing.T) {
	t.Parallel()
	c := newCompactionScheduler()
	ended := make(chan struct{}, 1)
	o := &pebble.Options{
		FS:                    vfs.NewMem(),
		L0StopWritesThreshold: 100,
		EventListener: &pebble.EventListener{CompactionEnd: func(pebble.CompactionInfo) {
			select {
			case ended <- struct{}{}:
			default:
			}
		}},
	}
	o.Experimental.CompactionScheduler = c
	db, err := pebble.Open("state", o)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	fill := func() {
		for n := range 20 {
			for key := range 100 {
				if err := db.Set(fmt.Appendf(nil, "%03d", key), fmt.Appendf(nil, "%d", n), pebble.NoSync); err != nil {
					t.Fatal(err)
				}
			}
			if err := db.Flush(); err != nil {
				t.Fatal(err)
			}
		}
	}
	fill()
	if m := db.Metrics(); m.Compact.Count != 0 || m.Levels[0].Sublevels < 10 {
		t.Fatalf("%d compactions, %d L0 sublevels", m.Compact.Count, m.Levels[0].Sublevels)
	}
	c.mu.ingests = 1
	c.enable()
	fill()
	if n := db.Metrics().Compact.Count; n != 0 {
		t.Fatalf("%d compactions during an ingestion burst", n)
	}
	c.endBurst()
	for range 2 { // the postponed compactions, then new ones
		for db.Metrics().Levels[0].Sublevels >= 10 {
			select {
			case <-ended:
			case <-time.After(time.Minute):
				t.Fatalf("%d L0 sublevels were not compacted", db.Metrics().Levels[0].Sublevels)
			}
		}
		fill()
	}
}

// fastCompactionDB has one waiting compaction, which ends before Schedule returns.
type fastCompactionDB struct {
	pebble.DBForCompaction
	hasCompacted bool
}

func (db *fastCompactionDB) Schedule(grant pebble.CompactionGrantHandle) bool {
	if db.hasCompacted {
		return false
	}
	db.hasCompacted = true
	grant.Done()
	return true
}

// TestCompactionEndsDuringSchedule checks that such a compaction does not block the later ones.
func TestCompactionEndsDuringSchedule(t *testing.T) {
	t.Parallel()
	c := newCompactionScheduler()
	c.Register(1, &fastCompactionDB{})
	c.enable()
	if granted, _ := c.TrySchedule(); !granted {
		t.Error("a compaction was denied although none is running")
	}
	c.Unregister()
}
