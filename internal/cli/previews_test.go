package cli

import (
	"strings"
	"testing"
)

func TestSeekKeepsTheRedrivenJobsOfAnUnchangedPartition(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --partitions 1")
	s.bury("jobs", "a\nb\nc\n")
	s.do("queue redrive jobs")
	s.refuses("group delete jobs.moldau-redrive --yes", "the next redrive would run them again")

	s.do("group seek jobs --to end")
	if got := s.do("group seek jobs --to 2 --dry-run"); !strings.Contains(got, "had 3 unfinished records") {
		t.Errorf("the preview of a real change is:\n%s", got)
	}
	s.receives("jobs", "jobs", "a b c")
}

func TestResetIsRefusedIfTheOffsetsHaveChangedSinceThePreview(t *testing.T) {
	f := newFrontEnds(t)
	f.mustRun("a\nb\n", "produce", "orders", "--auto-create")
	f.mustRun("", "group", "seek", "g", "--topic", "orders", "--to", "1")
	const reset = `{"name":"g","changes":[{"topic":"orders","partition":0,"before":1,"after":2}]}`
	if r := f.post("group/reset", reset); r.Message != "" {
		t.Fatal(r.Message)
	}
	if r := f.post("group/reset", reset); !strings.Contains(r.Message, "have changed since the preview") {
		t.Errorf("a second reset: %+v", r)
	}
}
