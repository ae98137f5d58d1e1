package txn

import "testing"

func TestPartlyMarked(t *testing.T) {
	s := newHarness(t)
	for _, step := range []struct {
		command string
		want    bool
	}{
		{command: "init x"},
		{command: "add x 100/0 t-0 u-0"},
		{command: "commit x 100/0"}, // its markers wait for the end of the pause
		{command: "markers-written x t-0", want: true},
		{command: "wait 1s", want: true},
		{command: "reload", want: true}, // the new coordinator does not know which markers exist
		{command: "markers-written x"},
	} {
		s.run(step.command)
		if _, got := s.m.PartlyMarked(); got != step.want {
			t.Fatalf("after %q, PartlyMarked is %t", step.command, got)
		}
	}
}
