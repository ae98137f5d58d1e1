package txn_test

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/internal/testkit/soak"
)

// scenario holds the parameters of one simulation run.
type scenario struct {
	seed       uint64
	records    int  // in each input
	checkEvery int  // check replay equivalence every this many appends; 0 means every step
	crashAt    int  // 1-based append at which to force a coordinator crash; 0 for none
	written    bool // that append's records reach the log
}

// TestCrashAtEveryAppend runs the simulation once, checking replay equivalence after each step
// (INV-O4). For every append of either coordinator, it then reruns the simulation with a crash at
// that append, once with the records written and once without. The invariants of
// TestExactlyOnceSimulation must hold in every run.
func TestCrashAtEveryAppend(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	seeds := soak.Seeds{Regular: 1, Soak: 3}.Count()
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { crashAtEveryAppend(t, seed) })
	}
}

func crashAtEveryAppend(t *testing.T, seed uint64) {
	c := scenario{seed: seed, records: 12}
	defer func() { t.Logf("last scenario: %+v", c) }()
	for n := range runSimulation(t, c) {
		for _, written := range []bool{false, true} {
			c.checkEvery = 20
			c.crashAt = n + 1
			c.written = written
			if runSimulation(t, c) < c.crashAt {
				t.Fatal("the run is not deterministic: the same seed did not reach the same append")
			}
		}
	}
}
