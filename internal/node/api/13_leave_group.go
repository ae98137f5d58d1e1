package api

// LeaveGroup (key 13), versions 0–5
//
// Behaviour: Removes members from a classic group (G-7).
// Version notes: v3 adds multiple members per request and identifies static members by instance ID
// (KIP-345); v5 adds a reason (KIP-800).
// Differs from Apache: The reason of an unknown member whose ID starts with "moldau.stopped:" is added
// to the rebalance journal, if it is the request's only member.

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
)

func leaveGroup(h *Handlers, c *server.Call, req *kmsg.LeaveGroupRequest) server.Pending {
	reject := func(code errcode.Code) *kmsg.LeaveGroupResponse {
		return &kmsg.LeaveGroupResponse{ErrorCode: int16(code)}
	}
	return handleGroupRequest(h, c, req.Group, coordinator.Writes, reject,
		func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
			return g.Leave(now, ticket, req)
		})
}
