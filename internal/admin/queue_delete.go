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

	"github.com/twmb/franz-go/pkg/kerr"
)

// DeleteQueueOptions controls DeleteQueue.
type DeleteQueueOptions struct {
	Topics bool // also delete the topics and the dead-letter topic, unless another group uses one
	Force  bool // although the queue has unfinished or dead records
}

// DeletedQueue is the result of DeleteQueue.
type DeletedQueue struct {
	Name          string   `json:"name"`
	DeletedTopics []string `json:"deletedTopics"`
	KeptTopics    []string `json:"keptTopics"`
}

// DeleteQueue deletes a share group without members, with its configs and its redrive position. It
// checks everything before its first change. The group and its configs name the other parts, so they
// are deleted last, and a repeated call completes an interrupted one.
func (cl *Client) DeleteQueue(ctx context.Context, name string, o DeleteQueueOptions) (DeletedQueue, error) {
	deleted := DeletedQueue{Name: name, DeletedTopics: []string{}, KeptTopics: []string{}}
	d, err := cl.DescribeQueue(ctx, name, time.Now(), time.Second)
	if errors.Is(err, kerr.GroupIDNotFound) {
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
	if o.Topics {
		deleted.DeletedTopics = topics
		err = cl.deleteUnsharedTopics(ctx, name, topics)
	} else {
		deleted.KeptTopics = topics
	}
	if err != nil {
		return deleted, err
	}
	if err := cl.deleteGroupIfExists(ctx, name); err != nil {
		return deleted, err
	}
	return deleted, cl.deletePositionAndConfigs(ctx, name, d.Configs)
}

func (cl *Client) deleteGroupIfExists(ctx context.Context, group string) error {
	_, err := cl.kadm.DeleteGroup(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return GroupError(group, err)
	}
	return nil
}

// existingTopics returns the topics of a queue, and then its dead-letter topic.
func (cl *Client) existingTopics(ctx context.Context, q Queue) ([]string, error) {
	existing := []string{}
	for _, name := range append(slices.Clip(q.Topics), q.DeadLetterTopic) {
		if name == "" {
			continue
		}
		topic, err := cl.findTopic(ctx, name)
		if err != nil {
			return nil, err
		}
		if topic != nil {
			existing = append(existing, name)
		}
	}
	return existing, nil
}

func checkDeletable(d QueueDescription, topics []string, force bool) error {
	if d.Members > 0 {
		return &Error{
			Message: fmt.Sprintf("queue %s has %s", d.Name, plural(int64(d.Members), "member")),
			Hint:    "stop its consumers first",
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
		reason = "has " + plural(d.Unfinished(), "unfinished record")
	case d.Dead != nil && d.Dead.Records > 0:
		reason = "has " + plural(d.Dead.Records, "dead letter")
	default:
		return nil
	}
	return &Error{Message: fmt.Sprintf("queue %s %s", d.Name, reason), Hint: "add --force to delete it anyway"}
}

// deleteUnsharedTopics deletes all topics, or none if a group other than the queue's uses one of them.
func (cl *Client) deleteUnsharedTopics(ctx context.Context, queue string, topics []string) error {
	groups, err := cl.ListGroups(ctx, nil, nil)
	if err != nil {
		return err
	}
	for _, g := range groups {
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
	for _, topic := range topics {
		r, err := cl.kadm.DeleteTopic(ctx, topic)
		if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return TranslateError(err, topic, r.ErrMessage)
		}
	}
	return nil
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

// deleteLeftovers deletes what an interrupted creation or deletion has left without a
// group. It returns notFound if there is nothing.
func (cl *Client) deleteLeftovers(ctx context.Context, name string, notFound error) error {
	configs, err := cl.groupConfigs(ctx, name)
	if err != nil || configValue(configs, deadLetterTopicKey) == "" {
		return cmp.Or(err, notFound)
	}
	return cl.deletePositionAndConfigs(ctx, name, configs)
}

// deletePositionAndConfigs deletes the RedriveGroup, and those configs that apply to share groups.
func (cl *Client) deletePositionAndConfigs(ctx context.Context, name string, configs []ConfigEntry) error {
	if err := cl.deleteGroupIfExists(ctx, RedriveGroup(name)); err != nil {
		return err
	}
	deletions := map[string]*string{}
	for _, c := range configs {
		if strings.Contains(c.Key, "share.") || strings.HasPrefix(c.Key, "errors.deadletterqueue.") {
			deletions[c.Key] = nil
		}
	}
	if len(deletions) == 0 {
		return nil
	}
	err := cl.alterGroupConfigs(ctx, name, deletions)
	cl.AwaitPropagation(ctx)
	return err
}
