package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/connectorname"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// SeekOptions selects the new offsets of a group: either To in Topics, or Offsets.
type SeekOptions struct {
	To         Position // such as the start, the end, an offset or a time
	Topics     []string // if empty, all topics for which the group has committed offsets
	Partitions []int32  // of each topic; if nil, all
	// PartitionsOf replaces Partitions for some of the topics.
	PartitionsOf map[string][]int32

	Offsets Offsets // if not empty, To, Topics and Partitions are ignored
	Source  string  // the origin of Offsets, such as a file name, for error messages

	// Expected are the changes of a preview. The seek fails if one no longer starts from the same state.
	Expected []OffsetChange

	DryRun bool // compute the changes without committing them
}

// SeekGroup sets the committed offsets of a group that has no active members, or the start offsets
// of a share group. It returns the changes, sorted by topic and partition. It erases the metadata of
// those offsets, except for what describes the state of a streams application. It leaves a share group's
// partition alone if its start offset stays, because the broker would forget its unfinished records.
func (cl *Client) SeekGroup(ctx context.Context, group string, o SeekOptions) ([]OffsetChange, error) {
	if sink, ok := connectorname.ParseReadersGroup(connectorname.Postgres, connectorname.Sink, group); ok {
		return nil, &Error{
			Message: fmt.Sprintf("the offsets of group %s are only a copy, which the sink %s would overwrite; "+
				"to move the sink, stop it and change its rows in the table moldau_offsets", group, sink),
		}
	}
	before, err := cl.FetchCommittedOffsets(ctx, group)
	hasNoOffsets := errors.Is(err, errNoOffsets) || errors.Is(err, kerr.GroupIDNotFound)
	needsOffsets := len(o.Offsets) == 0 && len(o.Topics) == 0
	// A group without offsets is an error only if they must tell which topics to seek in.
	if err != nil && (needsOffsets || !hasNoOffsets) {
		return nil, err
	}
	var after Offsets
	if len(o.Offsets) > 0 {
		after, err = cl.validateSeekOffsets(ctx, o.Offsets, o.Source)
	} else {
		after, err = cl.ResolveSeekOffsets(ctx, o, before)
	}
	if err != nil {
		return nil, err
	}
	isShare := cl.IsShareGroup(ctx, group)
	var progress Progress
	if isShare {
		if progress, err = cl.fetchShareProgress(ctx, group); err != nil {
			return nil, err
		}
	}
	changes := []OffsetChange{}
	moved := Offsets{}
	for _, at := range after.ToSortedList(group) {
		c := OffsetChange{Topic: at.Topic, Partition: at.Partition, After: at.Offset}
		c.Before = before.Lookup(at.Topic, at.Partition)
		if !isShare || c.Before == nil || *c.Before != c.After {
			c.Unfinished = progress.Unfinished.Lookup(at.Topic, at.Partition)
			moved.Set(at.Topic, at.Partition, at.Offset)
		}
		changes = append(changes, c)
	}
	if err := checkExpected(group, changes, o.Expected); err != nil {
		return nil, err
	}
	if o.DryRun || len(moved) == 0 {
		return changes, cl.checkNoMembers(ctx, group)
	}
	if isShare {
		return changes, cl.alterShareOffsets(ctx, group, moved)
	}
	return changes, cl.moveOffsets(ctx, group, moved)
}

// checkExpected compares the offsets from which two sorted lists of changes start. expected may be nil.
func checkExpected(group string, changes, expected []OffsetChange) error {
	hasSameStart := func(a, b OffsetChange) bool {
		return a.Topic == b.Topic && a.Partition == b.Partition && reflect.DeepEqual(a.Before, b.Before)
	}
	if expected != nil && !slices.EqualFunc(changes, expected, hasSameStart) {
		return &Error{
			Message: fmt.Sprintf("the offsets of group %s have changed since the preview, so nothing was reset", group),
			Hint:    "make a new preview",
		}
	}
	return nil
}

// IsUnknownGroup reports whether the brokers say that a group does not exist. SeekGroup creates such a group.
func (cl *Client) IsUnknownGroup(ctx context.Context, group string) bool {
	_, _, err := cl.DescribeMembers(ctx, group)
	return errors.Is(err, kerr.GroupIDNotFound)
}

// moveOffsets sets the offsets of a consumer group that has no active members.
func (cl *Client) moveOffsets(ctx context.Context, group string, to Offsets) error {
	committed, err := cl.Kadm.FetchOffsets(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return GroupError(group, err)
	}
	moved, err := to.withMetadataOf(committed)
	if err != nil {
		return GroupError(group, err)
	}
	return cl.CommitOffsets(ctx, group, moved)
}

// withMetadataOf returns o for a commit, with the part of the committed metadata that describes the
// state of a streams application. It fails if that is unknown, because the commit would erase it.
func (o Offsets) withMetadataOf(committed kadm.OffsetResponses) (kadm.Offsets, error) {
	moved := o.ToCommitOffsets()
	for _, offset := range moved.Sorted() {
		old := committed[offset.Topic][offset.Partition]
		if old.Err != nil {
			return nil, TranslateFor(old.Err, offset.Topic)
		}
		offset.Metadata = offsetmeta.Move(old.Metadata)
		moved[offset.Topic][offset.Partition] = offset
	}
	return moved, nil
}

// checkNoMembers returns the error that CommitOffsets would meet in a group with active members.
func (cl *Client) checkNoMembers(ctx context.Context, group string) error {
	// Errors are ignored. A seek creates a missing group, and the coordinator checks the real
	// commit.
	described, _, _ := cl.DescribeMembers(ctx, group)
	if len(described.Members) > 0 {
		// That is the coordinator's response to a commit from outside a group that has members.
		return GroupError(group, kerr.UnknownMemberID)
	}
	return nil
}

