package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/testkit/soak"
)

// These scenarios use Kafka's default timeouts. Each runs with combined and with dedicated
// controllers, and with several seeds, which shift the fault against the periodic messages.

// sickScenario is a running cluster in which every broker leads a partition.
type sickScenario struct {
	*simulation
	t *testing.T
}

func runSick(t *testing.T, adjust func(*plan), script func(sickScenario)) {
	t.Parallel()
	seeds := soak.Seeds{Short: 1, Regular: 1, Soak: 3}.Count()
	for _, dedicated := range []bool{false, true} {
		for seed := range seeds {
			p := scenarioPlan()
			p.dedicated = dedicated
			p.partitions = 3
			p.coordinators = true
			if adjust != nil {
				adjust(&p)
			}
			sim := newSimulation(newScheduler(seed, nil), p)
			err := sim.execute(func() {
				sim.operator.every(300*time.Millisecond, sim.administer)
				sim.await(func() bool { return len(sim.clients) > 0 })
				sim.runFor(sim.between(3*time.Second, 5*time.Second))
				script(sickScenario{sim, t})
				sim.finishing = true
				sim.awaitConvergence()
			})
			if err != nil {
				t.Errorf("dedicated=%t seed=%d: %v", dedicated, seed, err)
			}
		}
	}
}

// victim returns a broker that leads a data partition and is not the active controller.
func (s sickScenario) victim() *machine {
	for _, p := range s.committed.Topic(dataTopic).Partitions {
		if m := s.machines[p.Leader]; m != s.activeController().machine {
			return m
		}
	}
	panic("the active controller leads all partitions")
}

func (s sickScenario) controller() *machine { return s.activeController().machine }

func (s sickScenario) pauseFor(m *machine, d time.Duration) {
	m.node.paused = true
	s.operator.after(d, m.node.resume)
}

// leaders returns the leaders and leader epochs of all partitions.
func (s sickScenario) leaders() (all string) {
	for t := range s.committed.Topics() {
		for _, p := range t.Partitions {
			all += fmt.Sprintf("%d/%d ", p.Leader, p.LeaderEpoch)
		}
	}
	return all
}

// expectCalm checks that no leader moves for the time d (INV-H2).
func (s sickScenario) expectCalm(d time.Duration) {
	before := s.leaders()
	s.runFor(d)
	if after := s.leaders(); after != before {
		s.failf("INV-H2: the leaders and their epochs have changed from %s to %s", before, after)
	}
}

// expectWithin checks that all partitions satisfy ok within the time d (INV-H3).
func (s sickScenario) expectWithin(d time.Duration, what string, ok func(*metadata.Partition) bool) {
	done := func() bool {
		for t := range s.committed.Topics() {
			if slices.ContainsFunc(t.Partitions, func(p *metadata.Partition) bool { return !ok(p) }) {
				return false
			}
		}
		return true
	}
	if !done() && !s.runUntil(s.now+d, done) {
		s.failf("INV-H3: after %v, not all partitions %s", d, what)
	}
}

// expectReplaced checks that m leaves all ISRs within the time d, and that writes then go on.
func (s sickScenario) expectReplaced(m *machine, d time.Duration) {
	s.expectWithin(d, "have replaced the sick broker", func(p *metadata.Partition) bool {
		return len(p.ISR) == 2 && !slices.Contains(p.ISR, m.id)
	})
	s.expectWrites()
}

func (s sickScenario) expectWrites() {
	s.runFor(time.Second)
	before := s.coverage[batchesAcknowledged]
	if !s.runUntil(s.now+10*time.Second, func() bool { return s.coverage[batchesAcknowledged] > before }) {
		s.failf("INV-H3: writes have not resumed")
	}
}

func TestShortFaultsMoveNoLeader(t *testing.T) {
	roles := map[string]func(sickScenario) *machine{
		"broker":     sickScenario.victim,
		"controller": sickScenario.controller,
	}
	faults := map[string]func(sickScenario, *machine){
		"pause":         func(s sickScenario, m *machine) { s.pauseFor(m, time.Second) },
		"proxy restart": func(_ sickScenario, m *machine) { m.stopProxy(time.Second) },
	}
	for role, choose := range roles {
		for name, inject := range faults {
			t.Run(name+" of a "+role, func(t *testing.T) {
				runSick(t, nil, func(s sickScenario) {
					for range 3 {
						inject(s, choose(s))
						s.expectCalm(s.between(3*time.Second, 4*time.Second))
					}
				})
			})
		}
	}
}

