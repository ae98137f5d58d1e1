package taskrunner

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// protocol is the name of our assignment protocol. The coordinator does not let it share a group
// with another protocol, such as that of Kafka Streams.
const protocol = "moldau-streams"

// Group is the instance's membership in the application's consumer group. An instance is one
// member, and its workers share the member's tasks.
type Group struct {
	instance  *Instance
	applied   chan struct{} // signaled when a worker has applied its latest assignment
	lastCheck time.Time     // of needsRebalance
	isLeader  bool
	mu        struct {
		sync.Mutex
		member cluster.Member
	}
}

func (g *Group) member() cluster.Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.member
}

func (g *Group) setMember(m cluster.Member) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.member = m
}

// newMember returns the identity of a member that has not joined yet.
func (g *Group) newMember() cluster.Member {
	c := g.instance.config
	m := cluster.Member{Group: c.Application, Protocol: protocol, Generation: -1}
	if c.Static {
		m.InstanceID = c.InstanceID
	}
	return m
}

// run maintains the membership until ctx is done.
func (g *Group) run(ctx context.Context) error {
	g.setMember(g.newMember())
	var tasks []TaskID
	for {
		assigned, err := g.join(ctx, tasks)
		if err == nil {
			revoked := slices.ContainsFunc(tasks, func(t TaskID) bool { return !slices.Contains(assigned, t) })
			tasks = assigned
			g.instance.distribute(tasks)
			if err = g.heartbeatLoop(ctx, revoked); err == nil {
				continue // rejoin, so that revoked or new tasks are assigned
			}
		}
		if ctx.Err() != nil {
			return nil
		}
		switch code := cluster.CodeOf(err); {
		case code == moldau.RebalanceInProgress:
		case code == moldau.UnknownMemberID, code == moldau.IllegalGeneration:
			g.instance.log("removed from the consumer group; rejoining", err)
			g.setMember(g.newMember())
			tasks = nil
			g.instance.distribute(nil)
			for !g.instance.assignmentApplied() && ctx.Err() == nil { // otherwise a task could be open on two workers after the rejoin
				select {
				case <-ctx.Done():
				case <-g.applied:
				}
			}
		case code == moldau.FencedInstanceID:
			return fmt.Errorf("fenced by another instance of application %s with instance ID %s; each instance needs a unique InstanceID: %w",
				g.instance.config.Application, g.instance.config.InstanceID, err)
		case cluster.IsRetriable(err):
			if err := backoff(ctx); err != nil {
				return nil
			}
		case code == moldau.InconsistentGroupProtocol:
			return fmt.Errorf("%w: the group has members that do not use this library, such as Kafka Streams; stop them "+
				"or use another ApplicationID", err)
		default:
			return err
		}
	}
}

// join joins the next generation, claiming tasks as owned, and returns the new assignment.
func (g *Group) join(ctx context.Context, tasks []TaskID) ([]TaskID, error) {
	c, plan := g.instance.config, g.instance.plan
	request := cluster.JoinRequest{Member: g.member(), SessionTimeout: c.SessionTimeout, RebalanceTimeout: c.RebalanceTimeout, Owned: g.instance.inputs(tasks), UserData: g.instance.summarizeTopology()}
	for _, s := range plan.Subs {
		for _, source := range s.Sources {
			request.Topics = append(request.Topics, g.instance.topicsOf(source)...)
		}
	}
	joined, err := g.instance.cluster.Join(ctx, request)
	if err != nil {
		return nil, err
	}
	if request.Member.ID == "" { // keep the ID in case we must rejoin or leave before the sync completes
		request.Member.ID = joined.Member.ID
		g.setMember(request.Member)
	}
	var assignments map[string]cluster.Assignment
	g.instance.refreshMetadata(ctx)
	g.isLeader = joined.Leader
	if len(joined.Members) > 0 {
		assignments = g.assign(joined.Members)
	}
	own, err := g.instance.cluster.Sync(ctx, joined.Member, assignments)
	if err != nil {
		return nil, err
	}
	g.setMember(joined.Member)
	g.instance.stats.rebalances.Add(1)
	counts := make(map[string]int32) // the leader may have seen new partitions before us
	for _, p := range own.Partitions {
		counts[p.Topic] = max(counts[p.Topic], p.Partition+1)
	}
	g.instance.adoptPartitions(counts)
	assigned := g.instance.tasksOf(own.Partitions)
	if !slices.Equal(assigned, tasks) || joined.Generation == 1 {
		g.instance.log(fmt.Sprintf("assigned %d of %d tasks", len(assigned), len(g.instance.tasks)), nil)
	}
	return assigned, nil
}

// assign computes the assignment of all members. Only the group leader calls it.
func (g *Group) assign(members []cluster.Subscription) map[string]cluster.Assignment {
	owned := make(map[string][]TaskID)
	for _, m := range members {
		owned[m.ID] = g.instance.tasksOf(m.Owned)
	}
	assignments := make(map[string]cluster.Assignment)
	for id, tasks := range assignTasks(g.instance.tasks, members, owned) {
		assignments[id] = cluster.Assignment{Partitions: g.instance.inputs(tasks)}
	}
	return assignments
}

// maxHeartbeatInterval bounds how long a member takes to notice a rebalance.
const maxHeartbeatInterval = 500 * time.Millisecond

// needsRebalance reports whether the inputs have changed or some tasks are unassigned, so that this
// member should rejoin. It checks at most once per metadataRefreshInterval.
func (g *Group) needsRebalance(ctx context.Context, now time.Time) bool {
	if now.Sub(g.lastCheck) < metadataRefreshInterval {
		return false
	}
	g.lastCheck = now
	return g.instance.refreshMetadata(ctx) || g.isLeader && g.instance.hasUnassignedTasks(ctx)
}

// heartbeatLoop sends heartbeats until the member must rejoin. If tasks were revoked, it ignores
// rebalances and returns nil once the workers have closed those tasks. Otherwise it returns nil
// when needsRebalance is true. It returns any non-retriable heartbeat error.
func (g *Group) heartbeatLoop(ctx context.Context, revoked bool) error {
	ticker := time.NewTicker(min(max(g.instance.config.SessionTimeout/10, time.Millisecond), maxHeartbeatInterval))
	defer ticker.Stop()
	for !revoked || !g.instance.assignmentApplied() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-g.applied:
			continue
		case <-ticker.C:
		}
		err := g.instance.cluster.Heartbeat(ctx, g.member())
		rebalance := cluster.CodeOf(err) == moldau.RebalanceInProgress
		if rebalance && !revoked || err != nil && !rebalance && !cluster.IsRetriable(err) {
			return err
		}
		if !revoked && g.needsRebalance(ctx, time.Now()) {
			return nil
		}
	}
	return nil
}
