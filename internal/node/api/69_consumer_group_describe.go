package api

// ConsumerGroupDescribe (key 69), versions 0–1
//
// Behaviour: groups of consumers with their members: what each has, and what it is to have (G-30). A classic group is not found.
// Version notes: v1 tells which protocol a member speaks.
// Differs from Apache: a group that a request repeats is described once.

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/server"
)

func consumerGroupDescribe(b *Broker, c *server.Call, req *kmsg.ConsumerGroupDescribeRequest) server.Pending {
	req.Groups = distinct(req.Groups)
	resp := kmsg.NewPtrConsumerGroupDescribeResponse()
	resp.Groups = make([]kmsg.ConsumerGroupDescribeResponseGroup, len(req.Groups))
	caller := *c // what is asked of the authorizer after the handler has returned
	operations := int32(operationsOmitted)
	if req.IncludeAuthorizedOperations {
		operations = access.Operations(access.Group)
	}
	return startFanOut(len(req.Groups), func(i int, done func()) func() {
		out := &resp.Groups[i]
		reject := func(code moldau.Code) {
			*out = kmsg.NewConsumerGroupDescribeResponseGroup()
			out.Group, out.ErrorCode = req.Groups[i], int16(code)
		}
		code := b.authorizeGroup(c, access.Describe, req.Groups[i])
		switch {
		case !b.Config.Broker.Groups.Consumers.Enabled:
			code = moldau.UnsupportedVersion
		case code == moldau.None && req.Groups[i] == "":
			code = moldau.InvalidGroupID
		}
		if code != moldau.None {
			reject(code)
			done()
			return nil
		}
		return submitGroupCommand(b, req.Groups[i], func(g *group.Groups, now time.Time, to rsm.Ticket) group.Output {
			return g.DescribeConsumerGroup(now, to, req.Groups[i])
		}, func(r kmsg.ConsumerGroupDescribeResponseGroup, code moldau.Code) {
			if *out = r; code != moldau.None {
				reject(code)
			} else if out.ErrorCode == 0 {
				out.AuthorizedOperations = operations
				b.redactUnauthorizedGroup(&caller, out)
			}
			done()
		})
	}).respond(c, func() kmsg.Response { return resp })
}

// redactUnauthorizedGroup tells nothing of the members of a group where the caller may not be told of all their topics.
func (b *Broker) redactUnauthorizedGroup(c *server.Call, g *kmsg.ConsumerGroupDescribeResponseGroup) {
	for _, m := range g.Members {
		for _, topics := range [][]kmsg.AssignmentTopicPartition{m.Assignment.TopicPartitions, m.TargetAssignment.TopicPartitions} {
			for _, t := range topics {
				if !b.allowedTopic(c, access.Describe, t.Topic) {
					message := "the group has members that consume topics which the caller may not describe"
					g.ErrorCode, g.ErrorMessage, g.Members = int16(moldau.TopicAuthorizationFailed), &message, nil
					return
				}
			}
		}
	}
}
