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
	streams.CountWindows(grouped, streams.Tumbling(time.Minute), streams.Materialized("clicks"))
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	app, err := streams.New(topology, streams.Config{
		ApplicationID: name,
		Brokers:       []string{strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")},
		Logger:        slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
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
		return strings.Contains(s.run("", "streams", "describe", name).stdout, "KSTREAM-AGGREGATE-0000000001 (clicks)")
	})
}
