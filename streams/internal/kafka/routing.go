package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A hung broker accepts connections but never responds. Request timeouts are too long to detect
// that, because transactions and group sessions expire first. A request that any broker can answer
// is therefore hedged (also sent to further brokers), and a request for a leader or coordinator is
// abandoned once that role has moved to another broker.
const (
	hedgeDelay         = 200 * time.Millisecond // before a request is also sent to the next broker
	maxHedgedRequests  = 5
	routeCheckInterval = time.Second // between checks whether the role of a silent broker has moved
)

// errMoved ends a request whose broker is no longer responsible for it. The outcome is unknown.
var errMoved = errors.New("no response, and the broker is no longer the leader or coordinator")

// request sends r to the broker that franz-go selects for it.
func request[R kmsg.Response](ctx context.Context, c *Cluster, r kmsg.Request) (resp R, err error) {
	got, err := c.client.Request(ctx, r)
	if err != nil {
		return resp, fmt.Errorf("%s: %w", kmsg.NameForKey(r.Key()), err)
	}
	return got.(R), nil
}

// requestAny sends an idempotent request to one broker after another, hedgeDelay apart, and returns
// the first result. Each attempt has its own shallow copy of r, because franz-go sets its version.
// The constraint P lets it copy the struct T that r points to.
func requestAny[R kmsg.Response, T any, P interface {
	*T
	kmsg.Request
}](ctx context.Context, c *Cluster, r P) (resp R, err error) {
	type result struct {
		resp R
		err  error
	}
	results := make(chan result, maxHedgedRequests)
	hedge := time.NewTicker(hedgeDelay)
	defer hedge.Stop()
	for attempts := 0; ctx.Err() == nil; attempts++ {
		if attempts < maxHedgedRequests {
			attempt := *r
			// Slower attempts are not canceled, which would close connections that other requests
			// share. They end with their timeout or with Close.
			c.hedged.Go(func() {
				resp, err := request[R](context.WithoutCancel(ctx), c, P(&attempt))
				results <- result{resp, err}
			})
		}
		select {
		case first := <-results:
			return first.resp, first.err
		case <-ctx.Done():
		case <-hedge.C:
		}
	}
	return resp, fmt.Errorf("%s: %w", kmsg.NameForKey(r.Key()), ctx.Err())
}

// route is a broker in its role as a leader or coordinator.
type route struct {
	broker   ident.BrokerID
	hasMoved func(context.Context) bool // asks the cluster whether the broker has lost the role
}

// requestBroker sends r to a specific broker. It returns errMoved if the broker loses its role
// before it responds.
func requestBroker[R kmsg.Response](
	ctx context.Context, client *kgo.Client, to route, r kmsg.Request,
) (resp R, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	stopped := make(chan struct{})
	watchdog := time.AfterFunc(routeCheckInterval, func() {
		defer close(stopped)
		for !to.hasMoved(ctx) {
			select {
			case <-ctx.Done():
				return
			case <-time.After(routeCheckInterval):
			}
		}
		cancel(errMoved)
	})
	got, err := client.Broker(int(to.broker)).Request(ctx, r)
	cancel(nil)
	if !watchdog.Stop() {
		<-stopped
	}
	if err == nil {
		return got.(R), nil
	}
	if errors.Is(context.Cause(ctx), errMoved) {
		err = errMoved
	}
	return resp, fmt.Errorf("%s of broker %d: %w", kmsg.NameForKey(r.Key()), to.broker, err)
}

// Leader returns the cached leader of p.
func (c *Cluster) Leader(p moldau.TopicPartition) ident.BrokerID {
	c.mu.Lock()
	defer c.mu.Unlock()
	if leader, ok := c.mu.leaders[p]; ok {
		return leader
	}
	return ident.NoBroker
}

// invalidateLeader removes a partition's leader from the cache.
func (c *Cluster) invalidateLeader(p moldau.TopicPartition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.leaders, p)
}

// checkLeader invalidates the leader of p if code means that it or the topic ID may be out of date.
func (c *Cluster) checkLeader(p moldau.TopicPartition, code errcode.Code) {
	switch code {
	case errcode.NotLeaderOrFollower, errcode.UnknownTopicOrPartition, errcode.FencedLeaderEpoch,
		errcode.LeaderNotAvailable,
		errcode.KafkaStorageError, errcode.UnknownTopicID, errcode.InconsistentTopicID:
		c.invalidateLeader(p)
	}
}

// refreshLeaders fetches the metadata of the topics of items.
func refreshLeaders[T any](
	ctx context.Context, c *Cluster, items []T, partitionOf func(T) moldau.TopicPartition,
) error {
	topics := make(map[string]bool)
	for _, item := range items {
		topics[partitionOf(item).Topic] = true
	}
	_, err := c.Partitions(ctx, slices.Sorted(maps.Keys(topics)))
	return err
}

