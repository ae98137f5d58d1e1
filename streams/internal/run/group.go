package run

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// protocol names our way of assigning. A group with members of another, such as Kafka Streams, refuses ours and the other way round.
const protocol = "moldau-streams"

// Group is the instance's membership in the group of its application. There is one for the process; its workers share the tasks.
type Group struct {
	instance  *Instance
	applied   chan struct{} // a worker has the tasks that it was last given, and no others
	lastCheck time.Time     // for tasks that the group does not share out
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

// newMember is what a process is before it has joined.
func (g *Group) newMember() cluster.Member {
	c := g.instance.config
	m := cluster.Member{Group: c.Application, Protocol: protocol, Generation: -1}
	if c.Static {
		m.InstanceID = c.InstanceID
	}
	return m
}

// run is a member until ctx ends.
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
				continue // others wait for what was given up
			}
		}
		if ctx.Err() != nil {
			return nil
		}
		switch code := cluster.CodeOf(err); {
		case code == moldau.RebalanceInProgress:
		case code == moldau.UnknownMemberID, code == moldau.IllegalGeneration:
			g.instance.log("the group has gone on without this process, which joins it again", err)
			g.setMember(g.newMember())
			tasks = nil
			g.instance.distribute(nil)
			for !g.instance.assignmentApplied() && ctx.Err() == nil { // or two workers would have a task, the old one and the new
				select {
				case <-ctx.Done():
				case <-g.applied:
				}
			}
		case code == moldau.FencedInstanceID:
			return fmt.Errorf("another process of application %s has the name %s by now, and each needs its own: %w",
				g.instance.config.Application, g.instance.config.InstanceID, err)
		case cluster.IsRetriable(err):
			if err := backoff(ctx); err != nil {
				return nil
			}
		case code == moldau.InconsistentGroupProtocol:
			return fmt.Errorf("%w: its members are no processes of this library; stop them, be they of Kafka Streams, or take another ApplicationID", err)
		default:
			return err
		}
	}
}

// join takes part in the next generation and returns the tasks that are ours in it.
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
	if request.Member.ID == "" { // it is in no generation yet, and may have to join again, or to leave, before it is
		request.Member.ID = joined.Member.ID
		g.setMember(request.Member)
	}
	var assignments map[string][]moldau.TopicPartition
	g.instance.refreshMetadata(ctx)
	g.isLeader = joined.Leader
	if len(joined.Members) > 0 {
		assignments = g.assign(joined.Members)
	}
	partitions, err := g.instance.cluster.Sync(ctx, joined.Member, assignments)
	if err != nil {
		return nil, err
	}
	g.setMember(joined.Member)
	g.instance.stats.rebalances.Add(1)
	counts := make(map[string]int32) // the leader may know of partitions before we do
	for _, p := range partitions {
		counts[p.Topic] = max(counts[p.Topic], p.Partition+1)
	}
	g.instance.adoptPartitions(counts)
	assigned := g.instance.tasksOf(partitions)
	if !slices.Equal(assigned, tasks) || joined.Generation == 1 {
		g.instance.log(fmt.Sprintf("the group gives this process %d of %d tasks", len(assigned), len(g.instance.tasks)), nil)
	}
	return assigned, nil
}

// assign is done by the leader, for all.
func (g *Group) assign(members []cluster.Subscription) map[string][]moldau.TopicPartition {
	owned := make(map[string][]TaskID)
	for _, m := range members {
		owned[m.ID] = g.instance.tasksOf(m.Owned)
	}
	assignments := make(map[string][]moldau.TopicPartition)
	for id, tasks := range assignTasks(g.instance.tasks, members, owned) {
		assignments[id] = g.instance.inputs(tasks)
	}
	return assignments
}

// maxHeartbeatInterval is the longest time between heartbeats, and so until a member learns that tasks are to be shared anew.
const maxHeartbeatInterval = 500 * time.Millisecond

// needsRebalance reports whether there are tasks that the group does not share out, which it does when this process joins again.
func (g *Group) needsRebalance(ctx context.Context, now time.Time) bool {
	if now.Sub(g.lastCheck) < metadataRefreshInterval {
		return false
	}
	g.lastCheck = now
	return g.instance.refreshMetadata(ctx) || g.isLeader && g.instance.hasUnassignedTasks(ctx)
}

// heartbeatLoop sends heartbeats until one is answered with something else than that all is well. Where tasks were revoked it returns nil as soon as they
// are given up, and else once there are more to share.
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
