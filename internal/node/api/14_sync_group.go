package api

// SyncGroup (key 14), versions 0–5
//
// Behaviour: The group leader submits the assignment. Each member receives its part once the
// assignment is written to the log (G-5).
// Version notes: v3 adds static members (KIP-345); v5 the protocol type and name, which must match
// the group's (KIP-559).
// Differs from Apache: While cooperative consumers are revoking partitions, a member that owns none
// and is assigned none waits for them for up to 3 seconds. It then receives REBALANCE_IN_PROGRESS
// in this response instead of in its next heartbeat. A generation may exceed max.message.bytes of
// __consumer_offsets, up to 16 MiB.

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
)

func syncGroup(h *Handlers, c *server.Call, req *kmsg.SyncGroupRequest) server.Pending {
	for i := range req.GroupAssignment {
		a := &req.GroupAssignment[i].MemberAssignment
		*a = bytes.Clone(*a) // the group outlives the request frame
	}
	reject := func(code errcode.Code) *kmsg.SyncGroupResponse {
		return &kmsg.SyncGroupResponse{ErrorCode: int16(code)}
	}
	if c.Version >= 5 && (req.ProtocolType == nil || req.Protocol == nil) {
		return respondNow(reject(errcode.InconsistentGroupProtocol), c.Version)
	}
	return handleGroupRequest(h, c, req.Group, coordinator.Writes, reject,
		func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
			return g.Sync(now, ticket, req)
		})
}
