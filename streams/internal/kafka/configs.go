package kafka

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Configs returns the effective configs of topics.
func (c *Cluster) Configs(ctx context.Context, topics []string) (map[string]map[string]string, error) {
	r := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		resource := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}
		r.Resources = append(r.Resources, resource)
	}
	resp, err := requestAny[*kmsg.DescribeConfigsResponse](ctx, c, r)
	if err != nil {
		return nil, err
	}
	all := make(map[string]map[string]string)
	var failed error
	for _, resource := range resp.Resources {
		topic := resource.ResourceName
		if err := cluster.ErrorFor(errcode.Code(resource.ErrorCode), "describe config of topic %s", topic); err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		all[topic] = make(map[string]string)
		for _, config := range resource.Configs {
			all[topic][config.Name] = stringOrEmpty(config.Value)
		}
	}
	return all, failed
}

// SetConfigs sets some configs of a topic, and keeps the others.
func (c *Cluster) SetConfigs(ctx context.Context, topic string, configs map[string]string) error {
	resource := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeTopic,
		ResourceName: topic,
	}
	for _, key := range slices.Sorted(maps.Keys(configs)) {
		resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{
			Name:  key,
			Op:    kmsg.IncrementalAlterConfigOpSet,
			Value: new(configs[key]),
		})
	}
	r := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r.Resources = append(r.Resources, resource)
	resp, err := requestAny[*kmsg.IncrementalAlterConfigsResponse](ctx, c, r)
	if err != nil {
		return err
	}
	for _, result := range resp.Resources {
		code := errcode.Code(result.ErrorCode)
		err := cluster.ErrorFor(code, "set config of topic %s (%s)", topic, stringOrEmpty(result.ErrorMessage))
		if err != nil {
			return err
		}
	}
	return nil
}
