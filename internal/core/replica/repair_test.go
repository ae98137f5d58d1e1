package replica

import (
	"testing"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// directories implements Cluster. Only the listed brokers have their replica online.
type directories struct {
	registrations
	online map[ident.BrokerID]bool
}

func (d directories) ReplicaOnline(_ *metadata.Partition, id ident.BrokerID) bool {
	return d.online[id]
}

func TestPlanRepair(t *testing.T) {
	type ids = []ident.BrokerID
	const none, fenced = ident.NoBroker, 3
	for _, tc := range []struct {
		name      string
		condition Condition
		online    bool
		leader    ident.BrokerID
		isr       ids
		want      RepairStep
	}{
		{"healthy", Intact, true, 1, ids{1, 2}, NoRepair},
		{"damaged follower", Damaged, true, 2, ids{1, 2}, ReportLost},
		{"damaged leader", Damaged, true, 1, ids{1, 2}, ReportLost},
		{"last copy", Damaged, true, 1, ids{1}, NoRepair},
		{"the other copy cannot lead", Damaged, true, 1, ids{1, fenced}, NoRepair},
		{"damaged without a leader", Damaged, true, none, nil, NoRepair},
		{"lost", Damaged, false, 2, ids{2}, ReplaceLog},
		{"lost without a leader", Damaged, false, none, nil, NoRepair},
		{"missing without a leader", Missing, true, none, nil, ReportLost},
		{"missing on the only in-sync replica", Missing, true, 1, ids{1}, NoRepair},
		{"missing and lost", Missing, false, none, nil, ReplaceLog},
		{"tiered without a leader", OnlyRemote, true, none, nil, ReportLost},
		{"tiered on the only in-sync replica", OnlyRemote, true, 1, ids{1}, NoRepair},
		{"replaced", Intact, false, 2, ids{2}, AssignDirectory},
	} {
		c := directories{
			registrations{1: {}, 2: {}, fenced: {Fenced: true}},
			map[ident.BrokerID]bool{1: tc.online, 2: true, fenced: true},
		}
		got := PlanRepair(c, &metadata.Partition{
			Leader:   tc.leader,
			Replicas: ids{1, 2, fenced},
			ISR:      tc.isr,
		}, 1, tc.condition)
		if got != tc.want {
			t.Errorf("%s: got step %d, want %d", tc.name, got, tc.want)
		}
		want := NoRepair // the only replica is never given up
		if tc.want == AssignDirectory {
			want = AssignDirectory
		} else if tc.condition == OnlyRemote {
			want = ReplaceLog
		}
		if got := PlanRepair(c, &metadata.Partition{Leader: tc.leader, Replicas: ids{1}}, 1,
			tc.condition); got != want {
			t.Errorf("%s: got step %d for the only replica, want %d", tc.name, got, want)
		}
	}
}
