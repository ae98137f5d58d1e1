package kafka

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// assumedMinISR is used for a topic whose configs the client may not describe. It is the usual setting
// for three replicas.
const assumedMinISR = 2

// Replication sends a Metadata and a ListOffsets request. It describes the configs of a topic only
// while one of its replicas is out of sync.
func (c *Cluster) Replication(
	ctx context.Context, partitions []moldau.TopicPartition,
) (map[moldau.TopicPartition]cluster.Replication, error) {
	var topics []string
	partitionsByTopic(partitions, func(topic string, _ []moldau.TopicPartition) { topics = append(topics, topic) })
	isUnderMinISR, err := c.findUnderMinISR(ctx, topics)
	if err != nil {
		return nil, err
	}
	ends, err := c.listOffsets(ctx, partitions, logEnd)
	if err != nil {
		return nil, err
	}
	all := make(map[moldau.TopicPartition]cluster.Replication, len(partitions))
	for _, p := range partitions {
		all[p] = cluster.Replication{LogEnd: ends[p].offset, IsUnderMinISR: isUnderMinISR[p]}
	}
	return all, nil
}

// findUnderMinISR returns the partitions that have too few in-sync replicas. One whose replicas are
// all in sync has enough, whatever min.insync.replicas says, as in Kafka 4 (KIP-966).
func (c *Cluster) findUnderMinISR(ctx context.Context, topics []string) (map[moldau.TopicPartition]bool, error) {
	resp, err := c.metadata(ctx, topics)
	if err != nil {
		return nil, err
	}
	isUnderReplicated := func(p kmsg.MetadataResponseTopicPartition) bool { return len(p.ISR) < len(p.Replicas) }
	found := make(map[moldau.TopicPartition]bool)
	for _, t := range resp.Topics {
		if !slices.ContainsFunc(t.Partitions, isUnderReplicated) {
			continue
		}
		topic := stringOrEmpty(t.Topic)
		minISR, err := c.minISR(ctx, topic)
		if err != nil {
			return nil, err
		}
		for _, p := range t.Partitions {
			if isUnderReplicated(p) && len(p.ISR) < minISR {
				found[moldau.TopicPartition{Topic: topic, Partition: p.Partition}] = true
			}
		}
	}
	return found, nil
}

func (c *Cluster) minISR(ctx context.Context, topic string) (int, error) {
	const key = "min.insync.replicas"
	configs, err := c.Configs(ctx, []string{topic})
	if cluster.CodeOf(err) == errcode.TopicAuthorizationFailed {
		return assumedMinISR, nil
	}
	if err != nil {
		return 0, err
	}
	n, err := strconv.Atoi(configs[topic][key])
	if err != nil {
		return 0, fmt.Errorf("%s of topic %s: %w", key, topic, err)
	}
	return n, nil
}
