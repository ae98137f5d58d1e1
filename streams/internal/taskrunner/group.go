package taskrunner

import (
	"context"
	"fmt"
	"reflect"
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
	assigned  assignment
	// lostState is set if the member has received tasks on startup for which it has no state. A
	// static member gets them without a rebalance, although their standbys could take over.
	lostState bool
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
	defer g.instance.standbys.stopUnless(nil)
	for {
		assigned, err := g.join(ctx, g.assigned.Active)
		if err == nil {
			revoked := slices.ContainsFunc(g.assigned.Active, func(t TaskID) bool { return !slices.Contains(assigned.Active, t) })
			g.apply(ctx, assigned)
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
			g.apply(ctx, assignment{})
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

// apply hands an assignment to the workers and the standbys.
func (g *Group) apply(ctx context.Context, a assignment) {
	i := g.instance
	g.assigned = a
	i.standbys.stopUnless(a.replicated())
	i.setAssigned(g.member().ID != "", a)
	i.retainReadable(a)
	i.distribute(a.Active)
	i.standbys.start(ctx, a.replicated())
}

// join joins the next generation, claiming tasks as owned, and returns the new assignment.
func (g *Group) join(ctx context.Context, tasks []TaskID) (assigned assignment, err error) {
	c, plan := g.instance.config, g.instance.plan
	state, err := g.instance.memberState(ctx)
	if err != nil {
		return assigned, err
	}
	request := cluster.JoinRequest{Member: g.member(), SessionTimeout: c.SessionTimeout, RebalanceTimeout: c.RebalanceTimeout, Owned: g.instance.inputs(tasks),
		UserData: marshalUserData(subscription{g.instance.summarizeTopology(), state})}
	for _, s := range plan.Subs {
		for _, source := range s.Sources {
			request.Topics = append(request.Topics, g.instance.topicsOf(source)...)
		}
	}
	joined, err := g.instance.cluster.Join(ctx, request)
	if err != nil {
		return assigned, err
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
	sent := time.Now()
	own, err := g.instance.cluster.Sync(ctx, joined.Member, assignments)
	if err != nil {
		return assigned, err
	}
	g.setMember(joined.Member)
	g.instance.extendSession(sent)
	isFirst := g.instance.stats.rebalances.Add(1) == 1
	counts := make(map[string]int32) // the leader may have seen new partitions before us
	for _, p := range own.Partitions {
		counts[p.Topic] = max(counts[p.Topic], p.Partition+1)
	}
	g.instance.adoptPartitions(counts)
	assigned = g.decode(own)
	g.lostState = isFirst && c.StandbyReplicas > 0 && len(state.Positions) == 0 && len(g.instance.changelogs(assigned.Active)) > 0
	if !reflect.DeepEqual(assigned, g.assigned) || joined.Generation == 1 {
		text := fmt.Sprintf("assigned %d of %d tasks", len(assigned.Active), len(g.instance.tasks))
		if len(assigned.replicated()) > 0 {
			text += fmt.Sprintf(", %d standby tasks and %d warm-up tasks", len(assigned.Standby), len(assigned.WarmUp))
		}
		g.instance.log(text, nil)
	}
	return assigned, nil
}

// decode returns the member's assignment, without the tasks that its topology lacks.
func (g *Group) decode(encoded cluster.Assignment) assignment {
	i, a := g.instance, parseAssignment(encoded)
	a.Active = i.tasksOf(encoded.Partitions)
	isInvalid := func(id TaskID) bool {
		return !slices.Contains(i.tasks, id) || len(i.loggedStores(id)) == 0 || slices.Contains(a.Active, id)
	}
	a.Standby, a.WarmUp = slices.DeleteFunc(a.Standby, isInvalid), slices.DeleteFunc(a.WarmUp, isInvalid)
	return a
}

// assign computes the assignment of all members. Only the group leader calls it.
func (g *Group) assign(members []cluster.Subscription) map[string]cluster.Assignment {
	i := g.instance
	a := assignor{standbyReplicas: i.config.StandbyReplicas, acceptableLag: i.config.AcceptableRecoveryLag}
	for _, m := range members {
		a.members = append(a.members, &candidate{id: m.ID, generation: m.Generation, owned: i.tasksOf(m.Owned), state: parseMemberState(m)})
	}
	for _, id := range i.tasks {
		a.tasks = append(a.tasks, &placement{id: id, logged: len(i.loggedStores(id)) > 0})
	}
	a.assign()
	assignments := make(map[string]cluster.Assignment)
	for _, m := range a.members {
		assignments[m.id] = cluster.Assignment{Partitions: i.inputs(m.result.Active), UserData: marshalUserData(m.result)}
	}
	return assignments
}

// maxHeartbeatInterval bounds how long a member takes to notice a rebalance.
const maxHeartbeatInterval = 500 * time.Millisecond

// needsRebalance reports whether this member should rejoin: a warm-up has finished, the inputs have
// changed or some tasks are unassigned. It checks the last two once per metadataRefreshInterval.
func (g *Group) needsRebalance(ctx context.Context, now time.Time) bool {
	if g.lostState || slices.ContainsFunc(g.assigned.WarmUp, g.instance.standbys.isCaughtUp) {
		return true
	}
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
		sent := time.Now()
		err := g.instance.cluster.Heartbeat(ctx, g.member())
		rebalance := cluster.CodeOf(err) == moldau.RebalanceInProgress
		if err == nil || rebalance {
			g.instance.extendSession(sent)
		}
		if rebalance && !revoked || err != nil && !rebalance && !cluster.IsRetriable(err) {
			return err
		}
		if !revoked && g.needsRebalance(ctx, time.Now()) {
			return nil
		}
	}
	return nil
}
