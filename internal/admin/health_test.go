package admin

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

func TestDiagnose(t *testing.T) {
	for _, tc := range []struct {
		name                       string
		leader                     int32
		isr, offline, down, adding []int32
		condition, cause           string
	}{
		{name: "healthy", leader: 1, isr: []int32{1, 2, 3}},
		{name: "reassignment", leader: 1, isr: []int32{1, 2}, adding: []int32{3}},
		{name: "lagging", leader: 1, isr: []int32{1, 2}, condition: UnderReplicated, cause: "broker 3 is behind the leader"},
		{name: "failed disk and dead broker", leader: 1, isr: []int32{1}, offline: []int32{2, 3}, down: []int32{3}, condition: UnderMinISR,
			cause: "the replica on broker 2 is offline (failed disk, corrupt log or unregistered broker); broker 3 is down"},
		{name: "only a stale replica is left", leader: -1, down: []int32{1, 2}, condition: Offline,
			cause: "broker 1 is down; broker 2 is down; broker 3 may lack acknowledged records"},
		{name: "no quorum to replace the leader", leader: 1, isr: []int32{1, 2, 3}, down: []int32{1, 2}, condition: Offline,
			cause: "broker 1 is down; broker 2 is down"},
		{name: "no quorum to shrink the ISR", leader: 3, isr: []int32{1, 2, 3}, down: []int32{1, 2}, condition: UnderMinISR,
			cause: "broker 1 is down; broker 2 is down"},
	} {
		down := map[int32]string{}
		for _, id := range tc.down {
			down[id] = "is down"
		}
		p := kadm.PartitionDetail{Leader: tc.leader, Replicas: []int32{3, 1, 2}, ISR: tc.isr, OfflineReplicas: tc.offline}
		if got, ok := diagnose(p, down, tc.adding, 2); ok != (tc.condition != "") || got.Condition != tc.condition || got.Cause != tc.cause {
			t.Errorf("%s: got %q because %q, want %q because %q", tc.name, got.Condition, got.Cause, tc.condition, tc.cause)
		}
	}
}
