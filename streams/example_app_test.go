package streams_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// This example runs against a real broker, and sends a record that cannot be deserialized to a dead
// letter topic.
func ExampleApp_Run() {
	cluster, err := moldautest.New(moldautest.Topics(1, "names", "shouts", "dead-letters"))
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	b := streams.NewBuilder()
	streams.MapValues(streams.Source(b, "names", serde.String, serde.JSON[string]()), strings.ToUpper).To("shouts")
	topology, err := b.Build()
	if err != nil {
		log.Fatal(err)
	}
	app, err := streams.New(topology, streams.Config{
		ApplicationID: "shout",
		Brokers:       cluster.Addrs(),
		OnFailure:     func(streams.Failure) streams.FailureAction { return streams.DeadLetter("dead-letters") },
		Logger:        slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}

	ctx, stop := context.WithCancel(context.Background()) // a program uses signal.NotifyContext
	go func() {
		defer stop()
		fmt.Println(exchange(ctx, cluster.Addrs(), "names", `"ada"`, "shouts"))
		fmt.Println(exchange(ctx, cluster.Addrs(), "names", `not JSON`, "dead-letters"))
	}()
	if err := app.Run(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// ADA
	// not JSON
}

// This example runs a topology like a batch job. App.Run would keep the last window open, because no
// later record closes it.
func ExampleApp_RunToEnd() {
	cluster, err := moldautest.New(moldautest.Topics(1, "views"))
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.Addrs()...))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for _, after := range []time.Duration{0, 20 * time.Minute, 70 * time.Minute} {
		view := &kgo.Record{Topic: "views", Key: []byte("/home"), Value: []byte("ada"), Timestamp: noon.Add(after)}
		if err := client.ProduceSync(context.Background(), view).FirstErr(); err != nil {
			log.Fatal(err)
		}
	}

	b := streams.NewBuilder()
	views := streams.Source(b, "views", serde.String, serde.String).GroupByKey()
	byWindow(streams.CountWindows(views, streams.Tumbling(time.Hour, streams.Grace(0)), streams.EmitFinal())).
		ForEach(func(window string, n int64) { fmt.Println(window, n) })
	topology, err := b.Build()
	if err != nil {
		log.Fatal(err)
	}
	app, err := streams.New(topology, streams.Config{
		ApplicationID: "views",
		Brokers:       cluster.Addrs(),
		Logger:        slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := app.RunToEnd(context.Background()); err != nil {
		log.Fatal(err)
	}
	// Output:
	// /home 12:00-13:00 2
	// /home 13:00-14:00 1
}

// exchange writes a value to the topic in, and returns the first value of the topic out.
func exchange(ctx context.Context, brokers []string, in, value, out string) string {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(out),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: in, Value: []byte(value)}).FirstErr(); err != nil {
		log.Fatal(err)
	}
	for {
		if records := client.PollFetches(ctx).Records(); len(records) > 0 {
			return string(records[0].Value)
		}
	}
}
