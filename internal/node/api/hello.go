package api

import (
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

// hello responds with this node's identity. If the caller may act as a node of this cluster, its
// connection becomes internal. A caller from another cluster detects that from the response.
func hello(b *Broker, c *server.Call) server.Pending {
	caller, err := wire.ParseHello(c.Body)
	if err != nil {
		return server.CloseConnection(err)
	}
	resp := wire.HelloMessage{Identity: b.Identity()}
	switch {
	case !b.allowedCluster(c, access.ClusterAction):
		resp = wire.HelloMessage{Rejected: c.Principal + " lacks the CLUSTER_ACTION permission"}
	case resp.SameCluster(caller.Identity):
		c.SetInternal(caller.Identity)
	}
	return server.Now(func(r *server.Reply) { r.Buf = resp.AppendTo(r.Buf) })
}
