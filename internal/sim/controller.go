package sim

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/wire"
)

func (n *node) startController() {
	identity := peer.Identity{ClusterID: clusterID, NodeID: n.machine.id, Incarnation: n.incarnation}
	n.controller = cluster.NewController(cluster.ControllerOptions{
		Env:      n.env,
		Logger:   n.logger,
		Config:   cluster.Config{Static: n.sim.config.Config, Logger: n.logger},
		Metadata: n.metadata,
		Identity: func() peer.Identity { return identity },
	})
}

// maybeStartTicking starts the ticks of a controller that has become active. A tick is one round of
// its periodic work, such as fencing silent brokers.
func (n *node) maybeStartTicking() {
	// A node that loses and regains the leadership between two ticks is still ticking, so that
	// election is neither checked nor counted.
	if n.metadata.IsActive() && !n.ticking {
		epoch := n.quorum.Status().Epoch
		n.tracef("becomes the active controller in epoch %d", epoch)
		if other := n.sim.controllers[epoch]; other != nil {
			n.scheduler.failf("INV-M1: %s and %s are both the active controller in epoch %d", other.name, n.name, epoch)
		}
		n.sim.controllers[epoch] = n
		n.sim.count(controllerElections)
		n.sim.maybeTriggerFault(n.machine) // a node that has just been elected is a good target
		n.tickController()
	}
}

// tickController runs a tick and schedules the next one, for as long as the controller is active.
func (n *node) tickController() {
	n.ticking = n.metadata.IsActive()
	if n.ticking {
		n.controller.Tick(func(next time.Time) { n.after(next.Sub(n.Now()), n.tickController) })
		n.wakeQuorum() // so that the quorum replicates the tick's proposals
	}
}

// serveController executes a request on this node's controller. The response is nil if the node is
// not the active controller or the outcome is unknown.
func (n *node) serveController(request kmsg.Request, respond func(kmsg.Response)) {
	n.controller.Handle(request, func(response kmsg.Response, _ error) { respond(response) })
	n.wakeQuorum()
}

// askController sends a request to the node that this node takes for the active controller. done
// gets nil if there is no response.
func (n *node) askController(request kmsg.Request, done func(kmsg.Response)) {
	leader, _ := n.quorum.WatchLeader()
	if leader == nil {
		const noLeaderBackoff = 50 * time.Millisecond
		n.after(noLeaderBackoff, func() { done(nil) })
		return
	}
	var delay time.Duration
	key := wire.Key(request.Key())
	isProposal := key == wire.AlterPartition || key == wire.CommitRemoteLogs
	// injecting is set during the phase of a run that has faults.
	if isProposal && n.sim.injecting && n.scheduler.chance(n.sim.plan.proposalDelayRate) {
		// The proposal may arrive after its sender has given up on it.
		delay = n.scheduler.between(0, n.sim.plan.timeouts.request*3/2)
	}
	call(n.process, n.sim.machines[leader.ID], rpc[kmsg.Response]{
		timeout: n.sim.plan.timeouts.request,
		delay:   delay,
		serve:   func(to *node, respond func(kmsg.Response)) { to.serveController(request, respond) },
		done:    func(response kmsg.Response, _ error) { done(response) },
	})
}
