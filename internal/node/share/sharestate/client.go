package sharestate

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/sharestate"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// retryTimeout is the time after which a request is no longer retried. It covers a failover.
	retryTimeout = 10 * time.Second
	// The backoff between attempts doubles from minBackoff to maxBackoff.
	minBackoff = 5 * time.Millisecond
	maxBackoff = 250 * time.Millisecond
	// requestBatchesMax is the number of state batches (ranges of offsets with one delivery state) after
	// which the requests for one broker are split.
	requestBatchesMax = 100_000
)

// Client sends requests to share coordinators. It runs goroutines only while it has requests, and is
// safe for concurrent use.
type Client struct {
	opt      ClientOptions
	tasks    *env.Tasks
	queues   *peer.BrokerQueues[*call]
	sequence atomic.Int64 // of the latest request
	retries  atomic.Int64
	mu       struct {
		sync.Mutex
		waiting  map[*call]env.Timer // for their next attempt
		creating bool                // CreateTopic is running
		stopped  bool
	}
}

// ClientOptions holds the dependencies of a Client.
type ClientOptions struct {
	Env  env.Env
	Self ident.BrokerID
	// Image returns the latest committed metadata.
	Image       func() *metadata.Image
	Brokers     *peer.Brokers
	Coordinator *Coordinator // of this broker
	// CreateTopic tries to create __share_group_state, and logs why it cannot.
	CreateTopic func(ctx context.Context)
}

// call is a request and the state of its retries. It has one attempt at a time.
type call struct {
	req      staterecord.ShareRequest
	done     func(staterecord.ShareResult)
	deadline time.Time
	backoff  time.Duration
}

// NewClient returns a Client. The caller must call Stop.
func NewClient(opt ClientOptions) *Client {
	c := &Client{opt: opt, tasks: env.NewTasks(context.Background(), opt.Env)}
	c.queues = peer.NewBrokerQueues(opt.Env, wire.AccessShareState.String(), c.send)
	c.mu.waiting = map[*call]env.Timer{}
	return c
}

// Stop fails the requests that wait for another broker or for a retry. It is idempotent.
func (c *Client) Stop() {
	c.mu.Lock()
	c.mu.stopped = true
	waiting := c.mu.waiting
	c.mu.waiting = nil
	c.mu.Unlock()
	c.tasks.Stop()
	c.queues.Stop()
	// The calls fail in the order in which Do has numbered them, and not in that of the map.
	bySequence := func(a, b *call) int { return a.req.Token.Compare(b.req.Token) }
	for _, call := range slices.SortedFunc(maps.Keys(waiting), bySequence) {
		waiting[call].Stop()
		call.done(unavailable("the broker is stopping"))
	}
}

// Do executes a request at its coordinator, and owns the slices of req from then on. It does not
// block. done is called once, on any goroutine and possibly before Do returns, and must not block.
// The caller bounds the number of its requests.
//
// Do sets req.Token.Sequence, so a request cannot take effect after a later one for the same key.
// The token also has the caller's leader epoch, which orders the requests of different brokers and
// across a restart. While the coordinator is unavailable, Do retries for ten seconds and then
// reports COORDINATOR_NOT_AVAILABLE. The request may then still take effect.
func (c *Client) Do(req staterecord.ShareRequest, done func(staterecord.ShareResult)) {
	req.Token.Sequence = c.sequence.Add(1)
	c.attempt(&call{req: req, done: done, deadline: c.opt.Env.Clock.Now().Add(retryTimeout), backoff: minBackoff})
}

// DoAll executes requests concurrently, as Do does, and returns their results in the same order. If
// ctx ends first, all of them are COORDINATOR_NOT_AVAILABLE.
func (c *Client) DoAll(ctx context.Context, reqs []staterecord.ShareRequest) []staterecord.ShareResult {
	results := make([]staterecord.ShareResult, len(reqs))
	finished := make(chan struct{}, len(reqs))
	for i, req := range reqs {
		c.Do(req, func(r staterecord.ShareResult) {
			results[i] = r
			finished <- struct{}{}
		})
	}
	for range reqs {
		select {
		case <-finished:
		case <-ctx.Done():
			return slices.Repeat([]staterecord.ShareResult{unavailable(ctx.Err().Error())}, len(reqs))
		}
	}
	return results
}

// Find returns the share partitions that this broker coordinates and whose state matches. It waits
// for the coordinator's event loops, one after another.
func (c *Client) Find(matches func(staterecord.ShareKey, *staterecord.ShareState) bool) (keys []staterecord.ShareKey) {
	c.opt.Coordinator.Each(func(_ int32, s *sharestate.States) { keys = append(keys, s.Find(matches)...) })
	return keys
}

func unavailable(message string) staterecord.ShareResult {
	return sharestate.Failure(errcode.CoordinatorNotAvailable, message)
}

