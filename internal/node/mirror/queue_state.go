package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// copyQueueStates gives the queues what a Moldau source knows about their records: which are finished,
// how often the others were delivered, and when their backoff ends. Their start offsets have been copied.
// It returns the queues that keep their own state, because their consumers have already moved.
func (t *task) copyQueueStates(
	ctx context.Context, groups map[string]mirrortask.Group, ends mirrortask.Ends, copies mirrortask.Copies,
) (moved []string, _ error) {
	hasStates := func(name string) bool { return len(groups[name].States) > 0 }
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(groups)), func(name string) bool {
		return !hasStates(name)
	})
	if len(names) == 0 {
		return nil, nil
	}
	local := groupReader{client: t.local, cluster: "this cluster", withStates: true, onlyQueues: true}
	local.list(ctx, hasStates, nil /* expected */)
	local.readPositions(ctx, false /* requireStable */)
	if err := errors.Join(local.errs...); err != nil {
		return nil, err
	}
	var requests []staterecord.ShareRequest
	for _, name := range names {
		plan, err := mirrortask.PlanQueueStates(groups[name], local.groups[name], ends, copies)
		if err == nil {
			requests, err = t.appendImports(requests, name, plan.Import)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot copy the state of the queue %q: %w", name, err)
		}
		if plan.IsIncomplete {
			moved = append(moved, name)
		}
	}
	for i, result := range t.opt.ShareState(ctx, requests) {
		if result.Code != errcode.None {
			return nil, fmt.Errorf("cannot copy the state of the queue %q: %s (%s)",
				requests[i].Key.Group, result.Message, result.Code)
		}
	}
	return moved, nil
}

// appendImports appends the requests that give a queue the states.
func (t *task) appendImports(
	requests []staterecord.ShareRequest, queue string, states mirrortask.QueueStates,
) ([]staterecord.ShareRequest, error) {
	im := t.opt.Image()
	for tp, state := range states {
		partition := im.Partition(tp)
		if partition == nil {
			return nil, fmt.Errorf("%s has been deleted", tp)
		}
		// A task that was paused may see the leader epoch in which consumers already work.
		topic := im.Topic(tp.Topic)
		if !topic.Mirror.ReadOnly() || im.IsMirrorTaskFenced(t.mirror.Name, t.epoch.number) {
			return nil, errInterrupted
		}
		requests = append(requests, staterecord.ShareRequest{
			Op:    staterecord.ImportShare,
			Key:   staterecord.ShareKey{Group: queue, Topic: topic.ID, Partition: tp.Partition},
			Token: staterecord.FencingToken{Epoch: partition.LeaderEpoch},
			State: state,
		})
	}
	return requests, nil
}