// OffsetChange is the committed offset of one partition before and after a seek.
type OffsetChange struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Before    *int64 `json:"before"` // nil if no offset was committed
	After     int64  `json:"after"`
	// Unfinished counts the records of a share group whose state the change discards. Those before After are
	// dropped, and all from After on are delivered anew. Only queue.CountRedriven includes the redriven ones.
	Unfinished *int64 `json:"unfinished,omitempty"`
}

// CommitOffsets commits offsets for a group that has no active members.
func (cl *Client) CommitOffsets(ctx context.Context, group string, offsets kadm.Offsets) error {
	limited, cancel := cl.limitOperation(ctx)
	defer cancel()
	responses, err := cl.Kadm.CommitOffsets(limited, group, offsets)
	if err == nil {
		err = responses.Error()
	}
	if err != nil {
		return GroupError(group, err)
	}
	return nil
}

// ResolveSeekOffsets resolves o.To in the selected partitions of o.Topics or, if that is empty, of the
// topics in before. It returns an error if an offset is out of range.
func (cl *Client) ResolveSeekOffsets(ctx context.Context, o SeekOptions, before Offsets) (Offsets, error) {
	if len(o.Topics) == 0 {
		o.Topics = slices.Sorted(maps.Keys(before))
	}
	partitions := make(map[string][]int32)
	for _, topic := range o.Topics {
		numbers := o.PartitionsOf[topic]
		if numbers == nil {
			numbers = o.Partitions
		}
		selected, err := cl.SelectPartitions(ctx, []string{topic}, numbers)
		if err != nil {
			return nil, err
		}
		maps.Copy(partitions, selected)
	}
	bounds, err := cl.FetchOffsetBounds(ctx, partitions, ReadUncommitted)
	if err != nil {
		return nil, err
	}
	after, err := cl.ResolvePosition(ctx, o.To, partitions, bounds)
	if err != nil {
		return nil, err
	}
	return after, bounds.CheckInRange(after,
		"specify an offset that is valid in all partitions, or select one with --topic NAME:PARTITION")
}

// validateSeekOffsets checks offsets from source against the cluster and returns a copy in which
// any offset below the log start offset is raised to it.
func (cl *Client) validateSeekOffsets(ctx context.Context, saved Offsets, source string) (Offsets, error) {
	partitions := make(map[string][]int32)
	details, err := cl.TopicDetails(ctx, slices.Sorted(maps.Keys(saved))...)
	if err != nil {
		return nil, err
	}
	for topic := range saved {
		partitions[topic] = slices.Sorted(maps.Keys(saved[topic]))
		for _, p := range partitions[topic] {
			if _, ok := details[topic].Partitions[p]; !ok {
				return nil, &Error{
					Message: fmt.Sprintf("%s: topic %s has no partition %d", source, topic, p),
					Hint:    "moldau topic describe " + humanize.ShellWord(topic),
				}
			}
		}
	}
	bounds, err := cl.FetchOffsetBounds(ctx, partitions, ReadUncommitted)
	if err != nil {
		return nil, err
	}
	after := make(Offsets)
	for topic := range saved {
		for p, at := range saved[topic] {
			after.Set(topic, p, max(at, bounds.Start[topic][p]))
		}
	}
	return after, bounds.CheckInRange(after, "correct the line in "+source)
}

// errNoOffsets means that a group has no committed offsets.
var errNoOffsets = errors.New("no committed offsets")

// FetchCommittedOffsets returns a group's committed offsets, or the start offsets of a share group.
// It returns an error if there are none.
func (cl *Client) FetchCommittedOffsets(ctx context.Context, name string) (Offsets, error) {
	found, err := cl.fetchGroupOffsets(ctx, name)
	if err == nil && len(found) == 0 {
		return nil, &Error{
			Message: fmt.Sprintf("group %s has committed no offsets", name),
			Hint:    "list groups with: moldau group list",
			Err:     errNoOffsets,
		}
	}
	return found, err
}

func (cl *Client) fetchGroupOffsets(ctx context.Context, name string) (Offsets, error) {
	if cl.IsShareGroup(ctx, name) {
		progress, err := cl.fetchShareProgress(ctx, name)
		return progress.Next, err
	}
	responses, err := cl.Kadm.FetchOffsets(ctx, name)
	if err != nil {
		return nil, GroupError(name, err)
	}
	found := make(Offsets)
	for topic, partitions := range responses {
		for p, r := range partitions {
			if r.Err != nil {
				return nil, GroupError(name, TranslateFor(r.Err, topic))
			}
			found.Set(topic, p, r.At)
		}
	}
	return found, nil
}

// GroupOffset is an offset that a group has committed.
type GroupOffset struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

// ToSortedList returns the offsets sorted by topic and partition.
func (o Offsets) ToSortedList(group string) []GroupOffset {
	list := []GroupOffset{}
	for _, topic := range slices.Sorted(maps.Keys(o)) {
		for _, p := range slices.Sorted(maps.Keys(o[topic])) {
			list = append(list, GroupOffset{group, topic, p, o[topic][p]})
		}
	}
	return list
}

// ToCommitOffsets converts o to the type that kadm accepts for commits.
func (o Offsets) ToCommitOffsets() kadm.Offsets {
	var out kadm.Offsets
	for topic, partitions := range o {
		for p, at := range partitions {
			out.AddOffset(topic, p, at, -1 /* leaderEpoch */)
		}
	}
	return out
}
