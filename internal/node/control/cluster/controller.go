package cluster

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/clustertime"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Controller performs the duties of the active controller while this node leads the metadata
// quorum. Only Run blocks. The other methods queue a command for the quorum's loop, and their
// callbacks must not block either.
type Controller struct {
	opt ControllerOptions

	// The quorum's loop owns these fields, which start anew whenever this node becomes active.
	epoch           ident.LeaderEpoch
	sessions        *controller.Sessions
	producerIDFloor ident.ProducerID     // the lowest ID to allocate; it skips IDs whose allocation may have been lost
	rebalanceAt     time.Time            // of the next preferred leader election
	clocks          clustertime.Readings // the brokers' clocks, from their heartbeats
	tokenCheckAt    time.Time            // of the next removal of expired delegation tokens

	// Stats returns these counters.
	uncleanElections, elrElections             atomic.Int64
	expiredSessions, exits, timedOutHeartbeats atomic.Int64
	suspicions                                 suspicionLog // of brokers that seem unable to work
}

// ControllerOptions holds the dependencies of a Controller.
type ControllerOptions struct {
	Env      env.Env
	Logger   *slog.Logger
	Config   Config
	Metadata *Metadata
	Identity func() peer.Identity // of this node
	Dialer   *peer.Dialer         // used only by Run
	// InitialUsers are stored whenever the cluster has no SCRAM credential.
	InitialUsers []*staterecord.ScramCredential
	// TokenCheckInterval is the time between two removals of expired delegation tokens.
	TokenCheckInterval time.Duration
}

// maintenanceInterval is the longest time between two calls of Tick by Run.
const maintenanceInterval = time.Second

// NewController returns a Controller. It must not be used before the quorum is open.
func NewController(o ControllerOptions) *Controller { return &Controller{opt: o, epoch: notActive} }

