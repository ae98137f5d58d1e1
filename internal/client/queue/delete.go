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

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

// DeleteOptions controls Delete.
type DeleteOptions struct {
	Topics bool // also delete the topics that Create has created, unless another group uses one
	Force  bool // although the queue has unfinished or dead records
	// ValidateOnly changes nothing, and only checks that the queue has no members and, without Force, no records.
	ValidateOnly bool
	// ConfirmTopics, if set, gets the topics to delete before anything changes. Its error cancels the call.
	ConfirmTopics func(topics []string) error
}

// ErrHasRecords means that Delete needs the option Force.
var ErrHasRecords = errors.New("the queue has unfinished or dead records")

// Deleted is the result of Delete.
type Deleted struct {
	Name          string   `json:"name"`
	DeletedTopics []string `json:"deletedTopics"`
	KeptTopics    []string `json:"keptTopics"`
}

// Delete deletes a share group without members, with its configs. It checks everything before its
// first change. The group and its configs name the other parts, so they are deleted last, and a repeated
// call completes an interrupted one.
func Delete(ctx context.Context, cl *admin.Client, name string, o DeleteOptions) (Deleted, error) {
	deleted := Deleted{Name: name, DeletedTopics: []string{}, KeptTopics: []string{}}
	// The dead letters are counted only briefly, because what matters is whether there are any.
	d, err := Describe(ctx, cl, name, time.Now(), time.Second /* deadLetterBudget */)
	if errors.Is(err, kerr.GroupIDNotFound) && !o.ValidateOnly {
		return deleted, deleteLeftovers(ctx, cl, name, err)
	}
	if err != nil {
		return deleted, err
	}
	topics, err := existingTopics(ctx, cl, d.Queue)
	if err != nil {
		return deleted, err
	}
	if err := checkDeletable(d, topics, o.Force); err != nil {
		return deleted, err
	}
	if o.ValidateOnly {
		return deleted, nil
	}
	// Create has noted the IDs of the topics that it created in this config of the group.
	created := configList(d.Configs, createdTopicsKey)
	for _, t := range topics {
		if o.Topics && slices.Contains(created, ident.TopicID(t.ID).String()) {
			deleted.DeletedTopics = append(deleted.DeletedTopics, t.Topic)
		} else {
			deleted.KeptTopics = append(deleted.KeptTopics, t.Topic)
		}
	}
	if err := cl.CheckUnprotected(ctx, deleted.DeletedTopics...); err != nil {
		return deleted, err
	}
	if o.ConfirmTopics != nil && len(deleted.DeletedTopics) > 0 {
		if err := o.ConfirmTopics(deleted.DeletedTopics); err != nil {
			return deleted, err
		}
	}
	if err := deleteUnsharedTopics(ctx, cl, name, deleted.DeletedTopics); err != nil {
		return deleted, err
	}
	if !slices.Contains(deleted.KeptTopics, d.DeadLetterTopic) {
		d.DeadLetterTopic = "" // it no longer exists, so deleteSettings deletes the position in it
	}
	if err := deleteGroupIfExists(ctx, cl, name); err != nil {
		return deleted, err
	}
	return deleted, deleteSettings(ctx, cl, d.Queue)
}

