package taskrunner

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// subscription is the user data with which a member joins the group, encoded as JSON. Readers
// ignore unknown fields, so different versions can share a group.
type subscription struct {
	topologySummary
	Member *memberState `json:"member,omitempty"` // nil for versions without standby tasks
}

// memberState tells the leader which state a member has, and other members how to query it.
type memberState struct {
	Endpoint string `json:"endpoint,omitempty"`
	// Positions has the sum of the changelog positions of each task that has local state.
	Positions map[TaskID]moldau.Offset `json:"positions,omitempty"`
	// CaughtUp has the running tasks, and the standby tasks that are within the acceptable lag.
	// Positions cannot show this for a busy task, because members join at different times.
	CaughtUp map[TaskID]bool `json:"caughtUp,omitempty"`
}

// parseMemberState returns the state in a member's subscription, or nil if it has none.
func parseMemberState(s cluster.Subscription) *memberState {
	var decoded subscription
	if json.Unmarshal(s.UserData, &decoded) != nil {
		return nil
	}
	return decoded.Member
}

// parseAssignment decodes an assignment. One from a version without standby tasks has no user data.
func parseAssignment(encoded cluster.Assignment) (a assignment) {
	if json.Unmarshal(encoded.UserData, &a) != nil {
		return assignment{}
	}
	return a
}

// marshalUserData encodes a subscription or an assignment.
func marshalUserData(v any) []byte {
	b, _ := json.Marshal(v) // these types cannot fail to marshal
	return b
}

// memberState describes the local state of all tasks, including those that are no longer assigned.
func (i *Instance) memberState(ctx context.Context) (*memberState, error) {
	m := &memberState{Endpoint: i.config.QueryEndpoint, Positions: make(map[TaskID]moldau.Offset), CaughtUp: make(map[TaskID]bool)}
	open := i.fetcher.waitsByTask()
	for _, id := range i.tasks {
		for _, spec := range i.loggedStores(id) {
			s := newStore(i, spec, id.Partition)
			if s.loadPosition() != nil || s.position == 0 { // a restore reports the error
				continue
			}
			topic, err := i.describe(ctx, s.ChangelogTopic())
			if err != nil {
				return nil, err
			}
			if topic.ID == s.changelogID {
				m.Positions[id] += s.position
			}
		}
		if _, running := open[id]; m.Positions[id] > 0 && running || i.standbys.isCaughtUp(id) {
			m.CaughtUp[id] = true
		}
	}
	return m, nil
}

// loggedStores returns the stores of a task that have a changelog.
func (i *Instance) loggedStores(id TaskID) []StoreSpec {
	return slices.DeleteFunc(slices.Clone(i.plan.Subs[id.Sub].Stores), func(s StoreSpec) bool { return !s.Changelog })
}
