package api

// ElectLeaders (key 43), versions 0–2
//
// Behaviour: Elects the preferred replica as leader or, in an unclean election, any live replica
// (KIP-183, KIP-460).

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
)

func electLeaders(b *Broker, c *server.Call, req *kmsg.ElectLeadersRequest) server.Pending {
	if !b.allowedCluster(c, access.Alter) {
		resp := kmsg.NewPtrElectLeadersResponse()
		resp.ErrorCode = int16(moldau.ClusterAuthorizationFailed)
		return respondNow(resp, c.Version)
	}
	return b.askController(c, req, (*server.Reply).Fail)
}
