package api

// DeleteGroups (key 42), versions 0–3
//
// Behaviour: Deletes empty groups with their offsets, or with their delivery state if they are
// share groups.
// Version notes: v3 adds an error message for each group. It is null, because Kafka sets it only
// when its topology description plugin fails to delete a streams group.

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
)

func deleteGroups(h *Handlers, c *server.Call, req *kmsg.DeleteGroupsRequest) server.Pending {
	resp := kmsg.NewPtrDeleteGroupsResponse()
	resp.Groups = make([]kmsg.DeleteGroupsResponseGroup, len(req.Groups))
	return startFanOut(len(req.Groups), func(i int, done func()) (cancel func()) {
		out := &resp.Groups[i]
		out.Group = req.Groups[i]
		if code := h.authorizeGroup(c, access.Delete, out.Group); code != errcode.None {
			out.ErrorCode = int16(code)
			done()
			return nil
		}
		h.auditRequest(c, "group", out.Group, "delete")
		// Writes marks a command that the coordinator rejects while it cannot append to its log.
		// The ticket identifies this caller, to which the state machine may reply later. result is
		// the reply of Delete, and code is a failure to run it.
		return submitGroupCommand(h, out.Group, coordinator.Writes,
			func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
				return g.Delete(now, ticket, req.Groups[i])
			}, func(result, code errcode.Code) {
				out.ErrorCode = int16(result)
				if code != errcode.None {
					out.ErrorCode = int16(code)
				}
				done()
			})
	}).respond(c, func() kmsg.Response { return resp })
}
