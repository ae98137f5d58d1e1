package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// adminTimeout is the broker-side timeout of CreateTopics.
const adminTimeout = 30 * time.Second

func (c *Cluster) metadata(ctx context.Context, topics []string) (*kmsg.MetadataResponse, error) {
	r := kmsg.NewPtrMetadataRequest()
	for _, name := range topics {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = &name
		r.Topics = append(r.Topics, t)
	}
	return requestAny[*kmsg.MetadataResponse](ctx, c, r)
}

// Partitions fetches topic metadata, and caches the leaders and topic IDs.
func (c *Cluster) Partitions(ctx context.Context, topics []string) (map[string]int32, error) {
	resp, err := c.metadata(ctx, topics)
	if err != nil {
		return nil, err
	}
	return c.applyMetadata(resp)
}

// leaderEpochKey includes the topic ID, because the epochs of a recreated topic start again.
type leaderEpochKey struct {
	topic     ident.TopicID
	partition int32
}

// applyMetadata caches the leaders and topic IDs in resp and returns the partition counts.
//
// It ignores a leader whose epoch is lower than one that it has seen (KIP-320). A broker that is
// isolated from the cluster still names itself, and would serve its outdated log.
func (c *Cluster) applyMetadata(resp *kmsg.MetadataResponse) (map[string]int32, error) {
	counts := make(map[string]int32, len(resp.Topics))
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range resp.Topics {
		name := stringOrEmpty(t.Topic)
		code := errcode.Code(t.ErrorCode)
		if code == errcode.UnknownTopicOrPartition {
			continue
		}
		if err := cluster.ErrorFor(code, "fetch metadata of topic %s", name); err != nil {
			return nil, err
		}
		counts[name] = int32(len(t.Partitions))
		c.mu.ids[name] = t.TopicID
		for _, p := range t.Partitions {
			key := leaderEpochKey{t.TopicID, p.Partition}
			epoch := ident.LeaderEpoch(p.LeaderEpoch)
			// Old brokers report no topic ID or no leader epoch.
			if key.topic != (ident.TopicID{}) && epoch >= 0 {
				if epoch < c.mu.leaderEpochs[key] {
					continue
				}
				c.mu.leaderEpochs[key] = epoch
			}
			at := moldau.TopicPartition{Topic: name, Partition: p.Partition}
			if p.Leader >= 0 {
				c.mu.leaders[at] = ident.BrokerID(p.Leader)
			} else {
				delete(c.mu.leaders, at)
			}
		}
	}
	return counts, nil
}

// TopicID returns the cached ID of a topic.
func (c *Cluster) TopicID(topic string) ident.TopicID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.ids[topic]
}

// Topics lists all topics.
func (c *Cluster) Topics(ctx context.Context) ([]string, error) {
	resp, err := c.metadata(ctx, nil /* all topics */)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, t := range resp.Topics {
		names = append(names, stringOrEmpty(t.Topic))
	}
	return names, nil
}

// defaultTombstoneRetention is the broker default of delete.retention.ms.
const defaultTombstoneRetention = 24 * time.Hour

// Describe fetches a topic's ID, replication factor and delete.retention.ms. It assumes the default
// retention if the client is not authorized to describe configs.
func (c *Cluster) Describe(ctx context.Context, topic string) (cluster.Description, error) {
	d := cluster.Description{TombstoneRetention: defaultTombstoneRetention}
	resp, err := c.metadata(ctx, []string{topic})
	if err != nil {
		return d, err
	}
	for _, t := range resp.Topics {
		if err := cluster.ErrorFor(errcode.Code(t.ErrorCode), "fetch ID of topic %s", topic); err != nil {
			return d, err
		}
		d.ID = t.TopicID
	}
	const key = "delete.retention.ms"
	r := kmsg.NewPtrDescribeConfigsRequest()
	r.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{key}},
	}
	configs, err := requestAny[*kmsg.DescribeConfigsResponse](ctx, c, r)
	if err != nil {
		return d, err
	}
	for _, resource := range configs.Resources {
		code := errcode.Code(resource.ErrorCode)
		if code == errcode.TopicAuthorizationFailed {
			d.IsRetentionAssumed = true
			continue
		}
		if err := cluster.ErrorFor(code, "describe config of topic %s", topic); err != nil {
			return d, err
		}
		for _, config := range resource.Configs {
			ms, err := strconv.ParseInt(stringOrEmpty(config.Value), 10, 64)
			if err != nil {
				return d, fmt.Errorf("%s of topic %s: %w", key, topic, err)
			}
			d.TombstoneRetention = saturate.Millis(ms)
		}
	}
	return d, nil
}

