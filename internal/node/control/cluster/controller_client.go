package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// ErrNoController is wrapped by the error of a request that no active controller has accepted. Such
// a request has had no effect.
var ErrNoController = errors.New("no active controller")

// The delay between attempts applies only while the quorum names the same leader.
const (
	retryBackoffMin = 5 * time.Millisecond
	retryBackoffMax = 250 * time.Millisecond
)

// replacedControllerGrace is how long a request still waits for a controller that has been replaced. One that
// has handed over its leadership has committed its changes, and the response is on its way.
const replacedControllerGrace = 100 * time.Millisecond

// ControllerClient sends requests to the active controller. It is safe for concurrent use.
type ControllerClient struct{ opt ClientOptions }

// ClientOptions holds the dependencies of a ControllerClient.
type ClientOptions struct {
	Env      env.Env
	Metadata *Metadata
	Pool     *peer.Pool
	// Local serves a request in this process. It is used while this node leads the quorum.
	Local func(ctx context.Context, req kmsg.Request) (kmsg.Response, error)
}

// NewControllerClient returns a client. It must not be used before the quorum is open.
func NewControllerClient(o ClientOptions) *ControllerClient { return &ControllerClient{o} }

// HasController reports whether this node knows of an active controller.
func (c *ControllerClient) HasController() bool {
	leader, _ := c.opt.Metadata.Raft().WatchLeader()
	return leader != nil
}

// Request sends req, whose version the caller has set, to the active controller and returns its
// response.
//
// It repeats a request that was not sent or was rejected with NOT_CONTROLLER until ctx ends, and
// then returns an error that wraps ErrNoController. After any other error, and after a response
// with REQUEST_TIMED_OUT, the outcome is unknown.
func (c *ControllerClient) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	var resp kmsg.Response
	err := c.retry(ctx, func(leader quorum.Voter) (repeat bool, err error) {
		resp, err = c.send(ctx, leader, req)
		switch {
		case errors.Is(err, peer.ErrNotSent):
			return true, err
		case err != nil:
			return false, fmt.Errorf("no response from controller %d: %w", leader.ID, err)
		case isNotController(resp):
			return true, fmt.Errorf("node %d does not lead the metadata quorum", leader.ID)
		}
		return false, nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// retry calls attempt with the leader of the quorum until it is not to be repeated, and returns its
// error. If ctx ends first, the error wraps ErrNoController.
func (c *ControllerClient) retry(ctx context.Context, attempt func(quorum.Voter) (repeat bool, err error)) error {
	var previous <-chan struct{}
	for backoff := retryBackoffMin; ; backoff = min(2*backoff, retryBackoffMax) {
		leader, changed := c.opt.Metadata.Raft().WatchLeader()
		// This node becomes the active controller only after the quorum has announced its leadership.
		_, activated := c.opt.Metadata.activeEpoch.watch()
		if changed != previous { // each change of the leader brings a new channel
			previous = changed
			backoff = retryBackoffMin
		}
		var cause error
		if leader == nil {
			cause = cmp.Or(c.opt.Metadata.Quorum().NoLeader, quorum.ErrNoLeader)
		} else {
			repeat, err := attempt(*leader)
			if !repeat {
				return err
			}
			cause = err
		}
		c.sleep(ctx, backoff, changed, activated)
		if ctx.Err() != nil {
			return fmt.Errorf("%w: %w", ErrNoController, cause)
		}
	}
}

// send makes one attempt.
func (c *ControllerClient) send(ctx context.Context, leader quorum.Voter, req kmsg.Request) (kmsg.Response, error) {
	if c.isSelf(leader) {
		return c.opt.Local(ctx, req)
	}
	ctx, stop := c.whileLeading(ctx, leader)
	defer stop()
	return c.opt.Pool.RequestAt(ctx, leader.Endpoints, leader.ID, req)
}

// isSelf compares directories and not node IDs, which may be duplicates.
func (c *ControllerClient) isSelf(v quorum.Voter) bool {
	return v.Directory == c.opt.Metadata.self.Directory
}

// whileLeading returns a context that ends when another node becomes the leader, because a controller
// that was replaced for being silent would never respond. The caller must call stop.
func (c *ControllerClient) whileLeading(ctx context.Context, leader quorum.Voter) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	ended := make(chan struct{})
	c.opt.Env.Go("controller watch", func() { // ends with ctx
		defer close(ended)
		for ctx.Err() == nil {
			current, changed := c.opt.Metadata.Raft().WatchLeader()
			if current != nil && current.ID != leader.ID { // no two voters have the same ID
				_ = env.Sleep(ctx, c.opt.Env.Clock, replacedControllerGrace) // ends early with the request
				cancel(fmt.Errorf("node %d has become the active controller", current.ID))
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	})
	return ctx, func() {
		cancel(nil)
		<-ended
	}
}

// awaitOutage returns ErrNoController once there has been no active controller for d, or the cause
// of ctx if it ends first.
func (c *ControllerClient) awaitOutage(ctx context.Context, d time.Duration) error {
	var giveUpAt time.Time
	for ctx.Err() == nil {
		leader, changed := c.opt.Metadata.Raft().WatchLeader()
		now, wait := c.opt.Env.Clock.Now(), d
		switch {
		case leader != nil:
			giveUpAt = time.Time{}
		case giveUpAt.IsZero():
			giveUpAt = now.Add(d)
		default:
			wait = giveUpAt.Sub(now)
			if wait <= 0 {
				return ErrNoController
			}
		}
		c.sleep(ctx, wait, changed, nil /* activated */)
	}
	return context.Cause(ctx)
}

// sleep waits until d has passed, one of the channels is closed or ctx ends.
func (c *ControllerClient) sleep(ctx context.Context, d time.Duration, changed, activated <-chan struct{}) {
	timer := c.opt.Env.Clock.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C():
	case <-changed:
	case <-activated:
	case <-ctx.Done():
	}
}

func isNotController(resp kmsg.Response) bool {
	code := errorCodeField(resp)
	return code.IsValid() && code.Int() == int64(errcode.NotController)
}
