package sim

import "time"

// wrongClockError exceeds retention.ms, offsets.retention.minutes and the expiration of transactional
// IDs, so that whatever trusts a wrong clock deletes records.
const wrongClockError = 8 * 24 * time.Hour

// breakClock makes the clock of a process jump forward, as after a suspended virtual machine.
//
// In a cluster, the first machine that it hits jumps by days, and its next process starts with a
// clock that is days ahead, days behind or right. The clocks of the others jump by minutes at most,
// and are set right by a restart.
func (sim *simulation) breakClock(m *machine) bool {
	// wrongClock is that first machine. skew is the error of the running process's clock, and
	// clockError that of the next process.
	if sim.wrongClock == nil && sim.committed.BrokerCount() > 1 {
		sim.wrongClock = m
	}
	if m != sim.wrongClock {
		m.node.skew += pick(sim.scheduler, 2*time.Second, 15*time.Minute)
		return true
	}
	m.clockError = pick(sim.scheduler, wrongClockError, -wrongClockError, 0)
	if sim.chance(0.5) {
		return sim.kill(m)
	}
	m.node.skew += wrongClockError
	return true
}
