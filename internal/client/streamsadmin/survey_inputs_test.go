package streamsadmin

import "testing"

func TestRunningApplicationHasTheInputsOfItsTopology(t *testing.T) {
	a := newApplication("counter")
	a.Topology.Subtopologies = []Subtopology{{Reads: []string{"views"}, Writes: []string{"counts"}}}
	s := Survey{groups: map[string]*Application{"counter": a}}
	for topic, want := range map[string]bool{"views": true, "counts": false} {
		if got := s.HasInput("counter", topic); got != want {
			t.Errorf("HasInput(%s) = %t", topic, got)
		}
	}
}
