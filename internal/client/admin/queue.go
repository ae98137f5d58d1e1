package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/adminop"
)

// The configs of a queue's group.
const (
	offsetResetKey     = "share.auto.offset.reset"
	isolationKey       = "share.isolation.level"
	attemptsKey        = "share.delivery.count.limit"
	lockDurationKey    = "share.record.lock.duration.ms"
	backoffKey         = "moldau.share.backoff.ms"
	backoffMaxKey      = "moldau.share.backoff.max.ms"
	delayKey           = "moldau.share.delay.ms"
	acquireModeKey     = "moldau.share.acquire.mode"
	pausedKey          = "moldau.queue.paused"
	orderKey           = "moldau.share.order"
	deadLetterTopicKey = "errors.deadletterqueue.topic.name"
	deadLetterCopyKey  = "errors.deadletterqueue.copy.record.enable"
	// The last two are written by CreateQueue, as described at Queue.
	topicsKey        = "moldau.queue.topics"
	createdTopicsKey = "moldau.queue.created.topic.ids"
)

// Queue is a share group (KIP-932) with the topics that it consumes and its dead-letter topic
// (KIP-1191). Every share group is one.
//
// A member can subscribe to any topic, and the group then keeps state in it. So Topics says where
// the group may have a backlog, and never which topics belong to the queue. CreateQueue writes that
// to two configs of the group: the names of the topics to consume, and the IDs of the topics that
// it has created.
type Queue struct {
	Name            string        `json:"name"` // of the group
	State           string        `json:"state"`
	IsPaused        bool          `json:"isPaused"`
	Members         int           `json:"members"`
	Topics          []string      `json:"topics"` // declared, subscribed to, or with state
	DeadLetterTopic string        `json:"deadLetterTopic,omitempty"`
	Configs         []ConfigEntry `json:"configs"` // those set on the group
	// The limits in effect, whether they are set on the group or inherited. They are 0 if unknown.
	Attempts       int64 `json:"attempts"`
	LockDurationMs int64 `json:"lockDurationMs"`
}

// FindQueue returns the queue of a share group, which must exist. It needs DESCRIBE and
// DESCRIBE_CONFIGS on the group, and omits the undeclared topics that the user may not describe.
func (cl *Client) FindQueue(ctx context.Context, name string) (Queue, error) {
	q, err := cl.findQueueWithoutConfigs(ctx, name)
	if err != nil {
		return q, err
	}
	effective, err := cl.effectiveGroupConfigs(ctx, name)
	q.Configs = ownConfigs(effective)
	q.IsPaused = strings.EqualFold(configValue(effective, pausedKey), "true")
	q.Attempts = configInt(effective, attemptsKey)
	q.LockDurationMs = configInt(effective, lockDurationKey)
	q.DeadLetterTopic = configValue(q.Configs, deadLetterTopicKey)
	q.Topics = sortedSet(q.Topics, q.declaredTopics())
	return q, err
}

func (cl *Client) findQueueWithoutConfigs(ctx context.Context, name string) (Queue, error) {
	group, err := cl.findShareGroup(ctx, name)
	if err != nil {
		return Queue{}, err
	}
	started, err := cl.startedPartitions(ctx, name)
	if err != nil {
		return Queue{}, err
	}
	return Queue{
		Name:    name,
		State:   group.GroupState,
		Members: len(group.Members),
		Topics:  sortedSet(group.SubscribedTopics(), slices.Sorted(maps.Keys(started))),
	}, nil
}

// sortedSet returns the distinct elements of the lists. The result is not nil.
func sortedSet(lists ...[]string) []string {
	all := append([]string{}, slices.Concat(lists...)...)
	slices.Sort(all)
	return slices.Compact(all)
}

func (q Queue) declaredTopics() []string { return configList(q.Configs, topicsKey) }

// mayConsume reports whether the group's config declares a topic as the queue's. For a queue that
// declares none, any topic in use counts.
func (q Queue) mayConsume(topic string) bool {
	if declared := q.declaredTopics(); len(declared) > 0 {
		return slices.Contains(declared, topic)
	}
	return slices.Contains(q.Topics, topic)
}

func (q Queue) startsAtEarliest() bool { return configValue(q.Configs, offsetResetKey) == "earliest" }

// ErrQueuesDisabled means that the brokers do not serve the requests of share groups.
var ErrQueuesDisabled = &Error{
	Message: "queues are not enabled: the feature share.version is 0 or unknown to the brokers",
	Hint:    "enable them with: moldau cluster upgrade-feature share.version=2",
	Err:     kerr.UnsupportedVersion,
}

