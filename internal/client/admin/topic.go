package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

// TopicDescription holds the partitions and configs of a topic.
type TopicDescription struct {
	Name string `json:"name"`
	ID   string `json:"id"`
	Replication
	Partitions []PartitionDescription `json:"partitions"`
	Configs    []ConfigEntry          `json:"configs"`
	// Unsynced means that the topic acknowledges records before they are on disk.
	Unsynced bool `json:"unsynced,omitempty"`
}

// Replication is the range of the replica counts of a topic's partitions. They differ if only some
// partitions have been reassigned.
type Replication struct {
	Min int `json:"replicationFactor"`
	Max int `json:"maxReplicationFactor,omitempty"` // 0 if all partitions have Min replicas
}

// ReplicationOf returns the range of the numbers of replicas among the partitions of a topic.
func ReplicationOf(d kadm.TopicDetail) Replication { return replicationWithout(d, nil) }

// replicationWithout leaves out the replicas that reassignments are adding, by partition.
func replicationWithout(d kadm.TopicDetail, adding map[int32][]int32) (r Replication) {
	r.Min = d.Partitions.NumReplicas() // of any partition
	for _, p := range d.Partitions {
		n := len(p.Replicas) - len(adding[p.Partition])
		r.Min = min(r.Min, n)
		r.Max = max(r.Max, n)
	}
	if r.Max == r.Min {
		r.Max = 0
	}
	return r
}

// Range formats r as "3" or "1-3".
func (r Replication) Range() string {
	if r.Max == 0 {
		return strconv.Itoa(r.Min)
	}
	return fmt.Sprintf("%d-%d", r.Min, r.Max)
}

// PartitionDescription is one partition of a TopicDescription. Start and End are nil if the
// leader did not report them. Bytes is nil if the broker did not report the size.
type PartitionDescription struct {
	Partition   int32   `json:"partition"`
	Leader      int32   `json:"leader"`
	LeaderEpoch int32   `json:"leaderEpoch"`
	Replicas    []int32 `json:"replicas"`
	ISR         []int32 `json:"isr"`
	Start       *int64  `json:"startOffset"`
	End         *int64  `json:"endOffset"`
	Bytes       *int64  `json:"bytes"`
	RemoteBytes *int64  `json:"remoteBytes,omitempty"` // nil unless the topic is tiered
}

// DescribeTopic adds configs, and the offsets and log sizes in usage, to a topic's metadata. An
// error concerns only the configs: the rest of the description is then still valid.
func (cl *Client) DescribeTopic(
	ctx context.Context, d kadm.TopicDetail, usage Activity, allConfigs bool,
) (TopicDescription, error) {
	t := newTopicDescription(d, usage)
	configs, err := cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeTopic, d.Topic, nil /* keys */, true /* defaults */)
	t.Unsynced = isUnsynced(d.Topic, configs)
	t.Configs = slices.DeleteFunc(configs, func(c ConfigEntry) bool {
		// How long records are kept is worth knowing even if nobody has chosen it.
		isShown := allConfigs || c.Key == "retention.ms" || c.Key == "cleanup.policy"
		return !isShown && c.Source == sourceNames[kmsg.ConfigSourceDefaultConfig]
	})
	return t, err
}

// DescribeTopics is like DescribeTopic for many topics, sorted by name, in a few requests. It waits for
// offsets and sizes only briefly, and lists only the configs that are set on a topic.
func (cl *Client) DescribeTopics(ctx context.Context, topics kadm.TopicDetails) ([]TopicDescription, error) {
	configs, err := cl.topicOverrides(ctx, topics.Names())
	if err != nil {
		return nil, err
	}
	usage := cl.ReadUsage(ctx, topics)
	described := []TopicDescription{}
	for _, d := range topics.Sorted() {
		t := newTopicDescription(d, usage)
		t.Configs = configs[d.Topic]
		described = append(described, t)
	}
	return described, nil
}

// topicOverrides asks the first bootstrap broker for the configs that are set on topics. It omits
// unreadable topics.
func (cl *Client) topicOverrides(ctx context.Context, topics []string) (map[string][]ConfigEntry, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: topic,
		})
	}
	resp, err := req.RequestWith(ctx, cl.seed())
	if err != nil {
		return nil, Translate(err)
	}
	configs := map[string][]ConfigEntry{}
	for _, r := range resp.Resources {
		for _, c := range r.Configs {
			if c.Source == kmsg.ConfigSourceDynamicTopicConfig {
				entry := ConfigEntry{c.Name, c.Value, sourceNames[c.Source], c.ReadOnly, c.IsSensitive}
				configs[r.ResourceName] = append(configs[r.ResourceName], entry)
			}
		}
	}
	return configs, nil
}

func newTopicDescription(d kadm.TopicDetail, usage Activity) TopicDescription {
	t := TopicDescription{
		Name:        d.Topic,
		ID:          ident.TopicID(d.ID).String(),
		Replication: ReplicationOf(d),
	}
	for _, p := range d.Partitions.Sorted() {
		described := PartitionDescription{
			Partition:   p.Partition,
			Leader:      p.Leader,
			LeaderEpoch: p.LeaderEpoch,
			Replicas:    p.Replicas,
			ISR:         p.ISR,
			Start:       usage.Start.Lookup(d.Topic, p.Partition),
			End:         usage.End.Lookup(d.Topic, p.Partition),
			Bytes:       usage.Sizes[p.Leader].Lookup(d.Topic, p.Partition),
			RemoteBytes: usage.Remote.Lookup(d.Topic, p.Partition),
		}
		t.Partitions = append(t.Partitions, described)
	}
	return t
}

