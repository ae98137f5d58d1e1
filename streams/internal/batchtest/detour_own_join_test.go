package batchtest

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

// lookupsInOwnJoins has streams in which each record both changes a table join and looks it up.
func lookupsInOwnJoins() map[string]func(s valueStream) valueStream {
	isKept := func(_ string, v int64) bool { return v%3 != 0 }
	return map[string]func(valueStream) valueStream{
		"groups": func(s valueStream) valueStream { return enrich(s, joinOwnGroups(s.ToTable())) },
		"groups before the update": func(s valueStream) valueStream {
			first := s.Peek(func(string, int64) {})
			return enrich(first, joinOwnGroups(s.ToTable()))
		},
		"groups of sums": func(s valueStream) valueStream {
			return enrich(s, joinOwnGroups(s.GroupByKey().Reduce(sum)))
		},
		"groups of versions": func(s valueStream) valueStream {
			return enrich(s, joinOwnGroups(s.ToTable(streams.Versioned(time.Hour))))
		},
		"groups between filters": func(s valueStream) valueStream {
			return enrich(s, joinOwnGroups(s.ToTable().Filter(isKept)).Filter(isKept))
		},
		"two groupings": func(s valueStream) valueStream {
			t := s.ToTable()
			return enrich(s, streams.JoinTables(totalsByGroup(t), joinOwnGroups(t), pair))
		},
		"foreign key": func(s valueStream) valueStream {
			t := s.ToTable()
			return enrich(s, joinByPayee(t, t))
		},
		"foreign key of filtered sums": func(s valueStream) valueStream {
			return enrich(s, joinByPayee(s.ToTable(), s.GroupByKey().Reduce(sum).Filter(isKept)))
		},
	}
}

func TestLookupsInOwnJoinsEqualTurns(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for name, lookup := range lookupsInOwnJoins() {
		kind := tableKind{join: func(in loopInput) valueStream { return lookup(in.stream(0, 3, 6).Stream) }}
		for seed := range max(1, *loopSeeds/12) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				want := kind.run(t, seed, (*generatedRun).sendInTurns)
				for mode, send := range map[string]func(*generatedRun){
					"backlog": func(r *generatedRun) { r.expectFewCommits(60) },
					"faults":  (*generatedRun).sendWithFaults,
				} {
					got := kind.run(t, seed, send)
					if len(got) == 0 || !maps.EqualFunc(got, want, slices.Equal) {
						t.Errorf("%s: got %q, want %q", mode, got, want)
					}
				}
			})
		}
	}
}

// The table is ahead of these lookups, so its own store cannot tell that they are out of order.
func TestLookupBehindATableDetourIsCountedAsLate(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		times []int64 // even for updates, and odd for lookups
		late  int
	}{
		"in order":                    {times: []int64{1000, 2001, 3000, 4000}, late: 0},
		"lookup after a later update": {times: []int64{1000, 3000, 2001, 4000}, late: 1},
		"update after a later lookup": {times: []int64{1000, 3001, 2000, 4000}, late: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 0)
			s := in.stream()
			rows := withParity(s, 0).ToTable()
			groups := streams.GroupTable(rows, func(_ string, v int64) (string, int64) { return "b", v })
			joined := streams.LeftJoinTables(rows, groups.Count(), pairWithOptional)
			r, plan := in.start(t, &generatedStream{Stream: enrich(withParity(s, 1).Stream, joined)})
			if takesTurns(plan) {
				t.Error("the plan takes turns")
			}
			for _, at := range test.times {
				r.sendAt("in0", "a", at)
			}
			r.settle()
			r.expectLate(test.late)
		})
	}
}

// A view shows each update of its store, so the two sides of a join before it must stay in order.
func TestViewBehindAJoinWithOwnGroups(t *testing.T) {
	t.Parallel()
	keepAll := func(string, int64) bool { return true }
	in := newLoopInput(1, 200)
	joined := in.joinWithGroups(in.table(0))
	stored := joined.Filter(keepAll, streams.Materialized("stored"))
	joined.Table = stored.Filter(keepAll)
	r, _ := in.start(t, lookUp(in.stream(2, 5, 7), joined))
	r.expectFewCommits(60)
	r.expectLate(0)
	if err := r.compare(true, r.read); err != nil {
		t.Error(err)
	}
}

// A lookup computes these rows from the views of both sides, so the order of the stored ones is irrelevant.
func TestStoredJoinOfExpiringRowsHasNoLateUpdates(t *testing.T) {
	t.Parallel()
	stored := streams.Materialized("stored")
	for name, join := range map[string]func(in loopInput, l, r generatedTable) generatedTable{
		"join": func(in loopInput, l, r generatedTable) generatedTable { return in.outerJoin(l, r, stored) },
		"filter": func(in loopInput, l, r generatedTable) generatedTable {
			return in.filterTable(in.outerJoin(l, r), stored)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 200)
			rows := in.expiringTable(0, 0 /* grace */)
			r, _ := in.start(t, lookUp(in.stream(2, 7), join(in, rows, in.regroup(rows))))
			r.expectFewCommits(60)
			r.expectLate(0)
			if err := r.compare(true, r.read); err != nil {
				t.Error(err)
			}
		})
	}
}
