package api

import (
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/audit"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Guard authorizes actions and records the denials in the audit log.
type Guard struct {
	Authorizer access.Authorizer
	Audit      *audit.Log // nil if there is none
}

// Require reports whether an action is allowed without which the named request fails.
func (g *Guard) Require(a access.Action, request string) bool {
	d := g.Authorizer.Authorize(a)
	if !d.Allowed {
		g.auditDenial(a, d, request)
	}
	return d.Allowed
}

// RequireNode reports whether the caller may act as a node of the cluster.
func (g *Guard) RequireNode(c *server.Call) bool {
	return g.Require(actionOf(c.Peer, access.ClusterAction, access.Cluster, access.ClusterName), c.Key.String())
}

func (g *Guard) auditDenial(a access.Action, d access.Decision, request string) {
	g.Audit.Denied(audit.Client{Principal: a.Principal, Host: a.Host, Listener: a.Listener}, audit.Denial{
		Request:      request,
		Operation:    a.Operation.String(),
		ResourceType: a.Resource.String(),
		Resource:     a.Name,
		Rule:         d.Rule,
	})
}

func actionOf(p *server.Peer, op access.Operation, r access.Resource, name string) access.Action {
	return access.Action{
		Principal: p.Principal,
		Host:      p.Remote,
		Listener:  p.Listener.Name,
		Operation: op,
		Resource:  r,
		Name:      name,
	}
}

func (b *Broker) decide(a access.Action) access.Decision {
	if a.Principal == selfPrincipal {
		return access.Decision{Allowed: true, Reason: access.SuperUser}
	}
	return b.Authorizer.Authorize(a)
}

// require reports whether a is allowed, and audits a denial.
func (b *Broker) require(a access.Action, request wire.Key) bool {
	d := b.decide(a)
	if !d.Allowed {
		b.auditDenial(a, d, request.String())
	}
	return d.Allowed
}

// allowed reports whether the caller may perform op on the named resource (S-32). A denial is
// audited, so it must fail the request or a part of it.
func (b *Broker) allowed(c *server.Call, op access.Operation, r access.Resource, name string) bool {
	return b.require(actionOf(c.Peer, op, r, name), c.Key)
}

func (b *Broker) allowedCluster(c *server.Call, op access.Operation) bool {
	return b.allowed(c, op, access.Cluster, access.ClusterName)
}

func (b *Broker) allowedTopic(c *server.Call, op access.Operation, topic string) bool {
	return b.allowed(c, op, access.Topic, topic)
}

// permitted is like allowed, but does not audit a denial (S-35). It is for checks that filter a
// listing, and for permissions that have an alternative.
func (b *Broker) permitted(c *server.Call, op access.Operation, r access.Resource, name string) bool {
	return b.decide(actionOf(c.Peer, op, r, name)).Allowed
}

func (b *Broker) permittedCluster(c *server.Call, op access.Operation) bool {
	return b.permitted(c, op, access.Cluster, access.ClusterName)
}

// canSeeTopic reports whether a listing may show the topic to the caller.
func (b *Broker) canSeeTopic(c *server.Call, topic string) bool {
	return b.permitted(c, access.Describe, access.Topic, topic)
}

// authorizedOperations returns the operations that the caller may perform on a resource, as the bit
// set of an authorized operations field (KIP-430).
func (b *Broker) authorizedOperations(c *server.Call, r access.Resource, name string) (set int32) {
	for _, op := range r.Operations() {
		if b.permitted(c, op, r, name) {
			set |= 1 << op
		}
	}
	return set
}

// checkACLRequest returns the error of a request that needs op on the cluster and an authorizer.
func (b *Broker) checkACLRequest(c *server.Call, op access.Operation) (code errcode.Code, message string) {
	switch {
	case !b.allowedCluster(c, op):
		return errcode.ClusterAuthorizationFailed, op.String() + " permission on the cluster is required"
	case !b.Config.Broker.Authorization.Enabled:
		return errcode.SecurityDisabled, "no authorizer is configured; set authorizer.class.name on every node"
	}
	return errcode.None, ""
}
