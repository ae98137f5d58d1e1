package sim

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// sickness is the state of the faults that leave a machine's process running. Each lasts until the
// given time.
type sickness struct {
	diskHungUntil, diskSlowUntil time.Duration
	diskLatency                  time.Duration // of each operation while the disk is slow
	portBlockedUntil             time.Duration // the inter-broker port drops packets
	proxyDownUntil               time.Duration // other nodes' connections to it are refused
	// proxied is set once a TCP proxy stands in front of the node. A refused connection then no
	// longer proves that the process has exited.
	proxied bool
}

// sicknessTime returns how long a fault lasts, which may be long enough for the controller to
// suspect the broker, that is, to regard it as unhealthy.
func (sim *simulation) sicknessTime() time.Duration {
	return pick(sim.scheduler, sim.outage(), sim.between(5*time.Second, 8*time.Second))
}

func (sim *simulation) hangDisk(m *machine) (hasEffect bool) {
	m.hangDisk(sim.sicknessTime())
	return m.isBroker
}

// hangDisk blocks the disk of the partitions. A blocked replica also keeps the broker from applying
// metadata.
func (m *machine) hangDisk(d time.Duration) {
	if m.isBroker {
		m.diskHungUntil = m.sim.now + d
		m.node.metadataStalledUntil = max(m.node.metadataStalledUntil, m.diskHungUntil)
	}
}

func (sim *simulation) slowDownDisk(m *machine) (hasEffect bool) {
	m.slowDownDisk(sim.between(0, 3*time.Second), sim.sicknessTime())
	return m.isBroker // only the disk of the partitions is slow
}

func (sim *simulation) slowDownAllDisks(*machine) (hasEffect bool) {
	latency := sim.between(0, 3*time.Second)
	d := sim.sicknessTime()
	for _, m := range sim.brokers {
		m.slowDownDisk(latency, d)
	}
	return true
}

func (m *machine) slowDownDisk(latency, d time.Duration) {
	m.diskLatency = latency
	m.diskSlowUntil = m.sim.now + d
}

func (sim *simulation) blockPort(m *machine) (hasEffect bool) {
	m.portBlockedUntil = sim.now + sim.sicknessTime()
	return m.isBroker // a dedicated controller has no inter-broker port
}

func (sim *simulation) restartProxy(m *machine) (hasEffect bool) {
	m.stopProxy(sim.outage())
	return true
}

// stopProxy resets the other nodes' connections to m and refuses new ones for the time d.
func (m *machine) stopProxy(d time.Duration) {
	m.proxied = true
	m.proxyDownUntil = m.sim.now + d
	for _, c := range m.node.connections {
		if c.reset != nil && c.fromNode {
			c.reset()
		}
	}
	// The connections that m has opened do not pass its proxy and stay open. Nothing follows from
	// this call unless ProvesExit, which is production code under test, is wrong.
	m.node.announceRefusal(health.Refusal{Proxied: true, StillConnected: true})
}

// announceRefusal lets the peers conclude what they can from a refused connection to n. It proves
// that the process has ended unless a proxy is in between or another connection is still open.
func (n *node) announceRefusal(r health.Refusal) {
	if !r.ProvesExit() {
		return
	}
	for _, m := range n.sim.machines {
		if peer := m.node; peer != nil && peer != n {
			notify := func() { peer.onPeerExited(n) }
			// The kernel is a process that never dies, so it can send after the node has exited.
			n.sim.net.send(n.machine.kernel, peer.process, notify)
		}
	}
}

// isBehindStoppedProxy reports whether a connection from the process to m is refused.
func (m *machine) isBehindStoppedProxy(from *process) bool {
	return m.sim.now < m.proxyDownUntil && m.isOtherNode(from)
}

// isOtherNode reports whether p runs on another machine of the cluster. The address of a node is
// its ID, those of clients are higher, and that of the operator is negative.
func (m *machine) isOtherNode(p *process) bool {
	return p.address != int(m.id) && p.address >= 0 && p.address < len(m.sim.machines)
}

// monitor is the part of a broker that drives its health.Monitor, which derives the broker's health
// report from samples of disk latency and of overdue fetch responses.
type monitor struct {
	*health.Monitor
	diskOps     []time.Duration // the start times of the operations in progress
	diskLatency time.Duration   // of the slowest operation that has ended since the last sample
}

func (b *broker) startMonitor() {
	b.monitor.Monitor = health.NewMonitor(b.sim.plan.timeouts.session, b.Now())
	var sample func()
	sample = func() {
		b.after(health.SampleInterval, sample)
		b.sampleHealth()
	}
	b.after(health.SampleInterval, sample)
}

