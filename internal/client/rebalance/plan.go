// Package rebalance moves replicas: to balance a cluster, to drain or decommission brokers, to change a
// replication factor, or as the user says. A function such as PlanBalance reads the cluster and returns
// a Plan, whose replicas package placement has chosen. Apply carries it out under a throttle.
//
// The operations follow the conventions of package admin, whose client they take.
package rebalance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/rebalance/placement"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// Plan is a set of replica moves and its effect on the brokers. Apply carries it out.
//
// A plan is never stored. It starts from the targets of the reassignments in progress, so planning
// again after an interruption continues the same work.
type Plan struct {
	Brokers []PlannedBroker `json:"brokers"`
	Moves   []Move          `json:"moves"`
	Bytes   int64           `json:"bytes"` // to be copied by all moves
	// Elections is the number of partitions that do not move, but return to their preferred leader.
	Elections int `json:"elections"`
	// Risks say how partitions become less safe. A front end asks before it applies such a plan.
	Risks []string `json:"risks,omitempty"`

	others []Move         // in progress, and not awaited, because they concern other partitions
	elect  kadm.TopicsSet // partitions whose preferred leader should lead afterwards
	drain  []int32        // brokers that must be empty afterwards
	cordon []int32        // those of them that are live, and must get no new replicas (KIP-1066)
}

// PlannedBroker is the load of a broker before and after a Plan.
type PlannedBroker struct {
	ID       int32  `json:"id"`
	Rack     string `json:"rack,omitempty"`
	Draining bool   `json:"draining"`
	Down     bool   `json:"down"`
	Before   Load   `json:"before"`
	After    Load   `json:"after"`
}

// Load is what a broker holds.
type Load struct {
	Leaders  int   `json:"leaders"`
	Replicas int   `json:"replicas"`
	Bytes    int64 `json:"bytes"`
}

// Move changes the replicas of one partition. The first replica is the preferred leader.
type Move struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	From      []int32 `json:"from"`
	To        []int32 `json:"to"`
	Bytes     int64   `json:"bytes"`   // to be copied, for all added replicas
	Running   bool    `json:"running"` // a reassignment to To is already in progress
}

func (m Move) topicPartition() moldau.TopicPartition {
	return moldau.TopicPartition{Topic: m.Topic, Partition: m.Partition}
}

// PlanBalance plans moves that bring the bytes, replicas and leaders of every broker to within
// tolerance (a fraction, such as 0.05) of the mean, as far as racks and partition sizes allow. It
// empties brokers whose log directories are all cordoned. It fails if a broker is down, or if the
// user may not describe all topics.
func PlanBalance(ctx context.Context, cl *admin.Client, tolerance float64) (*Plan, error) {
	current, err := readAssignment(ctx, cl, nil /* draining */)
	if err != nil {
		return nil, err
	}
	if err := cl.CheckAllTopicsVisible(ctx); err != nil {
		return nil, err
	}
	targets, err := placement.Balance(current.brokers, current.partitions, tolerance)
	if err != nil {
		return nil, explainPlacementError(err)
	}
	// Every partition returns to its preferred leader.
	return current.plan(targets, allPartitions, allPartitions)
}

// PlanDrain plans moves that take all replicas off the given brokers, which may be down. Applying
// the plan also cordons them, so that they get no new replicas. It fails if another broker is down,
// if the user may not describe all topics, or if too few brokers remain for a replication factor.
func PlanDrain(ctx context.Context, cl *admin.Client, brokers []int32) (*Plan, error) {
	current, err := readAssignment(ctx, cl, brokers)
	if err != nil {
		return nil, err
	}
	if err := cl.CheckAllTopicsVisible(ctx); err != nil {
		return nil, err
	}
	targets, err := placement.Repair(current.brokers, current.partitions)
	if err != nil {
		return nil, explainPlacementError(err)
	}
	plan, err := current.plan(targets, allPartitions, noPartition)
	if err != nil {
		return nil, err
	}
	plan.drain = brokers
	plan.cordon = slices.DeleteFunc(slices.Clone(brokers), func(id int32) bool { return current.down[id] })
	return plan, nil
}

