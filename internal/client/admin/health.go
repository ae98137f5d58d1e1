package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
)

// Health lists what is wrong in a cluster. It is healthy if Nodes and Partitions are empty.
type Health struct {
	Healthy    bool               `json:"healthy"`
	Nodes      []string           `json:"nodeProblems"` // one sentence each, about brokers and the quorum
	Partitions []PartitionProblem `json:"partitionProblems"`
	// Warnings are about disk space, tiered storage, certificates, racks, refused requests and other
	// clusters, one sentence each. They do not affect Healthy, which tells a script that it may
	// restart a node.
	Warnings []string `json:"warnings"`
	// Notes describe what is worth knowing, but no fault.
	Notes []string `json:"notes,omitempty"`
	// MayLackTopics means that the user may not describe every topic, and that the others are not checked.
	MayLackTopics bool `json:"mayLackTopics,omitempty"`
	// AwaitsFinalizing means that all brokers have been upgraded, and can still go back.
	AwaitsFinalizing bool `json:"awaitsFinalizing,omitempty"`
}

// The conditions of a PartitionProblem.
const (
	Offline         = "offline"          // no working leader: neither readable nor writable
	Corrupt         = "corrupt"          // the leader cannot read some records
	UnderMinISR     = "under-min-isr"    // rejects writes with acks=all
	UnderReplicated = "under-replicated" // works, with fewer copies than intended
)

// Conditions returns the conditions of a PartitionProblem, the most serious first.
func Conditions() []string { return []string{Offline, Corrupt, UnderMinISR, UnderReplicated} }

// PartitionProblem describes a partition with a faulty or out-of-sync replica.
type PartitionProblem struct {
	Topic       string  `json:"topic"`
	Partition   int32   `json:"partition"`
	Condition   string  `json:"condition"`
	Cause       string  `json:"cause"`
	LeaderError string  `json:"leaderError,omitempty"` // why the leader's replica is offline or corrupt
	Leader      int32   `json:"leader"`
	Replicas    []int32 `json:"replicas"`
	ISR         []int32 `json:"isr"`
}

// voterSilenceMax is how long a voter may be silent before it counts as down.
const voterSilenceMax = 3 * time.Second

// Health checks the brokers, their disks, the metadata quorum and the replicas of all partitions.
//
// A replica that a reassignment is adding may be behind without being reported. A running broker
// that this client cannot reach is reported in Nodes, but its partitions are not.
func (cl *Client) Health(ctx context.Context) (Health, error) {
	s, err := cl.survey(ctx)
	if err != nil {
		return Health{}, err
	}
	defer s.close()
	h, err := s.health(ctx, s.readReplicas(ctx))
	h.Nodes = append(h.Nodes, cl.seedProblems(ctx, s)...)
	h.Healthy = h.Healthy && len(h.Nodes) == 0
	return h, err
}

