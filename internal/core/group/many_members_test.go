package group

import (
	"fmt"
	"slices"
	"testing"
)

// With an assignment interval of 0, a large group still shares runs of the assignor among its joins.
func TestManyMembersShareAnAssignment(t *testing.T) {
	h := newHarness(t)
	h.cfg.Consumers.MembersMax = 1000
	h.m = New(h.cfg, h.lookupConfig)
	h.m.Loaded(h.now)
	h.compareEvery = 50
	h.run("topic t 200")
	h.run("topic u 1")
	for i := range smallGroupMembers + 20 {
		h.run(fmt.Sprintf("consumer-heartbeat g m%d 0 topics=t", i))
	}
	h.run("consumer-heartbeat g last 0 topics=u")
	expect := func(isStale bool, topics ...string) {
		t.Helper()
		c := h.m.byID["g"].consumerGroup()
		if got, _ := c.subscribedTopics(); c.isTargetStale() != isStale || !slices.Equal(got, topics) {
			t.Errorf("the group subscribes to %v, and its target is stale: %t", got, c.isTargetStale())
		}
	}
	expect(true, "t", "u")
	h.run("consumer-heartbeat g last -1")
	h.run("wait 30ms")
	h.run("consumer-heartbeat g m0 0 topics=t")
	expect(false, "t")
}
