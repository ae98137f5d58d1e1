package api

// ConsumerGroupHeartbeat (key 68), versions 0–1
//
// Behaviour: a member of a group of consumers joins, says what it has, hears what it is to have, or leaves (KIP-848, G-20 to G-26).
// What a member leaves out is as it said before. Where group.coordinator.rebalance.protocols has no consumer, the answer is
// UNSUPPORTED_VERSION. A classic group whose members are consumers becomes a group of consumers (G-29).
// Version notes: v1 members bring an id of their own (KIP-1082), and may subscribe by a regular expression.
// Differs from Apache: who waits for partitions, or for others to give them up, is asked to come again soon, not after the
// heartbeat interval. A new expression is resolved in the same heartbeat, unless matching takes
// longer than 100 ms; then it is resolved in the background. New topics are found after a second,
// not after ten. A static member that was fenced may join again as itself.

import (
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/server"
)

func consumerGroupHeartbeat(b *Broker, c *server.Call, req *kmsg.ConsumerGroupHeartbeatRequest) server.Pending {
	reject := func(code moldau.Code) *kmsg.ConsumerGroupHeartbeatResponse {
		return &kmsg.ConsumerGroupHeartbeatResponse{ErrorCode: int16(code)}
	}
	if !b.Config.Broker.Groups.Consumers.Enabled {
		resp, message := reject(moldau.UnsupportedVersion), "the consumer protocol is turned off here: group.coordinator.rebalance.protocols does not list it"
		resp.ErrorMessage = &message
		return respondNow(resp, c.Version)
	}
	if code := b.authorizeGroup(c, access.Read, req.Group); code != moldau.None {
		return respondNow(reject(code), c.Version)
	}
	for _, topic := range req.SubscribedTopicNames {
		if !b.allowedTopic(c, access.Describe, topic) {
			return respondNow(reject(moldau.TopicAuthorizationFailed), c.Version)
		}
	}
	if code, message := validateConsumerHeartbeat(req, b.Config.Broker.Groups.Consumers.Assignors); code != moldau.None {
		resp := reject(code)
		resp.ErrorMessage = &message
		return respondNow(resp, c.Version)
	}
	caller := *c // what is asked of the authorizer after the handler has returned
	beat := &group.Heartbeat{
		Request: req, Client: clientOf(c), NewMemberID: b.NewUUID().String(),
		CanDescribe: func(topic string) bool { return b.allowedTopic(&caller, access.Describe, topic) },
	}
	decide := func(g *group.Groups, now time.Time, to rsm.Ticket) group.Output {
		return g.ConsumerHeartbeat(now, to, beat)
	}
	if req.SubscribedTopicRegex == nil || *req.SubscribedTopicRegex == "" || req.MemberEpoch < group.JoinEpoch {
		return respondFromGroup(b, c, req.Group, reject, decide)
	}
	// The response must say whether the expression is valid, so the first time slice runs here.
	return respondAfter(c, func(closed <-chan struct{}) kmsg.Response {
		var err error
		if beat.Regex, err = b.matchTopics(b.newTopicMatch(*req.SubscribedTopicRegex, beat.CanDescribe), closed); err != nil {
			return reject(moldau.CoordinatorNotAvailable)
		}
		q, response := startGroupCommand(b, req.Group, reject, decide)
		if !q.wait(closed) {
			return reject(moldau.CoordinatorNotAvailable)
		}
		return response()
	})
}

// validateConsumerHeartbeat says what is wrong with a request, whatever the state of its group (G-20).
func validateConsumerHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest, assignors []string) (moldau.Code, string) {
	empty := func(s *string) bool { return s != nil && *s == "" }
	switch {
	case req.MemberID == "" && (req.Version >= 1 || req.MemberEpoch > group.JoinEpoch || req.MemberEpoch == group.LeaveEpoch):
		return moldau.InvalidRequest, "the member id is empty"
	case req.Group == "":
		return moldau.InvalidRequest, "the group id is empty"
	case empty(req.InstanceID):
		return moldau.InvalidRequest, "the instance id is empty; leave it out for a dynamic member"
	case empty(req.RackID):
		return moldau.InvalidRequest, "the rack id is empty; leave it out where there is none"
	case req.MemberEpoch == group.StaticLeaveEpoch && req.InstanceID == nil:
		return moldau.InvalidRequest, "only a static member leaves for a while: the instance id is missing"
	case req.MemberEpoch < group.StaticLeaveEpoch:
		return moldau.InvalidRequest, "the member epoch is invalid"
	case req.MemberEpoch == group.JoinEpoch && req.RebalanceTimeoutMillis == -1:
		return moldau.InvalidRequest, "a member that joins says its rebalance time-out"
	case req.MemberEpoch == group.JoinEpoch && (req.Topics == nil || len(req.Topics) > 0):
		return moldau.InvalidRequest, "a member that joins has no partitions, and says so"
	case req.MemberEpoch == group.JoinEpoch && req.SubscribedTopicNames == nil && req.SubscribedTopicRegex == nil:
		return moldau.InvalidRequest, "a member that joins says to what it subscribes"
	case req.ServerAssignor != nil && !slices.Contains(assignors, *req.ServerAssignor):
		return moldau.UnsupportedAssignor, "there is no such assignor; on offer are " + strings.Join(assignors, ", ")
	}
	return moldau.None, ""
}