// attempt passes a call to the coordinator that the current metadata names.
func (c *Client) attempt(call *call) {
	topic := c.opt.Image().Topic(ident.ShareTopic)
	if topic == nil {
		c.attemptWithoutTopic(call)
		return
	}
	index := partitionOf(topic, call.req.Key)
	switch leader := topic.Partitions[index].Leader; {
	case leader == ident.NoBroker:
		c.finish(call, unavailable(fmt.Sprintf("partition %d of %s has no leader", index, ident.ShareTopic)))
	case leader == c.opt.Self:
		c.opt.Coordinator.Execute(&call.req, func(r staterecord.ShareResult) { c.finish(call, r) })
	case !c.queues.Add(leader, call):
		call.done(unavailable("the broker is stopping"))
	}
}

// attemptWithoutTopic creates __share_group_state for the requests of a group coordinator. A deletion
// needs it too, because this broker may only be unaware of it. Consumers cannot cause its creation.
func (c *Client) attemptWithoutTopic(call *call) {
	switch call.req.Op {
	case staterecord.ReadShare, staterecord.UpdateShare, staterecord.ReplaceShare,
		staterecord.SummarizeShare, staterecord.InspectShare:
		call.done(sharestate.WithoutState(&call.req)) // the result for a share partition that has no state
		return
	}
	c.mu.Lock()
	if !c.mu.creating && !c.mu.stopped {
		c.mu.creating = true
		c.tasks.Go("create "+ident.ShareTopic, c.createTopic)
	}
	c.mu.Unlock()
	c.finish(call, unavailable(ident.ShareTopic+" does not exist yet; if this persists, see the broker log"))
}

func (c *Client) createTopic(ctx context.Context) {
	c.opt.CreateTopic(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.creating = false
}

// finish handles the result of an attempt.
func (c *Client) finish(call *call, r staterecord.ShareResult) {
	switch {
	case !c.isRetriable(call.req.Key, r.Code):
		call.done(r)
	case !c.retryLater(call):
		call.done(unavailable(r.Message))
	}
}

func (c *Client) isRetriable(key staterecord.ShareKey, code errcode.Code) bool {
	switch code {
	case errcode.NotCoordinator, errcode.CoordinatorNotAvailable, errcode.CoordinatorLoadInProgress:
		return true
	case errcode.UnknownTopicOrPartition: // the coordinator's metadata may be behind
		return sharestate.HasPartition(c.opt.Image(), key)
	}
	return false
}

// retryLater schedules the next attempt of a call, and reports whether there is one.
func (c *Client) retryLater(call *call) bool {
	clock := c.opt.Env.Clock
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.stopped || !clock.Now().Before(call.deadline) {
		return false
	}
	c.retries.Add(1)
	c.mu.waiting[call] = clock.AfterFunc(call.backoff, func() { c.retry(call) })
	call.backoff = min(2*call.backoff, maxBackoff)
	return true
}

func (c *Client) retry(call *call) {
	c.mu.Lock()
	_, isWaiting := c.mu.waiting[call] // otherwise Stop has taken it
	delete(c.mu.waiting, call)
	c.mu.Unlock()
	if isWaiting {
		c.attempt(call)
	}
}

// send sends calls to another broker, usually in one request.
func (c *Client) send(to ident.BrokerID, calls []*call) {
	for len(calls) > 0 {
		var reqs staterecord.ShareRequests
		for batches := 0; batches < requestBatchesMax && len(reqs) < len(calls); {
			req := calls[len(reqs)].req
			reqs = append(reqs, req)
			// Redriven holds state batches too, of archived records that were made deliverable
			// again.
			batches += len(req.State.Batches) + len(req.State.Redriven)
		}
		results, err := c.roundTrip(to, reqs)
		if err != nil {
			failure := unavailable(fmt.Sprintf("request to the share coordinator on broker %d: %v", to, err))
			results = slices.Repeat(staterecord.ShareResults{failure}, len(calls)) // also for those not sent yet
		}
		for i, r := range results {
			c.finish(calls[i], r)
		}
		calls = calls[len(results):]
	}
}

func (c *Client) roundTrip(
	to ident.BrokerID, reqs staterecord.ShareRequests,
) (results staterecord.ShareResults, err error) {
	addr, err := c.opt.Brokers.Address(to)
	if err != nil {
		return nil, err
	}
	ctx, cancel := c.opt.Brokers.RequestContext(c.tasks.Context(), c.opt.Env.Clock, to)
	defer cancel()
	encoded := staterecord.EncodeMessage(&reqs)
	body, err := c.opt.Brokers.Pool.RoundTrip(ctx, addr, to, wire.AccessShareState, 0 /* version */, encoded)
	if err != nil {
		return nil, err
	}
	if err := staterecord.DecodeMessage(body, &results); err != nil {
		return nil, err
	}
	if len(results) != len(reqs) {
		return nil, fmt.Errorf("the response has %d results for %d requests", len(results), len(reqs))
	}
	return results, nil
}
