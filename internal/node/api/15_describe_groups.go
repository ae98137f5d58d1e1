package api

// DescribeGroups (key 15), versions 0–6
//
// Behaviour: Describes classic groups and their members. Member metadata and assignments are
// included only while the group is stable. An unknown group is reported as Dead, without an error
// before v6 and with GROUP_ID_NOT_FOUND since.
// Version notes: v3 adds authorized operations; v4 instance IDs (KIP-345); v6 error messages
// (KIP-1043).
// Differs from Apache: A group that a request repeats is described once. A request with the
// tagged field 10000 also receives the rebalance journal of each group, as JSON in that field.

import (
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

func describeGroups(h *Handlers, c *server.Call, req *kmsg.DescribeGroupsRequest) server.Pending {
	req.Groups = distinct(req.Groups)
	resp := kmsg.NewPtrDescribeGroupsResponse()
	resp.Groups = make([]kmsg.DescribeGroupsResponseGroup, len(req.Groups))
	version := c.Version
	// The journal is the history of a group's rebalances.
	wantsJournal := wire.TaggedField(&req.UnknownTags, wire.JournalTag) != nil
	return startFanOut(len(req.Groups), func(i int, done func()) (cancel func()) {
		out := &resp.Groups[i]
		reject := func(code errcode.Code) {
			*out = kmsg.NewDescribeGroupsResponseGroup()
			out.Group = req.Groups[i]
			out.ErrorCode = int16(code)
		}
		if code := h.authorizeGroup(c, access.Describe, req.Groups[i]); code != errcode.None {
			reject(code)
			done()
			return nil
		}
		operations := int32(operationsOmitted)
		if req.IncludeAuthorizedOperations {
			operations = h.authorizedOperations(c, access.Group, req.Groups[i])
		}
		// MostlyReads lets the command run even while the coordinator's log accepts no records. The
		// ticket identifies the caller that awaits the reply.
		return submitGroupCommand(h, req.Groups[i], coordinator.MostlyReads,
			func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
				return g.Describe(now, ticket, req.Groups[i], version)
			}, func(r kmsg.DescribeGroupsResponseGroup, code errcode.Code) {
				*out = r
				if code != errcode.None {
					reject(code)
				} else if wantsJournal { // also for a group of another type, which is reported as not found
					out.UnknownTags.Set(wire.JournalTag, h.RebalanceJournal(req.Groups[i]))
				}
				if out.ErrorCode == 0 {
					out.AuthorizedOperations = operations
				}
				done()
			})
	}).respond(c, func() kmsg.Response { return resp })
}
