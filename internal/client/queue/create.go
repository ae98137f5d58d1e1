package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// Created is the result of Create.
type Created struct {
	Name              string `json:"name"`
	Topic             string `json:"topic"`
	Partitions        int    `json:"partitions"`
	ReplicationFactor int    `json:"replicationFactor"`
	DeadLetterTopic   string `json:"deadLetterTopic"`
	Existed           bool   `json:"existed"` // all parts existed, so nothing was changed
	// HasEarlierRecords means that the dead-letter topic already had records when the group was
	// created. The queue ignores them.
	HasEarlierRecords bool `json:"hasEarlierRecords,omitempty"`
	// IsCompacted means that compaction may remove records of the topic before they are finished.
	IsCompacted bool `json:"compacted,omitempty"`
	// Warning says that the group existed, and may have skipped records.
	Warning string `json:"warning,omitempty"`
}

const (
	deadLetterEnableKey = "errors.deadletterqueue.group.enable"
	// creationTimeout limits the wait until a new topic is in the metadata.
	creationTimeout = 15 * time.Second
	useExistingHint = "choose another name, or add --use-existing to make it a part of the queue"
)

// Create creates a topic, a dead-letter topic without a retention limit, and a share group that
// starts at the earliest offset and copies its dead letters.
//
// It checks everything before its first change, and never alters an existing topic, a config that is
// set or the position of a group. The group's configs are written before the topics. They mark the
// queue as begun, so that a repeated call completes it instead of taking its topics for someone else's.
func Create(ctx context.Context, cl *admin.Client, spec Spec) (Created, error) {
	plan, err := planQueue(ctx, cl, spec)
	if err != nil {
		return Created{}, err
	}
	spec = plan.spec
	created := Created{Name: spec.Name, Topic: spec.Topic, DeadLetterTopic: spec.DeadLetterTopic}
	// The dead-letter topic may hold the dead letters of a deleted queue of the same name, which
	// must not count as those of the new one.
	if err := skipDeadLetters(ctx, cl, plan.earlier); err != nil {
		return created, err
	}
	created.HasEarlierRecords = plan.earlier.unread() > 0
	if len(plan.configs) > 0 {
		if err := alterGroupConfigs(ctx, cl, spec.Name, plan.configs); err != nil {
			// If the brokers reject a value as out of range, the error names the flag and the
			// range.
			return created, explainRange(ctx, cl, spec, err)
		}
	}
	if err := createOwnTopics(ctx, cl, spec.Name, plan); err != nil {
		return created, incomplete(spec.Name, err)
	}
	topic, err := awaitTopic(ctx, cl, spec.Topic)
	if err == nil && !plan.isStarted {
		err = startAtEarliest(ctx, cl, spec.Name, topic)
	}
	if err != nil {
		return created, incomplete(spec.Name, err)
	}
	created.Partitions = len(topic.Partitions)
	created.ReplicationFactor = admin.ReplicationOf(topic).Min
	created.Warning = plan.warning
	created.Existed = plan.isEmpty()
	created.IsCompacted = isCompacted(ctx, cl, spec.Topic)
	return created, nil
}

// isCompacted reports whether a topic is known to be compacted.
func isCompacted(ctx context.Context, cl *admin.Client, topic string) bool {
	configs, err := cl.TopicConfigs(ctx, []string{topic}, "cleanup.policy")
	return err == nil && strings.Contains(configs[topic]["cleanup.policy"], "compact")
}

// createOwnTopics notes the ID of each topic in the group's config after creating it. A failure in
// between leaves a topic that Delete keeps.
func createOwnTopics(ctx context.Context, cl *admin.Client, queue string, plan queuePlan) error {
	ids := plan.createdTopics
	for _, t := range plan.topics {
		created, err := cl.CreateTopics(ctx, []string{t.name}, t.options())
		if err != nil {
			return err
		}
		ids = append(ids, created[0].ID)
		noted := map[string]*string{createdTopicsKey: new(strings.Join(ids, ","))}
		if err := alterGroupConfigs(ctx, cl, queue, noted); err != nil {
			return err
		}
	}
	return nil
}