// health lists the problems in the metadata, the quorum, the probes of the brokers and the replicas.
func (s *survey) health(ctx context.Context, replicas replicaDetails) (Health, error) {
	h := Health{Nodes: []string{}, Partitions: []PartitionProblem{}, AwaitsFinalizing: s.awaitsFinalizing()}
	if errors.Is(s.quorumErr, kerr.ClusterAuthorizationFailed) {
		return h, s.quorumErr // a missing permission is not a problem of the cluster
	}
	h.Nodes = append(h.Nodes, s.brokerProblems()...)
	if s.quorumErr != nil {
		h.Nodes = append(h.Nodes, s.quorumErr.Error())
	} else {
		h.Nodes = append(h.Nodes, quorumProblems(s.quorum)...)
	}
	// A running broker is suspect if its disk hangs or the active controller finds it unhealthy.
	suspectProblems, unavailable := s.suspectProblems(ctx)
	h.Nodes = append(h.Nodes, suspectProblems...)
	h.Nodes = append(h.Nodes, replicas.storageProblems...)
	for _, t := range s.meta.Topics.Sorted() {
		for _, p := range t.Partitions.Sorted() {
			adding := replicas.adding[t.Topic][p.Partition]
			if problem, ok := diagnose(p, unavailable.of(p), replicas.faults, adding, replicas.minISR[t.Topic]); ok {
				h.Partitions = append(h.Partitions, problem)
			}
		}
	}
	// A full disk or an expired certificate can be the reason why the quorum has no leader.
	h.Warnings = s.client.brokerWarnings(ctx, s.responding())
	h.Warnings = append(h.Warnings, replicas.spaceWarnings...)
	if errors.Is(s.quorumErr, ErrNoQuorum) {
		// The remaining advice needs an active controller or can wait for one. Some of it gives up
		// records that return with the quorum.
		return h, ctx.Err()
	}
	// If this request fails, the partitions without a leader are reported without advice.
	pending, _ := s.client.pendingElections(ctx, s.meta, replicas.faults)
	h.Nodes = append(h.Nodes, electionAdvice(pending)...)
	// A broker that removes possibly acknowledged records from a partition keeps them on disk. They
	// are a problem until an operator decides what to do with them.
	h.Nodes = append(h.Nodes, s.client.setAsideProblems(ctx, s.responding())...)
	h.Warnings = append(h.Warnings, s.singleReplicaWarnings()...)
	h.Warnings = append(h.Warnings, s.rackWarnings(ctx)...)
	h.Warnings = append(h.Warnings, refusalWarnings(s.client.Refusals(ctx, s.responding()))...)
	h.Notes = slices.Concat(s.client.undeleteNotes(ctx, s.responding()), s.upgradeNotes(), s.durabilityNotes(ctx))
	security := s.readSecurity(ctx)
	h.Warnings = append(h.Warnings, security.warnings()...)
	h.Notes = append(h.Notes, security.notes()...)
	h.Healthy = len(h.Nodes) == 0 && len(h.Partitions) == 0
	h.MayLackTopics = s.client.isDeniedSomeTopics(ctx)
	return h, ctx.Err()
}

// safeReplicationFactor is the default number of replicas in a cluster with that many brokers.
const safeReplicationFactor = 3

// singleReplicaWarnings names the topics that have a partition with one replica, in a cluster that
// has enough brokers for three.
func (s *survey) singleReplicaWarnings() []string {
	if len(s.brokers) < safeReplicationFactor {
		return nil
	}
	var names []string
	for _, t := range s.meta.Topics.Sorted() {
		if ReplicationOf(t).Min == 1 {
			names = append(names, t.Topic)
		}
	}
	if len(names) == 0 {
		return nil
	}
	count := humanize.Plural(int64(len(names)), "topic")
	const namesMax = 5
	arguments := names[:min(len(names), namesMax)]
	if len(names) > namesMax {
		names = append(names[:namesMax], "…")
	}
	return []string{fmt.Sprintf("%s with one replica would not survive the loss of a disk (%s); "+
		"to add replicas, run: moldau topic alter %s --replication-factor 3",
		count, strings.Join(names, ", "), humanize.ShellWords(arguments))}
}

// brokerProblems returns a sentence for each broker that is down or unreachable. A last sentence
// counts the partitions whose leader is running but unreachable.
func (s *survey) brokerProblems() (problems []string) {
	for _, b := range s.brokers {
		if problem := s.problem(b); problem != "" {
			problems = append(problems, fmt.Sprintf("broker %d %s", b.ID, problem))
		}
	}
	// These brokers are running, but this client cannot reach them.
	unreachable := s.onlyUnreachable()
	ledByUnreachable := 0
	s.meta.Topics.EachPartition(func(p kadm.PartitionDetail) {
		if slices.Contains(unreachable, p.Leader) {
			ledByUnreachable++
		}
	})
	switch {
	case ledByUnreachable == 1:
		problems = append(problems, "1 partition has a leader that this client cannot reach")
	case ledByUnreachable > 1:
		problems = append(problems,
			fmt.Sprintf("%d partitions have a leader that this client cannot reach", ledByUnreachable))
	}
	return problems
}

// replicaDetails holds what diagnose needs besides the metadata. If a request for these details
// fails, diagnose reports the affected partitions as under-replicated.
type replicaDetails struct {
	faults Faults                       // the replicas that their brokers report as offline or corrupt
	adding map[string]map[int32][]int32 // by topic and partition, the replicas that a reassignment adds
	minISR map[string]int               // by topic

	storageProblems, spaceWarnings []string // about the disks that hold the replicas
}

