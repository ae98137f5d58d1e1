package batchtest

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams/internal/kafka"
)

// listOffsetsCounter is a client hook that counts ListOffsets requests.
type listOffsetsCounter struct{ atomic.Int32 }

func (c *listOffsetsCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == int16(kmsg.ListOffsets) {
		c.Add(1)
	}
}

func TestUpdateBoundsOnBroker(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a broker")
	}
	broker := moldautest.Start(t, moldautest.Topics(1, "a", "b"))
	requests := new(listOffsetsCounter)
	c, err := kafka.Dial(t.Context(), kgo.SeedBrokers(broker.Addrs()...), kgo.WithHooks(requests))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	partitions := []moldau.TopicPartition{{Topic: "a"}, {Topic: "b"}}
	broker.Produce(t, &kgo.Record{Topic: "a"}, &kgo.Record{Topic: "b"})
	known, err := c.Bounds(t.Context(), partitions)
	if err != nil {
		t.Fatal(err)
	}
	check := func(event string, wantRequests int32) {
		t.Helper()
		requests.Store(0)
		if known, err = c.UpdateBounds(t.Context(), known); err != nil {
			t.Fatal(err)
		}
		if got := requests.Load(); got != wantRequests {
			t.Errorf("%s: got %d requests, want %d", event, got, wantRequests)
		}
		want, err := c.Bounds(t.Context(), partitions)
		if err != nil || !slices.Equal(known, want) {
			t.Errorf("%s: got %v, want %v; error %v", event, known, want, err)
		}
	}
	check("no change", 1)
	broker.Produce(t, &kgo.Record{Topic: "a"})
	check("a record", 2)

	writer := broker.Client(t, kgo.TransactionalID("writer"))
	if err := writer.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := writer.ProduceSync(t.Context(), &kgo.Record{Topic: "b"}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	check("an open transaction", 2)
	check("the same transaction", 2)

	known[0].LogStart = 50
	known[0].HighWatermark = 100
	check("a shorter log", 4)
	known[0].LogStart = 1
	known[0].LeaderEpoch--
	check("another leader", 4)

	requests.Store(0)
	starts, err := c.LogStarts(t.Context(), append(partitions, moldau.TopicPartition{Topic: "a", Partition: 1}))
	if len(starts) != len(partitions) || err == nil || requests.Load() != 1 {
		t.Errorf("a leaderless partition: got the starts %v in %d requests; error %v", starts, requests.Load(), err)
	}
}
