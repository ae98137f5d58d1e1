package sim

import (
	"testing"
	"time"
)

// A seed stops reproducing a bug when the code changes, so a bug that needs a whole cluster gets a
// scripted scenario here.

// runScenario forms the cluster of p, starts the workload and calls script. The cluster must then
// converge.
func runScenario(t *testing.T, p plan, script func(sim *simulation)) {
	t.Helper()
	sim := newSimulation(newScheduler(1, nil), p)
	err := sim.execute(func() {
		sim.operator.every(300*time.Millisecond, sim.administer)
		sim.await(func() bool { return len(sim.clients) > 0 })
		sim.runFor(time.Second)
		script(sim)
		sim.finishing = true
		sim.awaitConvergence()
	})
	if err != nil {
		t.Error(err)
	}
}

func scenarioPlan() plan {
	p := costPlan(3)
	p.dedicated, p.partitions, p.timeouts.fetchWait = false, 1, 500*time.Millisecond
	return p
}

// TestObserversReturnToSoleVoter covers observers that have each other as seeds. After they had
// failed to reach the only voter, they asked only each other for the leader.
func TestObserversReturnToSoleVoter(t *testing.T) {
	t.Parallel()
	p := scenarioPlan()
	p.voters, p.faults = 1, []fault{{name: voterChangeFault}}
	runScenario(t, p, func(sim *simulation) {
		m := sim.machines[0]
		m.crash(func() {})
		sim.runFor(3 * time.Second)
		m.start()
	})
}