func incomplete(queue string, err error) error {
	return &admin.Error{
		Message: fmt.Sprintf("queue %s is incomplete: %v", queue, err),
		Hint:    "repeat the command to complete it",
		Err:     err,
	}
}

// queuePlan holds the parts of a queue that do not exist yet.
type queuePlan struct {
	spec      Spec // with the names of both topics
	configs   map[string]*string
	topics    []topicSpec
	isStarted bool // the group has a position in the topic, or members that will get it one
	warning   string

	createdTopics []string // the IDs from earlier calls
	// earlier is what the dead-letter topic held before the group existed.
	earlier DeadLetterRanges
}

func (p *queuePlan) isEmpty() bool { return len(p.configs) == 0 && len(p.topics) == 0 && p.isStarted }

type topicSpec struct {
	name        string
	partitions  int32 // 0: any
	replication int16 // 0: any
	configs     map[string]*string
}

func planQueue(ctx context.Context, cl *admin.Client, spec Spec) (plan queuePlan, err error) {
	if spec.Name == "" {
		return plan, errors.New("the name of the queue is empty")
	}
	_, err = findShareGroup(ctx, cl, spec.Name)
	isNew := errors.Is(err, kerr.GroupIDNotFound)
	if err != nil && !isNew {
		return plan, err
	}
	effective, err := effectiveGroupConfigs(ctx, cl, spec.Name)
	if err != nil {
		return plan, err
	}
	// effective includes the inherited configs, and current has only those set on the group.
	current := ownConfigs(effective)
	hasMembers, err := checkQueueGroup(ctx, cl, spec)
	if err != nil {
		return plan, err
	}
	started, err := startedPartitions(ctx, cl, spec.Name)
	if err != nil {
		return plan, err
	}
	asked := spec
	if spec, err = spec.resolveTopics(current, started); err != nil {
		return plan, err
	}
	plan.spec = spec
	if err := spec.checkTopicNames(); err != nil {
		return plan, err
	}
	plan.configs, err = spec.missingConfigs(effective)
	if err != nil {
		return plan, err
	}
	// An earlier call has at least written the group's configs.
	isBegun := admin.ConfigValue(current, deadLetterTopicKey) != ""
	mayUseExisting := isBegun || spec.UseExisting
	if isBegun && len(plan.configs) > 0 && !spec.UseExisting {
		return plan, &admin.Error{
			Message: fmt.Sprintf("queue %s already exists, without %s",
				spec.Name, strings.Join(slices.Sorted(maps.Keys(plan.configs)), ", ")),
			Hint: "add --use-existing to change it",
		}
	}
	if len(started) > 0 && !mayUseExisting { // without positions, it only has workers that await the queue
		return plan, &admin.Error{
			Message: fmt.Sprintf("share group %s already exists", spec.Name),
			Hint:    useExistingHint,
		}
	}
	if !isBegun && admin.ConfigValue(effective, offsetResetKey) != "earliest" {
		plan.warning = skippedRecordsWarning(spec, started)
	}
	plan.isStarted = hasMembers || len(started[spec.Topic]) > 0
	if err := plan.declareTopic(spec, configList(current, topicsKey), slices.Sorted(maps.Keys(started))); err != nil {
		return plan, err
	}
	plan.createdTopics = configList(current, createdTopicsKey)
	plan.topics, err = missingTopics(ctx, cl, spec, mayUseExisting)
	if err == nil && !plan.isEmpty() && !spec.UseExisting {
		err = asked.checkNamesAll(effective)
	}
	if err == nil && isNew {
		plan.earlier, err = findEarlierLetters(ctx, cl, spec)
	}
	return plan, err
}

