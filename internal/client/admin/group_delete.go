package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/core/access"
)

// DeleteGroups deletes groups that have no members, with their committed offsets. It returns the
// deleted ones, sorted, and the joined errors of the others. The result is nil if the whole request has
// failed.
func (cl *Client) DeleteGroups(ctx context.Context, names []string) ([]string, error) {
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	responses, err := cl.Kadm.DeleteGroups(limited, names...)
	if err != nil && len(names) == 1 {
		return nil, GroupError(names[0], err)
	}
	if err != nil {
		return nil, Translate(err)
	}
	deleted := []string{}
	var errs []error
	for _, r := range responses.Sorted() {
		if r.Err != nil {
			errs = append(errs, GroupError(r.Group, r.Err))
			continue
		}
		deleted = append(deleted, r.Group)
	}
	return deleted, errors.Join(errs...)
}

// CheckDeleteGroups returns the errors that DeleteGroups would return for existing groups.
func (cl *Client) CheckDeleteGroups(ctx context.Context, groups []GroupSummary) error {
	var names []string
	var errs []error
	for _, g := range groups {
		names = append(names, g.Name)
		if g.State != "Empty" && g.State != "Dead" {
			errs = append(errs, GroupError(g.Name, kerr.NonEmptyGroup))
		}
	}
	return cmp.Or(cl.checkMayDelete(ctx, access.Group, names...), errors.Join(errs...))
}

// CheckDeleteOffsets returns the errors that DeleteOffsets would return.
func (cl *Client) CheckDeleteOffsets(ctx context.Context, group string, topics []string) error {
	if err := cl.checkMayDelete(ctx, access.Group, group); err != nil {
		return err
	}
	committed, err := cl.FetchCommittedOffsets(ctx, group)
	if err != nil {
		return err
	}
	g, assigned, err := cl.DescribeMembers(ctx, group)
	if err != nil {
		return err
	}
	if g.Type == ShareGroupType && len(g.Members) > 0 {
		return GroupError(group, kerr.NonEmptyGroup)
	}
	var errs []error
	for _, topic := range topics {
		switch {
		case len(committed[topic]) == 0:
			errs = append(errs, noOffsetsForTopic(group, topic))
		case slices.Contains(g.subscribed, topic) || len(assigned[topic]) > 0:
			errs = append(errs, GroupError(group, TranslateFor(kerr.GroupSubscribedToTopic, topic)))
		}
	}
	return errors.Join(errs...)
}

// DeleteOffsets deletes the committed offsets of a group of any type in some topics. It returns the
// deleted offsets, and the joined errors of the others.
func (cl *Client) DeleteOffsets(ctx context.Context, group string, topics []string) ([]GroupOffset, error) {
	if cl.IsShareGroup(ctx, group) {
		return cl.deleteShareOffsets(ctx, group, topics)
	}
	committed, err := cl.FetchCommittedOffsets(ctx, group)
	if err != nil {
		return nil, err
	}
	var errs []error
	var partitions kadm.TopicsSet
	for _, topic := range topics {
		if len(committed[topic]) == 0 {
			errs = append(errs, noOffsetsForTopic(group, topic))
		}
		for p := range committed[topic] {
			partitions.Add(topic, p)
		}
	}
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	responses, err := cl.Kadm.DeleteOffsets(limited, group, partitions)
	if err != nil {
		return nil, errors.Join(append(errs, GroupError(group, err))...)
	}
	var deleted []GroupOffset
	for _, topic := range slices.Sorted(maps.Keys(partitions)) {
		for _, p := range slices.Sorted(maps.Keys(partitions[topic])) {
			if err := responses[topic][p]; err != nil {
				errs = append(errs, GroupError(group, TranslateFor(err, topic)))
				continue
			}
			offset := GroupOffset{Group: group, Topic: topic, Partition: p, Offset: committed[topic][p]}
			deleted = append(deleted, offset)
		}
	}
	return deleted, errors.Join(errs...)
}
