package migration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
)

// queueName is the name of a topic and of its share group.
const queueName = "jobs"

// createQueue creates a topic with the given records, and a share group that starts at the first.
func createQueue(t *testing.T, address string, values ...string) {
	t.Helper()
	client := newQueueClient(t, address)
	defer client.Close()
	admin := kadm.NewClient(client)
	if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, queueName); err != nil {
		t.Fatal(err)
	}
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: queueName, Value: []byte(value)})
	}
	if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	var start kadm.Offsets
	start.AddOffset(queueName, 0, 0, -1)
	poll.Every(100*time.Millisecond).UntilNoError(t, "the share group has a start offset", func() error {
		altered, err := admin.AlterShareGroupOffsets(t.Context(), queueName, start)
		return errors.Join(err, altered.Error())
	})
}

func newQueueClient(t *testing.T, address string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(address), kgo.MetadataMinAge(50*time.Millisecond))...)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// work fetches once and expects the given records, as value/delivery count. It accepts all but the
// released values.
func work(t *testing.T, address string, want []string, released ...string) {
	t.Helper()
	client := newQueueClient(t, address, kgo.ShareGroup(queueName), kgo.ConsumeTopics(queueName),
		kgo.ShareMaxRecordsStrict(), kgo.FetchMaxWait(100*time.Millisecond))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var got []string
	for len(got) == 0 && ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			got = append(got, fmt.Sprintf("%s/%d", r.Value, r.DeliveryCount()))
			if slices.Contains(released, string(r.Value)) {
				r.Ack(kgo.AckRelease)
			} else {
				r.Ack(kgo.AckAccept)
			}
		})
	}
	if err := client.FlushAcks(ctx); err != nil || !slices.Equal(got, want) {
		t.Errorf("the share group received %q, want %q (error: %v)", got, want, err)
	}
}