// PlanReplicationFactor plans moves that give every partition of the topics factor replicas. A
// partition that changes gives up its replicas on fenced and cordoned brokers. It fails if it would
// lower a partition's factor below the topic's min.insync.replicas, or if fewer than factor brokers
// are neither fenced nor cordoned.
func PlanReplicationFactor(ctx context.Context, cl *admin.Client, topics []string, factor int) (*Plan, error) {
	if _, err := cl.TopicDetails(ctx, topics...); err != nil {
		return nil, err
	}
	minISR := map[string]int{}
	for _, topic := range topics {
		n, err := cl.MinISRWith(ctx, topic, factor)
		if err != nil {
			return nil, err
		}
		minISR[topic] = n
	}
	current, err := readAssignmentDespiteFenced(ctx, cl)
	if err != nil {
		return nil, err
	}
	var draining []int32
	for _, b := range current.brokers {
		if b.Draining {
			draining = append(draining, b.ID)
		}
	}
	isSelected := func(p placement.Partition) bool { return slices.Contains(topics, p.Topic) }
	needsChange := func(p placement.Partition) bool { return p.Factor != factor && isSelected(p) }
	wanted := slices.Clone(current.partitions)
	for i, p := range current.partitions {
		switch {
		case !needsChange(p): // it only counts as load, so it must not appear to need repair
			wanted[i].Replicas = without(p.Replicas, draining)
			wanted[i].Factor = len(wanted[i].Replicas)
		case factor < p.Factor && factor < minISR[p.Topic]:
			return nil, &admin.Error{
				Message: fmt.Sprintf("topic %s has min.insync.replicas=%d, which %s cannot satisfy",
					p.Topic, minISR[p.Topic], humanize.Plural(int64(factor), "replica")),
				Hint: fmt.Sprintf("if fewer copies are acceptable, first run: "+
					"moldau topic alter %s -c min.insync.replicas=%d", humanize.ShellWord(p.Topic), factor),
			}
		default:
			wanted[i].Factor = factor
		}
	}
	targets, err := placement.Repair(current.brokers, wanted)
	if err != nil {
		return nil, explainPlacementError(err)
	}
	for i := range targets {
		if !needsChange(current.partitions[i]) {
			targets[i] = current.partitions[i].Replicas
		}
	}
	plan, err := current.plan(targets, isSelected, noPartition)
	if err != nil {
		return nil, err
	}
	for _, topic := range topics {
		if slices.ContainsFunc(plan.Moves, func(m Move) bool { return m.Topic == topic && len(m.To) < len(m.From) }) {
			plan.Risks = append(plan.Risks, fmt.Sprintf("%s would have only %s, and so survive fewer failures",
				topic, humanize.Plural(int64(factor), "replica")))
		}
	}
	return plan, nil
}

// assignment is the state that a plan starts from.
type assignment struct {
	brokers    []placement.Broker
	partitions []placement.Partition // with the targets of the running reassignments
	topics     kadm.TopicDetails
	running    admin.ReassignmentSet
	down       map[int32]bool // by broker
}

// readAssignmentDespiteFenced is like readAssignment, and takes the fenced brokers to be draining.
func readAssignmentDespiteFenced(ctx context.Context, cl *admin.Client) (*assignment, error) {
	fenced, err := cl.FencedBrokers(ctx)
	if err != nil {
		return nil, err
	}
	var ids []int32
	for _, b := range fenced {
		ids = append(ids, b.ID)
	}
	return readAssignment(ctx, cl, ids)
}

// readAssignment describes the cluster. Only the brokers in draining may be down.
func readAssignment(ctx context.Context, cl *admin.Client, draining []int32) (*assignment, error) {
	down, err := cl.CheckMovable(ctx, draining)
	if err != nil {
		return nil, err
	}
	running, err := cl.ListReassignments(ctx)
	if err != nil {
		return nil, err
	}
	// This must follow the list: a reassignment that ends in between then has its final replicas.
	meta, err := cl.Kadm.Metadata(ctx)
	if err != nil {
		return nil, admin.Translate(err)
	}
	current := &assignment{topics: meta.Topics, running: running, down: down}
	sizes, err := cl.ReplicaSizes(ctx, nil /* all partitions */)
	// A broker that is down cannot report its sizes. The error has only the first failure, so those
	// of other brokers are then ignored too, and they count as empty and not cordoned.
	if err != nil && len(current.down) == 0 {
		return nil, err
	}
	for _, b := range meta.Brokers {
		current.brokers = append(current.brokers, placement.Broker{
			ID:       b.NodeID,
			Rack:     *cmp.Or(b.Rack, new("")),
			Draining: sizes.IsCordoned(b.NodeID) || slices.Contains(draining, b.NodeID),
		})
	}
	known := slices.Concat(meta.Brokers.NodeIDs(), slices.Sorted(maps.Keys(current.down)))
	for _, t := range meta.Topics.Sorted() {
		for _, p := range t.Partitions.Sorted() {
			tp := moldau.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			replicas := p.Replicas
			if r, ok := running[tp]; ok {
				// This is the target of the reassignment. without(a, b) is the elements of a that b
				// lacks.
				replicas = without(r.Replicas, r.Removing)
			}
			current.partitions = append(current.partitions, placement.Partition{
				Topic:    p.Topic,
				Index:    p.Partition,
				Replicas: replicas,
				Lagging:  without(replicas, p.ISR),
				Bytes:    sizes.Largest(tp),
				Factor:   len(replicas),
			})
			known = append(known, without(p.Replicas, known)...) // a broker that was unregistered by force
		}
	}
	if unknown := without(draining, known); len(unknown) > 0 {
		return nil, &admin.Error{
			Message: fmt.Sprintf("broker %d is not registered", unknown[0]),
			Hint:    "list brokers with: moldau cluster info",
		}
	}
	// Metadata lists only live brokers. The other known ones must be emptied.
	for _, id := range without(known, meta.Brokers.NodeIDs()) {
		current.brokers = append(current.brokers, placement.Broker{ID: id, Draining: true})
	}
	slices.SortFunc(current.brokers, func(a, b placement.Broker) int { return cmp.Compare(a.ID, b.ID) })
	current.brokers = slices.Compact(current.brokers)
	return current, nil
}

