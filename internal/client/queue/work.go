package queue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// TopicsToConsume returns the requested topics of a queue, or all that it declares in its config
// moldau.queue.topics. A queue is a share group whose configs name its topics and its dead-letter
// topic. It fails if the queue or a topic does not exist, or if the queue declares other topics. A
// consumer that joined anyway would create a share group without those configs, or make the queue
// consume someone else's topic.
//
// Without DESCRIBE_CONFIGS on the group, the queue appears to declare none. The topics must then be
// requested, unless the group uses only the topic of its own name.
func TopicsToConsume(ctx context.Context, cl *admin.Client, queue string, requested []string) ([]string, error) {
	q, err := findQueueAsConsumer(ctx, cl, queue)
	if err != nil {
		return nil, err
	}
	topics, err := q.SelectTopics(requested)
	if err != nil {
		return nil, err
	}
	_, err = cl.TopicDetails(ctx, topics...)
	return topics, err
}

// findQueueAsConsumer omits the configs if the user may not describe them.
func findQueueAsConsumer(ctx context.Context, cl *admin.Client, queue string) (Queue, error) {
	q, err := findQueueWithoutConfigs(ctx, cl, queue)
	if err != nil {
		return q, err
	}
	q.Configs, err = groupConfigs(ctx, cl, queue)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		return q, nil
	}
	return q, err
}

// SelectTopics applies the rules of TopicsToConsume to the name, the configs and the topics in use of q.
func (q Queue) SelectTopics(requested []string) ([]string, error) {
	declared := q.declaredTopics()
	for _, topic := range requested {
		if len(declared) > 0 && !slices.Contains(declared, topic) {
			return nil, &admin.Error{
				Message: fmt.Sprintf("queue %s consumes %s, not %s", q.Name, strings.Join(declared, ", "), topic),
				Hint: fmt.Sprintf("add it with: moldau queue create %s --topic %s --use-existing",
					humanize.ShellWord(q.Name), humanize.ShellWord(topic)),
			}
		}
	}
	switch {
	case len(requested) > 0:
		return sortedSet(requested), nil
	case len(declared) > 0:
		return declared, nil
	case slices.Equal(q.Topics, []string{q.Name}): // q.Topics are the topics in use
		return q.Topics, nil
	}
	return nil, &admin.Error{
		Message: fmt.Sprintf("queue %s has no config %s that you may describe", q.Name, topicsKey),
		Hint:    "name its topics with --topic",
	}
}

// HasReadyRecords reports whether a queue may have records to deliver now in the topics. It fails unless
// the leader of every partition has answered. It needs DESCRIBE on the group and the topics.
func HasReadyRecords(ctx context.Context, cl *admin.Client, queue string, topics []string) (bool, error) {
	details, err := cl.TopicDetails(ctx, topics...)
	if err != nil {
		return false, err
	}
	hasReady := false
	for _, topic := range topics {
		for _, p := range describeQueueTopic(ctx, cl, Queue{Name: queue}, details[topic], time.Now()) {
			if p.Backlog == nil { // the leader has not answered
				return false, fmt.Errorf("partition %d of %s: %s", p.Partition, p.Topic, p.Error)
			}
			isUnstarted := p.Start == nil && *p.End > 0 // it has had records, and the group has not fetched from it
			hasReady = hasReady || p.Ready > 0 || isUnstarted
		}
	}
	return hasReady, nil
}

// CountUnfinished returns the records of a topic that a queue has neither delivered nor given up. It has the
// conditions of HasReadyRecords.
func CountUnfinished(ctx context.Context, cl *admin.Client, queue, topic string) (n int64, err error) {
	details, err := cl.TopicDetails(ctx, topic)
	if err != nil {
		return 0, err
	}
	for _, p := range describeQueueTopic(ctx, cl, Queue{Name: queue}, details[topic], time.Now()) {
		if p.Backlog == nil {
			return 0, fmt.Errorf("partition %d of %s: %s", p.Partition, p.Topic, p.Error)
		}
		n += p.Unfinished()
	}
	return n, nil
}

// AttemptLimit returns how often a queue delivers a record, or 0 if it never gives one up. It needs
// DESCRIBE_CONFIGS on the group.
func AttemptLimit(ctx context.Context, cl *admin.Client, queue string) (int64, error) {
	configs, err := effectiveGroupConfigs(ctx, cl, queue)
	isSet := func(c admin.ConfigEntry) bool { return c.Key == attemptsKey && c.Source != admin.SourceDefault }
	if admin.ConfigValue(configs, deadLetterTopicKey) == "" && !slices.ContainsFunc(configs, isSet) {
		return 0, err
	}
	return configInt(configs, attemptsKey), err
}

// ExplainJoin rewords err if it means that a member of a consumer group has tried to join a queue.
func ExplainJoin(ctx context.Context, cl *admin.Client, group string, err error) error {
	if !errors.Is(err, kerr.InconsistentGroupProtocol) {
		return err
	}
	if _, findErr := findShareGroup(ctx, cl, group); findErr != nil {
		return err
	}
	return &admin.Error{
		Message: fmt.Sprintf("%s is a queue, not a consumer group", group),
		Hint: fmt.Sprintf("consume it with: moldau queue work %s -- cat; or only look, without --group",
			humanize.ShellWord(group)),
		Err: err,
	}
}
