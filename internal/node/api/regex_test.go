package api

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// expensiveRegex matches names that consist of t. It is too large for the fast lane if a name is
// long.
var expensiveRegex = strings.Repeat("(?:x?){1000}", 15) + "t+"

// joinByRegex joins group g with a regex subscription and returns the first response.
func (h *harness) joinByRegex(member, expression string) *kmsg.ConsumerGroupHeartbeatResponse {
	h.t.Helper()
	resp := h.consumerHeartbeat("g", member, 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
		r.SubscribedTopicNames, r.SubscribedTopicRegex = nil, &expression
	})
	if resp.ErrorCode != 0 {
		h.t.Fatalf("join of %s: %v", member, errcode.Code(resp.ErrorCode))
	}
	return resp
}

// awaitAssignment sends heartbeats after resp until the member is assigned exactly one topic.
func (h *harness) awaitAssignment(resp *kmsg.ConsumerGroupHeartbeatResponse, topic ident.TopicID) {
	h.t.Helper()
	for deadline := time.Now().Add(time.Minute); resp.Assignment == nil ||
		len(resp.Assignment.Topics) == 0; runtime.Gosched() {
		if resp.ErrorCode != 0 || time.Now().After(deadline) {
			h.t.Fatalf("no assignment: %+v", resp)
		}
		resp = h.consumerHeartbeat("g", *resp.MemberID, resp.MemberEpoch, nil)
	}
	if got := resp.Assignment.Topics; len(got) != 1 || got[0].TopicID != topic {
		h.t.Fatalf("assignment %+v, want topic %v", got, topic)
	}
}

// TestExpensiveRegexDoesNotBlockItsGroup occupies the slow lane, as an endless match would.
func TestExpensiveRegexDoesNotBlockItsGroup(t *testing.T) {
	h := newHarness(t)
	h.findGroup("g")
	long, short := h.createTopic(strings.Repeat("t", 200), 1), h.createTopic("a", 1)
	h.createTopic("tt", 1)
	h.auth.deny = func(a access.Action) bool { return a.Name == "tt" }
	h.regexLanes.Slow <- struct{}{}

	expensive := h.joinByRegex("expensive", expensiveRegex)
	if len(expensive.Assignment.Topics) > 0 {
		t.Fatalf("the expression ran outside the slow lane: %+v", expensive.Assignment)
	}
	ordinary := h.consumerHeartbeat("g", "ordinary", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
		r.SubscribedTopicNames = []string{"a"}
	})
	h.awaitAssignment(ordinary, short)
	expensive = h.consumerHeartbeat("g", "expensive", expensive.MemberEpoch, nil)
	if n := h.Regexes.Pending(); n != 1 {
		t.Errorf("%d resolutions after two heartbeats, want 1", n)
	}

	<-h.regexLanes.Slow
	h.awaitAssignment(expensive, long)
}

func TestRegexFindsNewTopic(t *testing.T) {
	h := newHarness(t)
	h.findGroup("g")
	joined := h.joinByRegex("m", "new.*")
	h.awaitAssignment(joined, h.createTopic("new-1", 1))
}

// Stopping the broker cancels a resolution that is waiting for a slot. Otherwise the cleanup of the
// harness would hang.
func TestStopCancelsRegexResolution(t *testing.T) {
	h := newHarness(t)
	h.findGroup("g")
	h.createTopic(strings.Repeat("t", 200), 1)
	h.regexLanes.Slow <- struct{}{}
	h.joinByRegex("m", expensiveRegex)
}
