package admin

import "testing"

func TestOnlyApprovedElectionsRun(t *testing.T) {
	elections := []Election{
		{Topic: "t", Partition: 0, Candidates: []int32{2, 3}},
		{Topic: "t", Partition: 1, Candidates: []int32{3}}, // has lost a candidate
		{Topic: "u", Partition: 0, Candidates: []int32{2}}, // was not shown
	}
	leaveOutUnapproved(elections, []Election{
		{Topic: "t", Partition: 0, Candidates: []int32{2, 3}},
		{Topic: "t", Partition: 1, Candidates: []int32{2, 3}},
	})
	if elections[0].Error != "" || elections[1].Error == "" || elections[2].Error == "" {
		t.Errorf("got %+v", elections)
	}
}
