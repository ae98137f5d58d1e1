package txn_test

import (
	"flag"
	"fmt"
	"testing"
)

var seeds = flag.Uint64("seeds", 3, "how many seeds crash at every append")

// scenario is how a world goes.
type scenario struct {
	seed       uint64
	records    int  // in each input
	checkEvery int  // compare after each so many appends only; 0: after each step
	crashAt    int  // the append, from 1, at which its coordinator is lost, beside those that the seed chooses; 0: none
	written    bool // the log has the records of that append
}

// TestCrashAtEveryAppend copies once with a comparison after each step (O4), and then twice for each append of a request or a tick, of either
// coordinator: that is lost there, with the records written and without, and all that TestExactlyOnceSimulation asks for holds in the end.
func TestCrashAtEveryAppend(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { crashAtEveryAppend(t, seed) })
	}
}

func crashAtEveryAppend(t *testing.T, seed uint64) {
	c := scenario{seed: seed, records: 12}
	defer func() { t.Logf("the last course was %+v", c) }()
	for n := range runSimulation(t, c) {
		for _, written := range []bool{false, true} {
			c.checkEvery, c.crashAt, c.written = 20, n+1, written
			if runSimulation(t, c) < c.crashAt {
				t.Fatal("the seed does not lead to the same append again")
			}
		}
	}
}
