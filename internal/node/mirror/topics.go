package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics from another cluster, the source, until a promotion or a failover makes
// them writable here. A promotion first catches up with the source. A failover does without it, and
// may truncate the topics to a snapshot: offsets at which no transaction is copied only in part.

// copyTopics creates the topics and partitions that are new in the source, and updates the configs.
func (t *task) copyTopics(ctx context.Context, source *sourceCluster) error {
	// A new topic could hold parts of transactions that the truncated topics lack.
	if t.opt.Image().HasFailedOverToSnapshot(t.mirror.Name) {
		return nil
	}
	reversalErr := t.reverseTopics(ctx, source)
	var names []string
	for _, name := range slices.Sorted(maps.Keys(source.topics)) {
		if t.topics.Matches(name) && t.follows(source, name) {
			names = append(names, name)
		}
	}
	err := t.copyNamedTopics(ctx, source, names)
	lacksPartitions := slices.ContainsFunc(names, func(name string) bool {
		return t.lacksPartitions(name, source.topics[name])
	})
	t.update(func(f *findings) { f.lacksPartitions = lacksPartitions })
	return errors.Join(reversalErr, err)
}

// follows reports whether changes to a topic of the source should be copied.
func (t *task) follows(source *sourceCluster, name string) bool {
	local := t.opt.Image().Topic(name)
	if t.owns(local) {
		// The topic is still being mirrored, and the source has not deleted or recreated it.
		return local.Mirror.Copies() && source.has(local)
	}
	if source.hasCopyOf(local) { // reverseTopics has refused it
		return false
	}
	// The task remembers the end offsets of promoted topics. Do not copy one again after its
	// deletion here.
	_, wasPromoted := t.state.finalEnds[name]
	return !wasPromoted
}

// owns reports whether this mirror has created the local topic, which may be nil.
func (t *task) owns(topic *metadata.Topic) bool {
	return topic != nil && topic.Mirror != nil && topic.Mirror.Mirror == t.mirror.Name
}

func (t *task) copyNamedTopics(ctx context.Context, source *sourceCluster, names []string) error {
	if len(names) == 0 {
		return nil
	}
	configs, readErr := t.refreshConfigs(ctx, source, names)
	return errors.Join(readErr, t.applyTopics(ctx, source, configs))
}

// configsAgeMax is the age from which the configs of a known topic are read again. They are most of an
// idle mirror's traffic. Together with the time until the next sync, a change arrives within a minute.
const configsAgeMax = time.Minute - 2*syncInterval

// refreshConfigs is like readConfigs, but reads only the configs that are missing or too old.
func (t *task) refreshConfigs(ctx context.Context, source *sourceCluster, names []string) (topicConfigs, error) {
	im, now := t.opt.Image(), t.opt.Env.Clock.Now()
	maps.DeleteFunc(t.configsReadAt, func(name string, readAt time.Time) bool {
		return now.Sub(readAt) >= configsAgeMax || !t.owns(im.Topic(name))
	})
	known := t.findings().sourceTopics
	configs := topicConfigs{}
	var missing []string
	for _, name := range names {
		settings, isKnown := known[name]
		if _, isRecent := t.configsReadAt[name]; isRecent && isKnown {
			configs[name] = settings.Configs
		} else {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return configs, nil
	}
	read, err := source.readConfigs(ctx, missing)
	for name, described := range read {
		configs[name] = described
		t.configsReadAt[name] = now
	}
	return configs, err
}

// topicConfigs holds the effective configs of topics in the source, by name.
type topicConfigs = map[string][]mirrortask.SourceConfig

// readConfigs returns the configs of topics, by name. The error concerns the topics that the result
// lacks. Those must not be created, because this cluster's default retention could delete their
// records after a promotion.
func (s *sourceCluster) readConfigs(ctx context.Context, names []string) (topicConfigs, error) {
	// kadm would drop the rest of the response at the first topic that is not authorized.
	resp, err := newConfigsRequest(kmsg.ConfigResourceTypeTopic, names).RequestWith(ctx, s.client)
	if err != nil {
		return nil, fmt.Errorf("cannot read topic configs in the source: %w", err)
	}
	configs := topicConfigs{}
	causes := map[string]error{}
	for _, resource := range resp.Resources {
		name := resource.ResourceName
		causes[name] = kerr.ErrorForCode(resource.ErrorCode)
		if causes[name] == nil {
			configs[name] = sourceConfigs(resource.Configs)
		}
	}
	var errs []error
	for _, name := range names {
		if _, ok := configs[name]; ok {
			continue
		}
		cause := cmp.Or(causes[name], errors.New("the response omits it"))
		if errors.Is(cause, kerr.TopicAuthorizationFailed) {
			cause = fmt.Errorf("the mirror needs DESCRIBE_CONFIGS: %w", cause)
		}
		errs = append(errs, fmt.Errorf("topic %s: its configs cannot be read in the source: %w", name, cause))
	}
	return configs, errors.Join(errs...)
}

func newConfigsRequest(kind kmsg.ConfigResourceType, names []string) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		resource := kmsg.NewDescribeConfigsRequestResource()
		resource.ResourceType = kind
		resource.ResourceName = name
		req.Resources = append(req.Resources, resource)
	}
	return req
}

