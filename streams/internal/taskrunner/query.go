package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau/streams/internal/membership"
	"github.com/moldau/moldau/streams/internal/store"
)

// Errors of interactive queries. Package streams documents them.
var (
	ErrNotOwner         = errors.New("the partition is assigned to another instance")
	ErrStoreUnavailable = errors.New("the store is not available")
)

type storeID = store.ID

// queryState tracks which stores queries may read. The state engine (the local key-value database)
// holds only committed data, so a query needs nothing from a worker but the knowledge that a store
// is complete and current.
type queryState struct {
	// inProgress counts snapshots and requests. Run waits for them, because its caller then closes
	// the engine and the cluster client.
	inProgress sync.WaitGroup

	mu struct {
		sync.Mutex
		// readable has the stores with complete state. The value is true if the task is running.
		// Otherwise the state may be stale.
		readable map[storeID]bool
		assigned map[storeID]bool // the stores of the active and standby tasks; nil before the first join
		closed   bool
	}
}

// SetReadable implements store.Observer.
func (q *queryState) SetReadable(id storeID, isTaskRunning bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.assigned == nil || q.mu.assigned[id] {
		q.mu.readable[id] = isTaskRunning
	}
}

// SetUnreadable implements store.Observer.
func (q *queryState) SetUnreadable(id storeID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.mu.readable, id)
}

// close rejects further queries and waits for those in progress.
func (q *queryState) close() {
	q.mu.Lock()
	q.mu.closed = true
	q.mu.Unlock()
	q.inProgress.Wait()
}

// begin registers a request with inProgress, and reports whether that is still allowed.
func (q *queryState) begin() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.mu.closed {
		q.inProgress.Add(1)
	}
	return !q.mu.closed
}

// setRunning tells queries that t has been opened or closed.
func (t *Task) setRunning(running bool) {
	q := &t.worker.instance.queries
	for _, spec := range t.sub.Stores {
		q.SetReadable(storeID{Name: spec.Name, Partition: t.ID.Partition}, running)
	}
}

// forgetUnassignedStores keeps queries from reading the stores of the tasks that are not in a,
// because those stores fall behind from now on.
func (i *Instance) forgetUnassignedStores(a membership.Assignment) {
	assigned := make(map[storeID]bool)
	for _, g := range i.plan.Globals {
		assigned[storeID{Name: g.Store.Name, Partition: 0}] = true // a global table has one partition
	}
	for _, id := range a.Active {
		for _, spec := range i.plan.Subs[id.Sub].Stores {
			assigned[storeID{Name: spec.Name, Partition: id.Partition}] = true
		}
	}
	for _, id := range a.Replicated() { // standby tasks, which have only the stores with changelogs
		for _, spec := range i.loggedStores(id) {
			assigned[storeID{Name: spec.Name, Partition: id.Partition}] = true
		}
	}
	i.queries.mu.Lock()
	defer i.queries.mu.Unlock()
	i.queries.mu.assigned = assigned
	maps.DeleteFunc(i.queries.mu.readable, func(id storeID, _ bool) bool { return !assigned[id] })
}

// findStore returns a store's spec and the index of its sub-topology, which is -1 for a global
// table. The store must exist.
func (p *Plan) findStore(name string) (spec StoreSpec, sub int) {
	for n := range p.Subs {
		at := slices.IndexFunc(p.Subs[n].Stores, func(s StoreSpec) bool { return s.Name == name })
		if at >= 0 {
			return p.Subs[n].Stores[at], n
		}
	}
	at := slices.IndexFunc(p.Globals, func(g Global) bool { return g.Store.Name == name })
	return p.Globals[at].Store, -1
}

func (p *Plan) storeSpec(name string) StoreSpec {
	spec, _ := p.findStore(name)
	return spec
}

