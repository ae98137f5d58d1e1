package api

// Heartbeat (key 12), versions 0–4
//
// Behaviour: Keeps the session of a classic group member alive and reports whether the group is
// rebalancing. While the coordinator loads, the response has no error, because the session restarts
// after the load and clients do not expect COORDINATOR_LOAD_IN_PROGRESS here (G-11).
// Version notes: v3 adds static members (KIP-345).
// Differs from Apache: The response does not wait for offset commits that are being replicated.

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
	reject := func(code moldau.Code) *kmsg.HeartbeatResponse {
		if code == moldau.CoordinatorLoadInProgress {
			code = moldau.None
		}
		return &kmsg.HeartbeatResponse{ErrorCode: int16(code)}
	}
	return handleGroupRequest(b, c, req.Group, coordinator.MostlyReads, reject, func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
		return g.Heartbeat(now, ticket, req)
	})
}
