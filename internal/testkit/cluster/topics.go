package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Topic describes a topic to create. It gets the default replication factor.
type Topic struct {
	Name       string
	Partitions int
	Configs    []string // each as "key=value"
}

// CreateTopics creates the topics and waits until all running brokers know their leaders.
func (c *Cluster) CreateTopics(topics ...Topic) error {
	client, err := c.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	for _, topic := range topics {
		if err := createTopic(kadm.NewClient(client), topic); err != nil {
			return fmt.Errorf("create topic %s: %w", topic.Name, err)
		}
	}
	return c.awaitMetadata("the new topics have leaders", func(m *kmsg.MetadataResponse) bool {
		return !slices.ContainsFunc(topics, func(topic Topic) bool {
			partitions := partitionsOf(m, topic.Name)
			return len(partitions) == 0 || slices.ContainsFunc(partitions, func(p partition) bool {
				return p.Leader < 0
			})
		})
	})
}

func createTopic(admin *kadm.Client, topic Topic) error {
	configs := make(map[string]*string)
	for _, pair := range topic.Configs {
		key, value, _ := strings.Cut(pair, "=")
		configs[key] = &value
	}
	var rejection error
	attempts := 0
	err := await("the controller responds", func(ctx context.Context) error {
		attempts++
		response, err := admin.CreateTopic(ctx, int32(topic.Partitions), -1, /* default replication factor */
			configs, topic.Name)
		// err is the broker's error, as in response.Err, or a failure to get a response.
		wasRejected := response.Err != nil && !kerr.IsRetriable(err)
		if !wasRejected {
			return err // await tries again unless it is nil
		}
		wasCreatedByEarlierAttempt := attempts > 1 && errors.Is(err, kerr.TopicAlreadyExists)
		if !wasCreatedByEarlierAttempt {
			rejection = fmt.Errorf("%w (%s)", err, response.ErrMessage)
		}
		return nil
	})
	return errors.Join(err, rejection)
}

// Leader waits until all running brokers agree on a running leader of the partition, and returns
// its ID. Broker IDs start at 1.
func (c *Cluster) Leader(topic string, partition int) (int, error) {
	var leader int
	err := c.awaitMetadata(fmt.Sprintf("%s-%d has a leader", topic, partition), func(m *kmsg.MetadataResponse) bool {
		previous := leader // according to the broker that was asked before this one; 0 for none
		leader = 0
		for _, p := range partitionsOf(m, topic) {
			if int(p.Partition) == partition && p.Leader > 0 && c.nodes[p.Leader-1].IsUp() {
				leader = int(p.Leader)
			}
		}
		return leader > 0 && leader == previous
	})
	return leader, err
}

// AwaitInSync waits until the in-sync replicas of every partition are exactly its replicas on running
// brokers.
func (c *Cluster) AwaitInSync() error {
	return c.awaitMetadata("the replicas are in sync", func(m *kmsg.MetadataResponse) bool {
		for _, topic := range m.Topics {
			for _, p := range topic.Partitions {
				if slices.ContainsFunc(p.Replicas, func(id int32) bool {
					return slices.Contains(p.ISR, id) != c.nodes[id-1].IsUp()
				}) {
					return false
				}
			}
		}
		return true
	})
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
	client, err := c.NewClient()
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

// NewClient returns a client that reads only committed records and finds a new leader quickly. opts
// are applied after these settings. The caller must close it.
func (c *Cluster) NewClient(opts ...kgo.Opt) (*kgo.Client, error) {
	const retryDelay = 20 * time.Millisecond
	return kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(c.Addrs()...), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.MetadataMinAge(retryDelay), kgo.RetryBackoffFn(func(int) time.Duration { return retryDelay }),
		kgo.AlwaysRetryEOF(), // a broker may be killed before its first response on a connection
	}, opts...)...)
}