// readReplicas reads the replicaDetails from the brokers that have responded to the survey.
func (s *survey) readReplicas(ctx context.Context) (r replicaDetails) {
	r.faults = s.client.faultsOn(ctx, s.responding())
	r.storageProblems, r.spaceWarnings = s.client.storageProblems(ctx, s.responding())
	// To save requests, read the remaining details only for degraded partitions. s.down omits suspect
	// brokers, so a suspect broker alone never makes a partition under-min-isr.
	degradedPartitions := degraded(s.meta.Topics, s.down, r.faults)
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	r.minISR, _ = s.client.minISRs(ctx, degradedPartitions.Topics())
	// Only an active controller can list the reassignments.
	if s.quorumErr == nil {
		r.adding = s.client.addingReplicas(ctx, degradedPartitions)
	}
	return r
}

// brokerWarnings asks the brokers for their warnings.
func (cl *Client) brokerWarnings(ctx context.Context, brokers []int32) []string {
	all := []string{}
	for i, warnings := range collectReports(ctx, cl, brokers, adminop.ListWarnings) {
		for _, warning := range warnings {
			all = append(all, fmt.Sprintf("broker %d: %s", brokers[i], warning))
		}
	}
	return all
}

// degraded returns the partitions that may have a problem.
func degraded(topics kadm.TopicDetails, down map[int32]string, faults Faults) (set kadm.TopicsSet) {
	topics.EachPartition(func(p kadm.PartitionDetail) {
		if _, ok := diagnose(p, down, faults, nil /* adding */, 0 /* minISR */); ok {
			set.Add(p.Topic, p.Partition)
		}
	})
	return set
}

// addingReplicas returns the replicas that reassignments are adding, by topic and partition. It
// returns none after an error; such replicas are then reported as being behind.
func (cl *Client) addingReplicas(ctx context.Context, partitions kadm.TopicsSet) map[string]map[int32][]int32 {
	if len(partitions) == 0 {
		return nil
	}
	req := kmsg.NewPtrListPartitionReassignmentsRequest()
	req.TimeoutMillis = int32(probeTimeout.Milliseconds())
	// The first bootstrap broker is known to respond. The client might choose one that hangs.
	resp, err := req.RequestWith(ctx, cl.seed())
	if err != nil {
		return nil
	}
	adding := map[string]map[int32][]int32{}
	for _, t := range resp.Topics {
		adding[t.Topic] = map[int32][]int32{}
		for _, p := range t.Partitions {
			adding[t.Topic][p.Partition] = p.AddingReplicas
		}
	}
	return adding
}

// minISRs returns min.insync.replicas by topic. After an error, it omits the affected topics.
func (cl *Client) minISRs(ctx context.Context, topics []string) (map[string]int, error) {
	const key = "min.insync.replicas"
	configs, err := cl.TopicConfigs(ctx, topics, key)
	minISR := map[string]int{}
	for topic, c := range configs {
		minISR[topic], _ = strconv.Atoi(c[key])
	}
	return minISR, err
}

// MinISRWith returns the min.insync.replicas that a topic would have with factor replicas. The
// default follows the factor, so only a value that is set can stand in the way of lowering it.
func (cl *Client) MinISRWith(ctx context.Context, topic string, factor int) (int, error) {
	keys := []string{"min.insync.replicas"}
	configs, err := cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeTopic, topic, keys, true /* withDefaults */)
	if err != nil {
		return 0, err
	}
	// DescribeConfigs fails if a key is missing, and min.insync.replicas is never null.
	isDefault := configs[0].Source == sourceNames[kmsg.ConfigSourceDefaultConfig]
	if isDefault && factor < safeReplicationFactor {
		return 1, nil
	}
	return strconv.Atoi(*configs[0].Value)
}

// ProblemCounts holds the numbers of partitions with a problem. Each is counted once.
type ProblemCounts struct {
	UnderReplicated int `json:"underReplicatedPartitions"`
	Offline         int `json:"offlinePartitions"`
	Corrupt         int `json:"corruptPartitions"`
	// UnderMinISR counts those of UnderReplicated that are known to reject writes with acks=all.
	UnderMinISR int `json:"underMinIsrPartitions,omitempty"`
}

