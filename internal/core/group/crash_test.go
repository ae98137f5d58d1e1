package group

import (
	"flag"
	"fmt"
	"testing"

	"pgregory.net/rapid"
)

var seeds = flag.Uint64("seeds", 3, "how many seeds of each walk crash at every append")

// simParams is how a walk goes.
type simParams struct {
	seed         uint64
	compareEvery int  // see stage
	crashAt      int  // the append, from 1, at which the coordinator is lost, beside those that the seed chooses; 0: none
	written      bool // the log has the records of that append
}

// TestCrashAtEveryAppend goes a walk once with a comparison after each step (O4), and then twice for each append of a request or a tick
// before the group is left to settle: the coordinator is lost there, with the records written and without, and the walk goes on to its end.
func TestCrashAtEveryAppend(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for seed := range *seeds {
		t.Run(fmt.Sprint("classic-", seed), func(t *testing.T) { crashAtEveryAppend(t, seed, simulateClassic) })
		t.Run(fmt.Sprint("consumer-", seed), func(t *testing.T) { crashAtEveryAppend(t, seed, simulateConsumers) })
	}
}

func crashAtEveryAppend(t *testing.T, seed uint64, simulate func(rapid.TB, simParams) (appends int)) {
	c := simParams{seed: seed}
	defer func() { t.Logf("the last course was %+v", c) }()
	for n := range simulate(t, c) {
		for _, written := range []bool{false, true} {
			if t.Failed() {
				return
			}
			c = simParams{seed: seed, compareEvery: 150, crashAt: n + 1, written: written}
			if simulate(t, c) < c.crashAt {
				t.Fatal("the seed does not lead to the same append again")
			}
		}
	}
}
