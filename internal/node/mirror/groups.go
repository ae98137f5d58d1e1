package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// groupReader reads the positions of groups, in the mirror's source cluster or in this one. A
// position is a consumer group's committed offset, or the start offset of a queue (share group). A
// group that cannot be read completely is left out, so that no error looks like the deletion of an
// offset.
type groupReader struct {
	client  *kgo.Client
	cluster string // for messages
	groups  map[string]mirrortask.Group
	errs    []error
	// withStates also asks for the delivery state of queues, which only Moldau sends.
	withStates bool
}

// readSourceGroups returns the selected groups, and those that were copied earlier and may be gone. With
// requireStable, a group with offsets in an open transaction is an error, and queues have their states.
func (t *task) readSourceGroups(
	ctx context.Context, client *kgo.Client, requireStable bool,
) (map[string]mirrortask.Group, error) {
	if len(t.mirror.Groups) == 0 {
		return nil, nil
	}
	r := groupReader{client: client, cluster: "the source", withStates: requireStable}
	r.list(ctx, t.groups.Matches, t.state.groups())
	r.readPositions(ctx, requireStable)
	t.omitLocalQueues(r.groups)
	r.readQueueConfigs(ctx)
	return r.groups, errors.Join(r.errs...)
}

func (r *groupReader) fail(group string, err error) {
	delete(r.groups, group)
	r.errs = append(r.errs, fmt.Errorf("cannot read the group %q in %s: %w", group, r.cluster, err))
}

// list finds the groups that match. If the list is complete, it adds the expected groups that were
// not listed, without positions: they have been deleted or do not exist yet.
func (r *groupReader) list(ctx context.Context, matches func(string) bool, expected []string) {
	r.groups = map[string]mirrortask.Group{}
	isComplete := true
	check := func(err error) {
		if err != nil {
			isComplete = false
			r.errs = append(r.errs, fmt.Errorf("cannot list all groups in %s: %w", r.cluster, err))
		}
	}
	// A broker lists the partitions of the offsets topic that it leads, and says nothing about the
	// others. So each one needs a leader that knows of it, both before and after the request.
	leaders, err := readCoordinators(ctx, r.client)
	check(err)
	check(r.confirmCoordinators(ctx, leaders))
	shards := r.client.RequestSharded(ctx, kmsg.NewPtrListGroupsRequest())
	if isComplete {
		check(r.confirmCoordinators(ctx, leaders))
	}
	for _, shard := range shards {
		if shard.Err != nil {
			check(shard.Err)
			continue
		}
		resp := shard.Resp.(*kmsg.ListGroupsResponse)
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			check(err)
			continue
		}
		for _, listed := range resp.Groups {
			if matches(listed.Group) {
				r.add(ctx, listed)
			}
		}
	}
	for _, name := range expected {
		if _, ok := r.groups[name]; !ok && isComplete {
			// This also adds a group whose state add has failed to read, which r.errs reports.
			// readPositions still reads its offsets, so they do not look deleted.
			r.groups[name] = mirrortask.Group{Positions: mirrortask.Positions{}}
		}
	}
}

// leadership is that of a partition of the offsets topic.
type leadership struct {
	broker int32 // negative for none
	epoch  int32
}

// readCoordinators returns the leaders of the offsets topic by partition. There are none if the topic
// does not exist, or if the client may not describe it.
func readCoordinators(ctx context.Context, from kmsg.Requestor) (map[int32]leadership, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: kmsg.StringPtr(ident.OffsetsTopic)}}
	resp, err := req.RequestWith(ctx, from)
	if err != nil {
		return nil, err
	}
	leaders := map[int32]leadership{}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			leaders[p.Partition] = leadership{broker: p.Leader, epoch: p.LeaderEpoch}
		}
	}
	return leaders, nil
}