// explainPlacementError adds the remedy to an error of package placement.
func explainPlacementError(err error) error {
	if e, ok := errors.AsType[*placement.TooFewBrokersError](err); ok {
		return &admin.Error{
			Message: e.Error(),
			Err:     err,
			Hint: fmt.Sprintf("add a broker, or use fewer replicas: "+
				"moldau topic alter %s --replication-factor N (brokers that are cordoned or down do not count)",
				humanize.ShellWord(e.Topic)),
		}
	}
	return err
}

func allPartitions(placement.Partition) bool { return true }

func noPartition(placement.Partition) bool { return false }

// plan turns the result of package placement into a Plan. It includes the moves in progress of the
// partitions that concerns selects. Those that elects selects return to their preferred leader even if they
// do not move.
func (a *assignment) plan(targets [][]int32, concerns, elects func(placement.Partition) bool) (*Plan, error) {
	plan := &Plan{Moves: []Move{}}
	before, after := loads{}, loads{}
	for i, p := range a.partitions {
		m := Move{Topic: p.Topic, Partition: p.Index, From: p.Replicas, To: targets[i]}
		if r, ok := a.running[m.topicPartition()]; ok {
			// The move starts from the replicas that the partition had before the running
			// reassignment.
			m.From = without(r.Replicas, r.Adding)
			m.Running = slices.Equal(p.Replicas, m.To)
		}
		m.Bytes = p.Bytes * int64(len(without(m.To, m.From)))
		leader := a.topics[p.Topic].Partitions[p.Index].Leader
		before.add(m.From, leader, p.Bytes)
		switch {
		case m.Running && !concerns(p):
			plan.others = append(plan.others, m)
		case m.Running || !slices.Equal(p.Replicas, m.To):
			if leader < 0 || a.down[leader] {
				return nil, &admin.Error{
					Message: fmt.Sprintf("cannot move %v, because it has no leader to copy from", m.topicPartition()),
					Hint:    "start one of its brokers, or delete the topic; see: moldau cluster health",
				}
			}
			plan.Moves = append(plan.Moves, m)
			plan.Bytes += m.Bytes
			leader = m.To[0]
			plan.elect.Add(p.Topic, p.Index)
		// The partition does not move, but its preferred leader is in sync and does not lead.
		case elects(p) && leader != m.To[0] && !slices.Contains(p.Lagging, m.To[0]):
			plan.Elections++
			leader = m.To[0]
			plan.elect.Add(p.Topic, p.Index)
		}
		after.add(m.To, leader, p.Bytes)
	}
	for _, b := range a.brokers {
		plan.Brokers = append(plan.Brokers, PlannedBroker{
			ID:       b.ID,
			Rack:     b.Rack,
			Draining: b.Draining,
			Down:     a.down[b.ID],
			Before:   before[b.ID],
			After:    after[b.ID],
		})
	}
	return plan, nil
}

// loads holds the load of each broker.
type loads map[int32]Load

func (l loads) add(replicas []int32, leader int32, bytes int64) {
	for _, id := range replicas {
		load := l[id]
		load.Replicas++
		load.Bytes += bytes
		if id == leader {
			load.Leaders++
		}
		l[id] = load
	}
}

// without returns the elements of a that are not in b.
func without(a, b []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(a), func(id int32) bool { return slices.Contains(b, id) })
}