// Run ticks and watches the brokers' processes whenever this node is active, until ctx ends.
func (c *Controller) Run(ctx context.Context) {
	for ctx.Err() == nil {
		epoch, changed := c.opt.Metadata.activeEpoch.watch()
		tasks := env.NewTasks(ctx, c.opt.Env)
		if epoch != notActive {
			tasks.Go("controller ticks", c.runTicks)
			tasks.Go("broker watches", c.watchBrokers)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
		tasks.Stop()
	}
}

func (c *Controller) runTicks(ctx context.Context) {
	next := make(chan time.Time, 1)
	for {
		c.Tick(func(at time.Time) { next <- at })
		select {
		case at := <-next:
			if env.Sleep(ctx, c.opt.Env.Clock, at.Sub(c.opt.Env.Clock.Now())) != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// Tick reviews the brokers' health, fences those whose sessions have expired and performs the
// maintenance that is due. done receives the time of the next call.
func (c *Controller) Tick(done func(next time.Time)) {
	c.bootstrap()
	var fenceErr error
	c.fenceExpired(func() {} /* updateSessions */, func(err error) { fenceErr = err })
	var next time.Time
	c.change(func(head *metadata.Image, now time.Time) []staterecord.Record {
		recs := c.maintain(head, now)
		next = now.Add(maintenanceInterval)
		switch {
		case fenceErr != nil:
			// The quorum rejects records while it transfers its leadership. The deadline of the
			// session has passed, so going by it would retry in a busy loop.
		case len(recs) > 0:
			next = now // the rest may not have fit into the entry
		case c.sessions.Deadline(head).Before(next):
			next = c.sessions.Deadline(head)
		}
		return recs
	}, func(err error) {
		if err != nil {
			next = c.opt.Env.Clock.Now().Add(maintenanceInterval)
		}
		done(next)
	})
}

// maintain returns the records of the next background change that is due, or none.
func (c *Controller) maintain(head *metadata.Image, now time.Time) []staterecord.Record {
	commandEnv := c.commandEnv()
	if recs := controller.CreateInitialUsers(head, c.opt.InitialUsers); len(recs) > 0 {
		c.opt.Logger.Info("creating the users of moldau.sasl.initial.users, because the cluster has no SCRAM user")
		return recs
	}
	if recs := c.removeExpiredTokens(head, now); len(recs) > 0 {
		return recs
	}
	if recs := c.expireDeletedTopics(head, now); len(recs) > 0 {
		return recs
	}
	recs := controller.Maintain(head, c.sessions, commandEnv)
	// A broker that has just registered may be unreachable while DNS caches hold its old address.
	// Preferred leader elections leave it out for that configured time.
	c.sessions.NoteArrivals(head, c.opt.Config.Static.ReadyDNS.CacheTime)
	elections := c.opt.Config.Static.Elections
	if len(recs) > 0 || !elections.AutoRebalance || now.Before(c.rebalanceAt) {
		return recs
	}
	recs = controller.ElectPreferred(head, c.sessions)
	if len(recs) == 0 {
		c.rebalanceAt = now.Add(elections.ImbalanceCheckInterval)
	}
	return recs
}

// removeExpiredTokens returns the records that delete the expired delegation tokens, if that is due.
func (c *Controller) removeExpiredTokens(head *metadata.Image, now time.Time) []staterecord.Record {
	if head.DelegationTokenCount() == 0 || now.Before(c.tokenCheckAt) {
		return nil
	}
	// passed is a time that has been reached even if one node's clock is wrong.
	passed, isConfirmed := c.clocks.Passed(head, c.opt.Identity().NodeID, now)
	if !isConfirmed {
		return nil
	}
	recs := controller.RemoveExpiredTokens(head, passed)
	if len(recs) == 0 {
		c.tokenCheckAt = now.Add(c.opt.TokenCheckInterval)
	}
	return recs
}

// Now returns the time with which a command of Metadata.Change dates a deletion. By this node's clock
// alone, which may be days behind, the deletion could expire at once.
func (c *Controller) Now(head *metadata.Image) (_ time.Time, isConfirmed bool) {
	return c.clocks.Latest(head, c.opt.Identity().NodeID, c.opt.Env.Clock.Now())
}

// expireDeletedTopics returns the records that make old deletions final, by a time that has been
// reached even if one node's clock is wrong.
func (c *Controller) expireDeletedTopics(head *metadata.Image, now time.Time) []staterecord.Record {
	if head.DeletedTopicCount() == 0 {
		return nil
	}
	passed, isConfirmed := c.clocks.Passed(head, c.opt.Identity().NodeID, now)
	if !isConfirmed {
		return nil
	}
	return controller.ExpireDeletedTopics(head, passed.UnixMilli())
}

// ProcessExited fences a broker whose process has ended, without waiting for its session to expire.
func (c *Controller) ProcessExited(id ident.BrokerID, incarnation ident.UUID, done func(error)) {
	c.fenceExpired(func() { c.sessions.ProcessExited(id, incarnation) }, done)
}

// fenceExpired calls updateSessions on the quorum's loop, reviews the brokers' health and fences those
// that have no session.
func (c *Controller) fenceExpired(updateSessions func(), done func(error)) {
	var exited, expired []ident.BrokerID
	c.change(func(head *metadata.Image, now time.Time) []staterecord.Record {
		updateSessions()
		controller.ReviewHealth(head, c.sessions, c.opt.Metadata.Raft().Contact, now, c.commandEnv())
		c.suspicions.record(c.opt.Logger, c.sessions.Verdict(), head)
		fenced, recs := controller.FenceExpired(head, c.sessions, now)
		for _, id := range fenced {
			if c.sessions.HasExited(head.Broker(id)) {
				exited = append(exited, id)
			} else {
				expired = append(expired, id)
			}
		}
		return recs
	}, func(err error) {
		if err == nil {
			c.recordFencing(exited, &c.exits, "its process has exited, or its inter-broker address is wrong")
			c.recordFencing(expired, &c.expiredSessions, "no heartbeat within broker.session.timeout.ms")
		}
		done(err)
	})
}

func (c *Controller) recordFencing(brokers []ident.BrokerID, count *atomic.Int64, reason string) {
	if len(brokers) > 0 {
		count.Add(int64(len(brokers)))
		c.opt.Logger.Warn("fenced broker and moved its leaderships: "+reason, "brokers", brokers)
	}
}

// Handle processes a BrokerRegistration, BrokerHeartbeat, AlterPartition, AllocateProducerIds,
// AssignReplicasToDirs, UnregisterBroker or ElectLeaders request. done receives the response once
// its records are committed, or an error of Metadata.Change. The caller authorizes the request.
func (c *Controller) Handle(req kmsg.Request, done func(kmsg.Response, error)) {
	c.bootstrap()
	var resp kmsg.Response
	c.change(func(head *metadata.Image, now time.Time) (recs []staterecord.Record) {
		resp, recs = c.decide(head, now, req)
		if c.sessions.IsReviewDue() { // the brokers' health must be reviewed before the next regular tick
			c.Tick(func(time.Time) {}) // runs after this command
		}
		// This notes the time that a broker has sent, and adds the cluster's time to the response.
		c.clocks.Answer(head, c.opt.Identity().NodeID, now, req, resp)
		return recs
	}, func(err error) {
		if err != nil {
			resp = nil
			if _, ok := req.(*kmsg.BrokerHeartbeatRequest); ok && ChangeErrorCode(err) == errcode.RequestTimedOut {
				c.timedOutHeartbeats.Add(1)
			}
		}
		done(resp, err)
	})
	if _, ok := req.(*kmsg.BrokerRegistrationRequest); ok {
		// Changes that are due, such as the initial users, should be there when the broker serves.
		c.change(c.maintain, func(error) {}) // Tick repeats it after a failure
	}
}

// decide returns the response to req and the metadata records that it causes.
func (c *Controller) decide(
	head *metadata.Image, now time.Time, req kmsg.Request,
) (kmsg.Response, []staterecord.Record) {
	switch req := req.(type) {
	case *kmsg.BrokerRegistrationRequest:
		// This node has locked the directories of its predecessor, which therefore has exited.
		self := c.opt.Identity()
		before := head.Broker(self.NodeID)
		if before != nil && before.Incarnation != self.Incarnation && req.IncarnationID == self.Incarnation {
			c.sessions.ProcessExited(before.ID, before.Incarnation)
		}
		return controller.RegisterBroker(head, req, c.sessions, now, c.commandEnv())
	case *kmsg.BrokerHeartbeatRequest:
		return controller.BrokerHeartbeat(head, req, c.sessions, now)
	case *kmsg.AlterPartitionRequest:
		return controller.AlterPartition(head, req, c.sessions)
	case *kmsg.AllocateProducerIDsRequest:
		return controller.AllocateProducerIDs(head, req, c.producerIDFloor)
	case *kmsg.AssignReplicasToDirsRequest:
		return controller.AssignReplicasToDirs(head, req)
	case *wire.PrivateRequest:
		return controller.ServePrivate(head, req)
	case *kmsg.UnregisterBrokerRequest:
		return controller.UnregisterBroker(head, req)
	case *kmsg.ElectLeadersRequest:
		return controller.ElectLeaders(head, req, c.commandEnv())
	}
	must.True(false, "the controller does not handle request %d", req.Key())
	return nil, nil
}

// bootstrap queues the first records of a new cluster ahead of the caller's command.
func (c *Controller) bootstrap() {
	if !c.opt.Metadata.IsEmpty() {
		return
	}
	c.change(func(head *metadata.Image, _ time.Time) []staterecord.Record {
		if !isEmpty(head) {
			return nil
		}
		return controller.BootstrapAt(c.opt.Metadata.foundingLevel)
	}, func(error) {}) // the caller's command fails too
}

// change runs decide on the quorum's loop, with the head image that includes uncommitted changes, and
// calls done once its records are committed. It first resets the controller's state if this node has
// become active anew.
func (c *Controller) change(decide func(head *metadata.Image, now time.Time) []staterecord.Record, done func(error)) {
	var elections controller.Elections
	var firstUnclean moldau.TopicPartition
	c.opt.Metadata.Change(func(head *metadata.Image) []staterecord.Record {
		now, cfg := c.opt.Env.Clock.Now(), c.opt.Config.Static
		if epoch := c.opt.Metadata.activeEpoch.load(); epoch != c.epoch {
			c.epoch = epoch
			c.sessions = controller.NewSessions(cfg.Membership.SessionTimeout, now)
			c.producerIDFloor = controller.ProducerIDFloor(head, c.opt.Metadata.random())
			c.clocks = clustertime.Readings{}
			c.sessions.SetLocal(c.opt.Identity().Incarnation) // the session of a broker in this process never times out
			// Fencing waits briefly, so that brokers that have died together leave each ISR in one
			// change, and all become eligible leader replicas.
			c.sessions.AwaitBrokers()
			c.suspicions.last = health.Verdict{}
			c.rebalanceAt = now.Add(cfg.Elections.ImbalanceCheckInterval)
		}
		recs := decide(head, now)
		elections, firstUnclean = controller.CountElections(head, recs)
		return recs
	}, func(err error) {
		if err == nil {
			c.recordElections(elections, firstUnclean)
		}
		done(err)
	})
}

func (c *Controller) recordElections(n controller.Elections, firstUnclean moldau.TopicPartition) {
	c.elrElections.Add(n.FromELR)
	c.uncleanElections.Add(n.Unclean)
	if n.Unclean > 0 {
		c.opt.Logger.Warn("elected leaders that may lack acknowledged records, "+
			"because no replica known to be complete was available",
			"partitions", n.Unclean, "first_partition", firstUnclean)
	}
}

// ControllerStats counts what a node has done as the active controller since it started.
type ControllerStats struct {
	Elections controller.Elections
	// ExpiredSessions counts the brokers that were fenced because they sent no heartbeats, and Exits
	// those that were fenced because their process had ended.
	ExpiredSessions, Exits int64
	TimedOutHeartbeats     int64 // answered with REQUEST_TIMED_OUT
	// Suspicions counts how often an unfenced broker was found unable to do its work, by cause.
	Suspicions map[health.Cause]int64
}

// Stats returns the current counters.
func (c *Controller) Stats() ControllerStats {
	return ControllerStats{
		Elections:          controller.Elections{FromELR: c.elrElections.Load(), Unclean: c.uncleanElections.Load()},
		ExpiredSessions:    c.expiredSessions.Load(),
		Exits:              c.exits.Load(),
		TimedOutHeartbeats: c.timedOutHeartbeats.Load(),
		Suspicions:         c.suspicions.counts(),
	}
}

func (c *Controller) commandEnv() controller.Env {
	return controller.Env{
		ClusterID: c.opt.Identity().ClusterID,
		Config:    c.opt.Config.Static,     // the static config, parsed
		Static:    c.opt.Config.Properties, // the same as text, only the keys that are set
		Sessions:  c.sessions,
	}
}

// ChangeErrorCode returns the error code for a metadata change that ended with err. NOT_CONTROLLER
// makes a ControllerClient send the request again, so it is used only if nothing was written.
func ChangeErrorCode(err error) errcode.Code {
	switch {
	case errors.Is(err, quorum.ErrUnknownOutcome):
		return errcode.RequestTimedOut
	case errors.Is(err, quorum.ErrNotLeader), errors.Is(err, quorum.ErrStopped):
		return errcode.NotController
	case errors.Is(err, quorum.ErrNoSpace):
		return errcode.KafkaStorageError
	case errors.Is(err, quorum.ErrTooLarge):
		return errcode.PolicyViolation
	}
	return errcode.RequestTimedOut
}

// ErrorResponse returns the response that rejects req as a whole. Its type must have a top-level
// error code, as the responses to all requests of brokers to the controller do.
func ErrorResponse(req kmsg.Request, code errcode.Code) kmsg.Response {
	resp := req.ResponseKind()
	errorCodeField(resp).SetInt(int64(code))
	return resp
}

// errorCodeField returns the top-level error code of resp, or the zero Value if it has none.
func errorCodeField(resp kmsg.Response) reflect.Value {
	return reflect.ValueOf(resp).Elem().FieldByName("ErrorCode")
}
