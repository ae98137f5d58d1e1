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
	instance *Instance
	settled  chan struct{} // a worker has the tasks that it was last given, and no others
	looked   time.Time     // for tasks that the group does not share out
	leads    bool
	mu       struct {
		sync.Mutex
		member cluster.Member
	}
}

func (g *Group) member() cluster.Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.member
}

func (g *Group) become(m cluster.Member) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.member = m
}

// newcomer is what a process is before it has joined.
func (g *Group) newcomer() cluster.Member {
	c := g.instance.config
	m := cluster.Member{Group: c.Application, Protocol: protocol, Generation: -1}
	if c.Static {
		m.Instance = c.Process
	}
	return m
}

// run is a member until ctx ends.
func (g *Group) run(ctx context.Context) error {
	g.become(g.newcomer())
	var tasks []TaskID
	for {
		now, err := g.join(ctx, tasks)
		if err == nil {
			revoked := slices.ContainsFunc(tasks, func(t TaskID) bool { return !slices.Contains(now, t) })
			tasks = now
			g.instance.distribute(tasks)
			if err = g.beat(ctx, revoked); err == nil {
				continue // others wait for what was given up
			}
		}
		if ctx.Err() != nil {
			return nil
		}
		switch code := cluster.CodeOf(err); {
		case code == moldau.RebalanceInProgress:
		case code == moldau.UnknownMemberID, code == moldau.IllegalGeneration:
			g.instance.note("the group has gone on without this process, which joins it again", err)
			g.become(g.newcomer())
			tasks = nil
			g.instance.distribute(nil)
			for !g.instance.settled() && ctx.Err() == nil { // or two workers would have a task, the old one and the new
				select {
				case <-ctx.Done():
				case <-g.settled:
				}
			}
		case code == moldau.FencedInstanceID:
			return fmt.Errorf("another process of application %s has the name %s by now, and each needs its own: %w",
				g.instance.config.Application, g.instance.config.Process, err)
		case cluster.Passing(err):
			if err := pause(ctx); err != nil {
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
	request := cluster.JoinRequest{Member: g.member(), Session: c.Session, Rebalance: c.Rebalance, Owned: g.instance.inputs(tasks), Outline: g.instance.outline()}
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
		g.become(request.Member)
	}
	var assignments map[string][]moldau.TopicPartition
	g.instance.grow(ctx)
	g.leads = joined.Leader
	if len(joined.Members) > 0 {
		assignments = g.assign(joined.Members)
	}
	partitions, err := g.instance.cluster.Sync(ctx, joined.Member, assignments)
	if err != nil {
		return nil, err
	}
	g.become(joined.Member)
	g.instance.meter.rebalances.Add(1)
	counts := make(map[string]int32) // the leader may know of partitions before we do
	for _, p := range partitions {
		counts[p.Topic] = max(counts[p.Topic], p.Partition+1)
	}
	g.instance.take(counts)
	given := g.instance.tasksOf(partitions)
	if !slices.Equal(given, tasks) || joined.Generation == 1 {
		g.instance.note(fmt.Sprintf("the group gives this process %d of %d tasks", len(given), len(g.instance.tasks)), nil)
	}
	return given, nil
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

// beatMax is the longest time between heartbeats, and so until a member learns that tasks are to be shared anew.
const beatMax = 500 * time.Millisecond

// outgrown reports whether there are tasks that the group does not share out, which it does when this process joins again.
func (g *Group) outgrown(ctx context.Context, now time.Time) bool {
	if now.Sub(g.looked) < growthEvery {
		return false
	}
	g.looked = now
	return g.instance.grow(ctx) || g.leads && g.instance.idle(ctx)
}

// beat sends heartbeats until one is answered with something else than that all is well. Where tasks were revoked it returns nil as soon as they
// are given up, and else once there are more to share.
func (g *Group) beat(ctx context.Context, revoked bool) error {
	every := time.NewTicker(min(max(g.instance.config.Session/10, time.Millisecond), beatMax))
	defer every.Stop()
	for !revoked || !g.instance.settled() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-g.settled:
			continue
		case <-every.C:
		}
		err := g.instance.cluster.Heartbeat(ctx, g.member())
		rebalance := cluster.CodeOf(err) == moldau.RebalanceInProgress
		if rebalance && !revoked || err != nil && !rebalance && !cluster.Passing(err) {
			return err
		}
		if !revoked && g.outgrown(ctx, time.Now()) {
			return nil
		}
	}
	return nil
}
