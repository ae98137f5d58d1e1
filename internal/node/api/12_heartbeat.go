package api

// Heartbeat (key 12), versions 0–4
//
// Behaviour: Keeps the session of a classic group member alive and reports whether the group is
// rebalancing. While the coordinator loads, the response has no error, because the session restarts
// after the load and clients do not expect COORDINATOR_LOAD_IN_PROGRESS here (G-11).
// Version notes: v3 adds static members (KIP-345).
// Differs from Apache: The response does not wait for offset commits that are being replicated. With
// tagged field 10080, the member's session ends that many milliseconds after this connection closes,
// unless the member renews it (docs/internals/streams.md).

import (
	"net"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

func heartbeat(h *Handlers, c *server.Call, req *kmsg.HeartbeatRequest) server.Pending {
	reject := func(code errcode.Code) *kmsg.HeartbeatResponse {
		if code == errcode.CoordinatorLoadInProgress {
			code = errcode.None
		}
		return &kmsg.HeartbeatResponse{ErrorCode: int16(code)}
	}
	command := func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
		return g.Heartbeat(now, ticket, req)
	}
	// DisconnectTimeout reads the tagged field 10080.
	if timeout, ok := wire.DisconnectTimeout(req); ok && h.isAuthorized(c, access.Read, access.Group, req.Group) {
		watch := watchConnection(h, c, req, timeout)
		command = func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
			return g.HeartbeatWithWatch(now, ticket, req, watch)
		}
	}
	return handleGroupRequest(h, c, req.Group, coordinator.MostlyReads, reject, command)
}

// watchConnection arranges to tell the coordinator when the connection of c closes.
func watchConnection(h *Handlers, c *server.Call, req *kmsg.HeartbeatRequest, timeout time.Duration) group.Watch {
	watch := group.Watch{
		Group:      req.Group,
		Member:     req.MemberID,
		Connection: net.JoinHostPort(c.Remote, strconv.Itoa(c.RemotePort())),
		Timeout:    timeout,
	}
	disconnect := func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
		return g.Disconnect(now, ticket, watch)
	}
	// This replaces the function of the previous heartbeat, so only the last member on a connection
	// is watched. For any other, and if the command fails, the session timeout applies.
	c.OnClose(func() {
		submitGroupCommand(h, watch.Group, coordinator.MostlyReads, disconnect, func(struct{}, errcode.Code) {})
	})
	return watch
}
