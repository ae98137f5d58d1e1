package streamsadmin

import (
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/client/admin"
)

func TestSelectStops(t *testing.T) {
	for name, c := range map[string]struct {
		events  []string // member, cause and reason
		members []admin.GroupMember
		want    string // the kinds of the last stop and of the earlier ones
	}{
		"killed": {events: []string{"a,join,", "a,session-timeout,"}, want: "timeout"},
		"remains in the group": {
			events:  []string{"a,stop,shut down"},
			members: []admin.GroupMember{{ID: "a"}},
			want:    "shutdown",
		},
		"remained until the timeout": {events: []string{"a,stop,failed: x", "a,session-timeout,"}, want: "error"},
		"restarted, then killed":     {events: []string{"a,stop,shut down", "b,session-timeout,"}, want: "timeout shutdown"},
		"another instance runs": {
			events:  []string{"a,leave,failed: x"},
			members: []admin.GroupMember{{ID: "b"}},
			want:    "running error",
		},
		"keeps failing to start": {
			events: []string{"a,leave,shut down", ",stop,failed: x", ",stop,failed: y", ",stop,failed: y"},
			want:   "error error shutdown",
		},
	} {
		var rebalance admin.Rebalance
		for _, event := range c.events {
			fields := strings.Split(event, ",")
			trigger := admin.RebalanceTrigger{Cause: fields[1], Reason: fields[2]}
			trigger.Member.ID = fields[0]
			rebalance.Triggers = append(rebalance.Triggers, trigger)
		}
		last, earlier := selectStops(stopsIn(admin.Journal{Rebalances: []admin.Rebalance{rebalance}}), c.members)
		got := "running"
		if last != nil {
			got = last.Kind
		}
		for _, stop := range earlier {
			got += " " + stop.Kind
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