// LogSizes returns the size in bytes of each partition's log on its leader. It omits partitions
// whose size is unavailable instead of failing, because sizes are optional and DescribeLogDirs
// requires a separate permission.
func (cl *Client) LogSizes(ctx context.Context, details ...kadm.TopicDetail) Offsets {
	ctx, end := cl.LimitDetail(ctx, "sizes")
	defer end()
	topics := kadm.TopicDetails{}
	for _, d := range details {
		topics[d.Topic] = d
	}
	// Of the sizes of all replicas on these brokers, leaderSizes keeps that of each partition's
	// leader.
	return Activity{Topics: topics, Sizes: cl.sizesOnLeaders(ctx, topics)}.leaderSizes()
}

// TopicDetails returns the metadata of the named topics. Per-topic errors are joined and returned
// along with the metadata.
func (cl *Client) TopicDetails(ctx context.Context, names ...string) (kadm.TopicDetails, error) {
	details, err := cl.TopicMetadata(ctx, names...)
	if err != nil {
		return nil, err
	}
	var errs []error
	for _, name := range names {
		d, ok := details[name]
		if !ok {
			return nil, fmt.Errorf("topic %s is missing from the Metadata response", name)
		}
		if d.Err != nil {
			errs = append(errs, TranslateFor(d.Err, name))
		}
	}
	return details, errors.Join(errs...)
}

// TopicMetadata returns the named topics, or all if names is empty. A topic that does not exist has
// its own error. If the user may not describe a topic, the returned error names it.
func (cl *Client) TopicMetadata(ctx context.Context, names ...string) (kadm.TopicDetails, error) {
	details, err := cl.Kadm.ListTopicsWithInternal(ctx, names...)
	if errors.Is(err, kerr.TopicAuthorizationFailed) { // kadm does not say for which topic
		for _, name := range names {
			if _, err := cl.Kadm.ListTopicsWithInternal(ctx, name); errors.Is(err, kerr.TopicAuthorizationFailed) {
				return nil, TranslateFor(err, name)
			}
		}
	}
	return details, Translate(err)
}

// CheckAllTopicsVisible returns an error unless the user may describe every topic. Metadata omits
// the others silently, so a conclusion about all replicas of a broker would be wrong.
//
// No request lists the hidden topics, so it asks for each name that an ACL treats specially, and
// for "*", which stands for all other names. A broker authorizes a name before it looks it up.
func (cl *Client) CheckAllTopicsVisible(ctx context.Context) error {
	acls, err := cl.ListACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil
	} else if err != nil {
		return err
	}
	names := map[string]bool{"*": true}
	for _, a := range acls {
		if a.Resource == access.Topic {
			names[a.Name] = true
		}
	}
	const namesPerRequest = 1000
	for chunk := range slices.Chunk(slices.Sorted(maps.Keys(names)), namesPerRequest) {
		req := kmsg.NewPtrMetadataRequest()
		for _, name := range chunk {
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		}
		resp, err := req.RequestWith(ctx, retryingBroker{cl.seed()})
		if err != nil {
			return Translate(err)
		}
		for _, t := range resp.Topics {
			if t.ErrorCode == kerr.TopicAuthorizationFailed.Code && t.Topic != nil {
				return &Error{
					Message: fmt.Sprintf("this operation must see all topics, but you may not describe %q", *t.Topic),
					Err:     kerr.TopicAuthorizationFailed,
					Hint: "an administrator can remove the ACLs that deny it, and run: " +
						"moldau acl create --principal NAME --operation describe,describe-configs --topic '*'",
				}
			}
		}
	}
	return nil
}

// SelectPartitions returns the selected partitions of each topic, or all of its partitions if
// selected is nil. It fails if a topic or a selected partition does not exist.
func (cl *Client) SelectPartitions(ctx context.Context, topics []string, selected []int32) (map[string][]int32, error) {
	details, err := cl.TopicDetails(ctx, topics...)
	if err != nil {
		return nil, err
	}
	list := make(map[string][]int32)
	for _, topic := range topics {
		if err := checkPartitionsExist(topic, len(details[topic].Partitions), selected); err != nil {
			return nil, err
		}
		list[topic] = selected
		if selected == nil {
			list[topic] = details[topic].Partitions.Numbers()
		}
	}
	return list, nil
}

func checkPartitionsExist(topic string, count int, partitions []int32) error {
	for _, p := range partitions {
		if p < 0 || int(p) >= count {
			return &Error{
				Message: fmt.Sprintf("partition %d does not exist: %s has %s",
					p, topic, humanize.Plural(int64(count), "partition")),
				Hint: "moldau topic describe " + humanize.ShellWord(topic),
			}
		}
	}
	return nil
}

// TopicSummary holds the partition counts and health of a topic.
type TopicSummary struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Partitions int    `json:"partitions"`
	Replication
	ProblemCounts // of under-replicated, offline and corrupt partitions
}

// SummarizeTopic counts the partitions in a topic's metadata, and those with a problem. replicas
// has the failed brokers and faulty replicas that the metadata may not show.
func SummarizeTopic(d kadm.TopicDetail, replicas ReplicaHealth) TopicSummary {
	t := TopicSummary{
		Name:        d.Topic,
		ID:          ident.TopicID(d.ID).String(),
		Partitions:  len(d.Partitions),
		Replication: replicationWithout(d, replicas.Adding(d.Topic)),
	}
	t.ProblemCounts.add(d, replicas)
	return t
}
