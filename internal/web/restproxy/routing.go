package restproxy

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
)

// The Kafka client sends a lookup to any broker, also to one that hangs and has nothing to do with the request.
// So the proxy asks this node for leaders and coordinators, and then addresses them itself.

const (
	// routingRetryMax is how long a request is repeated while its leader or coordinator changes.
	routingRetryMax = 2 * brokerTimeout
	// roleCheckInterval is how often a request that waits for a broker checks that the broker still has its role.
	roleCheckInterval = 500 * time.Millisecond
)

// askLocal sends a request to this node.
func (c *client) askLocal(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return c.kafka.SeedBrokers()[0].RetriableRequest(ctx, req)
}

// ask sends a request to a leader or a coordinator once. A broker that hangs loses its role long before the
// request times out, so ask gives up as soon as isReplaced reports that.
func (c *client) ask(
	ctx context.Context, broker int32, req kmsg.Request, isReplaced func(context.Context) bool,
) (kmsg.Response, error) {
	asking, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop()
	watching.Go(func() {
		for env.Sleep(asking, env.RealClock{}, roleCheckInterval) == nil {
			if isReplaced(asking) {
				stop()
			}
		}
	})
	resp, err := c.kafka.Broker(int(broker)).Request(asking, req)
	switch {
	case err == nil, ctx.Err() != nil, errors.Is(err, kerr.SaslAuthenticationFailed):
		return resp, err
	case asking.Err() != nil:
		return nil, errorf(codeUnavailable, "broker %d has lost its role without responding", broker)
	}
	return nil, errorf(codeUnavailable, "broker %d is unavailable: %v", broker, admin.Translate(err))
}

// askLeader sends a request once to the common leader of some partitions, and waits while it leads
// any of them. The request may read or write them.
func (c *client) askLeader(ctx context.Context, partitions []topicPartition, req kmsg.Request) (kmsg.Response, error) {
	leader := partitions[0].leader()
	return c.ask(ctx, leader, req, func(ctx context.Context) (isReplaced bool) {
		current := map[string]topic{}
		for _, s := range partitions {
			t, isKnown := current[s.topic.name]
			if !isKnown {
				var err error
				if t, err = c.findTopic(ctx, s.topic.name, false /* mayCreate */); err != nil {
					return false
				}
				current[t.name] = t
			}
			if t.checkPartition(s.partition) == nil && t.leaders[s.partition] == leader {
				return false
			}
		}
		return true
	})
}

// findCoordinator asks this node for the coordinator of a group.
func (c *client) findCoordinator(ctx context.Context, group string) (int32, error) {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.CoordinatorKeys = []string{group}
	answer, err := c.askLocal(ctx, req)
	if err != nil {
		return 0, err
	}
	found := answer.(*kmsg.FindCoordinatorResponse).Coordinators[0]
	return found.NodeID, kerr.ErrorForCode(found.ErrorCode)
}

// retryRouted repeats try while it fails because a broker is unreachable or does not have its role.
func retryRouted(ctx context.Context, try func() error) error {
	for start := time.Now(); ; {
		err := try()
		// An apiError has no Kafka error code, so only its own code says whether a retry can help.
		_, isFromProxy := errors.AsType[*apiError](err)
		isTransient := isFromProxy || kerr.IsRetriable(err)
		if !isTransient || toAPIError(err).Code != codeUnavailable {
			return err
		}
		if time.Since(start) >= routingRetryMax || env.Sleep(ctx, env.RealClock{}, retryBackoff) != nil {
			return err
		}
	}
}

// askCoordinator sends a request to the coordinator of a group, and returns the response of the first
// attempt for which failure finds no error.
func askCoordinator[R kmsg.Response](
	ctx context.Context, c *client, group string, req kmsg.Request, failure func(R) error,
) (resp R, err error) {
	err = retryRouted(ctx, func() error {
		coordinator, err := c.findCoordinator(ctx, group)
		if err != nil {
			return err
		}
		answer, err := c.ask(ctx, coordinator, req, func(ctx context.Context) (isReplaced bool) {
			current, err := c.findCoordinator(ctx, group)
			return err == nil && current != coordinator
		})
		if err != nil {
			return err
		}
		resp = answer.(R)
		return failure(resp)
	})
	if err != nil {
		return resp, admin.GroupError(group, err)
	}
	return resp, nil
}

// listOffsets asks the leaders once for the first offset of each partition at or after a timestamp. It omits
// the partitions that have none, and returns what it has found even with an error.
func (c *client) listOffsets(
	ctx context.Context, t topic, partitions []int32, timestamp int64, isolation int8,
) (position, error) {
	var sources []topicPartition
	for _, partition := range partitions {
		sources = append(sources, topicPartition{&t, partition})
	}
	leaders, byLeader, failure := groupByLeader(sources)
	answers := make([]kmsg.Response, len(leaders))
	failures := make([]error, len(leaders))
	var asking sync.WaitGroup
	for i, leader := range leaders {
		req := newListOffsetsRequest(byLeader[leader], timestamp, isolation)
		asking.Go(func() { answers[i], failures[i] = c.askLeader(ctx, byLeader[leader], req) })
	}
	asking.Wait()
	found := position{}
	for i, answer := range answers {
		if failures[i] != nil {
			failure = cmp.Or(failure, failures[i])
			continue
		}
		for _, listed := range answer.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range listed.Partitions {
				failure = cmp.Or(failure, topicPartition{&t, p.Partition}.failure(p.ErrorCode))
				if p.ErrorCode == 0 && p.Offset >= 0 {
					found[p.Partition] = p.Offset
				}
			}
		}
	}
	return found, failure
}

// newListOffsetsRequest takes partitions of one topic.
func newListOffsetsRequest(sources []topicPartition, timestamp int64, isolation int8) *kmsg.ListOffsetsRequest {
	listed := kmsg.ListOffsetsRequestTopic{Topic: sources[0].topic.name}
	for _, s := range sources {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition = s.partition
		p.Timestamp = timestamp
		listed.Partitions = append(listed.Partitions, p)
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	req.Topics = []kmsg.ListOffsetsRequestTopic{listed}
	return req
}

// awaitOffsets is like listOffsets, but follows changes of the leaders. partitions must not be
// empty.
func (c *client) awaitOffsets(
	ctx context.Context, t topic, partitions []int32, timestamp int64, isolation int8,
) (found position, err error) {
	id, name := t.id, t.name
	isFirst := true
	err = retryRouted(ctx, func() (err error) {
		if !isFirst {
			if t, err = c.findTopic(ctx, name, false /* mayCreate */); err != nil {
				return err
			}
		}
		isFirst = false
		if t.id != id || t.checkPartition(slices.Max(partitions)) != nil {
			return errorf(codeOutOfRange, "%s was deleted and created again; start without a position", t.name)
		}
		found, err = c.listOffsets(ctx, t, partitions, timestamp, isolation)
		return err
	})
	return found, err
}
