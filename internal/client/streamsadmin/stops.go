package streamsadmin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/wire"
)

// InstanceStop says why and when an instance of a streams application stopped.
type InstanceStop struct {
	Time     time.Time `json:"time"`
	Instance string    `json:"instance"` // the instance ID, or else the member ID
	Kind     string    `json:"kind"`     // error, shutdown, timeout or removal
	Reason   string    `json:"reason"`

	member string // empty if it had not joined
}

// earlierStopsMax limits Description.EarlierStops.
const earlierStopsMax = 4

// readStops returns the stops that the coordinator remembers, newest first. Apache Kafka reports none.
func readStops(ctx context.Context, cl *admin.Client, application string) []InstanceStop {
	journal, _ := cl.GroupJournal(ctx, application)
	return stopsIn(journal)
}

func stopsIn(journal admin.Journal) []InstanceStop {
	var triggers []admin.RebalanceTrigger
	for _, r := range journal.Rebalances {
		triggers = append(triggers, r.Triggers...)
	}
	slices.SortStableFunc(triggers, func(a, b admin.RebalanceTrigger) int { return a.At.Compare(b.At) })
	var stops []InstanceStop
	for _, t := range triggers {
		// An instance that remains in the group reports its stop, and its session times out later.
		isReported := t.Member.ID != "" && hasStopped(stops, t.Member.ID)
		if kind, reason := classifyStop(t); kind != "" && !isReported {
			stops = append(stops, InstanceStop{
				Time:     t.At,
				Instance: cmp.Or(t.Member.Instance, t.Member.ID),
				Kind:     kind,
				Reason:   reason,
				member:   t.Member.ID,
			})
		}
	}
	slices.Reverse(stops)
	return stops
}

func hasStopped(stops []InstanceStop, member string) bool {
	return slices.ContainsFunc(stops, func(s InstanceStop) bool { return s.member == member })
}

// classifyStop returns an empty kind if t is no stop.
func classifyStop(t admin.RebalanceTrigger) (kind, reason string) {
	switch t.Cause {
	case "leave", "stop":
		if strings.HasPrefix(t.Reason, wire.ReasonFailedPrefix) {
			return "error", t.Reason
		}
		return "shutdown", cmp.Or(t.Reason, "left the group")
	case "session-timeout", "rebalance-timeout":
		return "timeout", "timed out without leaving the group, as after a kill, a crash or a network failure"
	case "removal":
		return "removal", "was removed from the group"
	}
	return "", ""
}

// selectStops returns the last stop if none of the members is running, and the last stop for each other
// reason. Restarts that keep failing thus do not hide the first error.
func selectStops(stops []InstanceStop, members []admin.GroupMember) (last *InstanceStop, earlier []InstanceStop) {
	for _, stop := range stops {
		if !slices.ContainsFunc(earlier, func(s InstanceStop) bool { return s.Reason == stop.Reason }) {
			earlier = append(earlier, stop)
		}
	}
	isRunning := slices.ContainsFunc(members, func(m admin.GroupMember) bool { return !hasStopped(stops, m.ID) })
	if !isRunning && len(earlier) > 0 {
		last = &earlier[0]
		earlier = earlier[1:]
	}
	return last, earlier[:min(len(earlier), earlierStopsMax)]
}

// endsWithError reports whether the newest of stops is a failure.
func endsWithError(stops []InstanceStop) bool { return len(stops) > 0 && stops[0].Kind == "error" }
