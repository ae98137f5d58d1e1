package streams_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// runVisitCounter runs an application that counts the visits of pages, in total and per hour. It
// returns once the counts of four visits are committed.
func runVisitCounter() (app *streams.App, stop func()) {
	b := streams.NewBuilder()
	visits := streams.Source(b, "visits", serde.String, serde.String).GroupByKey()
	visits.Count(streams.Materialized("total"))
	streams.CountWindows(visits, streams.Tumbling(time.Hour, streams.Grace(0)), streams.Materialized("hourly"),
		streams.Retention(24*time.Hour))
	topology := orExit(b.Build())

	cluster := orExit(moldautest.New(moldautest.Topics(1, "visits")))
	client := orExit(kgo.NewClient(kgo.SeedBrokers(cluster.Addrs()...)))
	defer client.Close()
	for n, page := range strings.Fields("home shop home news") {
		at := time.Date(2026, 1, 1, 12, 40*n, 0, 0, time.UTC)
		orExit(client.ProduceSync(context.Background(), &kgo.Record{
			Topic:     "visits",
			Key:       []byte(page),
			Value:     []byte("ada"),
			Timestamp: at,
		}).First())
	}

	app = orExit(streams.New(topology, streams.Config{
		ApplicationID: "visits",
		Brokers:       cluster.Addrs(),
		Logger:        slog.New(slog.DiscardHandler),
	}))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { orExit(app, app.Run(ctx)) })
	total := orExit(streams.QueryKeyValue[string, int64](app, "total"))
	for range time.Tick(10 * time.Millisecond) {
		if _, ok, _ := total.Get("news"); ok { // Get returns ErrStoreUnavailable during the start
			break
		}
	}
	return app, func() { cancel(); running.Wait(); cluster.Close() }
}

func orExit[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func ExampleQueryKeyValue() {
	app, stop := runVisitCounter()
	defer stop()

	total, err := streams.QueryKeyValue[string, int64](app, "total")
	if err != nil {
		panic(err)
	}
	fmt.Println(total.Get("home"))
	for entry, err := range total.Range("n", "t") {
		fmt.Println(entry.Key, entry.Value, err)
	}
	// Output:
	// 2 true <nil>
	// news 1 <nil>
	// shop 1 <nil>
}

func ExampleQueryWindows() {
	app, stop := runVisitCounter()
	defer stop()

	hourly, err := streams.QueryWindows[string, int64](app, "hourly")
	if err != nil {
		panic(err)
	}
	day := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for entry, err := range hourly.Fetch("home", day, day.Add(24*time.Hour)) {
		start := entry.Key.Start
		fmt.Println(start.UTC().Format("15:04"), entry.Value, err)
	}
	// Output:
	// 12:00 1 <nil>
	// 13:00 1 <nil>
}