func TestPauseOfAllNodesMovesNoLeader(t *testing.T) {
	runSick(t, nil, func(s sickScenario) {
		for _, m := range s.machines {
			s.pauseFor(m, 6*time.Second+s.between(0, 300*time.Millisecond))
		}
		s.expectCalm(12 * time.Second)
	})
}

func TestLongRoundTripsMoveNoLeader(t *testing.T) {
	runSick(t, nil, func(s sickScenario) {
		s.net.latencyMin = 90 * time.Millisecond
		s.net.latencyMax = 110 * time.Millisecond
		s.expectCalm(10 * time.Second)
		s.pauseFor(s.victim(), time.Second)
		s.expectCalm(5 * time.Second)
	})
}

func TestEquallySlowDisksMoveNoLeader(t *testing.T) {
	for _, latency := range []time.Duration{1500 * time.Millisecond, 6 * time.Second} {
		t.Run(latency.String(), func(t *testing.T) {
			runSick(t, nil, func(s sickScenario) {
				for _, m := range s.brokers {
					m.slowDownDisk(latency, 15*time.Second)
				}
				s.expectCalm(25 * time.Second)
			})
		})
	}
}

func TestSilentBrokerIsReplaced(t *testing.T) {
	runSick(t, nil, func(s sickScenario) {
		m, limit := s.victim(), 1400*time.Millisecond
		if s.plan.dedicated {
			limit += 400 * time.Millisecond // an observer is heard less often
		}
		s.pauseFor(m, 15*time.Second)
		s.expectReplaced(m, limit)
	})
}

func TestSilentControllerIsReplaced(t *testing.T) {
	runSick(t, func(p *plan) { p.dedicated = false }, func(s sickScenario) {
		m, begun := s.controller(), s.now
		s.pauseFor(m, 15*time.Second)
		s.expectReplaced(m, 1500*time.Millisecond)
		s.await(func() bool { return s.committed.Broker(m.id).Fenced })
		if took := s.now - begun; took > s.plan.timeouts.session+300*time.Millisecond {
			s.failf("the silent controller was fenced after %v", took)
		}
	})
}

func TestSilentDedicatedControllerMovesNoLeader(t *testing.T) {
	runSick(t, func(p *plan) { p.dedicated = true }, func(s sickScenario) {
		s.pauseFor(s.controller(), 8*time.Second)
		s.expectCalm(12 * time.Second)
	})
}

func TestProxyDoesNotHideAnExit(t *testing.T) {
	runSick(t, nil, func(s sickScenario) {
		m := s.victim()
		m.proxied = true
		n := m.node
		n.exit()
		n.announceExit()
		s.expectReplaced(m, 1800*time.Millisecond)
		m.start()
	})
}

func TestSickDiskIsReplaced(t *testing.T) {
	for name, inject := range map[string]func(*machine){
		"hung": func(m *machine) { m.hangDisk(20 * time.Second) },
		"slow": func(m *machine) { m.slowDownDisk(3*time.Second, 20*time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			runSick(t, nil, func(s sickScenario) {
				m := s.victim()
				inject(m)
				s.expectReplaced(m, 6*time.Second)
				s.runFor(20 * time.Second) // a disk that was slow must then stay quick for a while
			})
		})
	}
}

func TestSlowDiskStopsSettingThePace(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates minutes")
	}
	for name, c := range map[string]struct{ factor, minISR, members int }{
		"three replicas": {factor: 3, minISR: 2, members: 2},
		"all are needed": {factor: 3, minISR: 3, members: 3},
		"two replicas":   {factor: 2, minISR: 1, members: 2},
	} {
		t.Run(name, func(t *testing.T) {
			runSick(t, func(p *plan) {
				p.synced, p.diskSpeed, p.coordinators = true, quickDisk, false
				p.replicationFactor, p.minISR = c.factor, c.minISR
			}, func(s sickScenario) {
				m := s.victim()
				m.slowDownDisk(160*time.Millisecond, 55*time.Second)
				s.expectCalm(25 * time.Second)
				isRelieved := func(p *metadata.Partition) bool {
					return p.Leader != m.id && len(p.ISR) == c.members && slices.Contains(p.ISR, p.Leader)
				}
				s.expectWithin(15*time.Second, "have relieved the slow broker", isRelieved)
				s.expectWrites()
				s.expectCalm(25 * time.Second)
				s.expectWithin(0, "are still without it", isRelieved)
			})
		})
	}
}

