package sim

import (
	"fmt"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/ident"
)

// plan is the configuration of one run. Each seed draws its own, including a random subset of the
// faults, because a fault that is always present can hide the states that others lead to (swarm
// testing).
type plan struct {
	voters     int  // of the metadata quorum at the start
	dedicated  bool // the voters are not brokers
	brokers    int
	partitions int // of the topic dataTopic
	// replicationFactor, minISR and synced apply to all topics. Faults may raise min.insync.replicas
	// above minISR, but never lower it further.
	replicationFactor int
	minISR            int
	synced            bool // flush.messages=1
	// lossy lets the faults exceed what the configuration tolerates, and enables unclean elections.
	// Committed records may then be lost, but the replicas must still converge.
	lossy        bool
	coordinators bool // clients use transactions and commit offsets
	// transactionV1 makes the clients use transaction version 1, in which a producer's transactions
	// share an epoch. __transaction_state is then compacted.
	transactionV1 bool
	compaction    bool // the topic compactedTopic exists
	retention     bool // the topic trimmedTopic, which has a small retention.bytes, exists
	tiering       tieringPlan
	shareGroup    bool // share consumers read dataTopic, with the settings in delivery
	delivery      config.ShareDelivery
	sharePauseMax time.Duration // between the polls of a share consumer

	segmentBytes, fetchBytes          int // segment.bytes, and the limit of a follower's fetch
	snapshotBytes, snapshotChunkBytes int // metadata log between snapshots; size of one transfer
	timeouts                          timeouts
	latencyMin, latencyMax            time.Duration // of a message; random plans leave the minimum at 0
	syncTimeMax                       time.Duration
	diskSpeed                         diskSpeed
	lossRate, delayRate               float64 // probability per network message

	faults            []fault
	faultsAtStartup   bool          // faults begin before the cluster has formed
	proposalDelayRate float64       // probability that an ISR proposal is delayed
	slowOpenRate      float64       // probability that opening a log takes seconds
	triggerRate       float64       // probability that an election or an ISR proposal causes a fault
	faultInterval     time.Duration // mean time between two faults
	outageMax         time.Duration // longest time until a fault is repaired
	duration          time.Duration // of the period with faults
}

// timeouts holds the broker configs that the simulator shortens, so that a few seconds of virtual
// time contain many failovers.
type timeouts struct {
	election       time.Duration // controller.quorum.election.timeout.ms
	heartbeat      time.Duration // broker.heartbeat.interval.ms
	session        time.Duration // broker.session.timeout.ms
	lag            time.Duration // replica.lag.time.max.ms
	fetchWait      time.Duration // replica.fetch.wait.max.ms
	imbalanceCheck time.Duration // leader.imbalance.check.interval.seconds
	request        time.Duration // of any request, in addition to the time that it may wait
}

// drawPlan draws a random plan, to which addTiering and addShareGroup may add their parts. pick
// chooses one of its arguments, so a repeated one is more likely.
func drawPlan(s *scheduler) plan {
	p := plan{
		voters:             pick(s, 1, 1, 3, 3, 3, 5),
		dedicated:          s.chance(0.3),
		brokers:            pick(s, 1, 2, 3, 3, 3, 3, 4, 4, 4, 5),
		partitions:         pick(s, 1, 2, 3),
		synced:             s.chance(0.6),
		lossy:              s.chance(0.1),
		retention:          s.chance(0.25),
		segmentBytes:       pick(s, 1<<10, 4<<10, 1<<20),
		fetchBytes:         pick(s, 1, 512, 1<<20),
		snapshotBytes:      pick(s, 512, 4<<10, 1<<20),
		snapshotChunkBytes: pick(s, 256, 1<<20),
		timeouts: timeouts{
			election:       time.Second,
			heartbeat:      500 * time.Millisecond,
			session:        pick(s, 1500*time.Millisecond, 3*time.Second),
			lag:            pick(s, time.Second, 2*time.Second),
			fetchWait:      500 * time.Millisecond,
			request:        time.Second,
			imbalanceCheck: pick(s, 3*time.Second, time.Hour, time.Hour),
		},
		latencyMax:        pick(s, time.Millisecond, 5*time.Millisecond, 30*time.Millisecond),
		syncTimeMax:       pick(s, time.Millisecond, 10*time.Millisecond, 50*time.Millisecond),
		diskSpeed:         pick(s, quickDisk, slowDisk, slowDisk, changingDisk),
		lossRate:          pick(s, 0, 0, 0.002, 0.02),
		delayRate:         pick(s, 0, 0, 0.002, 0.02),
		faultInterval:     pick(s, 300*time.Millisecond, 700*time.Millisecond, 1500*time.Millisecond),
		outageMax:         pick(s, 500*time.Millisecond, 2*time.Second, 4*time.Second),
		duration:          10 * time.Second,
		faultsAtStartup:   s.chance(0.1),
		triggerRate:       pick(s, 0, 0.1, 0.3, 0.6),
		proposalDelayRate: pick(s, 0, 0, 0.5),
		slowOpenRate:      pick(s, 0, 0, 0.5),
	}
	if !p.dedicated {
		p.brokers = max(p.brokers, p.voters)
	}
	p.replicationFactor = min(p.brokers, pick(s, 1, 2, 2, 3, 3, 3, 3, 3, 3, 4))
	p.minISR = min(p.replicationFactor, pick(s, 1, 2, 2, 2, 2, 3))
	p.coordinators = !p.lossy && s.chance(0.5)
	p.compaction = !p.lossy && s.chance(0.2)
	// Include each fault with the probability share, and repeat if none was chosen.
	for share := pick(s, 0.15, 0.4); len(p.faults) == 0; {
		for _, f := range allFaults() {
			if s.chance(share) {
				p.faults = append(p.faults, f)
			}
		}
	}
	return p
}

// voterIDEnd returns the node ID below which the nodes are or may become voters. If voters change,
// that applies to all nodes, and the result may exceed their number.
func (p *plan) voterIDEnd() int {
	if p.has(voterChangeFault) {
		return p.voters + p.brokers
	}
	return p.voters
}

// transactionVersion returns the transaction protocol of the clients.
func (p *plan) transactionVersion() int16 {
	if p.transactionV1 {
		return 1
	}
	return transactionV2
}

// isCompacted reports whether the replicas of a topic may have lost records to compaction.
func (p *plan) isCompacted(topic string) bool {
	return topic == compactedTopic || (topic == ident.TransactionTopic && p.transactionV1)
}

// has reports whether the plan includes a fault. A fault's name is the coverage counter of its
// injections.
func (p *plan) has(name counter) bool {
	for _, f := range p.faults {
		if f.name == name {
			return true
		}
	}
	return false
}

func (p *plan) String() string {
	var faults []string
	for _, f := range p.faults {
		faults = append(faults, f.name.String())
	}
	return fmt.Sprintf("voters=%d dedicated=%t brokers=%d partitions=%d replication_factor=%d min_isr=%d "+
		"synced=%t disks=%s lossy=%t "+
		"coordinators=%t transaction_version=%d retention=%t compaction=%t tiering=%+v delivery=%+v "+
		"loss_rate=%g delay_rate=%g faults=%q",
		p.voters, p.dedicated, p.brokers, p.partitions, p.replicationFactor, p.minISR, p.synced, p.diskSpeed, p.lossy,
		p.coordinators, p.transactionVersion(), p.retention, p.compaction, p.tiering, p.delivery,
		p.lossRate, p.delayRate, faults)
}
