package api

import (
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Hello handles Moldau's private request with which a node opens a connection to another. It
// responds with self, the identity of this node. If the caller is authorized to act as a node of
// this cluster, its connection may send Moldau's other private requests from now on, and its
// message is passed to onNode. A caller from another cluster detects that from the response, and is
// passed to onWrongCluster. A node serves Hello before it has Handlers, and even before it has a
// cluster.
func Hello(
	c *server.Call,
	self wire.Identity,
	authorized bool,
	onNode func(wire.HelloMessage),
	onWrongCluster func(wire.Identity),
) server.Pending {
	caller, err := wire.ParseHello(c.Body)
	if err != nil {
		return server.CloseConnection(err)
	}
	// A caller whose own port differs from CallerPort learns that there is a proxy in between.
	resp := wire.HelloMessage{Identity: self, CallerPort: c.RemotePort()}
	switch {
	case !authorized && c.Principal == server.Anonymous: // as a super user, it would admit everybody
		resp = wire.HelloMessage{
			Rejected: c.Principal + " lacks the CLUSTER_ACTION permission; leave authorizer.class.name empty " +
				"on every node until the nodes connect with a certificate or a login",
		}
	case !authorized:
		resp = wire.HelloMessage{
			Rejected: c.Principal + " lacks the CLUSTER_ACTION permission; add it to super.users on every node",
		}
	case self.ClusterID == "" && caller.ClusterID != "":
		resp.Rejected = "it has not joined a cluster yet"
	case !self.SameCluster(caller.Identity):
		onWrongCluster(caller.Identity)
	case self.ClusterID != "": // two nodes without a cluster only exchange their identities
		c.SetInternal(caller.Identity) // marks the connection as that of another node
		onNode(caller)
	}
	return server.Now(func(r *server.Reply) { r.Buf = resp.AppendTo(r.Buf) })
}