// fanOut groups items by the leader of their partition and calls send concurrently for each leader.
// It returns one of the errors, if any. A partition without a leader is such an error.
func fanOut[T any](
	ctx context.Context,
	c *Cluster,
	items []T,
	partitionOf func(T) moldau.TopicPartition,
	send func(route, []T) error,
) (err error) {
	groupByLeader := func() map[ident.BrokerID][]T {
		groups := make(map[ident.BrokerID][]T)
		for _, item := range items {
			leader := c.Leader(partitionOf(item))
			groups[leader] = append(groups[leader], item)
		}
		return groups
	}
	groups := groupByLeader()
	if unknown := groups[ident.NoBroker]; len(unknown) > 0 {
		if err := refreshLeaders(ctx, c, unknown, partitionOf); err != nil {
			return err
		}
		groups = groupByLeader()
	}
	var wg sync.WaitGroup
	errs := make(chan error, len(groups))
	for broker, led := range groups {
		if broker == ident.NoBroker {
			errs <- cluster.ErrorFor(errcode.LeaderNotAvailable, "find the leader of %v", partitionOf(led[0]))
			continue
		}
		hasMoved := func(ctx context.Context) bool {
			return refreshLeaders(ctx, c, led, partitionOf) == nil &&
				slices.ContainsFunc(led, func(item T) bool { return c.Leader(partitionOf(item)) != broker })
		}
		run := func() {
			err := send(route{broker, hasMoved}, led)
			// A canceled request says nothing about its leader. A shutdown cancels the fetches while
			// the last commit and purge still need the leaders.
			isCanceled := ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded)
			mayHaveMoved := err != nil && !errors.Is(err, errMoved) && !isCanceled
			if mayHaveMoved {
				for _, item := range led {
					c.invalidateLeader(partitionOf(item))
				}
			}
			errs <- err
		}
		if len(groups) == 1 {
			run()
		} else {
			wg.Go(run)
		}
	}
	wg.Wait()
	close(errs)
	for one := range errs {
		if one != nil && (err == nil || cluster.IsRetriable(err)) { // keep the first permanent error
			err = one
		}
	}
	return err
}

// coordinatorKey identifies a group or a transactional ID, as in a FindCoordinator request.
type coordinatorKey struct {
	kind int8
	name string
}

// The key types of FindCoordinator.
const (
	groupKeyType       = 0
	transactionKeyType = 1
)

func groupKey(group string) coordinatorKey    { return coordinatorKey{groupKeyType, group} }
func transactionKey(id string) coordinatorKey { return coordinatorKey{transactionKeyType, id} }

// findCoordinator asks the cluster for the coordinator of key and caches it.
func (c *Cluster) findCoordinator(ctx context.Context, key coordinatorKey) (ident.BrokerID, error) {
	r := kmsg.NewPtrFindCoordinatorRequest()
	r.CoordinatorType, r.CoordinatorKey = key.kind, key.name
	resp, err := requestAny[*kmsg.FindCoordinatorResponse](ctx, c, r)
	if err == nil {
		err = cluster.ErrorFor(errcode.Code(resp.ErrorCode), "find the coordinator of %s", key.name)
	}
	if err != nil {
		return ident.NoBroker, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.coordinators[key] = ident.BrokerID(resp.NodeID)
	return ident.BrokerID(resp.NodeID), nil
}

// requestCoordinator sends r to the coordinator of key and returns the error that check finds in
// the response. If the coordinator may have moved, the next request looks it up again.
func requestCoordinator[R kmsg.Response](
	ctx context.Context, c *Cluster, key coordinatorKey, r kmsg.Request, check func(R) error,
) (err error) {
	c.mu.Lock()
	broker, known := c.mu.coordinators[key]
	c.mu.Unlock()
	if !known {
		if broker, err = c.findCoordinator(ctx, key); err != nil {
			return err
		}
	}
	hasMoved := func(ctx context.Context) bool {
		current, err := c.findCoordinator(ctx, key)
		return err == nil && current != broker
	}
	resp, err := requestBroker[R](ctx, c.client, route{broker, hasMoved}, r)
	if err == nil {
		err = check(resp)
	}
	code := cluster.CodeOf(err)
	failedWithoutCode := err != nil && code == errcode.None
	isWrongBroker := code == errcode.NotCoordinator || code == errcode.CoordinatorNotAvailable
	if failedWithoutCode || isWrongBroker {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.mu.coordinators, key)
	}
	return err
}
