package api

// JoinGroup (key 11), versions 0–9
//
// Behaviour: Adds a member to a classic group. The response carries the new generation and is sent
// once all members have joined (G-1 to G-4).
// Version notes: v1 adds the rebalance timeout. Since v4 a new member first receives its ID and
// then joins again (KIP-394). v5 adds static members (KIP-345). Since v9 a returning leader may be
// told to skip the assignment (KIP-814). Versions 0 and 1 are served for old clients.
// Differs from Apache: An empty group waits for group.initial.rebalance.delay.ms after the last
// member joined, not for one or two such periods after the first. JoinGroup responses wait up to
// one second for a client that has just received its member ID, not until its session expires. If
// that client appears after they were sent, the SyncGroup responses wait up to 100 ms for it.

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

func joinGroup(h *Handlers, c *server.Call, req *kmsg.JoinGroupRequest) server.Pending {
	for i := range req.Protocols {
		req.Protocols[i].Metadata = bytes.Clone(req.Protocols[i].Metadata) // the group outlives the request frame
	}
	client := clientOf(c)
	newMember := group.NewMember{IDSuffix: h.NewUUID().String()}
	if !c.UnusedSince.IsZero() {
		newMember.Waited = c.Arrived.Sub(c.UnusedSince)
	}
	reject := func(code errcode.Code) *kmsg.JoinGroupResponse {
		resp := &kmsg.JoinGroupResponse{ErrorCode: int16(code), Generation: -1}
		if code != errcode.GroupAuthorizationFailed {
			resp.MemberID = req.MemberID
		}
		return resp
	}
	return handleGroupRequest(h, c, req.Group, coordinator.Writes, reject,
		func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
			return g.Join(now, ticket, client, req, newMember)
		})
}

// clientOf returns the caller as group descriptions show it. Kafka prefixes the host with a slash.
func clientOf(c *server.Call) group.Client { return group.Client{ID: c.ClientID, Host: "/" + c.Remote} }
