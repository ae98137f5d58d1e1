package taskrunner

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// The time between polls. While a record waits, it is half the commit interval, up to
// maxPollInterval. It is cyclicPollInterval if tasks take turns (see Subtopology.TakesTurns).
// Clocks that merely follow other tasks are updated every idlePollInterval.
const (
	cyclicPollInterval = 2 * time.Millisecond
	maxPollInterval    = 250 * time.Millisecond
	idlePollInterval   = 500 * time.Millisecond
)

// progressPoller derives the event-time progress of all tasks of the application from the group's
// committed offsets. Instances exchange no messages for this.
type progressPoller struct {
	instance *Instance
	wake     chan struct{} // a task needs a new snapshot
	latest   atomic.Pointer[progressSnapshot]

	cuts        [cutLevels]*cutTracker
	sequence    int64
	loggedOlder bool
}

// run polls on demand until ctx is done, or until a bounded run is complete.
func (s *progressPoller) run(ctx context.Context) error {
	i, logged := s.instance, false
	interval := min(i.config.CommitInterval/2, maxPollInterval)
	reporter := runReporter{instance: i}
	for {
		if !i.config.Bounded {
			select {
			case <-ctx.Done():
				return nil
			case <-s.wake:
			}
		}
		err := s.poll(ctx, time.Now())
		if err != nil && !cluster.IsRetriable(err) && ctx.Err() == nil && !logged {
			logged = true
			i.log("cannot determine the progress of other tasks; joins and windows wait until it is known", err)
		}
		delay := interval
		if latest := s.latest.Load(); err == nil {
			if reporter.report(latest); latest.isComplete() {
				return nil
			}
			for _, w := range i.workers {
				w.wakeUp()
			}
			if i.plan.takesTurns() { // slow down again if nothing moves
				delay = min(interval, max(cyclicPollInterval, latest.at.Sub(latest.changedAt)/4))
			}
		}
		if sleep(ctx, delay) != nil {
			return nil
		}
	}
}

func (p *Plan) takesTurns() bool {
	return slices.ContainsFunc(p.Subs, func(s Subtopology) bool { return s.TakesTurns })
}

// logTurnTaking names the sub-topologies that are slow because their tasks take turns.
func (i *Instance) logTurnTaking() {
	var warning error
	if idle := i.config.MaxTaskIdle; idle > 0 {
		warning = fmt.Errorf("each turn also waits for MaxTaskIdle, %v, so the application may never catch up", idle)
	}
	for n, sub := range i.plan.Subs {
		if sub.TakesTurns {
			i.log(fmt.Sprintf("sub-topology %d waits for a repartition topic that it feeds itself, so each turn between its inputs "+
				"takes a commit; if it is slow, see \"Costs\" in docs/streams/event-time.md", n), warning)
		}
	}
}

// poll takes a snapshot. It fetches the offsets before the partition bounds, so that the bounds
// cover all output of the commits that it saw.
func (s *progressPoller) poll(ctx context.Context, now time.Time) error {
	i := s.instance
	offsets, err := i.cluster.AllOffsets(ctx, i.config.Application)
	if err != nil {
		return err
	}
	sources, partitions := i.trackedSources()
	bounds, err := s.fetchBounds(ctx, partitions)
	if err != nil {
		return err
	}
	snapshot, previous := newProgressSnapshot(now, sources, offsets, bounds), s.latest.Load()
	if previous != nil && snapshot.hasSameOffsets(previous) {
		snapshot.changedAt = previous.changedAt
	}
	if i.config.Bounded {
		if snapshot.chooseRun(previous); previous != nil && snapshot.run != previous.run {
			s.cuts = [cutLevels]*cutTracker{}
		}
	}
	if !snapshot.hasOlderWriter() {
		s.advanceCuts(snapshot)
	} else if !s.loggedOlder {
		s.loggedOlder = true
		i.log("some offsets were committed by an older version or by Kafka Streams; tasks that read a repartition topic "+
			"in timestamp order wait until all tasks run on this version", nil)
	}
	if i.config.IdleTimeout > 0 {
		snapshot.trackIdleFeeders(previous, i.config.IdleTimeout)
	}
	s.latest.Store(snapshot)
	return nil
}