// afterSlowOrHungDisk runs fn once the disk has completed an operation, which a healthy one does at
// once.
func (b *broker) afterSlowOrHungDisk(fn func()) {
	m, begun := b.machine, b.scheduler.now
	delay := max(m.diskHungUntil-begun, 0)
	if begun < m.diskSlowUntil {
		delay += m.diskLatency
	}
	if delay == 0 {
		fn()
		return
	}
	ops := &b.monitor.diskOps
	*ops = append(*ops, begun)
	b.after(delay, func() {
		i := slices.Index(*ops, begun)
		*ops = slices.Delete(*ops, i, i+1)
		b.monitor.diskLatency = max(b.monitor.diskLatency, delay)
		fn()
	})
}

func (b *broker) sampleDisk() health.DiskSample {
	latency := b.monitor.diskLatency
	b.monitor.diskLatency = 0
	if ops := b.monitor.diskOps; len(ops) > 0 {
		latency = max(latency, b.scheduler.now-ops[0])
	}
	sync := b.flusher.TakeQuickestSync()
	if m := b.machine; sync > 0 && b.scheduler.now < m.diskSlowUntil { // a sync in place is an event without a duration
		sync = max(sync, m.diskLatency)
	}
	return health.DiskSample{Latency: latency, Sync: sync}
}

func (b *broker) sampleHealth() {
	s := health.Sample{
		Image:         b.metadata.Committed(),
		Disks:         []health.DiskSample{b.sampleDisk()},
		HasController: b.metadata.ControllerEpoch() != 0,
	}
	for _, r := range b.replicas {
		// responseDue is the deadline of the fetch in flight. Before it, For is negative, which the
		// monitor ignores.
		if l := r.Leadership(); r.responseDue > 0 && l.Epoch == r.fetchEpoch {
			s.Overdue = append(s.Overdue, health.Outage{Broker: l.Leader, For: b.scheduler.now - r.responseDue})
		}
	}
	b.monitor.Observe(s, b.Now())
	// Try a new connection to each broker that the monitor holds to be unreachable.
	for _, o := range b.monitor.Status().Report.Unreachable {
		call(b.process, b.sim.machines[o.Broker], rpc[struct{}]{
			interBroker: true,
			timeout:     b.sim.plan.timeouts.request,
			serve:       func(_ *node, respond func(struct{})) { respond(struct{}{}) },
			done: func(_ struct{}, err error) {
				if err == nil {
					b.monitor.Reached(o.Broker)
				}
			},
		})
	}
}

// handleVerdict passes the controller's response, which may be nil, to the monitor. A heartbeat
// response carries a verdict, which lists the brokers that the controller suspects.
func (b *broker) handleVerdict(response kmsg.Response) {
	v, ok := controller.HeartbeatVerdict(response)
	if !ok {
		return
	}
	if s := v.Suspect(b.id); s != nil && b.monitor.Status().Verdict.Suspect(b.id) == nil {
		b.tracef("is suspected: %v", s)
	}
	if b.monitor.Answered(b.id, v, b.Now()) { // the monitor wants a test write to the disk
		begun := b.scheduler.now
		b.afterSlowOrHungDisk(func() {
			b.flusher.NoteSync(b.scheduler.now - begun)
			b.monitor.Probed(b.Now())
		})
	}
}

// abandons reports whether the broker turns away the clients of a partition that it leads according
// to its metadata, because another replica has probably taken over.
func (b *broker) abandons(tp moldau.TopicPartition) bool {
	status, p := b.monitor.Status(), b.image.Partition(tp)
	return p != nil && status.Abandons(b.id, p)
}

// checkSuspicion checks an ISR shrink that the controller has made only because it suspects a
// broker of being unhealthy (INV-H1). That is the case if no broker or replica has changed and the
// leader has proposed nothing. The shrink must leave a leader from the old ISR, and at least
// min.insync.replicas members. tp must be a partition of im.
func (sim *simulation) checkSuspicion(old, im *metadata.Image, tp moldau.TopicPartition) {
	before, p := old.Partition(tp), im.Partition(tp)
	// Only a single metadata record can be attributed. The ledger notes the leaders' proposals.
	if before == nil || im.Offset() != old.Offset()+1 || sim.ledgers[tp].proposedIn[before.PartitionEpoch] {
		return
	}
	sameReplicas := slices.Equal(before.Replicas, p.Replicas) && slices.Equal(before.Directories, p.Directories)
	// A broker that has changed, is not active or has the replica offline explains the shrink by
	// itself.
	isTroubled := func(id ident.BrokerID) bool {
		return old.Broker(id) != im.Broker(id) || !im.Broker(id).Active() || !im.ReplicaOnline(p, id)
	}
	if !sameReplicas || len(p.ISR) >= len(before.ISR) || slices.ContainsFunc(before.ISR, isTroubled) {
		return
	}
	sim.count(suspectsRemoved)
	minISR := p.MinISR(int(sim.topicConfig(im, tp.Topic).MinInSyncReplicas))
	if !slices.Contains(before.ISR, p.Leader) || len(p.ISR) < minISR {
		sim.failf("INV-H1: suspicion has taken %v from %s to %s", tp, describe(before), describe(p))
	}
}
