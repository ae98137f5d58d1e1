package batchtest

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
)

// Two jobs write one topic in turns. The second is far behind the first, and so is one partition of each.
func TestChainOfRepeatedJobsOnABroker(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := moldautest.Start(t, moldautest.Topics(generatedPartitions, "ahead", "behind", "in", "out"))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	run := func(id string, topology *streams.Topology, method func(*streams.App, context.Context) error) {
		app, err := streams.New(topology, streams.Config{
			ApplicationID:  id,
			Brokers:        c.Addrs(),
			CommitInterval: 10 * time.Millisecond,
			IdleTimeout:    time.Hour,
			Logger:         slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := method(app, ctx); err != nil {
			t.Fatal(err)
		}
	}
	client := c.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	total := 0
	runJob := func(topic string, firstMinute int) {
		var records []*kgo.Record
		for p := range generatedPartitions {
			for m := range 3 {
				records = append(records, &kgo.Record{
					Topic:     topic,
					Partition: int32(p),
					Key:       []byte{byte('a' + p)},
					Value:     []byte("v"),
					Timestamp: minute(firstMinute + 20*p + m),
				})
			}
		}
		if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
		total += len(records)
		b := streams.NewBuilder()
		byLetter := func(key string, _ int) int { return int(key[0] - 'a') } // no partition stays empty
		textSource(b, topic).Repartition().To("in").WithPartitioner(byLetter)
		run(topic, build(t, b), (*streams.App).RunToEnd)
	}
	for round := range 3 {
		runJob("ahead", 1000+3*round)
		runJob("behind", 3*round)
		run(application, finalCounts(t, byValue), (*streams.App).CatchUp)
	}
	if len(readToEnd(t, c, "out")) == 0 {
		t.Error("CatchUp has closed no window")
	}
	run(application, finalCounts(t, byValue), (*streams.App).RunToEnd)
	if results := len(readToEnd(t, c, "out")); results != total {
		t.Errorf("got %d windows, want one for each of the %d records", results, total)
	}
}

// A retired application has never written the topic, and has unprocessed input. Its group is deleted.
func TestRetiredWriterOnABroker(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := moldautest.Start(t, moldautest.Topics(1, "retired", "live", "in", "out"))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	newApp := func(id string, topology *streams.Topology) *streams.App {
		app, err := streams.New(topology, streams.Config{
			ApplicationID:  id,
			Brokers:        c.Addrs(),
			CommitInterval: 10 * time.Millisecond,
			IdleTimeout:    time.Hour,
			Logger:         slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		return app
	}
	runWriter := func(topic string) {
		b := streams.NewBuilder()
		textSource(b, topic).To("in")
		if err := newApp(topic, build(t, b)).CatchUp(ctx); err != nil {
			t.Fatal(err)
		}
	}
	client := c.Client(t, kgo.ConsumeTopics("out"))
	produce := func(topic string) {
		for m := range 5 {
			r := &kgo.Record{Topic: topic, Key: []byte("a"), Value: []byte("a"), Timestamp: minute(m)}
			if err := client.ProduceSync(ctx, r).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	runWriter("retired")
	produce("retired")
	produce("live")
	runWriter("live")
	if err := newApp(application, finalCounts(t, byKey)).CatchUp(ctx); err != nil {
		t.Fatal(err)
	}
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, "out")
	if err != nil || ends["out"][0].Offset > 0 {
		t.Fatalf("the reader has not waited for the writer: %v, %v", ends, err)
	}

	reader := newApp(application, finalCounts(t, byKey))
	stopped := make(chan error)
	go func() { stopped <- reader.Run(ctx) }()
	if _, err := kadm.NewClient(client).DeleteGroup(ctx, "retired"); err != nil {
		t.Error(err)
	}
	if err := client.PollFetches(ctx).Err(); err != nil {
		t.Errorf("no window has closed: %v", err)
	}
	cancel()
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}
