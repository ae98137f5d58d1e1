package restproxy

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
)

const (
	waitDefault, waitMax = 5 * time.Second, time.Minute
	// A leader is asked to wait for records for sharedWait if other leaders must be polled too, and
	// for soleWait if it is the only one.
	sharedWait, soleWait = 50 * time.Millisecond, 5 * time.Second
	// idleWait replaces sharedWait once a queue has been empty for idleAfter.
	idleWait, idleAfter = 200 * time.Millisecond, time.Second
	// fetchBytesMax limits a fetch, except for its first batch.
	fetchBytesMax = 1 << 20
)

// topicPartition is a partition that a request reads or writes.
type topicPartition struct {
	topic     *topic
	partition int32
}

func (tp topicPartition) String() string {
	return fmt.Sprintf("partition %d of %s", tp.partition, tp.topic.name)
}

// leader is negative if there is none.
func (tp topicPartition) leader() int32 { return tp.topic.leaders[tp.partition] }

// failure returns the error for a code in the response to a fetch.
func (tp topicPartition) failure(code int16) error {
	err := kerr.ErrorForCode(code)
	if err == nil {
		return nil
	}
	if kerr.IsRetriable(err) { // even an unknown topic, because the leader may be behind this node
		return errorf(codeUnavailable, "%v is unavailable: %v", tp, err)
	}
	return admin.TranslateFor(err, tp.topic.name)
}

// A poller reads from partitions with several leaders.
type poller interface {
	// sources returns the partitions with their current leaders: at least one, or an error.
	sources(ctx context.Context) ([]topicPartition, error)
	// fetch asks the common leader of the sources, and reports whether the request has something to respond with.
	fetch(ctx context.Context, sources []topicPartition, wait time.Duration) (bool, error)
}

// pollLeaders asks the leaders in turn until one has records or wait has passed. It asks one at a time, because
// a fetch from a queue locks records, and a fetch cannot be cancelled without closing its connection.
// Each of several leaders gets waitEach.
//
// An unavailable partition does not hold up the others. If it still fails at the end and there are no
// records, it returns its error, so that it is not taken for an empty one.
func pollLeaders(ctx context.Context, p poller, wait, waitEach time.Duration) error {
	deadline := time.Now().Add(wait)
	for isFirst := true; ; isFirst = false {
		sources, err := p.sources(ctx)
		if err != nil {
			return err
		}
		leaders, byLeader, unavailable := groupByLeader(sources)
		for _, leader := range leaders {
			leaderWait := soleWait
			if len(leaders) > 1 || unavailable != nil {
				leaderWait = waitEach
			}
			leaderWait = max(min(leaderWait, time.Until(deadline)), 0) // the deadline may have passed
			// In the first round, no leader's records should wait behind the long poll of another.
			if isFirst {
				leaderWait = 0
			}
			isDone, err := p.fetch(ctx, byLeader[leader], leaderWait)
			switch {
			case isDone:
				return nil
			case err == nil:
			case ctx.Err() != nil, toAPIError(err).Code != codeUnavailable:
				return err
			default:
				unavailable = err
			}
		}
		if !time.Now().Before(deadline) {
			return unavailable
		}
		if unavailable != nil {
			if err := env.Sleep(ctx, env.RealClock{}, retryBackoff); err != nil {
				return err
			}
		}
	}
}

// groupByLeader shuffles the leaders and their partitions, so that a backlog in one starves no other. It
// returns an error as well if a partition has no leader.
func groupByLeader(sources []topicPartition) (leaders []int32, byLeader map[int32][]topicPartition, err error) {
	byLeader = map[int32][]topicPartition{}
	for _, i := range rand.Perm(len(sources)) {
		s := sources[i]
		leader := s.leader()
		if leader < 0 {
			err = errorf(codeUnavailable, "%v has no leader", s)
			continue
		}
		if byLeader[leader] == nil {
			leaders = append(leaders, leader)
		}
		byLeader[leader] = append(byLeader[leader], s)
	}
	return leaders, byLeader, err
}