// applyTopics creates or updates the topics that configs names.
func (t *task) applyTopics(ctx context.Context, source *sourceCluster, configs topicConfigs) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		if err := t.copyTopic(ctx, name, source.topics[name], configs[name]); err != nil {
			errs = append(errs, fmt.Errorf("topic %s: %w", name, err))
		}
	}
	t.noteTopics(source, configs)
	return errors.Join(errs...)
}

func sourceConfigs(described []kmsg.DescribeConfigsResponseResourceConfig) (configs []mirrortask.SourceConfig) {
	for _, c := range described {
		if c.Value != nil {
			configs = append(configs, mirrortask.SourceConfig{
				Name:         c.Name,
				Value:        *c.Value,
				IsSetOnTopic: c.Source == kmsg.ConfigSourceDynamicTopicConfig,
			})
		}
	}
	return configs
}

// lacksPartitions reports whether a topic of the source has no copy here, or more partitions than that.
func (t *task) lacksPartitions(name string, source sourceTopic) bool {
	local := t.opt.Image().Topic(name)
	return !t.owns(local) || len(local.Partitions) < int(source.partitions)
}

// copyTopic creates or updates a topic.
func (t *task) copyTopic(
	ctx context.Context, name string, source sourceTopic, described []mirrortask.SourceConfig,
) error {
	withSchemas := t.findings().isFromMoldau()
	resource := metadata.Resource{Type: staterecord.TopicResource, Name: name}
	configs := mirrortask.TopicConfigs(described, t.opt.Image().Config(resource), t.opt.Defaults(), withSchemas)
	mirrortask.MarkInheritedRetention(configs, described, t.opt.Image())
	if t.lacksPartitions(name, source) {
		err := t.change(ctx, wire.MirrorChange{
			Op:             wire.AddMirrorTopic,
			Topic:          name,
			SourceTopicID:  source.id,
			Partitions:     source.partitions,
			SourceReplicas: source.replicas,
			Configs:        configs,
		})
		if err != nil {
			return err
		}
	}
	current := t.opt.Image().Config(resource)
	var alterations []kadm.AlterConfig
	for key, value := range mirrortask.ConfigChanges(current, configs, withSchemas) {
		op := kadm.SetConfig
		if value == nil {
			op = kadm.DeleteConfig
		}
		alterations = append(alterations, kadm.AlterConfig{Op: op, Name: key, Value: value})
	}
	if len(alterations) == 0 {
		return nil
	}
	results, err := kadm.NewClient(t.local).AlterTopicConfigs(ctx, alterations, name)
	if err == nil && results[0].Err != nil {
		return fmt.Errorf("its configs cannot be copied: %s: %w", results[0].ErrMessage, results[0].Err)
	}
	return err
}

// deleteTopics deletes local topics, and waits until this broker's metadata shows that.
func (t *task) deleteTopics(ctx context.Context, topics []*metadata.Topic) error {
	if len(topics) == 0 {
		return nil
	}
	if err := t.forgetEnds(ctx, namesOf(topics)); err != nil { // an abandoned promotion may have saved some
		return err
	}
	results, err := kadm.NewClient(t.local).DeleteTopics(ctx, namesOf(topics)...)
	if err == nil {
		err = results.Error()
	}
	if err != nil {
		return fmt.Errorf("cannot delete the topics: %w", err)
	}
	return t.opt.Await(ctx, func(im *metadata.Image) bool {
		return !slices.ContainsFunc(topics, func(topic *metadata.Topic) bool { return im.TopicByID(topic.ID) != nil })
	})
}

// resync replaces topics with empty ones, which are copied from the start. It deletes nothing
// until the source has told it all that their creation needs. If this cluster cannot create one
// now, the periodic sync keeps trying.
func (t *task) resync(ctx context.Context, topics []*metadata.Topic) error {
	source, err := t.connect(ctx)
	if err != nil {
		return err
	}
	for _, topic := range topics {
		described, ok := source.topics[topic.Name]
		if !ok {
			return invalidf("the source has no topic %s, so this may be the only copy: fail it over, or delete it",
				topic.Name)
		}
		if described.partitions == 0 { // the response had an error code for the topic
			return fmt.Errorf("the source cannot describe its topic %s now", topic.Name)
		}
	}
	configs, err := source.readConfigs(ctx, namesOf(topics))
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return invalidError{err}
	}
	if err != nil {
		return err
	}
	if err := t.deleteTopics(ctx, topics); err != nil {
		return err
	}
	return t.applyTopics(ctx, source, configs)
}