// CheckGroupDeletion returns an error if one of the groups is a queue that Delete would refuse. A front end
// calls it before it deletes groups of any type.
func CheckGroupDeletion(ctx context.Context, cl *admin.Client, groups ...string) error {
	for _, name := range groups {
		if owner, ok := strings.CutSuffix(name, redriveGroupSuffix); ok && cl.IsShareGroup(ctx, owner) {
			return &admin.Error{
				Message: fmt.Sprintf("group %s says which dead letters of the queue %s have been redriven; "+
					"without it, the next redrive would run them again", name, owner),
				Hint: "it is deleted with the queue: moldau queue delete " + humanize.ShellWord(owner),
			}
		}
		if !cl.IsShareGroup(ctx, name) {
			continue
		}
		_, err := Delete(ctx, cl, name, DeleteOptions{ValidateOnly: true})
		if refusal, ok := errors.AsType[*admin.Error](err); ok && errors.Is(err, ErrHasRecords) {
			hint := "to delete it anyway, run: moldau queue delete " + humanize.ShellWord(name) + " --force"
			return &admin.Error{Message: refusal.Message, Hint: hint}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// DeleteGroups is admin.Client.DeleteGroups for groups of any type. A queue among them stops holding back the
// retention of its topics.
func DeleteGroups(ctx context.Context, cl *admin.Client, groups []string) ([]string, error) {
	deleted, err := cl.DeleteGroups(ctx, groups)
	for _, name := range deleted {
		configs, _ := groupConfigs(ctx, cl, name) // deleting a consumer group needs no right to read these
		if admin.ConfigValue(configs, topicsKey) != "" {
			err = errors.Join(err, alterGroupConfigs(ctx, cl, name, map[string]*string{topicsKey: nil}))
		}
	}
	return deleted, err
}

func deleteGroupIfExists(ctx context.Context, cl *admin.Client, group string) error {
	if _, err := cl.DeleteGroups(ctx, []string{group}); !errors.Is(err, kerr.GroupIDNotFound) {
		return err
	}
	return nil
}

// existingTopics returns the topics of a queue, and then its dead-letter topic.
func existingTopics(ctx context.Context, cl *admin.Client, q Queue) ([]kadm.TopicDetail, error) {
	var existing []kadm.TopicDetail
	for _, name := range append(slices.Clip(q.Topics), q.DeadLetterTopic) {
		if name == "" {
			continue
		}
		topic, err := findTopic(ctx, cl, name)
		if err != nil {
			return nil, err
		}
		if topic != nil {
			existing = append(existing, *topic)
		}
	}
	return existing, nil
}

func checkDeletable(d Description, topics []kadm.TopicDetail, force bool) error {
	if d.Members > 0 {
		return &admin.Error{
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
	return &admin.Error{
		Message: fmt.Sprintf("queue %s %s", d.Name, reason),
		Hint:    "add --force to delete it anyway",
		Err:     ErrHasRecords,
	}
}

// deleteUnsharedTopics deletes all topics, or none if a group other than the queue's uses one of them.
func deleteUnsharedTopics(ctx context.Context, cl *admin.Client, queue string, topics []string) error {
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
		used, err := topicsOfGroup(ctx, cl, g)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return err
		}
		if i := slices.IndexFunc(topics, func(topic string) bool { return slices.Contains(used, topic) }); i >= 0 {
			return &admin.Error{
				Message: fmt.Sprintf("nothing was deleted: group %s also uses topic %s", g.Name, topics[i]),
				Hint:    "delete the queue without --delete-topics, and single topics with: moldau topic delete",
			}
		}
	}
	_, err = cl.DeleteTopics(ctx, topics, admin.DeleteTopicOptions{IfExists: true})
	return err
}

func topicsOfGroup(ctx context.Context, cl *admin.Client, g admin.GroupSummary) ([]string, error) {
	if g.Type == "share" {
		q, err := Find(ctx, cl, g.Name)
		return append(q.Topics, q.DeadLetterTopic), err
	}
	committed, err := cl.Kadm.FetchOffsets(ctx, g.Name)
	if err != nil {
		return nil, admin.GroupError(g.Name, err)
	}
	if g.State == "Empty" {
		return slices.Sorted(maps.Keys(committed)), nil
	}
	_, assigned, err := cl.DescribeMembers(ctx, g.Name)
	return slices.AppendSeq(slices.Collect(maps.Keys(committed)), maps.Keys(assigned)), err
}

// deleteLeftovers deletes what an interrupted creation or deletion has left without a group. It
// returns notFound if there is nothing. It keeps the topics even with the option Topics, because
// without the group it cannot tell whether they have unfinished records.
func deleteLeftovers(ctx context.Context, cl *admin.Client, name string, notFound error) error {
	configs, err := groupConfigs(ctx, cl, name)
	// Create writes these configs before it creates the topics and the group, and Delete
	// deletes them last.
	deadLetterTopic := admin.ConfigValue(configs, deadLetterTopicKey)
	if err != nil || deadLetterTopic+admin.ConfigValue(configs, topicsKey) == "" {
		return cmp.Or(err, notFound)
	}
	q := Queue{Name: name, Configs: configs}
	if deadLetterTopic == "" {
		return deleteSettings(ctx, cl, q)
	}
	topic, err := findTopic(ctx, cl, deadLetterTopic)
	if err != nil {
		return err
	}
	if topic != nil {
		q.DeadLetterTopic = topic.Topic
	}
	return deleteSettings(ctx, cl, q)
}

// retirePosition handles the committed offsets that say how far the queue's dead letters are
// redriven. It moves this position to the end of the dead-letter topic, so that a later group of
// that name does not inherit the dead letters. Without that topic, it deletes the position.
func retirePosition(ctx context.Context, cl *admin.Client, q Queue) error {
	if q.DeadLetterTopic == "" {
		return deleteGroupIfExists(ctx, cl, RedriveGroup(q.Name))
	}
	ranges, err := FindDeadLetters(ctx, cl, q)
	if err != nil {
		return err
	}
	// This commits the ends of the ranges, so that their dead letters count as redriven.
	return skipDeadLetters(ctx, cl, ranges)
}

// deleteSettings retires the position, and deletes those configs that apply to share groups.
func deleteSettings(ctx context.Context, cl *admin.Client, q Queue) error {
	if err := retirePosition(ctx, cl, q); err != nil {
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
	return alterGroupConfigs(ctx, cl, q.Name, deletions)
}
