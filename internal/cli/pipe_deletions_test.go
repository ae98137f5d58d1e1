package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/cluster"
	"github.com/moldau/moldau/internal/testkit/poll"
)

func TestPipeStopsOnlyForARemovedTombstone(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for compaction")
	}
	options := cluster.BrokerOptions(t, t.TempDir(), "group.initial.rebalance.delay.ms=0", "log.cleaner.backoff.ms=20")
	s := newShell(t, "MOLDAU_BOOTSTRAP="+cluster.StartBroker(t, options).Info().Bootstrap)
	s.mustRun("", "topic", "create", "out", "-p", "1")
	s.mustRun("", "topic", "create", "in", "-p", "1", "-c", "cleanup.policy=compact", "-c", "segment.ms=50",
		"-c", "delete.retention.ms=50", "-c", "min.cleanable.dirty.ratio=0")
	compactAway := func(text string) {
		poll.Every(50*time.Millisecond).Until(t, text+" is gone", func() bool {
			s.mustRun("a:filler\n", "produce", "in", "-K", ":")
			return !strings.Contains(s.mustRun("", "consume", "in", "--until", "end", "-f", "%k %v\n"), text)
		})
	}
	copyAll := func(code int, want string, name string) {
		t.Helper()
		s.expectPipe(code, want, name, "--topics", "in", "--to", "out")
	}
	s.mustRun("a:1\ngone:1\n", "produce", "in", "-K", ":")
	copyAll(exitOK, "written=2", "p")
	s.mustRun("a:update\n", "produce", "in", "-K", ":")
	compactAway("update")
	copyAll(exitOK, "written=", "p")

	s.mustRun("gone:\n", "produce", "in", "-K", ":", "--tombstone")
	compactAway("gone")
	copyAll(exitOK, "written=", "first-load")
	r := s.run("", "pipe", "p", "--topics", "in", "--to", "out", "--until", "end")
	_, remedy, _ := strings.Cut(r.stderr, "although they may remain: moldau ")
	if r.code != exitFailed || remedy == "" {
		t.Fatalf("the pipe exits with %d:\n%s", r.code, r.stderr)
	}
	remedy, _, _ = strings.Cut(remedy, "\n")
	s.mustRun("", strings.Fields(remedy)...)
	copyAll(exitOK, "written=", "p")
}
