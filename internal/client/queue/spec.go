package queue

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
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

// The backoff of a new queue.
const (
	DefaultBackoff    = 5 * time.Second
	DefaultBackoffMax = 5 * time.Minute // or the first wait, if that is longer
)

// Spec describes a queue to create: a share group with a topic and a dead-letter topic. A zero
// field matches whatever an existing queue has. For a new queue, it selects the default that its
// comment names, or else the broker's.
type Spec struct {
	Name            string
	Topic           string // default: Name
	DeadLetterTopic string // default: "dlq." and Name
	Partitions      int32  // of both topics
	Replication     int16  // of both topics
	TopicConfigs    map[string]*string

	Attempts     *int // deliveries of a record before it becomes a dead letter
	LockDuration *time.Duration
	Backoff      *time.Duration // before the second delivery; default: DefaultBackoff
	BackoffMax   *time.Duration // default: DefaultBackoffMax
	Delay        *time.Duration // before the first delivery
	OrderByKey   *bool

	// UseExisting allows topics and a share group that exist already to become parts of the queue.
	UseExisting bool
}

// withTopicNames fills in the names that are not given, preferably from the configs of the group.
func (s Spec) withTopicNames(current []admin.ConfigEntry) Spec {
	// The config moldau.queue.topics lists the topics that the queue consumes.
	declared := configList(current, topicsKey)
	if len(declared) > 0 && !slices.Contains(declared, s.Name) {
		s.Topic = cmp.Or(s.Topic, declared[0])
	}
	s.Topic = cmp.Or(s.Topic, s.Name)
	s.DeadLetterTopic = cmp.Or(s.DeadLetterTopic, admin.ConfigValue(current, deadLetterTopicKey),
		DefaultDeadLetterTopic(s.Name))
	return s
}

// resolveTopics takes the names from the configs of the group only if that has positions in its topics.
// Before that, whoever may configure the group could choose the jobs of the future queue, or the readers
// of its dead letters.
func (s Spec) resolveTopics(current []admin.ConfigEntry, started kadm.ShareOffsets) (Spec, error) {
	declared := configList(current, topicsKey)
	isStarted := func(topic string) bool { return len(started[topic]) > 0 }
	if slices.ContainsFunc(declared, isStarted) || (len(declared) == 0 && len(started) > 0) {
		return s.withTopicNames(current), nil
	}
	s = s.withTopicNames(nil /* current */)
	if len(declared) > 0 && !slices.Equal(declared, []string{s.Topic}) {
		return s, &admin.Error{
			Message: fmt.Sprintf("group %s already has %s=%s, not %s",
				s.Name, topicsKey, strings.Join(declared, ","), s.Topic),
			Hint: fmt.Sprintf("name that topic with --topic if it is right, or run: moldau config set group %s %s=%s",
				humanize.ShellWord(s.Name), humanize.ShellWord(topicsKey), humanize.ShellWord(s.Topic)),
		}
	}
	return s, nil
}

// checkNamesAll fails if the group has other topics than those that s names or implies. A queue is
// completed only with those, because whoever has prepared it can also have given it positions.
func (s Spec) checkNamesAll(effective []admin.ConfigEntry) error {
	s, err := s.resolveTopics(ownConfigs(effective), nil /* started */)
	if err == nil {
		_, err = s.missingConfigs(effective)
	}
	return err
}

// DefaultDeadLetterTopic returns the dead-letter topic of a new queue that names none.
func DefaultDeadLetterTopic(queue string) string { return "dlq." + queue }

func (s Spec) checkTopicNames() error {
	if s.Topic == s.DeadLetterTopic {
		return fmt.Errorf("topic %s cannot be its own dead-letter topic", s.Topic)
	}
	return cmp.Or(ident.CheckTopicName(s.Topic), ident.CheckTopicName(s.DeadLetterTopic))
}

// givenConfigs returns the group configs that the caller has asked for.
func (s Spec) givenConfigs() map[string]string {
	configs := s.GroupConfigs()
	configs[deadLetterTopicKey] = s.DeadLetterTopic
	return configs
}

// GroupConfigs returns the configs that stand for the given attempts, durations and order.
func (s Spec) GroupConfigs() map[string]string {
	configs := map[string]string{}
	for key, d := range map[string]*time.Duration{
		lockDurationKey: s.LockDuration,
		backoffKey:      s.Backoff,
		backoffMaxKey:   s.BackoffMax,
		delayKey:        s.Delay,
	} {
		if d != nil {
			configs[key] = formatMillis(*d)
		}
	}
	if s.Attempts != nil {
		configs[attemptsKey] = strconv.Itoa(*s.Attempts)
	}
	if s.OrderByKey != nil {
		configs[orderKey] = "none"
		if *s.OrderByKey {
			configs[orderKey] = "key"
		}
	}
	return configs
}