// skippedRecordsWarning is for a group that did not start at the earliest offset. Its position does not
// tell skipped records from finished ones, so only the user can decide to go back.
func skippedRecordsWarning(spec Spec, started kadm.ShareOffsets) string {
	for _, position := range started[spec.Topic] {
		if position.StartOffset > 0 {
			return fmt.Sprintf("the consumers of %s started before it was a queue, and skipped any older records; "+
				"to deliver all records again, stop them and run: moldau group seek %[1]s --to start",
				humanize.ShellWord(spec.Name))
		}
	}
	return ""
}

// declareTopic adds the topic to those that the group declares in its config moldau.queue.topics.
// started are the topics in which the group has a position. It fails if the queue consumes only
// others, unless the topic was named in order to add it.
func (p *queuePlan) declareTopic(spec Spec, declared, started []string) error {
	if slices.Contains(declared, spec.Topic) {
		return nil
	}
	consumed := declared
	if len(declared) == 0 {
		consumed = started
	}
	isAddition := len(consumed) > 0 && !slices.Contains(consumed, spec.Topic)
	// The topic defaults to the name of the queue, so only another name shows an explicit choice.
	isOnPurpose := spec.UseExisting && spec.Topic != spec.Name
	if isAddition && !isOnPurpose {
		return &admin.Error{
			Message: fmt.Sprintf("queue %s already exists, and consumes %s instead of %s",
				spec.Name, strings.Join(consumed, ", "), spec.Topic),
			Hint: "name its topic with --topic; with --use-existing, another topic is added to the queue",
		}
	}
	// The started topics are not declared along with it. A member can subscribe to any topic, so a
	// position does not show that the topic belongs to the queue.
	p.configs[topicsKey] = new(strings.Join(append(declared, spec.Topic), ","))
	return nil
}

// findEarlierLetters returns the ranges of the dead-letter topic, unless the group exists. It looks for
// the group last, so that the ranges cannot hold a dead letter of a consumer that has just created it.
func findEarlierLetters(ctx context.Context, cl *admin.Client, spec Spec) (DeadLetterRanges, error) {
	topic, err := findTopic(ctx, cl, spec.DeadLetterTopic)
	if topic == nil {
		return DeadLetterRanges{}, err
	}
	ranges, err := FindDeadLetters(ctx, cl, Queue{Name: spec.Name, DeadLetterTopic: spec.DeadLetterTopic})
	if err != nil {
		return DeadLetterRanges{}, err
	}
	if _, err := findShareGroup(ctx, cl, spec.Name); !errors.Is(err, kerr.GroupIDNotFound) {
		return DeadLetterRanges{}, err
	}
	return ranges, nil
}

// checkQueueGroup fails if a group of the queue's name is in the way, and reports whether it has members.
func checkQueueGroup(ctx context.Context, cl *admin.Client, spec Spec) (bool, error) {
	g, err := cl.FindGroup(ctx, spec.Name)
	switch {
	case g == nil:
		return false, err
	case g.Type != admin.ShareGroupType:
		return false, &admin.Error{
			Message: fmt.Sprintf("%s is the name of a consumer group", spec.Name),
			Hint:    "choose another name for the queue, and name its topic with --topic",
		}
	}
	return g.State != "Empty", nil
}

