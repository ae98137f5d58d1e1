package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// requestTimeout limits each step that should be short, so that a silent peer ends the session.
const requestTimeout = 30 * time.Second

// baseConfigs returns the configs of all new topics of a source. They are compacted, because retention
// would delete live rows. They flush every record, because PostgreSQL cannot send a change again once
// the source has confirmed it.
func baseConfigs() map[string]*string {
	return map[string]*string{"cleanup.policy": new("compact"), "flush.messages": new("1")}
}

// MinCompactionLag is the time that a consumer has to read each change of a table.
const MinCompactionLag = 7 * 24 * time.Hour

// tableConfigs returns the configs of the new topic of a table.
func tableConfigs() map[string]*string {
	configs := baseConfigs()
	configs["min.compaction.lag.ms"] = new(strconv.FormatInt(MinCompactionLag.Milliseconds(), 10))
	configs["max.message.bytes"] = new("8388608") // a row above the limit holds back all tables
	return configs
}

const maxLagKey = "max.compaction.lag.ms"

// TopicConfigs returns those with which a source creates the topic of a table. maxLag may be 0.
func TopicConfigs(maxLag time.Duration) map[string]*string {
	configs := tableConfigs()
	if maxLag != 0 {
		configs[maxLagKey] = new(strconv.FormatInt(maxLag.Milliseconds(), 10))
	}
	return configs
}

// cluster creates, describes and reads topics.
type cluster struct {
	client *kgo.Client
	kadm   *kadm.Client
	admin  *admin.Client
}

func newCluster(client *kgo.Client) *cluster {
	return &cluster{client, kadm.NewClient(client), admin.NewClient(client)}
}

type topicInfo struct {
	name         string
	id           string
	starts, ends []int64 // the log start offsets and high watermarks, by partition
	configs      map[string]string
	hasOwnPolicy bool // cleanup.policy is not the brokers' default
}

func (t *topicInfo) offsets(partition int) admin.OffsetRange {
	return admin.OffsetRange{Start: t.starts[partition], End: t.ends[partition]}
}

func (t *topicInfo) isEmpty() bool { return slices.Equal(t.starts, t.ends) }

func (t *topicInfo) batchBytesMax() int32 {
	const least, most = 1 << 10, 96 << 20                    // what the client and a request allow
	limit, _ := strconv.Atoi(t.configs["max.message.bytes"]) // the broker has validated it
	return int32(min(max(limit, least), most))
}

// hasRetention reports whether old records are deleted, which a user may choose for a table of events.
func (t *topicInfo) hasRetention() bool { return t.configs["cleanup.policy"] != "compact" }

// checkConfigs checks the topic of a table.
func (t *topicInfo) checkConfigs() postgres.Findings {
	if t.hasRetention() && !t.hasOwnPolicy {
		return t.requireConfigs(tableConfigs())
	}
	required := baseConfigs()
	delete(required, "cleanup.policy")
	return t.requireConfigs(required)
}

func (t *topicInfo) requireConfigs(required map[string]*string) postgres.Findings {
	var actual, wanted []string
	for _, key := range slices.Sorted(maps.Keys(required)) {
		if want := *required[key]; t.configs[key] != want {
			actual = append(actual, key+"="+t.configs[key])
			wanted = append(wanted, key+"="+want)
		}
	}
	if wanted == nil {
		return nil
	}
	arguments := []any{t.name}
	for _, setting := range wanted {
		arguments = append(arguments, humanize.Flag("-c"), setting)
	}
	return postgres.Findings{problem("run: moldau topic alter "+humanize.ShellWords(arguments),
		"the topic %s has %s, which can lose records", t.name, strings.Join(actual, ", "))}
}

