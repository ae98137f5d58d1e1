package rebalance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/rebalance/placement"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// MoveRequest names new replicas, or a new preferred leader, for some partitions of a topic.
type MoveRequest struct {
	Topic      string
	Partitions []int32
	// Replicas are distinct brokers, with the preferred leader first. If it is empty, the partitions keep
	// their replicas, and Leader becomes the first of them.
	Replicas []int32
	Leader   int32
	// Force allows a partition to end up with fewer running replicas or in fewer racks. Plan.Risks
	// then says so.
	Force bool
}

// Check returns the error of a request that is wrong in any cluster.
func (r MoveRequest) Check() error {
	for i, id := range r.Replicas {
		if slices.Contains(r.Replicas[:i], id) {
			return &admin.Error{Message: fmt.Sprintf("the list of replicas names a broker twice: %d", id)}
		}
	}
	return nil
}

// PlanMove plans the moves of a request. It rejects brokers that cannot take a replica, and replicas
// that could not satisfy min.insync.replicas. It includes their moves in progress.
func PlanMove(ctx context.Context, cl *admin.Client, r MoveRequest) (*Plan, error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	if _, err := cl.SelectPartitions(ctx, []string{r.Topic}, r.Partitions); err != nil {
		return nil, err
	}
	// This needs DESCRIBE_CONFIGS on the topic, so it is read only for a move that removes replicas.
	minISR := sync.OnceValues(func() (int, error) { return cl.MinISRWith(ctx, r.Topic, len(r.Replicas)) })
	a, err := readAssignmentDespiteFenced(ctx, cl) // the brokers, and the replicas of all partitions
	if err != nil {
		return nil, err
	}
	isSelected := func(p placement.Partition) bool {
		return p.Topic == r.Topic && slices.Contains(r.Partitions, p.Index)
	}
	targets := make([][]int32, len(a.partitions))
	var risks []string
	for i, p := range a.partitions {
		switch {
		case !isSelected(p):
			targets[i] = p.Replicas
		case len(r.Replicas) == 0:
			targets[i] = append([]int32{r.Leader}, without(p.Replicas, []int32{r.Leader})...)
			err = checkLeader(p, r.Leader)
		default:
			targets[i] = r.Replicas
			err = a.checkReplicas(p, r.Replicas, minISR)
			risks = append(risks, a.findRisks(p, r.Replicas)...)
		}
		if err != nil {
			return nil, err
		}
		if len(risks) > 0 && !r.Force {
			return nil, &admin.Error{
				Message: strings.Join(risks, "; "),
				Hint:    "name other brokers, or accept that with --force",
			}
		}
	}
	// The selected partitions elect their preferred leader even if their replicas stay as they are.
	plan, err := a.plan(targets, isSelected, isSelected)
	if err != nil {
		return nil, err
	}
	plan.Risks = risks
	return plan, nil
}

func checkLeader(p placement.Partition, leader int32) error {
	name := moldau.TopicPartition{Topic: p.Topic, Partition: p.Index}
	switch {
	case !slices.Contains(p.Replicas, leader):
		return &admin.Error{
			Message: fmt.Sprintf("broker %d has no replica of %v, which is on %s",
				leader, name, admin.JoinIDs(p.Replicas)),
			Hint: "name all the new replicas with --replicas, the leader first",
		}
	case slices.Contains(p.Lagging, leader):
		return &admin.Error{
			Message: fmt.Sprintf("broker %d cannot lead %v, because its replica is not in sync", leader, name),
			Hint:    "see: moldau cluster health",
		}
	}
	return nil
}

// checkReplicas returns an error if p cannot get these replicas, or could not take writes with them.
func (a *assignment) checkReplicas(p placement.Partition, replicas []int32, readMinISR func() (int, error)) error {
	for _, id := range without(replicas, p.Replicas) {
		if err := a.checkReceiver(id); err != nil {
			return err
		}
	}
	if !a.isSmaller(replicas, p.Replicas) {
		return nil
	}
	minISR, err := readMinISR()
	running := len(a.onlyRunning(replicas))
	if err != nil || running >= max(minISR, 1) {
		return err
	}
	name := moldau.TopicPartition{Topic: p.Topic, Partition: p.Index}
	return &admin.Error{
		Message: fmt.Sprintf("%v would have %s, but min.insync.replicas is %d",
			name, humanize.Plural(int64(running), "running replica"), minISR),
		Hint: "name more brokers, or first lower min.insync.replicas with: moldau topic alter " +
			humanize.ShellWord(p.Topic),
	}
}

// findRisks returns the ways in which p would be less safe with these replicas.
func (a *assignment) findRisks(p placement.Partition, replicas []int32) (risks []string) {
	name := moldau.TopicPartition{Topic: p.Topic, Partition: p.Index}
	if a.isSmaller(replicas, p.Replicas) {
		risks = append(risks, fmt.Sprintf("%v would go from the replicas %s to %s, and so survive fewer failures",
			name, admin.JoinIDs(p.Replicas), admin.JoinIDs(replicas)))
	}
	before, after := a.countRacks(a.onlyRunning(p.Replicas)), a.countRacks(a.onlyRunning(replicas))
	if after < before {
		risks = append(risks, fmt.Sprintf("%v would be in %s instead of %d",
			name, humanize.Plural(int64(after), "rack"), before))
	}
	return risks
}

// isSmaller reports whether after has fewer replicas than before, or fewer that run.
func (a *assignment) isSmaller(after, before []int32) bool {
	return len(after) < len(before) || len(a.onlyRunning(after)) < len(a.onlyRunning(before))
}

// checkReceiver returns an error unless a broker can take a new replica.
func (a *assignment) checkReceiver(id int32) error {
	i := slices.IndexFunc(a.brokers, func(b placement.Broker) bool { return b.ID == id })
	const hint = "list brokers with: moldau cluster info"
	switch {
	case i < 0:
		return &admin.Error{Message: fmt.Sprintf("broker %d is not registered", id), Hint: hint}
	case a.down[id]:
		return &admin.Error{Message: fmt.Sprintf("broker %d is down, so the move would not finish", id), Hint: hint}
	case a.brokers[i].Draining:
		return &admin.Error{
			Message: fmt.Sprintf("broker %d is cordoned and takes no new replicas", id),
			Hint: fmt.Sprintf("to use it again, run: moldau config set broker %d --delete-config "+
				"cordoned.log.dirs", id),
		}
	}
	return nil
}

func (a *assignment) onlyRunning(brokers []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(brokers), func(id int32) bool { return a.down[id] })
}

func (a *assignment) countRacks(brokers []int32) int {
	racks := map[string]bool{}
	for _, b := range a.brokers {
		if slices.Contains(brokers, b.ID) {
			racks[b.Rack] = true
		}
	}
	return len(racks)
}
