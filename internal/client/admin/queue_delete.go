package admin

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

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

// DeleteQueueOptions controls DeleteQueue.
type DeleteQueueOptions struct {
	Topics bool // also delete the topics that CreateQueue has created, unless another group uses one
	Force  bool // although the queue has unfinished or dead records
	// ValidateOnly changes nothing, and only checks that the queue has no members and, without Force, no records.
	ValidateOnly bool
	// ConfirmTopics, if set, gets the topics to delete before anything changes. Its error cancels the call.
	ConfirmTopics func(topics []string) error
}

// ErrQueueHasRecords means that DeleteQueue needs the option Force.
var ErrQueueHasRecords = errors.New("the queue has unfinished or dead records")

// DeletedQueue is the result of DeleteQueue.
type DeletedQueue struct {
	Name          string   `json:"name"`
	DeletedTopics []string `json:"deletedTopics"`
	KeptTopics    []string `json:"keptTopics"`
}

// DeleteQueue deletes a share group without members, with its configs. It checks everything before its
// first change. The group and its configs name the other parts, so they are deleted last, and a repeated
// call completes an interrupted one.
func (cl *Client) DeleteQueue(ctx context.Context, name string, o DeleteQueueOptions) (DeletedQueue, error) {
	deleted := DeletedQueue{Name: name, DeletedTopics: []string{}, KeptTopics: []string{}}
	// The dead letters are counted only briefly, because what matters is whether there are any.
	d, err := cl.DescribeQueue(ctx, name, time.Now(), time.Second /* deadLetterBudget */)
	if errors.Is(err, kerr.GroupIDNotFound) && !o.ValidateOnly {
		return deleted, cl.deleteLeftovers(ctx, name, err)
	}
	if err != nil {
		return deleted, err
	}
	topics, err := cl.existingTopics(ctx, d.Queue)
	if err != nil {
		return deleted, err
	}
	if err := checkDeletable(d, topics, o.Force); err != nil {
		return deleted, err
	}
	if o.ValidateOnly {
		return deleted, nil
	}
	// CreateQueue has noted the IDs of the topics that it created in this config of the group.
	created := configList(d.Configs, createdTopicsKey)
	for _, t := range topics {
		if o.Topics && slices.Contains(created, ident.TopicID(t.ID).String()) {
			deleted.DeletedTopics = append(deleted.DeletedTopics, t.Topic)
		} else {
			deleted.KeptTopics = append(deleted.KeptTopics, t.Topic)
		}
	}
	if o.ConfirmTopics != nil && len(deleted.DeletedTopics) > 0 {
		if err := o.ConfirmTopics(deleted.DeletedTopics); err != nil {
			return deleted, err
		}
	}
	if err := cl.deleteUnsharedTopics(ctx, name, deleted.DeletedTopics); err != nil {
		return deleted, err
	}
	if !slices.Contains(deleted.KeptTopics, d.DeadLetterTopic) {
		d.DeadLetterTopic = "" // it no longer exists, so deleteSettings deletes the position in it
	}
	if err := cl.deleteGroupIfExists(ctx, name); err != nil {
		return deleted, err
	}
	return deleted, cl.deleteSettings(ctx, d.Queue)
}

func (cl *Client) deleteGroupIfExists(ctx context.Context, group string) error {
	if _, err := cl.DeleteGroups(ctx, []string{group}); !errors.Is(err, kerr.GroupIDNotFound) {
		return err
	}
	return nil
}

// existingTopics returns the topics of a queue, and then its dead-letter topic.
func (cl *Client) existingTopics(ctx context.Context, q Queue) ([]kadm.TopicDetail, error) {
	var existing []kadm.TopicDetail
	for _, name := range append(slices.Clip(q.Topics), q.DeadLetterTopic) {
		if name == "" {
			continue
		}
		topic, err := cl.findTopic(ctx, name)
		if err != nil {
			return nil, err
		}
		if topic != nil {
			existing = append(existing, *topic)
		}
	}
	return existing, nil
}