// add counts the problems that diagnose finds in a topic.
func (c *ProblemCounts) add(t kadm.TopicDetail, h ReplicaHealth) {
	for _, p := range t.Partitions {
		problem, ok := diagnose(p, h.down, h.faults, h.adding[t.Topic][p.Partition], h.minISR[t.Topic])
		switch {
		case problem.Condition == Offline:
			c.Offline++
		case problem.Condition == Corrupt:
			c.Corrupt++
		case problem.Condition == UnderMinISR:
			c.UnderReplicated++
			c.UnderMinISR++
		case ok:
			c.UnderReplicated++
		}
	}
}

// diagnose reports whether a partition has a problem. It does not trust the ISR alone, because the
// ISR cannot change while the quorum has no leader.
//
// down maps each unavailable broker to the reason. adding lists the replicas that a reassignment
// adds. A minISR of 0 disables the check for UnderMinISR.
func diagnose(
	p kadm.PartitionDetail, down map[int32]string, faults Faults, adding []int32, minISR int,
) (PartitionProblem, bool) {
	var causes []string
	if errors.Is(p.Err, kerr.ListenerNotFound) {
		causes = append(causes, "the leader runs, but does not advertise the listener that this client uses")
	}
	inSync := 0
	for _, id := range slices.Sorted(slices.Values(p.Replicas)) {
		fault, isFaulty := faults.of(p, id) // as the replica's own broker reports it
		switch {
		case down[id] != "":
			causes = append(causes, fmt.Sprintf("broker %d %s", id, down[id]))
		case isFaulty && fault.Offline:
			causes = append(causes,
				fmt.Sprintf("the replica on broker %d is offline (missing files, failed disk or unreadable log)", id))
		case isFaulty:
			causes = append(causes, fmt.Sprintf("the replica on broker %d is corrupt", id))
		case slices.Contains(p.OfflineReplicas, id):
			causes = append(causes, fmt.Sprintf("the replica on broker %d is offline (failed disk, "+
				"corrupt log or unregistered broker)", id))
		case slices.Contains(p.ISR, id):
			inSync++
		case slices.Contains(adding, id): // a new replica is expected to be behind
		case p.Leader < 0:
			causes = append(causes, fmt.Sprintf("broker %d may lack acknowledged records", id))
		default:
			causes = append(causes, fmt.Sprintf("broker %d is behind the leader", id))
		}
	}
	// A reassignment's new replicas do not raise the number that must be in sync.
	neededInSync := min(minISR, len(p.Replicas)-len(adding))
	leaderFault, leaderIsFaulty := faults.of(p, p.Leader)
	problem := PartitionProblem{
		Topic:       p.Topic,
		Partition:   p.Partition,
		Condition:   UnderReplicated,
		Cause:       strings.Join(causes, "; "),
		LeaderError: leaderFault.Reason,
		Leader:      p.Leader,
		Replicas:    p.Replicas,
		ISR:         p.ISR,
	}
	leaderIsDown := p.Leader < 0 || down[p.Leader] != ""
	leaderLogIsOffline := slices.Contains(p.OfflineReplicas, p.Leader) || leaderFault.Offline
	switch {
	case leaderIsDown || leaderLogIsOffline:
		problem.Condition = Offline
	case leaderIsFaulty:
		problem.Condition = Corrupt
	case len(causes) == 0:
		return PartitionProblem{}, false
	case inSync < neededInSync:
		problem.Condition = UnderMinISR
	}
	return problem, true
}

// ExplainStalledWrites returns why a topic does not accept writes with acks=all, or nil if it finds
// no reason. Producers retry such a failure silently.
func (cl *Client) ExplainStalledWrites(ctx context.Context, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(probeTimeout))
	defer cancel()
	// Errors are ignored: without the details or the config, no reason is found.
	details, _ := cl.TopicDetails(ctx, topic)
	minISR, _ := cl.minISRs(ctx, []string{topic})
	for _, p := range details[topic].Partitions.Sorted() {
		needed := min(minISR[topic], len(p.Replicas))
		switch {
		case p.Leader < 0:
			return fmt.Errorf("partition %d has no leader", p.Partition)
		case len(p.ISR) < needed:
			return fmt.Errorf("partition %d has %s, and acks=all needs %d (%s)",
				p.Partition, humanize.Plural(int64(len(p.ISR)), "in-sync replica"), needed,
				kerr.NotEnoughReplicas.Message)
		}
	}
	return cl.explainRefusedWrites(ctx, details[topic])
}