// OpenSnapshot returns a snapshot of one partition of a store, which the caller must close. Unless
// allowStale is set, the store's task must be running on this instance. OpenSnapshot is safe for
// concurrent use, as are the other methods for queries.
func (i *Instance) OpenSnapshot(store string, partition int32, allowStale bool) (*Snapshot, error) {
	_, sub := i.plan.findStore(store)
	i.mu.Lock()
	joined := i.mu.joined
	active := slices.Contains(i.mu.assigned.Active, TaskID{Sub: sub, Partition: partition})
	i.mu.Unlock()
	inSession := i.group.IsInSession() // the coordinator cannot have removed this member yet
	q := &i.queries
	id := storeID{Name: store, Partition: partition}
	q.mu.Lock()
	defer q.mu.Unlock()
	running, readable := q.mu.readable[id]
	stale := sub >= 0 && (!running || !active || !inSession) // a global table is never stale
	var reason string
	switch {
	case q.mu.closed:
		reason = "the instance has stopped"
	case readable && (!stale || allowStale):
		q.inProgress.Add(1)
		snapshot := i.stores.Snapshot(partition, i.plan.storeSpec, q.inProgress.Done)
		snapshot.Stale = stale
		return snapshot, nil
	case !joined:
		reason = "the instance is not a member of the group"
	case running && active:
		reason = "the instance has had no contact with the group coordinator for so long that it may have been replaced"
	case active || (allowStale && q.mu.assigned[id]):
		reason = "it is being restored"
	default:
		return nil, fmt.Errorf("query partition %d of store %s: %w", partition, store, ErrNotOwner)
	}
	return nil, fmt.Errorf("query partition %d of store %s: %w: %s", partition, store, ErrStoreUnavailable, reason)
}

// LocalPartitions returns the partitions of a store whose active tasks are assigned to this
// instance.
func (i *Instance) LocalPartitions(store string) (partitions []int32, err error) {
	_, sub := i.plan.findStore(store)
	if sub < 0 {
		return []int32{0}, nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.mu.joined {
		return nil, fmt.Errorf("query store %s: %w: the instance is not a member of the group",
			store, ErrStoreUnavailable)
	}
	for _, id := range i.mu.assigned.Active {
		if id.Sub == sub {
			partitions = append(partitions, id.Partition)
		}
	}
	return partitions, nil
}

// PartitionCount returns the number of partitions of a store. A global table has one partition.
func (i *Instance) PartitionCount(store string) (int32, error) {
	_, sub := i.plan.findStore(store)
	if sub < 0 {
		return 1, nil
	}
	// A store has one partition per task. The count is 0 while that of an input is unknown.
	tasks := i.taskCount(&i.plan.Subs[sub])
	if tasks > 0 && i.areTopicsReady.Load() {
		return tasks, nil
	}
	return 0, fmt.Errorf("query store %s: %w: the instance is starting", store, ErrStoreUnavailable)
}

// Location names the instances that hold a partition of a store.
type Location = membership.Location

// locationCache holds the locations of all tasks, as last described by the group coordinator.
//
// The assignment could carry them, as in Kafka Streams. But it would grow with the square of the
// group's size, and would miss the new endpoint of a static member that restarts.
type locationCache struct {
	refreshing chan struct{} // has an element during a refresh

	mu struct {
		sync.Mutex
		byTask    map[TaskID]Location
		fetchedAt time.Time // of the last attempt, even if it failed
	}
}

// Locate returns the location of a partition of a store. It asks the coordinator if the cached
// locations are older than maxAge, but falls back to them during a rebalance or an outage.
func (i *Instance) Locate(ctx context.Context, store string, partition int32, maxAge time.Duration) (Location, error) {
	_, sub := i.plan.findStore(store)
	if sub < 0 {
		return Location{Active: i.config.QueryEndpoint}, nil
	}
	err := i.refreshLocations(ctx, maxAge)
	c := &i.locations
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.byTask == nil {
		return Location{}, fmt.Errorf("locate partition %d of store %s: %w: %w",
			partition, store, ErrStoreUnavailable, err)
	}
	l := c.mu.byTask[TaskID{Sub: sub, Partition: partition}]
	l.Standbys = slices.Clone(l.Standbys)
	return l, nil
}

func (c *locationCache) isFresh(maxAge time.Duration, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.byTask != nil && now.Sub(c.mu.fetchedAt) < maxAge
}

// refreshLocations describes the group unless the cache is fresh. Concurrent calls share a request.
func (i *Instance) refreshLocations(ctx context.Context, maxAge time.Duration) error {
	c := &i.locations
	if c.isFresh(maxAge, i.now()) {
		return nil
	}
	if !i.areTopicsReady.Load() || !i.queries.begin() {
		return errors.New("the instance is starting or has stopped")
	}
	defer i.queries.inProgress.Done()
	ctx, cancel := context.WithTimeout(ctx, optionalRequestTimeout) // short, because a broker may be hung
	defer cancel()
	select {
	case c.refreshing <- struct{}{}:
		defer func() { <-c.refreshing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if c.isFresh(maxAge, i.now()) {
		return nil
	}
	byTask, err := i.group.Locations(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.fetchedAt = i.now()
	if err == nil {
		c.mu.byTask = byTask
	}
	return err
}