// boundsTimeout is how long a poll waits for all leaders before it continues without some of them.
const boundsTimeout = 2 * time.Second

// fetchBounds returns the bounds of the partitions. Those of a leader that does not respond have no
// end, so only the tasks that depend on them wait.
func (s *progressPoller) fetchBounds(ctx context.Context, partitions []moldau.TopicPartition) ([]cluster.Bounds, error) {
	c := s.instance.cluster
	byLeader := make(map[moldau.BrokerID][]moldau.TopicPartition)
	for _, p := range partitions {
		leader := c.Leader(p)
		byLeader[leader] = append(byLeader[leader], p)
	}
	if len(byLeader) <= 1 {
		return c.Bounds(ctx, partitions)
	}
	fetch := func(partitions []moldau.TopicPartition) ([]cluster.Bounds, error) {
		ctx, cancel := context.WithTimeout(ctx, boundsTimeout)
		defer cancel()
		return c.Bounds(ctx, partitions)
	}
	if bounds, err := fetch(partitions); !cluster.IsRetriable(err) {
		return bounds, err
	}
	groups := slices.Collect(maps.Values(byLeader))
	errs := make([]error, len(groups))
	var probes sync.WaitGroup
	for n, group := range groups {
		probes.Go(func() { _, errs[n] = fetch(group) })
	}
	probes.Wait()
	var reachable []moldau.TopicPartition
	var unknown []cluster.Bounds
	for n, group := range groups {
		for _, p := range group {
			if errs[n] == nil {
				reachable = append(reachable, p)
			} else {
				unknown = append(unknown, cluster.Bounds{TopicPartition: p, LastStable: maxOffset, HighWatermark: maxOffset})
			}
		}
	}
	if len(reachable) == 0 { // the delay may be on this side
		return c.Bounds(ctx, partitions)
	}
	bounds, err := fetch(reachable) // in one call, because a cut depends on the order of its requests
	return append(bounds, unknown...), err
}

// advanceCuts replaces the cuts that have served their time, and evaluates all of them.
func (s *progressPoller) advanceCuts(snapshot *progressSnapshot) {
	s.sequence++
	var fresh *cutTracker
	for level, c := range s.cuts {
		if c == nil || c.polls >= 1<<(2*level) {
			if fresh == nil {
				fresh = newCutTracker(snapshot, s.sequence)
			}
			s.cuts[level] = fresh
		}
	}
	for level, c := range s.cuts {
		if !slices.Contains(s.cuts[:level], c) {
			snapshot.cuts = append(snapshot.cuts, c.evaluate(snapshot, s.instance.config.MaxTaskIdle))
		}
	}
	slices.SortFunc(snapshot.cuts, func(a, b cutProgress) int { return int(b.sequence - a.sequence) })
}

// trackedSources returns the sources whose progress matters, by rank, and all their partitions.
func (i *Instance) trackedSources() (sources []trackedSource, all []moldau.TopicPartition) {
	for n, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if !source.Flow.Ordered && !i.config.Bounded {
				continue
			}
			tracked := trackedSource{Source: source, sub: n}
			for _, topic := range i.topicsOf(source) {
				count, _ := i.cachedPartitionCount(topic)
				for p := range count {
					tracked.partitions = append(tracked.partitions, moldau.TopicPartition{Topic: topic, Partition: p})
				}
			}
			sources, all = append(sources, tracked), append(all, tracked.partitions...)
		}
	}
	slices.SortFunc(sources, func(a, b trackedSource) int { return a.Flow.Rank - b.Flow.Rank })
	return sources, all
}

// writerLanes returns the number of lanes that the writers of a repartition topic need.
func (i *Instance) writerLanes(source Source) (n int) {
	for _, t := range i.allTasks() {
		if i.plan.Subs[t.Sub].WritesTo(source) {
			n = max(n, writerLane(t.Partition)+1)
		}
	}
	return n
}
