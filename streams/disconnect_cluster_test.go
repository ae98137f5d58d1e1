package streams_test

import (
	"context"
	"encoding/binary"
	"log/slog"
	"maps"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/disconnect"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/state"
)

// TestLostResponses checks that the results are exact if a connection closes in place of a response
// to each type of request, also if that would be the first response on the connection.
func TestLostResponses(t *testing.T) {
	t.Parallel()
	cluster := moldautest.Start(t, moldautest.Topics(2, "words"), moldautest.Topics(1, "counts"))
	for _, word := range []string{"a", "b", "a", "c", "a"} {
		cluster.Produce(t, &kgo.Record{Topic: "words", Key: []byte(word), Value: []byte(word)})
	}
	b := streams.NewBuilder()
	textSource(b, "words").GroupByKey().Count().ToStream().To("counts")
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	var dialer disconnect.Dialer
	app, err := streams.New(topology, streams.Config{
		ApplicationID: "count",
		Brokers:       cluster.Addrs(),
		State:         state.NewMemory(),
		Logger:        slog.New(slog.NewTextHandler(t.Output(), nil)),
		ClientOptions: []kgo.Opt{kgo.Dialer(dialer.Dial), kgo.RetryBackoffFn(func(int) time.Duration {
			return time.Millisecond
		})},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := app.RunToEnd(ctx); err != nil {
		t.Fatal(err)
	}
	for _, key := range []kmsg.Key{
		kmsg.ApiVersions, kmsg.CreateTopics, kmsg.JoinGroup, kmsg.Fetch, kmsg.Produce, kmsg.EndTxn,
	} {
		if dialer.Losses(key.Int16()) == 0 {
			t.Errorf("no response to %s was lost", key.Name())
		}
	}

	cluster.Produce(t, &kgo.Record{Topic: "counts", Key: []byte("end")})
	counts := make(map[string]int64)
	for consumer := cluster.Client(t, kgo.ConsumeTopics("counts")); ; {
		fetches := consumer.PollRecords(ctx, 1)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		for _, r := range fetches.Records() {
			if string(r.Key) != "end" {
				counts[string(r.Key)] = int64(binary.BigEndian.Uint64(r.Value))
				continue
			}
			if want := map[string]int64{"a": 3, "b": 1, "c": 1}; !maps.Equal(counts, want) {
				t.Errorf("the counts are %v, want %v", counts, want)
			}
			return
		}
	}
}
