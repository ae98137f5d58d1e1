//go:build unix

package cli

import (
	"strings"
	"testing"
)

func TestPauseAndPurge(t *testing.T) {
	s := newQueueShell(t, 1)
	s.refuses("queue pause jobs", "queue jobs does not exist")
	s.do("queue create jobs --attempts 100")
	s.do("queue create audit --topic jobs --use-existing")
	s.mustRun("a\nb\n", "produce", "jobs")
	s.mustRun("c\n", "produce", "jobs", "-H", "moldau.delay.ms=600000")
	s.check(s.consumer("jobs", "jobs", 1).PollRecords(t.Context(), 1).Err())
	s.do("queue pause jobs")
	if got := s.do("queue describe jobs"); !strings.Contains(got, "(paused)") || !strings.Contains(got, "kgo at 127.0.0.1") {
		t.Error(got)
	}
	if r := s.run("", "queue", "purge", "jobs"); r.code == exitOK || !strings.Contains(r.stderr, "--yes") {
		t.Errorf("without consent: %+v", r)
	}
	if got := s.do("queue purge jobs --yes"); got != "jobs: 2 records purged, 1 left in flight\n" {
		t.Error(got)
	}
	s.awaitCounts("audit", "ready=2 delayed=1")
	s.do("queue resume jobs")
	s.mustRun("d\n", "produce", "jobs")
	if r := s.work("--max 1", "cat"); strings.TrimSpace(r.stdout) != "d" {
		t.Errorf("%+v", r)
	}
}

func TestCommandTimesOutAfterTheLockDuration(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --lock-duration 3s")
	s.mustRun("a\n", "produce", "jobs")
	if r := s.work("--max 1", "sleep 600"); !strings.Contains(r.stderr, "the queue's lock duration of 3s") {
		t.Errorf("%+v", r)
	}
}

func TestJobWithALongDelayRunsOnlyAfterARedrive(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.mustRun("late\n", "produce", "jobs", "-H", "moldau.delay.ms=3600000")
	s.mustRun("next\n", "produce", "jobs")
	if r := s.work("--max 1", "cat"); strings.TrimSpace(r.stdout) != "next" {
		t.Errorf("%+v", r)
	}
	s.awaitCounts("jobs", "dead=1")
	if got := s.do("queue dead-letters jobs"); !strings.Contains(got, "exceeds 15 minutes") {
		t.Error(got)
	}
	s.do("queue redrive jobs")
	if r := s.work("--max 1", "cat"); strings.TrimSpace(r.stdout) != "late" {
		t.Errorf("%+v", r)
	}
}
