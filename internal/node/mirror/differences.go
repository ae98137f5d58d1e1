package mirror

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// confluentRegistryTopic is where Confluent's schema registry stores its schemas.
const confluentRegistryTopic = "_schemas"

// noteTopics remembers the settings of topics in the source, which may be gone when they are compared.
func (t *task) noteTopics(source *sourceCluster, configs topicConfigs) {
	im := t.opt.Image()
	settings := map[string]mirrortask.TopicSettings{}
	maps.Copy(settings, t.findings().sourceTopics)
	for name, described := range configs {
		settings[name] = mirrortask.TopicSettings{Configs: described, Replicas: source.topics[name].replicas}
	}
	maps.DeleteFunc(settings, func(name string, _ mirrortask.TopicSettings) bool { return !t.owns(im.Topic(name)) })
	_, hasRegistryTopic := source.topics[confluentRegistryTopic]
	t.update(func(f *findings) {
		f.sourceTopics = settings
		f.hasRegistryTopic = hasRegistryTopic
	})
}

// noteQueues remembers which of the copied groups are queues. groups may be incomplete.
func (t *task) noteQueues(groups map[string]mirrortask.Group) {
	known := t.findings().queues
	queues := slices.DeleteFunc(t.state.groups(), func(name string) bool {
		return !groups[name].IsQueue && !slices.Contains(known, name)
	})
	t.update(func(f *findings) { f.queues = queues })
}

// differences says what clients find changed when they move from the source to this cluster.
func (t *task) differences(ctx context.Context) []string {
	found := t.findings()
	return abridge(slices.Concat(
		t.queueDifferences(found),
		t.topicDifferences(ctx, found.sourceTopics),
		t.schemaDifferences(found),
	))
}

func (t *task) queueDifferences(found findings) (differences []string) {
	hasFailedOver := false
	for _, topic := range t.topicsIn(staterecord.Promoting, staterecord.Promoted) {
		hasFailedOver = hasFailedOver || topic.Mirror.Failover
	}
	hasSnapshot := t.opt.Image().HasFailedOverToSnapshot(t.mirror.Name)
	lacksStates := !hasSnapshot && (hasFailedOver || !found.isFromMoldau())
	if len(found.queues) > 0 && lacksStates {
		differences = append(differences, "queues get only their start offsets, and deliver the finished records "+
			"after those again: "+mirrortask.ListNames(found.queues))
	}
	if len(found.omittedQueues) > 0 {
		differences = append(differences, "groups are not copied, because other queues have their names here: "+
			mirrortask.ListNames(found.omittedQueues))
	}
	if len(found.leftoverQueues) > 0 {
		differences = append(differences, "queues that the source does not have still deliver jobs here; "+
			"if you have deleted them there, run moldau queue delete: "+mirrortask.ListNames(found.leftoverQueues))
	}
	if len(found.movedQueues) > 0 {
		differences = append(differences, "queues that were consumed here before the promotion lack the source's "+
			"state of single records: "+mirrortask.ListNames(found.movedQueues))
	}
	return differences
}

func (t *task) schemaDifferences(found findings) (differences []string) {
	export := found.schemas.export
	if found.hasRegistryTopic && (export == nil || len(export.Versions) == 0) {
		differences = append(differences, "the schemas in the source's topic "+confluentRegistryTopic+
			" are not copied to Moldau's registry; to use that, run moldau schema import just before clients move")
	}
	if export != nil && export.IsPartial {
		differences = append(differences, "the source's ACLs hide schemas, which are not copied; "+
			"give the mirror DESCRIBE on that cluster and on all topics")
	}
	mirrored := namesOf(t.followedTopics())
	for _, conflict := range found.schemas.conflicts {
		if !conflict.Affects(mirrored) { // otherwise it is among the problems
			differences = append(differences, conflict.Message)
		}
	}
	return append(differences, found.schemas.differences...)
}

func (t *task) topicDifferences(ctx context.Context, source map[string]mirrortask.TopicSettings) []string {
	req := newConfigsRequest(kmsg.ConfigResourceTypeTopic, slices.Sorted(maps.Keys(source)))
	req.Version = 4
	resp, err := t.opt.Request(ctx, t.opt.Self, req)
	if err != nil {
		return []string{fmt.Sprintf("the configs of the topics cannot be compared: %v", err)}
	}
	im := t.opt.Image()
	local := map[string]mirrortask.TopicSettings{}
	for _, resource := range resp.(*kmsg.DescribeConfigsResponse).Resources {
		if topic := im.Topic(resource.ResourceName); t.owns(topic) && resource.ErrorCode == 0 {
			local[topic.Name] = mirrortask.TopicSettings{
				Configs:  sourceConfigs(resource.Configs),
				Replicas: topic.Partitions[0].ReplicationFactor(),
			}
		}
	}
	return mirrortask.TopicDifferences(source, local, t.opt.Defaults())
}
