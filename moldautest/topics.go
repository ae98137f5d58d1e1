package moldautest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type topicSpec struct {
	name       string
	partitions int
	configs    []string
}

// CreateTopic creates a topic and waits until all running brokers know it. Each config is
// "key=value", such as "cleanup.policy=compact".
func (c *Cluster) CreateTopic(t testing.TB, name string, partitions int, configs ...string) {
	t.Helper()
	check(t, c.createTopics([]topicSpec{{name, partitions, configs}}))
}

func (c *Cluster) createTopics(topics []topicSpec) error {
	client, err := c.newClient()
	if err != nil {
		return err
	}
	defer client.Close()
	for _, topic := range topics {
		if err := createTopic(kadm.NewClient(client), topic); err != nil {
			return fmt.Errorf("create topic %s: %w", topic.name, err)
		}
	}
	return c.awaitMetadata("the new topics have leaders", func(m *kmsg.MetadataResponse) bool {
		return !slices.ContainsFunc(topics, func(topic topicSpec) bool {
			partitions := partitionsOf(m, topic.name)
			return len(partitions) == 0 || slices.ContainsFunc(partitions, func(p partition) bool {
				return p.Leader < 0
			})
		})
	})
}

func createTopic(admin *kadm.Client, topic topicSpec) error {
	configs := make(map[string]*string)
	for _, pair := range topic.configs {
		key, value, _ := strings.Cut(pair, "=")
		configs[key] = &value
	}
	var rejection error
	attempts := 0
	err := await("the controller responds", func(ctx context.Context) error {
		attempts++
		response, err := admin.CreateTopic(ctx, int32(topic.partitions), -1, configs, topic.name)
		switch {
		case response.Err == nil || kerr.IsRetriable(err):
			return err
		case attempts == 1 || !errors.Is(err, kerr.TopicAlreadyExists): // an earlier attempt may have succeeded
			rejection = fmt.Errorf("%w (%s)", err, response.ErrMessage)
		}
		return nil
	})
	return errors.Join(err, rejection)
}

// Leader waits until all running brokers agree on a running leader of the partition, and returns its
// ID.
func (c *Cluster) Leader(t testing.TB, topic string, partition int) int {
	t.Helper()
	var leader int
	check(t, c.awaitMetadata(fmt.Sprintf("%s-%d has a leader", topic, partition), func(m *kmsg.MetadataResponse) bool {
		previous := leader
		leader = 0
		for _, p := range partitionsOf(m, topic) {
			if int(p.Partition) == partition && p.Leader > 0 && c.nodes[p.Leader-1].isRunning() {
				leader = int(p.Leader)
			}
		}
		return leader > 0 && leader == previous
	}))
	return leader
}

// AwaitInSync waits until the in-sync replicas of every partition are exactly its replicas on running
// brokers. Call it after a restart and before the next failure.
func (c *Cluster) AwaitInSync(t testing.TB) {
	t.Helper()
	check(t, c.awaitMetadata("the replicas are in sync", func(m *kmsg.MetadataResponse) bool {
		for _, topic := range m.Topics {
			for _, p := range topic.Partitions {
				if slices.ContainsFunc(p.Replicas, func(id int32) bool {
					return slices.Contains(p.ISR, id) != c.nodes[id-1].isRunning()
				}) {
					return false
				}
			}
		}
		return true
	}))
}

func (c *Cluster) awaitBrokers() error {
	return c.awaitMetadata("the brokers know each other", func(m *kmsg.MetadataResponse) bool {
		return !slices.ContainsFunc(c.running(), func(n *node) bool {
			return !slices.ContainsFunc(m.Brokers, func(b kmsg.MetadataResponseBroker) bool {
				return int(b.NodeID) == n.id
			})
		})
	})
}

// awaitMetadata waits until the metadata of every running broker satisfies ok.
func (c *Cluster) awaitMetadata(goal string, ok func(*kmsg.MetadataResponse) bool) error {
	client, err := c.newClient()
	if err != nil {
		return err
	}
	defer client.Close()
	return await(goal, func(ctx context.Context) error {
		for _, n := range c.running() {
			m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client.SeedBrokers()[n.id-1])
			if err != nil {
				return fmt.Errorf("broker %d: %w", n.id, err)
			}
			if !ok(m) {
				return fmt.Errorf("broker %d reports otherwise", n.id)
			}
		}
		return nil
	})
}

type partition = kmsg.MetadataResponseTopicPartition

func partitionsOf(m *kmsg.MetadataResponse, topic string) []partition {
	for _, t := range m.Topics {
		if t.Topic != nil && *t.Topic == topic {
			return t.Partitions
		}
	}
	return nil
}

// Client returns a franz-go client, which is closed when the test ends. It reads only committed
// records, retries after every closed connection, and finds a new leader quickly. opts are applied
// after these settings.
func (c *Cluster) Client(t testing.TB, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := c.newClient(opts...)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

func (c *Cluster) newClient(opts ...kgo.Opt) (*kgo.Client, error) {
	const retryDelay = 20 * time.Millisecond
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(c.Addrs()...), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.MetadataMinAge(retryDelay), kgo.RetryBackoffFn(func(int) time.Duration { return retryDelay }),
		kgo.AlwaysRetryEOF(), // a broker may be killed before its first response on a connection
	}, opts...)...)
}

// Produce writes records and waits until all in-sync replicas have them. Keys are partitioned as by
// Kafka's Java producer.
func (c *Cluster) Produce(t testing.TB, records ...*kgo.Record) {
	t.Helper()
	client, err := c.newClient(kgo.AllowAutoTopicCreation())
	check(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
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
	client, err := c.newClient(kgo.ConsumeTopics(topic))
	check(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var records []*kgo.Record
	for len(records) < n {
		if ctx.Err() != nil {
			check(t, fmt.Errorf("timed out with %d of %d records of topic %s", len(records), n, topic))
		}
		records = append(records, client.PollRecords(ctx, n-len(records)).Records()...)
	}
	return records
}
