package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

func TestStreamsShowsIgnoredPartitions(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a rebalance")
	}
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "1")
	name := "ignoring-" + topic
	b := streams.NewBuilder()
	streams.Source(b, topic, serde.String, serde.String).GroupByKey().Count(streams.Materialized("counts"))
	app := newQuietApp(t, s.env[1], b, streams.Config{ApplicationID: name})
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	runErr := make(chan error, 1)
	go func() { runErr <- app.Run(ctx) }()
	defer func() {
		stop()
		if err := <-runErr; err != nil {
			t.Error(err)
		}
		s.mustRun("", "streams", "reset", name, "--force")
		s.mustRun("", "group", "delete", name)
	}()
	for tick := time.Tick(10 * time.Millisecond); len(app.Status().Running) == 0; <-tick {
		if ctx.Err() != nil {
			t.Fatal("the application did not start")
		}
	}
	if got := s.mustRun("", "streams", "lag", name); strings.Contains(got, "No task reads") {
		t.Errorf("before partitions were added:\n%s", got)
	}
	s.mustRun("", "topic", "alter", topic, "-p", "3")
	s.mustRun("a:\nb:\n", "produce", topic, "-K", ":", "-p", "2")
	for _, command := range []string{"lag", "describe"} {
		got := s.mustRun("", "streams", command, name)
		for _, want := range []string{"partitions of " + topic + ": 1 2 (2 records)", "moldau streams reset " + name} {
			if !strings.Contains(got, want) {
				t.Errorf("%s lacks %q:\n%s", command, want, got)
			}
		}
		if got := s.mustRun("", "streams", command, name, "-o", "json"); !strings.Contains(got, "ignoredPartitions") {
			t.Errorf("%s as JSON:\n%s", command, got)
		}
	}
}
