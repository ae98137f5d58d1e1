package api

import (
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// A regular expression must match the whole name, and an invalid or oversized one is rejected
// (G-26).
func TestRegexMatchesWholeNames(t *testing.T) {
	lanes, names := newRegexLanes(env.Real().Clock), []string{"at", "t", "tt"}
	for expression, want := range map[string]string{
		`\Qt`: "t", `t|tt`: "t tt", `^t+?`: "t tt", `a`: "", `.*?`: "at t tt", `[a-z]{1,249}`: "at t tt",
		`(?i)t` + strings.Repeat(`\p{Lu}?`, 20): "t tt",
	} {
		got, err := lanes.matchAll(expression, names, nil)
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s matches %q (%v), want %q", expression, got, err, want)
		}
	}
	for _, expression := range []string{
		"(", "a)(b", strings.Repeat(".{1000}", 200), "(" + strings.Repeat("t", 200) + "){1000,}",
	} {
		if _, err := lanes.matchAll(expression, names, nil); err == nil {
			t.Errorf("%.20s is accepted", expression)
		}
	}
}

// steppingClock advances by one time slice whenever it is read.
type steppingClock struct {
	env.Clock
	now time.Time
}

func (c *steppingClock) Now() time.Time {
	c.now = c.now.Add(regexSlice)
	return c.now
}

func TestRegexContinuesInSlowLane(t *testing.T) {
	lanes := newRegexLanes(&steppingClock{})
	m := newRegexMatch("t.*", []string{"t1", "a", "t2"})
	if err := lanes.runSlice(m, nil); err != nil || len(m.remaining) != 2 || !m.slow {
		t.Fatalf("after the first slice: %+v, %v", m, err)
	}
	for range regexFastSlots {
		lanes.fast <- struct{}{}
	}
	for !m.isComplete() {
		if err := lanes.runSlice(m, nil); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(m.matched, []string{"t1", "t2"}) {
		t.Errorf("matched %q", m.matched)
	}
	canceled := make(chan struct{})
	close(canceled)
	if err := lanes.runSlice(m, canceled); !errors.Is(err, errRegexCanceled) {
		t.Errorf("a canceled slice returned %v", err)
	}
}

func TestRegexThatIsSlowToParseAvoidsFastLane(t *testing.T) {
	for _, part := range []string{`[B-\x{1E942}]`, "[B-\U0001E942]", `\p{Lu}`, strings.Repeat("t", 300)} {
		if newRegexMatch("(?i)"+part, nil).slow || !newRegexMatch("(?i)"+strings.Repeat(part, 20), nil).slow {
			t.Errorf("%.20s: once must use the fast lane, and 20 times the slow lane", part)
		}
	}
}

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
	h.regexes.slow <- struct{}{}

	expensive := h.joinByRegex("expensive", expensiveRegex)
	if len(expensive.Assignment.Topics) > 0 {
		t.Fatalf("the expression ran outside the slow lane: %+v", expensive.Assignment)
	}
	ordinary := h.consumerHeartbeat("g", "ordinary", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) {
		r.SubscribedTopicNames = []string{"a"}
	})
	h.awaitAssignment(ordinary, short)
	expensive = h.consumerHeartbeat("g", "expensive", expensive.MemberEpoch, nil)
	if n := h.PendingRegexResolutions(); n != 1 {
		t.Errorf("%d resolutions after two heartbeats, want 1", n)
	}

	<-h.regexes.slow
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
	h.regexes.slow <- struct{}{}
	h.joinByRegex("m", expensiveRegex)
}