// defaultConfigs returns the group configs that a new queue gets unless they are given or set.
func (s Spec) defaultConfigs() map[string]string {
	backoffMax := DefaultBackoffMax
	if s.Backoff != nil {
		backoffMax = max(backoffMax, *s.Backoff)
	}
	return map[string]string{
		offsetResetKey:    "earliest",
		isolationKey:      "read_committed",
		acquireModeKey:    "record_limit",
		deadLetterCopyKey: "true",
		backoffKey:        formatMillis(DefaultBackoff),
		backoffMaxKey:     formatMillis(backoffMax),
	}
}

func formatMillis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// missingConfigs returns the configs to set on the group. It fails if a given one is set to another
// value. A group that declares its topics has got the defaults before, and may have been changed since.
func (s Spec) missingConfigs(effective []admin.ConfigEntry) (map[string]*string, error) {
	current := ownConfigs(effective) // those set on the group, without the inherited ones
	isQueue := admin.ConfigValue(current, topicsKey) != ""
	missing := map[string]*string{}
	withBackoff := s // the default limit depends on the backoff, which the group may already have
	if s.Backoff == nil && admin.ConfigValue(current, backoffKey) != "" {
		withBackoff.Backoff = new(time.Duration(configInt(current, backoffKey)) * time.Millisecond)
	}
	for key, value := range withBackoff.defaultConfigs() {
		if !isQueue && admin.ConfigValue(current, key) == "" {
			missing[key] = &value
		}
	}
	given := s.givenConfigs()
	for _, key := range slices.Sorted(maps.Keys(given)) {
		value := admin.ConfigValue(current, key)
		// An existing queue also matches if it only inherits the given value.
		isInEffect := isQueue && admin.ConfigValue(effective, key) == given[key]
		switch {
		case value == given[key], isInEffect:
		case value == "":
			missing[key] = new(given[key])
		default:
			return nil, &admin.Error{
				Message: fmt.Sprintf("group %s already has %s=%s, not %s", s.Name, key, value, given[key]),
				Hint: fmt.Sprintf("change it with: moldau config set group %s %s=%s", humanize.ShellWord(s.Name),
					humanize.ShellWord(key), humanize.ShellWord(given[key])),
			}
		}
	}
	// The limit is checked against the backoff that applies once the missing configs are set.
	backoff := time.Duration(configInt(effective, backoffKey)) * time.Millisecond
	if missing[backoffKey] != nil {
		backoff = *cmp.Or(s.Backoff, new(DefaultBackoff))
	}
	if s.BackoffMax != nil && *s.BackoffMax < backoff {
		return nil, fmt.Errorf("--backoff-max must be at least --backoff, which is %v", backoff)
	}
	return missing, nil
}

// explainRange names the flag and its range if err is the refusal of a config that the brokers limit.
// Without DESCRIBE_CONFIGS on the cluster, it can only quote the limit in err.
func explainRange(ctx context.Context, cl *admin.Client, spec Spec, err error) error {
	if !errors.Is(err, kerr.InvalidConfig) {
		return err
	}
	var flag, key string
	var highest int64
	var format func(int64) any
	switch {
	case spec.Attempts != nil && strings.Contains(err.Error(), attemptsKey):
		flag = "--attempts"
		key = attemptsKey
		highest = config.QueueAttemptsMax
		format = func(n int64) any { return n }
	case spec.LockDuration != nil && strings.Contains(err.Error(), lockDurationKey):
		flag = "--lock-duration"
		key = lockDurationKey
		highest = config.QueueLockDurationMax.Milliseconds()
		format = func(ms int64) any { return time.Duration(ms) * time.Millisecond }
	default:
		return err
	}
	// For example, group.share.min.delivery.count.limit is the lower limit of
	// share.delivery.count.limit.
	minKey := strings.Replace(key, "share.", "group.share.min.", 1)
	explained := &admin.Error{
		Message: fmt.Sprintf("%s is out of range: %v", flag, err),
		Hint:    fmt.Sprintf("the broker config %s sets the minimum", minKey),
		Err:     err,
	}
	limits, limitsErr := anyBrokerConfigs(ctx, cl, minKey)
	if limitsErr == nil {
		explained.Message = fmt.Sprintf("%s must be between %v and %v",
			flag, format(configInt(limits, minKey)), format(highest))
	}
	return explained
}

// anyBrokerConfigs returns some configs of one of the brokers.
func anyBrokerConfigs(ctx context.Context, cl *admin.Client, keys ...string) ([]admin.ConfigEntry, error) {
	metadata, err := cl.Kadm.BrokerMetadata(ctx)
	if err != nil {
		return nil, err
	}
	if len(metadata.Brokers) == 0 {
		return nil, kerr.BrokerNotAvailable
	}
	id := strconv.Itoa(int(metadata.Brokers[0].NodeID))
	return cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeBroker, id, keys, true /* withDefaults */)
}