func (cl *Client) findShareGroup(ctx context.Context, name string) (kadm.DescribedShareGroup, error) {
	groups, err := cl.kadm.DescribeShareGroups(ctx, name)
	if err == nil {
		err = groups.Error()
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		return kadm.DescribedShareGroup{}, &Error{
			Message: fmt.Sprintf("queue %s does not exist", name),
			Hint:    "list queues with: moldau queue list",
			Err:     err,
		}
	}
	// An older Kafka does not know the request at all, which lacksRequest finds out with
	// ApiVersions.
	isUnsupported := errors.Is(err, kerr.UnsupportedVersion) ||
		(err != nil && cl.lacksRequest(ctx, kmsg.ShareGroupDescribe))
	if isUnsupported {
		return kadm.DescribedShareGroup{}, ErrQueuesDisabled
	}
	if err != nil {
		return kadm.DescribedShareGroup{}, GroupError(name, err)
	}
	return groups[name], nil
}

// startedPartitions returns the partitions in which a share group has state, or may have it.
func (cl *Client) startedPartitions(ctx context.Context, group string) (kadm.ShareOffsets, error) {
	described, err := cl.kadm.DescribeShareGroupOffsets(ctx, group)
	if err == nil {
		err = described[group].Err
	}
	if err != nil {
		return nil, GroupError(group, err)
	}
	return described[group].Offsets, nil
}

// groupConfigs returns the configs that are set on a group itself.
func (cl *Client) groupConfigs(ctx context.Context, group string) ([]ConfigEntry, error) {
	effective, err := cl.effectiveGroupConfigs(ctx, group)
	return ownConfigs(effective), err
}

// effectiveGroupConfigs returns all configs of a group, including the inherited ones.
func (cl *Client) effectiveGroupConfigs(ctx context.Context, group string) ([]ConfigEntry, error) {
	return cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, group, nil /* keys */, true /* withDefaults */)
}

// ownConfigs returns those of a group's configs that are not inherited.
func ownConfigs(effective []ConfigEntry) []ConfigEntry {
	isInherited := func(c ConfigEntry) bool { return c.Source != sourceNames[kmsg.ConfigSourceGroupConfig] }
	return slices.DeleteFunc(slices.Clone(effective), isInherited)
}

// configValue returns the value of a key, or "" if it has none.
func configValue(configs []ConfigEntry, key string) string {
	for _, c := range configs {
		if c.Key == key && c.Value != nil {
			return *c.Value
		}
	}
	return ""
}

// configInt returns the value of a numeric key, or 0 if it has none.
func configInt(configs []ConfigEntry, key string) int64 {
	n, err := strconv.ParseInt(strings.TrimSpace(configValue(configs, key)), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// configList returns the elements of a key whose value is a list.
func configList(configs []ConfigEntry, key string) []string {
	return splitConfigList(configValue(configs, key))
}

func splitConfigList(value string) []string {
	return strings.FieldsFunc(value, func(r rune) bool { return r == ',' || r == ' ' })
}

// alterGroupConfigs sets the configs of a group in one step. A nil value deletes its key.
func (cl *Client) alterGroupConfigs(ctx context.Context, group string, values map[string]*string) error {
	var changes []ConfigChange
	for _, key := range slices.Sorted(maps.Keys(values)) {
		change := ConfigChange{Key: key, Op: ConfigDelete}
		if value := values[key]; value != nil {
			change = ConfigChange{Key: key, Value: *value}
		}
		changes = append(changes, change)
	}
	return cl.AlterConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, []string{group}, changes)
}

// findTopic returns the metadata of a topic, or nil if it does not exist.
func (cl *Client) findTopic(ctx context.Context, name string) (*kadm.TopicDetail, error) {
	details, err := cl.TopicDetails(ctx, name)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return new(details[name]), nil
}

var errNoLeader = &Error{Message: "the partition has no leader", Err: kerr.LeaderNotAvailable}

// callLeader is callBroker for the leader of a partition, which may have none.
func callLeader[Q, R any](ctx context.Context, cl *Client, leader int32, op adminop.Op[Q, R], request Q) (R, error) {
	if leader < 0 {
		var none R
		return none, errNoLeader
	}
	return callBroker(ctx, cl, leader, op, request)
}

// isPermanent reports whether a broker has answered with an error that a retry will not change.
func isPermanent(err error) bool {
	code, ok := errors.AsType[*kerr.Error](err)
	return ok && !code.Retriable
}
