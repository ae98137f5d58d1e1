package sim

import "time"

// wrongClockError exceeds retention.ms, offsets.retention.minutes and the expiration of transactional
// IDs, so that whatever trusts a wrong clock deletes records.
const wrongClockError = 8 * 24 * time.Hour

// breakClock makes the clock of a process jump forward, as after a suspended virtual machine. It
// reports whether the fault was injected.
//
// With several brokers, the first machine that this fault hits becomes sim.wrongClock. Its clock
// jumps by days or its process is killed, and its next process starts with a clock that is days
// ahead, days behind or right. The clocks of other machines jump by minutes at most, and a restart
// sets them right.
func (sim *simulation) breakClock(m *machine) bool {
	// skew is the error of the running process's clock, and clockError that of the next process.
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