// missingTopics returns the topics to create, after the broker has validated them. It fails if an
// existing one does not fit.
func missingTopics(ctx context.Context, cl *admin.Client, spec Spec, mayUseExisting bool) ([]topicSpec, error) {
	source := topicSpec{
		name:        spec.Topic,
		partitions:  spec.Partitions,
		replication: spec.Replication,
		configs:     spec.TopicConfigs,
	}
	deadLetters := topicSpec{
		name:    spec.DeadLetterTopic,
		configs: map[string]*string{deadLetterEnableKey: new("true"), "cleanup.policy": new("delete")},
	}
	var missing []topicSpec
	existing, err := checkTopic(ctx, cl, source, mayUseExisting)
	if err != nil {
		return nil, err
	}
	if existing == nil {
		missing = append(missing, source)
	} else {
		source.partitions = int32(len(existing.Partitions))
		source.replication = int16(admin.ReplicationOf(*existing).Min)
	}
	existing, err = checkTopic(ctx, cl, deadLetters, mayUseExisting)
	if err != nil {
		return nil, err
	}
	if existing == nil {
		deadLetters.partitions = source.partitions
		deadLetters.replication = source.replication
		deadLetters.configs["retention.ms"] = new("-1")
		deadLetters.configs["retention.bytes"] = new("-1")
		missing = slices.Insert(missing, 0, deadLetters) // before any record can fail
	}
	for _, t := range missing {
		options := t.options()
		options.DryRun = true
		if _, err := cl.CreateTopics(ctx, []string{t.name}, options); err != nil {
			return nil, err
		}
	}
	return missing, nil
}

// checkTopic returns nil if a topic does not exist. It fails if the topic differs from t.
func checkTopic(ctx context.Context, cl *admin.Client, t topicSpec, mayExist bool) (*kadm.TopicDetail, error) {
	existing, err := findTopic(ctx, cl, t.name)
	if existing == nil {
		return nil, err
	}
	if !mayExist {
		return nil, &admin.Error{
			Message: fmt.Sprintf("topic %s already exists", t.name),
			Hint:    useExistingHint,
			Err:     kerr.TopicAlreadyExists,
		}
	}
	differs := func(property string, has, wanted any) error {
		return &admin.Error{
			Message: fmt.Sprintf("topic %s already exists with %s=%v, not %v", t.name, property, has, wanted),
			Hint: "existing topics are not changed; inspect it with: moldau topic describe " +
				humanize.ShellWord(t.name),
		}
	}
	if n := len(existing.Partitions); t.partitions != 0 && n != int(t.partitions) {
		return nil, differs("partitions", n, t.partitions)
	}
	if n := admin.ReplicationOf(*existing).Min; t.replication != 0 && n != int(t.replication) {
		return nil, differs("replication-factor", n, t.replication)
	}
	if len(t.configs) == 0 {
		return existing, nil
	}
	keys := slices.Sorted(maps.Keys(t.configs))
	configs, err := cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeTopic, t.name, keys, true /* withDefaults */)
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		if value := admin.ConfigValue(configs, key); value != *t.configs[key] {
			return nil, differs(key, value, *t.configs[key])
		}
	}
	return existing, nil
}

func (t topicSpec) options() admin.CreateTopicOptions {
	return admin.CreateTopicOptions{
		Partitions:  cmp.Or(t.partitions, admin.BrokerDefault),
		Replication: cmp.Or(t.replication, admin.BrokerDefault),
		Configs:     t.configs,
	}
}

// awaitTopic returns the metadata of a topic that may just have been created.
func awaitTopic(ctx context.Context, cl *admin.Client, name string) (topic kadm.TopicDetail, err error) {
	err = admin.RetryFor(ctx, creationTimeout, func() error {
		details, err := cl.TopicDetails(ctx, name)
		topic = details[name]
		return err
	})
	return topic, err
}

// startAtEarliest creates the share group if necessary, and puts it at the start of a topic.
func startAtEarliest(ctx context.Context, cl *admin.Client, group string, topic kadm.TopicDetail) error {
	partitions := map[string][]int32{topic.Topic: topic.Partitions.Numbers()}
	starts, err := cl.ListOffsets(ctx, partitions, admin.TimestampEarliest, admin.ReadUncommitted)
	if err != nil {
		return err
	}
	err = cl.RetryUnlessPermanent(ctx, func() error {
		responses, err := cl.Kadm.AlterShareGroupOffsets(ctx, group, starts.ToCommitOffsets())
		return cmp.Or(err, responses.Error())
	})
	if err == nil || errors.Is(err, kerr.NonEmptyGroup) { // a member has joined, and starts there too
		return nil
	}
	return admin.GroupError(group, err)
}