func TestUnreachableLeaderIsReplaced(t *testing.T) {
	runSick(t, func(p *plan) { p.timeouts.imbalanceCheck = 3 * time.Second }, func(s sickScenario) {
		m := s.victim()
		m.portBlockedUntil = s.now + 30*time.Second
		s.expectWithin(6*time.Second, "have another leader and keep their ISR", func(p *metadata.Partition) bool {
			return p.Leader != m.id && len(p.ISR) == 3
		})
		s.expectCalm(10 * time.Second) // it must not be elected as the preferred leader
		s.expectWrites()
		s.expectWithin(30*time.Second, "have their preferred leader", func(p *metadata.Partition) bool {
			return p.Leader == p.Replicas[0]
		})
	})
}

func TestFollowerThatCannotReachItsLeaderLeaves(t *testing.T) {
	runSick(t, func(p *plan) { p.dedicated = true }, func(s sickScenario) {
		leader := s.victim()
		follower := s.brokers[(slices.Index(s.brokers, leader)+1)%3]
		s.cutLink(follower, leader, 20*time.Second)
		before := s.leaders()
		s.expectWithin(6*time.Second, "have removed the follower", func(p *metadata.Partition) bool {
			return p.Leader != leader.id || !slices.Contains(p.ISR, follower.id)
		})
		s.expectWrites()
		if s.leaders() != before {
			s.failf("a leader has moved")
		}
	})
}

func TestFlappingBrokerIsTrustedMoreSlowly(t *testing.T) {
	runSick(t, nil, func(s sickScenario) {
		m := s.victim()
		for _, probation := range []time.Duration{0, 2 * time.Second, 4 * time.Second, 8 * time.Second} {
			s.pauseFor(m, 3*time.Second)
			s.runFor(3 * time.Second)
			resumed := s.now
			s.await(func() bool { return isInAllISRs(s.committed, m.id) })
			if took := s.now - resumed; took < probation || took > probation+3*time.Second {
				s.failf("it was back in sync after %v, want about %v", took, probation)
			}
		}
	})
}

// TestSuspicionKeepsTheMinISR silences a broker that the ISR needs.
func TestSuspicionKeepsTheMinISR(t *testing.T) {
	runSick(t, func(p *plan) { p.minISR = 3 }, func(s sickScenario) {
		m := s.victim()
		s.pauseFor(m, 5*time.Second)
		s.runFor(4 * time.Second)
		s.expectWithin(0, "have a healthy leader and their whole ISR", func(p *metadata.Partition) bool {
			return p.Leader != m.id && len(p.ISR) == 3
		})
	})
}

func TestIsolatedLeaderTurnsClientsAway(t *testing.T) {
	runSick(t, nil, func(s sickScenario) {
		m := s.victim()
		for _, other := range s.machines {
			s.cutLink(m, other, 15*time.Second)
			s.cutLink(other, m, 15*time.Second)
		}
		s.runFor(s.plan.timeouts.session + 1100*time.Millisecond)
		b := m.broker()
		for _, r := range b.replicas {
			if b.abandons(r.Name) != r.IsLeader() {
				s.failf("%v: leads=%t abandons=%t", r.Name, r.IsLeader(), b.abandons(r.Name))
			}
		}
	})
}

func TestLossOfTheQuorumStopsNoPartition(t *testing.T) {
	runSick(t, func(p *plan) { p.dedicated = true }, func(s sickScenario) {
		for _, m := range s.machines[:s.plan.voters] {
			s.pauseFor(m, 25*time.Second)
		}
		s.runFor(12 * time.Second)
		for _, m := range s.brokers {
			if status := m.broker().monitor.Status(); !status.CutOff || status.IsIsolated(m.id, s.committed) {
				s.failf("broker %d has the status %+v", m.id, status)
			}
		}
		s.expectWrites()
		s.expectCalm(20 * time.Second)
	})
}

// TestBrokersThatDiedTogetherAllStayEligible kills all nodes and starts two of them again.
func TestBrokersThatDiedTogetherAllStayEligible(t *testing.T) {
	runSick(t, func(p *plan) { p.dedicated = false }, func(s sickScenario) {
		for _, m := range s.machines {
			m.node.exit()
		}
		s.machines[0].start()
		s.machines[1].start()
		s.await(func() bool { return s.activeController() != nil })
		c := s.activeController()
		c.after(50*time.Millisecond, func() { c.onPeerExited(s.machines[2].previous) })
		tp := moldau.TopicPartition{Topic: dataTopic}
		s.await(func() bool { return len(s.committed.Partition(tp).ISR) < 3 })
		if p := s.committed.Partition(tp); len(p.ReassignmentAndELR().ELR) != 3 {
			s.failf("the first change has left %s", describe(p))
		}
		s.machines[2].start()
	})
}
