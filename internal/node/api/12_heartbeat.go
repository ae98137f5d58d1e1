package api

// Heartbeat (key 12), versions 0–4
//
// Behaviour: Keeps the session of a classic group member alive and reports whether the group is
// rebalancing.
// Version notes: v3 adds static members (KIP-345).

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/server"
)

func heartbeat(b *Broker, c *server.Call, req *kmsg.HeartbeatRequest) server.Pending {
	reject := func(code moldau.Code) *kmsg.HeartbeatResponse { return &kmsg.HeartbeatResponse{ErrorCode: int16(code)} }
	return handleGroupRequest(b, c, req.Group, coordinator.MostlyReads, reject, func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
		return g.Heartbeat(now, ticket, req)
	})
}
