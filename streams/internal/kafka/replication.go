package kafka

import (
	"context"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
)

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
	affected := slices.DeleteFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool {
		return !slices.ContainsFunc(t.Partitions, isUnderReplicated)
	})
	if len(affected) == 0 {
		return nil, nil
	}
	var names []string
	for _, t := range affected {
		names = append(names, stringOrEmpty(t.Topic))
	}
	configs, err := c.Configs(ctx, names)
	if err != nil && cluster.CodeOf(err) != errcode.TopicAuthorizationFailed {
		return nil, err
	}
	found := make(map[moldau.TopicPartition]bool)
	for n, t := range affected {
		for _, p := range t.Partitions {
			if isUnderReplicated(p) && len(p.ISR) < minISR(configs[names[n]], len(p.Replicas)) {
				found[moldau.TopicPartition{Topic: names[n], Partition: p.Partition}] = true
			}
		}
	}
	return found, nil
}

func isUnderReplicated(p kmsg.MetadataResponseTopicPartition) bool {
	return len(p.ISR) < len(p.Replicas)
}

// minISR returns min.insync.replicas. If the client may not describe the configs, it assumes the usual
// setting: 2, unless the topic would then not survive the loss of a broker.
func minISR(configs map[string]string, replicas int) int {
	n, err := strconv.Atoi(configs["min.insync.replicas"])
	if err != nil {
		return min(2, replicas-1)
	}
	return n
}
