package restproxy

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
)

// queueAgeMax is how long a client remembers a queue.
const queueAgeMax = 5 * time.Second

// knownQueue is the queue that a client has used last.
type knownQueue struct {
	queue.Queue
	foundAt time.Time
}

// queueTopics returns the topics to receive from: the requested ones, or else those in the group
// config moldau.queue.topics, or else the topic of the queue's name if that is the only one in use.
// It fails if that leaves none, or if the config is set and lacks a requested topic. It uses the
// queue as it was at most ageMax ago.
func (c *client) queueTopics(
	ctx context.Context, name string, requested []string, ageMax time.Duration,
) ([]string, error) {
	if c.queue.Name != name || time.Since(c.queue.foundAt) >= ageMax {
		c.queue = knownQueue{}
		q, err := c.findQueue(ctx, name)
		if errors.Is(err, kerr.GroupIDNotFound) {
			return nil, errorf(codeUnknownGroup,
				"queue %.250q does not exist; create it with: moldau queue create", name)
		}
		if err != nil {
			return nil, err
		}
		c.queue = knownQueue{Queue: q, foundAt: time.Now()}
	}
	topics, err := c.queue.SelectTopics(requested)
	if err != nil {
		c.queue = knownQueue{} // so that a retry sees a corrected group config at once
		return nil, unprocessable("%v; name the queue's topics with the parameter topic", err)
	}
	return topics, nil
}

// findQueue returns the name, the configs and the topics in use of a queue.
func (c *client) findQueue(ctx context.Context, name string) (q queue.Queue, err error) {
	q.Name = name
	if err := c.checkQueuesEnabled(ctx); err != nil {
		return q, err
	}
	if q.Topics, err = c.topicsInUse(ctx, name); err != nil {
		return q, err
	}
	q.Configs, err = c.groupConfigs(ctx, name)
	return q, err
}

func (c *client) checkQueuesEnabled(ctx context.Context) error {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName = clientID
	req.ClientSoftwareVersion = "1"
	answer, err := c.askLocal(ctx, req)
	if err != nil {
		return err
	}
	for _, key := range answer.(*kmsg.ApiVersionsResponse).ApiKeys {
		if key.ApiKey == kmsg.ShareGroupDescribe.Int16() {
			return nil
		}
	}
	return queue.ErrDisabled
}

// topicsInUse returns the topics to which the members of a share group subscribe, or in which it has started.
func (c *client) topicsInUse(ctx context.Context, group string) (topics []string, err error) {
	describe := kmsg.NewPtrShareGroupDescribeRequest()
	describe.GroupIDs = []string{group}
	described, err := askCoordinator(ctx, c, group, describe, func(r *kmsg.ShareGroupDescribeResponse) error {
		return kerr.ErrorForCode(r.Groups[0].ErrorCode)
	})
	if errors.Is(err, kerr.UnsupportedVersion) {
		return nil, queue.ErrDisabled
	}
	if err != nil {
		return nil, err
	}
	for _, m := range described.Groups[0].Members {
		topics = append(topics, m.SubscribedTopicNames...)
	}
	list := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	list.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}
	started, err := askCoordinator(ctx, c, group, list, func(r *kmsg.DescribeShareGroupOffsetsResponse) error {
		return kerr.ErrorForCode(r.Groups[0].ErrorCode)
	})
	if err != nil {
		return nil, err
	}
	for _, t := range started.Groups[0].Topics {
		topics = append(topics, t.Topic)
	}
	slices.Sort(topics)
	return slices.Compact(topics), nil
}

// groupConfigs returns those that are set for the group itself, or none if the user may not describe them.
func (c *client) groupConfigs(ctx context.Context, group string) (configs []admin.ConfigEntry, err error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group},
	}
	answer, err := c.askLocal(ctx, req)
	if err != nil {
		return nil, err
	}
	resource := answer.(*kmsg.DescribeConfigsResponse).Resources[0]
	err = kerr.ErrorForCode(resource.ErrorCode)
	if err != nil && !errors.Is(err, kerr.GroupAuthorizationFailed) {
		return nil, admin.GroupError(group, err)
	}
	for _, entry := range resource.Configs {
		if entry.Source == kmsg.ConfigSourceGroupConfig {
			configs = append(configs, admin.ConfigEntry{Key: entry.Name, Value: entry.Value})
		}
	}
	return configs, nil
}
