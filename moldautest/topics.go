package moldautest

import (
	"context"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/cluster"
)

// CreateTopic creates a topic and waits until all running brokers know it. Each config is
// "key=value", such as "cleanup.policy=compact".
func (c *Cluster) CreateTopic(t testing.TB, name string, partitions int, configs ...string) {
	t.Helper()
	check(t, c.cluster.CreateTopics(cluster.Topic{Name: name, Partitions: partitions, Configs: configs}))
}

// Leader waits until all running brokers agree on a running leader of the partition, and returns its
// ID.
func (c *Cluster) Leader(t testing.TB, topic string, partition int) int {
	t.Helper()
	leader, err := c.cluster.Leader(topic, partition)
	check(t, err)
	return leader
}

// AwaitInSync waits until the in-sync replicas of every partition are exactly its replicas on running
// brokers. Call it after a restart and before the next failure.
func (c *Cluster) AwaitInSync(t testing.TB) {
	t.Helper()
	check(t, c.cluster.AwaitInSync())
}

// Client returns a franz-go client, which is closed when the test ends. It reads only committed
// records, retries after every closed connection, and finds a new leader quickly. opts are applied
// after these settings.
func (c *Cluster) Client(t testing.TB, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := c.cluster.NewClient(opts...)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

// Produce writes records and waits until all in-sync replicas have them. Keys are partitioned as by
// Kafka's Java producer.
func (c *Cluster) Produce(t testing.TB, records ...*kgo.Record) {
	t.Helper()
	client, err := c.cluster.NewClient(kgo.AllowAutoTopicCreation())
	check(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	defer context.AfterFunc(ctx, client.Close)() // a context does not interrupt a request in flight
	for _, result := range client.ProduceSync(ctx, records...) {
		if result.Err != nil {
			check(t, fmt.Errorf("produce to %s: %w", result.Record.Topic, result.Err))
		}
	}
}

// Consume reads topic from its beginning until it has n committed records, and returns them. They are
// ordered within each partition.
func (c *Cluster) Consume(t testing.TB, topic string, n int) []*kgo.Record {
	t.Helper()
	client, err := c.cluster.NewClient(kgo.ConsumeTopics(topic))
	check(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	var records []*kgo.Record
	for len(records) < n {
		if ctx.Err() != nil {
			check(t, fmt.Errorf("timed out with %d of %d records of topic %s", len(records), n, topic))
		}
		// Errors are ignored, because a test may have killed a broker. The client keeps fetching.
		records = append(records, client.PollRecords(ctx, n-len(records)).Records()...)
	}
	return records
}
