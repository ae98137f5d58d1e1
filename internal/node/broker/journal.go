package broker

import (
	"maps"
	"slices"
	"sync"

	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/node/status"
)

// What the journal keeps: an entry has some kilobytes at most, so that all of it stays below 10 MB.
const (
	journalGroupMax = 50
	journalMax      = 2000
)

// groupJournal is the rebalances of the groups that this broker coordinates, the oldest first, since it started. A machine that is
// loaded again or given up leaves it as it is.
type groupJournal struct {
	mu struct {
		sync.Mutex
		entries []*group.Rebalance
		totals  status.Rebalances
	}
}

// add takes in a rebalance that has begun or ended.
func (j *groupJournal) add(r group.Rebalance) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !r.Ended.IsZero() {
		j.addToTotalsLocked(r)
	}
	oldest, entries := 0, 0 // of this group
	for i, o := range slices.Backward(j.mu.entries) {
		if o.Group != r.Group {
			continue
		}
		if o.Ended.IsZero() && o.Began.Equal(r.Began) { // now it has ended
			*o = r
			return
		}
		oldest, entries = i, entries+1
	}
	if entries == journalGroupMax {
		j.mu.entries = slices.Delete(j.mu.entries, oldest, oldest+1)
	}
	if len(j.mu.entries) == journalMax {
		j.mu.entries = slices.Delete(j.mu.entries, 0, 1)
	}
	j.mu.entries = append(j.mu.entries, &r)
}

func (j *groupJournal) addToTotalsLocked(r group.Rebalance) {
	s := &j.mu.totals
	if s.ByCause == nil {
		s.ByCause = map[group.Cause]int64{}
	}
	s.ByCause[r.Triggers[0].Cause]++
	s.Duration += r.Ended.Sub(r.Began)
	s.Moved += int64(max(r.Moved, 0))
	s.TotalPause += r.TotalPause
}

// forGroup is the entries of a group.
func (j *groupJournal) forGroup(name string) []group.Rebalance {
	j.mu.Lock()
	defer j.mu.Unlock()
	var list []group.Rebalance
	for _, r := range j.mu.entries {
		if r.Group == name {
			list = append(list, *r)
		}
	}
	return list
}

func (j *groupJournal) totals() status.Rebalances {
	j.mu.Lock()
	defer j.mu.Unlock()
	s := j.mu.totals
	s.ByCause = maps.Clone(s.ByCause)
	return s
}

// Journal implements status.Source.
func (s statusSource) Journal(name string) []group.Rebalance { return s.b.journal.forGroup(name) }