// describe returns those of the topics that exist.
func (c *cluster) describe(ctx context.Context, names ...string) (map[string]*topicInfo, error) {
	if len(names) == 0 { // Kafka would list all topics
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	topics, err := c.lookUp(ctx, names)
	if err != nil || len(topics) == 0 {
		return topics, err
	}
	names = slices.Collect(maps.Keys(topics))
	configs, err := c.kadm.DescribeTopicConfigs(ctx, names...)
	for _, resource := range configs {
		err = cmp.Or(err, resource.Err)
		for _, config := range resource.Configs {
			topics[resource.Name].configs[config.Key] = config.MaybeValue()
			if config.Key == "cleanup.policy" {
				topics[resource.Name].hasOwnPolicy = config.Source == kmsg.ConfigSourceDynamicTopicConfig
			}
		}
	}
	if err != nil {
		return nil, fmt.Errorf("describe the configs of the topics: %w", err)
	}
	starts, err := c.kadm.ListStartOffsets(ctx, names...)
	if err = cmp.Or(err, starts.Error()); err != nil {
		return nil, fmt.Errorf("list the start offsets of the topics: %w", err)
	}
	ends, err := c.kadm.ListEndOffsets(ctx, names...)
	if err = cmp.Or(err, ends.Error()); err != nil {
		return nil, fmt.Errorf("list the end offsets of the topics: %w", err)
	}
	for _, t := range topics {
		for p := range t.ends {
			start, hasStart := starts.Lookup(t.name, int32(p))
			end, hasEnd := ends.Lookup(t.name, int32(p))
			if !hasStart || !hasEnd {
				return nil, fmt.Errorf("partition %d of the topic %s is not known yet", p, t.name)
			}
			t.starts[p], t.ends[p] = start.Offset, end.Offset
		}
	}
	return topics, nil
}

// lookUp returns the IDs and partition counts of the topics that exist, bypassing the client's
// metadata cache.
func (c *cluster) lookUp(ctx context.Context, names []string) (map[string]*topicInfo, error) {
	request := kmsg.NewPtrMetadataRequest()
	for _, name := range names {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := request.RequestWith(ctx, c.client)
	if err != nil {
		return nil, fmt.Errorf("look up the topics: %w", err)
	}
	topics := map[string]*topicInfo{}
	for _, t := range response.Topics {
		switch err := kerr.ErrorForCode(t.ErrorCode); {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
		case errors.Is(err, kerr.InvalidTopicException):
			return nil, connector.Stopf("use a shorter name", "%s is no valid name for a topic", *t.Topic)
		case err != nil:
			return nil, fmt.Errorf("look up the topic %s: %w", *t.Topic, err)
		default:
			topics[*t.Topic] = &topicInfo{
				name:    *t.Topic,
				id:      kadm.TopicID(t.TopicID).String(),
				starts:  make([]int64, len(t.Partitions)),
				ends:    make([]int64, len(t.Partitions)),
				configs: map[string]string{},
			}
		}
	}
	return topics, nil
}

// ensurePositionTopic creates or describes the topic in which the source stores its state.
func (c *cluster) ensurePositionTopic(ctx context.Context, source string) (*topicInfo, error) {
	configs := baseConfigs()
	configs["segment.ms"] = new("600000") // 10 minutes; early compaction keeps the read at startup short
	name := connectorname.PositionTopic(source)
	topics, err := c.ensure(ctx, []string{name}, 1 /* partitions */, configs)
	return topics[name], err
}

// topicsPerRequest keeps the time to create topics far below requestTimeout.
const topicsPerRequest = 20

// ensureTableTopics creates or describes the topics of tables. Unless maxLag is 0, it also makes that
// their max.compaction.lag.ms.
func (c *cluster) ensureTableTopics(
	ctx context.Context, names []string, partitions int32, maxLag time.Duration,
) (map[string]*topicInfo, error) {
	if len(names) == 0 {
		return nil, nil
	}
	const key = maxLagKey
	value := strconv.FormatInt(maxLag.Milliseconds(), 10)
	configs := TopicConfigs(maxLag)
	topics := map[string]*topicInfo{}
	for some := range slices.Chunk(names, topicsPerRequest) {
		ensured, err := c.ensure(ctx, some, partitions, configs)
		if err != nil {
			return nil, err
		}
		maps.Copy(topics, ensured)
	}
	for _, name := range names {
		if maxLag == 0 || topics[name].configs[key] == value {
			continue
		}
		if err := c.setConfig(ctx, name, key, value); err != nil {
			return nil, err
		}
	}
	return topics, nil
}

func (c *cluster) setConfig(ctx context.Context, topic, key, value string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	results, err := c.kadm.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: key, Value: &value}}, topic)
	for _, r := range results {
		if r.Err != nil && !kerr.IsRetriable(r.Err) {
			return connector.Stopf(fmt.Sprintf("run: moldau topic alter %s -c %s=%s", humanize.ShellWord(topic),
				humanize.ShellWord(key), humanize.ShellWord(value)),
				"cannot set %s of the topic %s: %s", key, topic, cmp.Or(r.ErrMessage, r.Err.Error()))
		}
		err = cmp.Or(err, r.Err)
	}
	if err != nil {
		return fmt.Errorf("set %s of the topic %s: %w", key, topic, err)
	}
	return nil
}

// ensure creates those of the topics that do not exist, and describes all.
func (c *cluster) ensure(
	ctx context.Context, names []string, partitions int32, configs map[string]*string,
) (map[string]*topicInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	topics, err := c.describe(ctx, names...)
	missing := missingTopics(names, topics)
	if err != nil || len(missing) == 0 {
		return topics, err
	}
	if err := c.create(ctx, missing, partitions, configs); err != nil {
		return nil, err
	}
	for { // the brokers learn of them at different times
		topics, err := c.describe(ctx, names...)
		missing = missingTopics(names, topics)
		if len(missing) == 0 {
			return topics, nil
		}
		if pause(ctx) != nil {
			return nil, fmt.Errorf("wait for the topic %s: %w", missing[0], cmp.Or(err, ctx.Err()))
		}
	}
}

func missingTopics(names []string, found map[string]*topicInfo) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return found[name] != nil })
}

func (c *cluster) create(ctx context.Context, names []string, partitions int32, configs map[string]*string) error {
	results, err := c.kadm.CreateTopics(ctx, partitions, -1 /* replicas */, configs, names...)
	if err != nil {
		return fmt.Errorf("create the topics %s: %w", strings.Join(names, ", "), err)
	}
	for _, r := range results.Sorted() {
		if errors.Is(r.Err, kerr.InvalidTopicException) || errors.Is(r.Err, kerr.PolicyViolation) {
			return connector.Stopf("create it by hand, or rename the source",
				"cannot create the topic %s: %v", r.Topic, r.Err)
		}
		if r.Err != nil && !errors.Is(r.Err, kerr.TopicAlreadyExists) {
			return fmt.Errorf("create the topic %s: %w", r.Topic, r.Err)
		}
	}
	return nil
}

// pause waits between two polls.
func pause(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(10 * time.Millisecond):
		return nil
	}
}