// CreateTopics creates the topics that do not exist yet.
func (c *Cluster) CreateTopics(ctx context.Context, topics []cluster.Topic) error {
	r := kmsg.NewPtrCreateTopicsRequest()
	r.TimeoutMillis = int32(adminTimeout.Milliseconds())
	for _, topic := range topics {
		t := kmsg.NewCreateTopicsRequestTopic()
		t.Topic = topic.Name
		t.NumPartitions = topic.Partitions
		t.ReplicationFactor = topic.Replicas
		for _, key := range slices.Sorted(maps.Keys(topic.Config)) {
			config := kmsg.NewCreateTopicsRequestTopicConfig()
			value := topic.Config[key]
			config.Name, config.Value = key, &value
			t.Configs = append(t.Configs, config)
		}
		r.Topics = append(r.Topics, t)
	}
	if err := c.raiseDefaultReplication(ctx, r); err != nil {
		return err
	}
	resp, err := request[*kmsg.CreateTopicsResponse](ctx, c, r)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		if code := errcode.Code(t.ErrorCode); code != errcode.TopicAlreadyExists {
			err := cluster.ErrorFor(code, "create topic %s (%s)", t.Topic, stringOrEmpty(t.ErrorMessage))
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// minDefaultReplicas is the lowest default replication factor on a cluster with that many brokers.
// Kafka's default.replication.factor is 1 unless it was set, and a changelog with one replica would
// lose the application's state with a single disk.
const minDefaultReplicas = 3

// raiseDefaultReplication sets the replication factor of the topics in r for which the broker
// default would be too low. A dry run of r reveals that default (KIP-525).
func (c *Cluster) raiseDefaultReplication(ctx context.Context, r *kmsg.CreateTopicsRequest) error {
	brokers := kmsg.NewPtrMetadataRequest()
	brokers.Topics = []kmsg.MetadataRequestTopic{} // nil would mean all topics
	metadata, err := requestAny[*kmsg.MetadataResponse](ctx, c, brokers)
	if err != nil {
		return err
	}
	if len(metadata.Brokers) < 2 {
		return nil // no default can be too low
	}
	dryRun := *r
	dryRun.ValidateOnly = true
	resp, err := request[*kmsg.CreateTopicsResponse](ctx, c, &dryRun)
	if err != nil {
		return err
	}
	want := int16(minDefaultReplicas)
	if len(metadata.Brokers) < minDefaultReplicas {
		// The metadata omits brokers that are down, although they can take replicas.
		isPossible, err := c.canPlace(ctx, dryRun, want)
		if err != nil {
			return err
		}
		if !isPossible {
			want = int16(len(metadata.Brokers))
		}
	}
	return applyDryRun(r, resp, want)
}

// canPlace reports whether the cluster accepts the topics of a dry run with that many replicas.
func (c *Cluster) canPlace(ctx context.Context, dryRun kmsg.CreateTopicsRequest, replicas int16) (bool, error) {
	dryRun.Topics = slices.Clone(dryRun.Topics)
	for n := range dryRun.Topics {
		dryRun.Topics[n].ReplicationFactor = replicas
	}
	resp, err := request[*kmsg.CreateTopicsResponse](ctx, c, &dryRun)
	if err != nil {
		return false, err
	}
	for _, t := range resp.Topics {
		code := errcode.Code(t.ErrorCode)
		switch err := cluster.ErrorFor(code, "validate topic %s", t.Topic); {
		case err == nil, code == errcode.TopicAlreadyExists: // another instance may have been faster
		case cluster.IsRetriable(err):
			return false, err
		default:
			return false, nil
		}
	}
	return true, nil
}

// applyDryRun gives want replicas to the topics of r that ask for the broker default, unless resp
// shows that the default is at least as high. A broker reports no default if it predates KIP-525,
// rejects the topic, or does not let the client describe configs.
func applyDryRun(r *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse, want int16) error {
	for _, t := range resp.Topics {
		// After a transient error, the next attempt can still find a default that is higher.
		if err := cluster.ErrorFor(errcode.Code(t.ErrorCode), "validate topic %s", t.Topic); cluster.IsRetriable(err) {
			return err
		}
	}
	for n := range r.Topics {
		t := &r.Topics[n]
		hasEnoughReplicas := func(result kmsg.CreateTopicsResponseTopic) bool {
			return result.Topic == t.Topic && result.ReplicationFactor >= want
		}
		// A negative factor asks for the broker default.
		if t.ReplicationFactor < 0 && !slices.ContainsFunc(resp.Topics, hasEnoughReplicas) {
			t.ReplicationFactor = want
		}
	}
	return nil
}

// DeleteRecords deletes the records below each position. It does not wait for the followers, one
// of which may be hung; they delete the records after their next fetch.
func (c *Cluster) DeleteRecords(ctx context.Context, before []cluster.Position) error {
	// fanOut calls the function concurrently for each leader, with the positions that it leads. The
	// timeout of 0 makes it answer at once, so REQUEST_TIMED_OUT is no failure.
	return fanOut(ctx, c, before, positionPartition, func(to route, led []cluster.Position) error {
		r := kmsg.NewPtrDeleteRecordsRequest()
		r.TimeoutMillis = 0
		byTopic(led, positionPartition, func(topic string, all []cluster.Position) {
			t := kmsg.NewDeleteRecordsRequestTopic()
			t.Topic = topic
			for _, at := range all {
				p := kmsg.NewDeleteRecordsRequestTopicPartition()
				p.Partition, p.Offset = at.Partition, int64(at.Offset)
				t.Partitions = append(t.Partitions, p)
			}
			r.Topics = append(r.Topics, t)
		})
		resp, err := requestBroker[*kmsg.DeleteRecordsResponse](ctx, c.client, to, r)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if code := errcode.Code(p.ErrorCode); code != errcode.None && code != errcode.RequestTimedOut {
					return cluster.ErrorFor(code, "delete records of %s-%d", t.Topic, p.Partition)
				}
			}
		}
		return nil
	})
}
