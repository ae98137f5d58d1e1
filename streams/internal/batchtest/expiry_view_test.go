package batchtest

import (
	"fmt"
	"testing"
	"time"
)

// loopsOverExpiringGroups has lookups that read the groups of expiring rows through a view.
func loopsOverExpiringGroups() map[string]func(loopInput, time.Duration) *generatedStream {
	all := map[string]func(loopInput, time.Duration) *generatedStream{
		"joined with its groups": func(in loopInput, grace time.Duration) *generatedStream {
			return lookUp(in.stream(2, 5, 8), in.joinWithGroups(in.expiringTable(0, grace)))
		},
		// The expiry does not wait for these lookups.
		"updates of another expiring table": func(in loopInput, grace time.Duration) *generatedStream {
			t := in.regroup(in.expiringTable(0, grace))
			return lookUp(in.rekey(lookUp(in.expiringUpdates(in.stream(1, 2, 5, 8)), t)), t)
		},
	}
	for _, name := range []string{"groups", "stored join of groups", "groups of unchanged values"} {
		all[name] = func(in loopInput, grace time.Duration) *generatedStream {
			t := tablesBehindExpiry()[name](in, grace)
			return lookUp(in.rekey(lookUp(in.stream(1, 2, 4, 5, 6, 8, 9), t)), t)
		}
	}
	return all
}

func TestViewOfExpiringGroups(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for name, topology := range loopsOverExpiringGroups() {
		for seed := range max(4, *loopSeeds/3) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				in := newLoopInput(seed, 600)
				grace := time.Duration(seed/2%2) * 150 * time.Millisecond
				r, plan := in.start(t, topology(in, grace))
				if seed%2 == 0 {
					r.sendWithFaults()
				} else {
					r.expectFewCommits(90)
				}
				if err := r.compare(true, r.read); err != nil || takesTurns(plan) {
					t.Errorf("the plan takes turns: %v; error %v", takesTurns(plan), err)
				}
				r.expectLate(0)
				r.expireAllRows()
				r.expectEmptyStores("-expiry")
				r.expectEmptyStores("-pending")
			})
		}
	}
}

// Updates that are out of order meet pending tombstones. No member may stay in the view.
func TestViewOfExpiringGroupsWithDisorder(t *testing.T) {
	t.Parallel()
	for seed := range max(4, *loopSeeds/3) {
		in := newLoopInput(seed, 600)
		s := loopsOverExpiringGroups()["groups"](in, 0 /* grace */)
		for n := range in.input {
			in.input[n].arrival += in.Int64N(2 * rowTTL)
		}
		r, _ := in.start(t, s)
		r.sendAll(false /* isLive */)
		if err := r.compare(true, r.read); err != nil && r.metricTotal("late_records_total") == 0 {
			t.Errorf("seed %d: no record is late, but %v", seed, err)
		}
		r.expectEmptyStores("-pending")
	}
}
