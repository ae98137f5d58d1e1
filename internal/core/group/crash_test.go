package group

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/moldau/moldau/internal/testkit/soak"
)

// simParams configures one run of a randomized simulation.
type simParams struct {
	seed         uint64
	compareEvery int  // see harness
	crashAt      int  // 1-based append at which to force a crash; 0 for none
	written      bool // whether that append reaches the log
}

// TestCrashAtEveryAppend first runs each simulation with a reload check after every step (INV-O4).
// It then reruns it twice for each append before the convergence phase, crashing the coordinator at
// that append with and without its records written.
func TestCrashAtEveryAppend(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	seeds := soak.Seeds{Regular: 1, Soak: 3}.Count()
	for seed := range seeds {
		t.Run(fmt.Sprint("classic-", seed), func(t *testing.T) { crashAtEveryAppend(t, seed, simulateClassic) })
		t.Run(fmt.Sprint("consumer-", seed), func(t *testing.T) { crashAtEveryAppend(t, seed, simulateConsumers) })
	}
}

func crashAtEveryAppend(t *testing.T, seed uint64, simulate func(rapid.TB, simParams) (appends int)) {
	c := simParams{seed: seed}
	defer func() { t.Logf("last parameters: %+v", c) }()
	for n := range simulate(t, c) {
		for _, written := range []bool{false, true} {
			if t.Failed() {
				return
			}
			c = simParams{seed: seed, compareEvery: 150, crashAt: n + 1, written: written}
			if simulate(t, c) < c.crashAt {
				t.Fatal("the simulation is not deterministic: the rerun did not reach the same append")
			}
		}
	}
}
