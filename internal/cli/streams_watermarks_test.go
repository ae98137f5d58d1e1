package cli

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

func TestStreamsDescribeNamesTheStoreOfAnOperator(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a rebalance")
	}
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "1")
	s.mustRun("a:\n", "produce", topic, "-K", ":")
	name := "counting-" + topic
	b := streams.NewBuilder()
	grouped := streams.Source(b, topic, serde.String, serde.String).GroupByKey()
	streams.CountWindows(grouped, streams.Tumbling(time.Minute, streams.Grace(0)), streams.Materialized("clicks"))
	app := newQuietApp(t, s.env[1], b, streams.Config{ApplicationID: name})
	ctx, stop := context.WithCancel(t.Context())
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
	poll.Until(t, "the description names the store", func() bool {
		_, watermarks, _ := strings.Cut(s.run("", "streams", "describe", name).stdout, "OPERATOR")
		return strings.Contains(watermarks, "clicks ")
	})
}

func TestStreamsDescribeNamesTheUpstreamApplication(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	s, topic := brokerShell(t)
	catchUp := func(name string, b *streams.Builder) {
		app := newQuietApp(t, s.env[1], b, streams.Config{ApplicationID: name, IdleTimeout: time.Hour})
		if err := app.CatchUp(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	remove := func(name string) {
		s.mustRun("", "streams", "reset", name, "--force")
		s.mustRun("", "group", "delete", name)
	}
	copies := topic + "-copies"
	s.mustRun("", "topic", "create", topic, "-p", "1")
	s.mustRun("", "topic", "create", copies, "-p", "1")
	s.mustRun("a:\n", "produce", topic, "-K", ":")

	writer := "copying-" + topic
	b := streams.NewBuilder()
	streams.Source(b, topic, serde.String, serde.String).To(copies)
	catchUp(writer, b)
	defer remove(writer)

	reader := "counting-" + topic
	b = streams.NewBuilder()
	grouped := streams.Source(b, copies, serde.String, serde.String).GroupByKey()
	streams.CountWindows(grouped, streams.Tumbling(time.Minute, streams.Grace(0)))
	catchUp(reader, b)
	defer remove(reader)

	want := copies + "-0 (application " + writer + ")"
	if got := s.mustRun("", "streams", "describe", reader); !strings.Contains(got, want) {
		t.Errorf("the description lacks %q:\n%s", want, got)
	}
}

// newQuietApp returns an application without a log, for the broker in a shell's environment entry.
func newQuietApp(t *testing.T, bootstrapEntry string, b *streams.Builder, config streams.Config) *streams.App {
	t.Helper()
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	config.Brokers = []string{strings.TrimPrefix(bootstrapEntry, "MOLDAU_BOOTSTRAP=")}
	config.Logger = slog.New(slog.DiscardHandler)
	app, err := streams.New(topology, config)
	if err != nil {
		t.Fatal(err)
	}
	return app
}

func TestStreamsLagCountsSortedRecords(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a rebalance")
	}
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "1")
	s.mustRun("a:\nb:\n", "produce", topic, "-K", ":")
	name := "sorting-" + topic
	b := streams.NewBuilder().SortInputs(time.Hour)
	streams.Source(b, topic, serde.String, serde.String).ForEach(func(_, _ string) {})
	app := newQuietApp(t, s.env[1], b, streams.Config{ApplicationID: name})
	if err := app.CatchUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	if lag := s.run("", "streams", "lag", name).stdout; !strings.Contains(lag, "SortInputs holds another 2 records") {
		t.Errorf("the lag omits the buffered records:\n%s", lag)
	}
	s.mustRun("", "streams", "reset", name, "--force")
	s.mustRun("", "group", "delete", name)
}
