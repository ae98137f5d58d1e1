package api

// ConsumerGroupDescribe (key 69), versions 0–1
//
// Behaviour: Describes consumer groups with each member's current and target assignment (G-30). A
// classic group is reported as not found.
// Version notes: v1 adds the protocol that each member uses.
// Differs from Apache: A group that a request repeats is described once.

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

func consumerGroupDescribe(h *Handlers, c *server.Call, req *kmsg.ConsumerGroupDescribeRequest) server.Pending {
	req.Groups = distinct(req.Groups)
	resp := kmsg.NewPtrConsumerGroupDescribeResponse()
	resp.Groups = make([]kmsg.ConsumerGroupDescribeResponseGroup, len(req.Groups))
	caller := *c // copied for authorization after the handler returns
	return startFanOut(len(req.Groups), func(i int, done func()) (cancel func()) {
		out := &resp.Groups[i]
		reject := func(code errcode.Code) {
			*out = kmsg.NewConsumerGroupDescribeResponseGroup()
			out.Group = req.Groups[i]
			out.ErrorCode = int16(code)
		}
		code := h.authorizeGroup(c, access.Describe, req.Groups[i])
		switch {
		case !h.Config.Broker.Groups.Consumers.Enabled:
			code = errcode.UnsupportedVersion
		case code == errcode.None && req.Groups[i] == "":
			code = errcode.InvalidGroupID
		}
		if code != errcode.None {
			reject(code)
			done()
			return nil
		}
		// MostlyReads marks a command that the coordinator also runs while it cannot append to its
		// log. The ticket identifies this caller, to which the state machine may reply later.
		return submitGroupCommand(h, req.Groups[i], coordinator.MostlyReads,
			func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
				return g.DescribeConsumerGroup(now, ticket, req.Groups[i])
			}, func(r kmsg.ConsumerGroupDescribeResponseGroup, code errcode.Code) {
				*out = r
				if code != errcode.None {
					reject(code)
				} else if out.ErrorCode == 0 {
					out.AuthorizedOperations = operationsOmitted // Kafka's value for "not requested"
					if req.IncludeAuthorizedOperations {
						out.AuthorizedOperations = h.authorizedOperations(&caller, access.Group, out.Group)
					}
					h.redactUnauthorizedGroup(&caller, out)
				}
				done()
			})
	}).respond(c, func() kmsg.Response { return resp })
}

// redactUnauthorizedGroup replaces the description with TOPIC_AUTHORIZATION_FAILED if the
// caller may not describe a topic that is assigned to one of the group's members.
func (h *Handlers) redactUnauthorizedGroup(c *server.Call, g *kmsg.ConsumerGroupDescribeResponseGroup) {
	for _, m := range g.Members {
		for _, topics := range [][]kmsg.AssignmentTopicPartition{
			m.Assignment.TopicPartitions, m.TargetAssignment.TopicPartitions,
		} {
			for _, t := range topics {
				if !h.authorizeTopic(c, access.Describe, t.Topic) {
					message := "the group has members that consume topics which the caller may not describe"
					*g = kmsg.ConsumerGroupDescribeResponseGroup{
						Group:                g.Group,
						ErrorCode:            int16(errcode.TopicAuthorizationFailed),
						ErrorMessage:         &message,
						AuthorizedOperations: operationsOmitted,
					}
					return
				}
			}
		}
	}
}
