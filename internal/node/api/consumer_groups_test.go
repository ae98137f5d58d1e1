package api

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// consumerHeartbeat sends a ConsumerGroupHeartbeat. modify sets any further fields of the request.
func (h *harness) consumerHeartbeat(
	id, member string, epoch int32, modify func(*kmsg.ConsumerGroupHeartbeatRequest),
) *kmsg.ConsumerGroupHeartbeatResponse {
	h.t.Helper()
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group = id
	req.MemberID = member
	req.MemberEpoch = epoch
	if epoch == 0 {
		req.RebalanceTimeoutMillis = 10_000
		req.SubscribedTopicNames = []string{"t"}
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	if modify != nil {
		modify(req)
	}
	return retry(h, req, 1, func(r *kmsg.ConsumerGroupHeartbeatResponse) int16 { return r.ErrorCode })
}

// TestConsumerGroup runs the lifecycle of a consumer group as a client sees it (G-20, G-27, G-30).
func TestConsumerGroup(t *testing.T) {
	h := newHarness(t)
	topic := h.createTopic("t", 2)
	h.findGroup("g")
	joined := h.consumerHeartbeat("g", "m", 0, nil)
	if joined.ErrorCode != 0 || joined.MemberEpoch != 2 || joined.Assignment == nil ||
		len(joined.Assignment.Topics) != 1 ||
		joined.Assignment.Topics[0].TopicID != topic ||
		!slices.Equal(joined.Assignment.Topics[0].Partitions, []int32{0, 1}) {
		t.Fatalf("join: %+v", joined)
	}
	if r := h.consumerHeartbeat("g", "m", 2, nil); r.ErrorCode != 0 || r.Assignment != nil {
		t.Errorf("a heartbeat that changes nothing: %+v", r)
	}
	if code := h.commitOffset("g", "m", 2, "t", 0, 5, 9); code != errcode.None {
		t.Errorf("commit: %v", code)
	}
	if code := h.commitOffset("g", "m", 3, "t", 0, 6, 10); code != errcode.StaleMemberEpoch {
		t.Errorf("commit in another epoch: %v", code)
	}
	list := call[*kmsg.ListGroupsResponse](h, &kmsg.ListGroupsRequest{TypesFilter: []string{"consumer"}}, 5)
	if len(list.Groups) != 1 || list.Groups[0].GroupType != "consumer" || list.Groups[0].GroupState != "Stable" {
		t.Errorf("list: %+v", list.Groups)
	}
	described := call[*kmsg.ConsumerGroupDescribeResponse](h, &kmsg.ConsumerGroupDescribeRequest{
		Groups:                      []string{"g", "none", ""},
		IncludeAuthorizedOperations: true,
	}, 1)
	g := described.Groups[0]
	if g.State != "Stable" || g.Epoch != 2 || len(g.Members) != 1 || g.Members[0].MemberType != 1 ||
		g.Members[0].Assignment.TopicPartitions[0].Topic != "t" ||
		g.AuthorizedOperations != 3400 {
		t.Errorf("describe: %+v", g)
	}
	codes := []int16{described.Groups[1].ErrorCode, described.Groups[2].ErrorCode}
	if !slices.Equal(codes, []int16{int16(errcode.GroupIDNotFound), int16(errcode.InvalidGroupID)}) {
		t.Errorf("describe an unknown group: %v", codes)
	}
	if r := h.consumerHeartbeat("g", "m", -1, nil); r.ErrorCode != 0 || r.MemberEpoch != -1 {
		t.Errorf("leave: %+v", r)
	}
}

// TestConsumerHeartbeatValidation sends invalid heartbeats and checks their error codes (G-20).
func TestConsumerHeartbeatValidation(t *testing.T) {
	h := newHarness(t)
	h.findGroup("g")
	empty, unknown := "", "clever"
	for _, c := range []struct {
		name   string
		member string
		epoch  int32
		change func(*kmsg.ConsumerGroupHeartbeatRequest)
		want   errcode.Code
	}{
		{"no member id", "", 0, nil, errcode.InvalidRequest},
		{"no group id", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.Group = "" }, errcode.InvalidRequest},
		{"empty instance", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			r.InstanceID = &empty
		}, errcode.InvalidRequest},
		{"empty rack", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			r.RackID = &empty
		}, errcode.InvalidRequest},
		{"temporary leave by a dynamic member", "m", -2, nil, errcode.InvalidRequest},
		{"no epoch", "m", -3, nil, errcode.InvalidRequest},
		{"no rebalance timeout", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			r.RebalanceTimeoutMillis = -1
		}, errcode.InvalidRequest},
		{"owned partitions when joining", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{Partitions: []int32{1}}}
		}, errcode.InvalidRequest},
		{"no subscription", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			r.SubscribedTopicNames = nil
		}, errcode.InvalidRequest},
		{"unknown assignor", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			r.ServerAssignor = &unknown
		}, errcode.UnsupportedAssignor},
		{"bad expression", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			r.SubscribedTopicRegex = kmsg.StringPtr("(")
		}, errcode.InvalidRegularExpression},
		{"no such group", "m", 1, nil, errcode.GroupIDNotFound},
	} {
		r := h.consumerHeartbeat("g", c.member, c.epoch, c.change)
		if errcode.Code(r.ErrorCode) != c.want || r.ErrorMessage == nil {
			t.Errorf("%s: %v, want %v", c.name, errcode.Code(r.ErrorCode), c.want)
		}
	}
	h.auth.deny = func(a access.Action) bool { return a.Name == "t" }
	if r := h.consumerHeartbeat("g", "m", 0, nil); errcode.Code(r.ErrorCode) != errcode.TopicAuthorizationFailed {
		t.Errorf("unauthorized topic: %v", errcode.Code(r.ErrorCode))
	}
}

// TestConsumerProtocolDisabled checks that a broker without the consumer protocol returns
// UNSUPPORTED_VERSION.
func TestConsumerProtocolDisabled(t *testing.T) {
	h := newHarness(t)
	h.findGroup("g")
	h.Config.Broker.Groups.Consumers.Enabled = false
	r := h.consumerHeartbeat("g", "m", 0, nil)
	if errcode.Code(r.ErrorCode) != errcode.UnsupportedVersion || r.ErrorMessage == nil {
		t.Errorf("heartbeat: %v", errcode.Code(r.ErrorCode))
	}
	described := call[*kmsg.ConsumerGroupDescribeResponse](h,
		&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"g"}}, 1)
	if code := errcode.Code(described.Groups[0].ErrorCode); code != errcode.UnsupportedVersion {
		t.Errorf("describe: %v", code)
	}
}