func checkDeletable(d QueueDescription, topics []kadm.TopicDetail, force bool) error {
	if d.Members > 0 {
		return &Error{
			Message: fmt.Sprintf("queue %s has %s", d.Name, humanize.Plural(int64(d.Members), "member")),
			Hint:    "stop its consumers first; one that was killed stays a member for about 45 seconds",
			Err:     kerr.NonEmptyGroup,
		}
	}
	var reason string
	switch {
	case force || len(topics) == 0:
		return nil
	case len(d.Problems) > 0:
		reason = "may have records: " + d.Problems[0]
	case d.Unfinished() > 0:
		reason = "has " + humanize.Plural(d.Unfinished(), "unfinished record")
	case d.Dead != nil && d.Dead.Records > 0:
		reason = "has " + humanize.Plural(d.Dead.Records, "dead letter")
	default:
		return nil
	}
	return &Error{
		Message: fmt.Sprintf("queue %s %s", d.Name, reason),
		Hint:    "add --force to delete it anyway",
		Err:     ErrQueueHasRecords,
	}
}

// deleteUnsharedTopics deletes all topics, or none if a group other than the queue's uses one of them.
func (cl *Client) deleteUnsharedTopics(ctx context.Context, queue string, topics []string) error {
	if len(topics) == 0 {
		return nil
	}
	groups, err := cl.ListGroups(ctx, nil /* states */, nil /* types */)
	if err != nil {
		return err
	}
	for _, g := range groups {
		// The redrive group only stores how far the queue's dead letters have been offered again.
		if g.Name == queue || g.Name == RedriveGroup(queue) {
			continue
		}
		used, err := cl.topicsOfGroup(ctx, g)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return err
		}
		if i := slices.IndexFunc(topics, func(topic string) bool { return slices.Contains(used, topic) }); i >= 0 {
			return &Error{
				Message: fmt.Sprintf("nothing was deleted: group %s also uses topic %s", g.Name, topics[i]),
				Hint:    "delete the queue without --delete-topics, and single topics with: moldau topic delete",
			}
		}
	}
	_, err = cl.DeleteTopics(ctx, topics, DeleteTopicOptions{IfExists: true})
	return err
}

func (cl *Client) topicsOfGroup(ctx context.Context, g GroupSummary) ([]string, error) {
	if g.Type == "share" {
		q, err := cl.FindQueue(ctx, g.Name)
		return append(q.Topics, q.DeadLetterTopic), err
	}
	committed, err := cl.kadm.FetchOffsets(ctx, g.Name)
	if err != nil {
		return nil, GroupError(g.Name, err)
	}
	if g.State == "Empty" {
		return slices.Sorted(maps.Keys(committed)), nil
	}
	_, assigned, err := cl.DescribeMembers(ctx, g.Name)
	return slices.Sorted(maps.Keys(union(committed, assigned))), err
}

// deleteLeftovers deletes what an interrupted creation or deletion has left without a group. It
// returns notFound if there is nothing. It keeps the topics even with the option Topics, because
// without the group it cannot tell whether they have unfinished records.
func (cl *Client) deleteLeftovers(ctx context.Context, name string, notFound error) error {
	configs, err := cl.groupConfigs(ctx, name)
	// CreateQueue writes this config before it creates the topics and the group, and DeleteQueue
	// deletes it last.
	if err != nil || configValue(configs, deadLetterTopicKey) == "" {
		return cmp.Or(err, notFound)
	}
	q := Queue{Name: name, Configs: configs}
	topic, err := cl.findTopic(ctx, configValue(configs, deadLetterTopicKey))
	if err != nil {
		return err
	}
	if topic != nil {
		q.DeadLetterTopic = topic.Topic
	}
	return cl.deleteSettings(ctx, q)
}

// retirePosition handles the committed offsets that say how far the queue's dead letters are
// redriven. It moves this position to the end of the dead-letter topic, so that a later group of
// that name does not inherit the dead letters. Without that topic, it deletes the position.
func (cl *Client) retirePosition(ctx context.Context, q Queue) error {
	if q.DeadLetterTopic == "" {
		return cl.deleteGroupIfExists(ctx, RedriveGroup(q.Name))
	}
	ranges, err := cl.FindDeadLetters(ctx, q)
	if err != nil {
		return err
	}
	// This commits the ends of the ranges, so that their dead letters count as redriven.
	return cl.skipDeadLetters(ctx, ranges)
}

// deleteSettings retires the position, and deletes those configs that apply to share groups.
func (cl *Client) deleteSettings(ctx context.Context, q Queue) error {
	if err := cl.retirePosition(ctx, q); err != nil {
		return err
	}
	deletions := map[string]*string{}
	for _, c := range q.Configs {
		if strings.Contains(c.Key, "share.") || strings.Contains(c.Key, "queue.") {
			deletions[c.Key] = nil
		}
	}
	if len(deletions) == 0 {
		return nil
	}
	return cl.alterGroupConfigs(ctx, q.Name, deletions)
}