// confirmCoordinators returns an error unless each partition has a leader that itself reports the
// same leadership.
func (r *groupReader) confirmCoordinators(ctx context.Context, leaders map[int32]leadership) error {
	views := map[int32]map[int32]leadership{} // by broker
	for _, partition := range slices.Sorted(maps.Keys(leaders)) {
		l := leaders[partition]
		if l.broker < 0 {
			return fmt.Errorf("%s-%d has no leader", ident.OffsetsTopic, partition)
		}
		if views[l.broker] == nil {
			view, err := readCoordinators(ctx, r.client.Broker(int(l.broker)))
			if err != nil {
				return err
			}
			views[l.broker] = view
		}
		if own, ok := views[l.broker][partition]; !ok || own != l {
			return fmt.Errorf("the leader of %s-%d has changed", ident.OffsetsTopic, partition)
		}
	}
	return nil
}

func (r *groupReader) add(ctx context.Context, listed kmsg.ListGroupsResponseGroup) {
	state := listed.GroupState
	if state == "" { // before Kafka 2.6
		described, err := kadm.NewClient(r.client).DescribeGroups(ctx, listed.Group)
		if err = errors.Join(err, described.Error()); err != nil {
			r.fail(listed.Group, err)
			return
		}
		state = described[listed.Group].State
	}
	r.groups[listed.Group] = mirrortask.Group{
		IsQueue:   strings.EqualFold(listed.GroupType, "share"),
		IsActive:  !strings.EqualFold(state, "empty") && !strings.EqualFold(state, "dead"),
		States:    mirrortask.QueueStates{},
		Positions: mirrortask.Positions{},
	}
}

func (r *groupReader) readPositions(ctx context.Context, requireStable bool) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = requireStable
	unanswered := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(r.groups)) {
		if !r.groups[name].IsQueue {
			group := kmsg.NewOffsetFetchRequestGroup()
			group.Group = name
			req.Groups = append(req.Groups, group)
			unanswered[name] = true
		} else if err := r.readQueue(ctx, name); err != nil {
			r.fail(name, err)
		}
	}
	if len(req.Groups) == 0 {
		return
	}
	cause := errors.New("there was no response")
	for _, shard := range r.client.RequestSharded(ctx, req) {
		if shard.Err != nil {
			cause = shard.Err
			continue
		}
		for _, group := range shard.Resp.(*kmsg.OffsetFetchResponse).Groups {
			if !unanswered[group.Group] {
				continue
			}
			delete(unanswered, group.Group)
			if err := addOffsets(r.groups[group.Group].Positions, group); err != nil {
				r.fail(group.Group, err)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unanswered)) {
		r.fail(name, cause)
	}
}

func addOffsets(positions mirrortask.Positions, group kmsg.OffsetFetchResponseGroup) error {
	if group.ErrorCode == kerr.GroupIDNotFound.Code {
		return nil
	}
	for _, topic := range group.Topics {
		for _, p := range topic.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return err
			}
			position := mirrortask.Position{Offset: moldau.Offset(p.Offset)}
			if p.Metadata != nil {
				position.Metadata = *p.Metadata
			}
			if p.Offset >= 0 {
				positions[moldau.TopicPartition{Topic: topic.Topic, Partition: p.Partition}] = position
			}
		}
	}
	return kerr.ErrorForCode(group.ErrorCode)
}

func (r *groupReader) readQueue(ctx context.Context, name string) error {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: name}}
	if r.withStates {
		req.Groups[0].UnknownTags.Set(wire.QueueStateTag, []byte{1})
	}
	resp, err := req.RequestWith(ctx, r.client)
	if err != nil {
		return err
	}
	var errs []error
	for _, group := range resp.Groups {
		errs = append(errs, kerr.ErrorForCode(group.ErrorCode))
		for _, topic := range group.Topics {
			for _, p := range topic.Partitions {
				errs = append(errs, kerr.ErrorForCode(p.ErrorCode))
				if p.StartOffset < 0 {
					continue
				}
				tp := moldau.TopicPartition{Topic: topic.Topic, Partition: p.Partition}
				r.groups[name].Positions[tp] = mirrortask.Position{Offset: moldau.Offset(p.StartOffset)}
				if field := wire.TaggedField(&p.UnknownTags, wire.QueueStateTag); field != nil {
					var state staterecord.ShareState
					errs = append(errs, staterecord.DecodeMessage(field, &state))
					r.groups[name].States[tp] = state
				}
			}
		}
	}
	return cmp.Or(errs...)
}
