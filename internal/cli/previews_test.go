package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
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

func TestChangeOfABrokerConfigSaysWhereItDoesNotApply(t *testing.T) {
	f := newFrontEnds(t)
	f.matchSteps([]step{
		{"config set broker 2 log.retention.ms=200h", exitOK, "1 configuration set"},
		{"config set broker log.retention.ms=300h", exitOK, "broker 2 keeps its own value"},
		{"config set broker 3 --delete-config log.retention.ms --yes", exitOK, "broker 3 had no value of its own"},
	})
}

func TestOneOddTimestampDrawsNoOutage(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "1")
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	lines := fmt.Sprintf(`{"timestamp":%d}`+"\n", start.Unix()) // in seconds
	for i := range 400 {
		at := start.Add(time.Duration(i) * 6 * time.Minute)
		if i == 25 {
			at = at.Add(30 * time.Hour)
		}
		lines += fmt.Sprintf(`{"timestamp":%d}`+"\n", at.UnixMilli())
	}
	s.mustRun(lines, "produce", topic, "--json")
	got := s.mustRun("", "topic", "count", topic, "--per", "1h", "--until", "@2026-01-02T16:00:00Z", "-o", "json")
	var counts admin.Counts
	if err := json.Unmarshal([]byte(got), &counts); err != nil {
		t.Fatal(err)
	}
	if len(counts.Steps) != 40 || slices.ContainsFunc(counts.Steps, func(c admin.Count) bool { return c.Records != 10 }) {
		t.Errorf("want 40 steps of 10 records, got %s", got)
	}
}

func TestTopicCountEstimatesEachStep(t *testing.T) {
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "2")
	s.expect("topic count "+topic, exitOK, "no records")
	for _, at := range []string{"01T10:05", "01T10:59", "01T12:00"} {
		s.mustRun(`{"value":1,"timestamp":"2026-01-`+at+`:00Z"}`, "produce", topic, "--json")
	}
	got := s.mustRun("", "topic", "count", topic, "--per", "1h", "--until", "@2026-01-01T13:00:00Z", "-o", "json")
	var counts admin.Counts
	if err := json.Unmarshal([]byte(got), &counts); err != nil {
		t.Fatal(err)
	}
	var records []int64
	for _, step := range counts.Steps {
		records = append(records, step.Records)
	}
	if !slices.Equal(records, []int64{2, 0, 1}) {
		t.Errorf("got %s", got)
	}
	s.mustRun(fmt.Sprintf(`{"timestamp":%d}`, time.Now().Add(time.Minute).UnixMilli()), "produce", topic, "--json")
	s.expect("topic count "+topic, exitOK, "1 record at or after a timestamp in the future")
	s.expect("topic count "+topic+" --per 1s", exitFailed, "the limit is 2000")
	s.expect("topic count "+topic+" --from 5", exitUsage, "must be a time")
}
