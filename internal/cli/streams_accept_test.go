package cli

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

func TestStreamsAccept(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic, "-p", "2")
	s.mustRun("a:\nb:\na:\n", "produce", topic, "-K", ":")
	name := "application-of-" + topic
	b := streams.NewBuilder()
	keys := streams.Source(b, topic, serde.String, serde.String)
	streams.GroupBy(keys, func(k, _ string) string { return k }).Count(streams.Materialized("counts"))
	global := topic + "-global"
	s.mustRun("", "topic", "create", global)
	table := streams.GlobalTableSource(b, global, serde.String, serde.String)
	first := func(a, _ string) string { return a }
	streams.JoinGlobal(keys, table, first, first).ForEach(func(_, _ string) {})
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	run := func() error {
		app, err := streams.New(topology, streams.Config{
			ApplicationID: name,
			Brokers:       []string{strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")},
			Logger:        slog.New(slog.NewTextHandler(t.Output(), nil)),
		})
		if err != nil {
			t.Fatal(err)
		}
		return app.RunToEnd(t.Context())
	}
	if err := run(); err != nil {
		t.Fatal(err)
	}
	s.mustRun("", "topic", "delete", global, "--yes")
	s.mustRun("", "topic", "create", global)
	if err := run(); err == nil || !strings.Contains(err.Error(), "accept "+name+" --global-tables") {
		t.Fatalf("with a recreated global topic, the application returned %v", err)
	}
	s.mustRun("", "streams", "accept", name, "--global-tables")
	if err := run(); err != nil {
		t.Fatalf("after the global topic was accepted: %v", err)
	}
	for _, remedy := range []string{"accept", "reset"} {
		s.mustRun("", "group", "seek", name, "--topic", topic, "--to", "start")
		s.mustRun("", "streams", "accept", name, "--global-tables")       // which does not accept the seek
		s.mustRun("", "streams", "accept", name, "--deleted-rows", topic) // nor does this
		if err := run(); err == nil || !strings.Contains(err.Error(), "moldau streams "+remedy+" "+name) {
			t.Fatalf("after a seek, the application returned %v", err)
		}
		s.mustRun("", "streams", remedy, name)
		if err := run(); err != nil {
			t.Fatalf("after %s: %v", remedy, err)
		}
	}
}

// storeValue returns a topology that stores value for each key of the topic in.
func storeValue[V any](value V) *streams.Builder {
	b := streams.NewBuilder().UseJSON()
	in := streams.Source(b, "in", serde.String, serde.String)
	streams.MapValues(in, func(string) V { return value }).ToTable(streams.Materialized("rows"))
	return b
}

func TestStreamsAcceptFields(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	bootstrap := startTestBroker(t)
	s := newShell(t, "MOLDAU_BOOTSTRAP="+bootstrap)
	s.mustRun("", "topic", "create", "in")
	s.mustRun("a:1\n", "produce", "in", "-K", ":")
	if err := runToEnd(t, storeValue(struct{ Cents int }{1}), "app", bootstrap); err != nil {
		t.Fatal(err)
	}
	const advice = "streams accept app --fields"
	// The command accepts one change, and not the next.
	for _, b := range []*streams.Builder{storeValue(struct{ Spent int }{}), storeValue(struct{ Paid int }{})} {
		if err := runToEnd(t, b, "app", bootstrap); err == nil || !strings.Contains(err.Error(), advice) {
			t.Fatalf("with a renamed field, the application returned %v", err)
		}
		s.expectOutput(advice, exitOK, `in +0`)
		if err := runToEnd(t, b, "app", bootstrap); err != nil {
			t.Fatalf("after the loss was accepted: %v", err)
		}
	}
}
