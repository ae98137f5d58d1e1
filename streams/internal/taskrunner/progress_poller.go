package taskrunner

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// The time between polls grows with the time since a task last committed something new. Its limits
// depend on the busy interval, which is half the commit interval but at most maxBusyPollInterval:
//   - While a record waits for the progress of another task, polls are between minPollInterval and
//     the busy interval apart.
//   - Otherwise only watermarks depend on polls, which are then between the busy interval and
//     idlePollInterval apart.
const (
	minPollInterval     = 2 * time.Millisecond
	maxBusyPollInterval = 250 * time.Millisecond
	idlePollInterval    = time.Second
)

// maxObservationGap is the longest normal time from the start of one poll to the end of the next.
const maxObservationGap = idlePollInterval + 1500*time.Millisecond

// progressPoller derives the event-time progress of all tasks of the application from the group's
// committed offsets. Instances exchange no messages for this. The result of a poll is a snapshot. A
// bounded run, which stops at the end of the existing input, also learns from the snapshots that it
// is complete.
type progressPoller struct {
	instance  *Instance
	wake      env.Signal // a record waits for a new snapshot
	committed env.Signal // a worker of this instance has committed
	latest    atomic.Pointer[progressSnapshot]
	// unansweredSince is the start of the first poll since the last one that all brokers have answered, or nil.
	unansweredSince atomic.Pointer[time.Time]

	changedAt   time.Time        // when a task was last seen to commit something new
	interrupted bool             // the input could not be observed since the latest snapshot
	counts      map[string]int32 // by input topic, with the partitions that are not yet assigned
	countedAt   time.Time        // when counts was last requested
	logStartsAt time.Time        // when the log start offsets were last fetched
	describedAt time.Time        // when progressSnapshot.tableTopics was last requested
	offsets     offsetCache
	discovery   patternDiscovery
	writes      writeOutageCheck
	slowPolls   slowPolls
	stalls      map[string]writerStall // by topic and writer
	// deniedGroups and deniedInputs have the recent denials, by application and by list of topics.
	deniedGroups map[string]denial
	deniedInputs map[string]denial
	// A task merges its inputs by timestamp, so a record waits while another input may still
	// deliver an earlier one. A cut limits that wait. It is the input that existed at one moment,
	// and its records do not wait for those that were appended later. A busy partition is never
	// read to the end of the newest cut, so the poller keeps cuts of several ages: each level keeps
	// its cut four times as long as the level below.
	cuts           [cutLevels]*cutTracker
	sequence       int64 // numbers the cuts
	loggedUpstream bool  // a failure to read the offsets of an application that writes our input has been reported
}

func (pp *progressPoller) init(i *Instance) {
	pp.instance = i
	pp.wake = env.NewSignal()
	pp.committed = env.NewSignal()
	pp.deniedGroups = make(map[string]denial)
	pp.deniedInputs = make(map[string]denial)
}

// run polls until ctx is done, or until a bounded run is complete.
func (pp *progressPoller) run(ctx context.Context) error {
	i := pp.instance
	// Polls repeat many times a second, so a permanent error is logged once until a poll succeeds.
	logged := false
	reporter := runReporter{instance: i}
	for {
		begun := pp.instance.now()
		err := pp.poll(ctx, pp.instance.now)
		// Another instance has started a bounded run of the other kind (RunToEnd or CatchUp), so this
		// one can never complete. Every other error may pass.
		if errors.Is(err, replacedRunError{}) {
			return err
		}
		if err != nil && !cluster.IsRetriable(err) && ctx.Err() == nil && !logged {
			logged = true
			i.log("cannot determine the progress of other tasks; joins and windows wait until it is known", err)
		}
		// The pause is as long as the poll took, up to the busy interval, so that slow brokers get
		// fewer polls.
		took := pp.instance.now().Sub(begun)
		minDelay := max(minPollInterval, min(took, pp.busyInterval()))
		if err != nil {
			minDelay = max(minDelay, pp.busyInterval())
		} else {
			logged = false
			latest := pp.latest.Load()
			reporter.report(latest)
			if latest.isComplete() {
				return nil
			}
			for _, w := range i.workers {
				w.wakeUp()
			}
		}
		// Two polls that each wait for an unreachable upstream group must fit in Config.maxPollGap.
		if !pp.awaitNextPoll(ctx, minDelay, idlePollInterval-took) {
			return nil
		}
	}
}

func (pp *progressPoller) busyInterval() time.Duration {
	return min(pp.instance.config.CommitInterval/2, maxBusyPollInterval)
}

// awaitNextPoll waits for at least minDelay and for the workers' commits (see early_commit.go), and
// otherwise at most maxDelay. It returns false if ctx is done.
func (pp *progressPoller) awaitNextPoll(ctx context.Context, minDelay, maxDelay time.Duration) bool {
	begun := pp.instance.now()
	urgent := pp.instance.config.Bounded
	timer := time.NewTimer(idlePollInterval)
	defer timer.Stop()
	for {
		delay := begun.Sub(pp.changedAt) // the time without progress
		if urgent {
			delay = min(delay/4, pp.busyInterval())
		} else {
			delay = min(max(delay, pp.busyInterval()), maxDelay)
		}
		delay = max(delay, minDelay, pp.instance.delayForCommits(begun))
		timer.Reset(delay - pp.instance.now().Sub(begun))
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			if pp.instance.delayForCommits(begun) <= delay { // no commit has begun meanwhile
				return true
			}
		case <-pp.wake:
			urgent = true
		case <-pp.committed:
			pp.changedAt = pp.instance.now()
		}
	}
}

func (p *Plan) takesTurns() bool {
	return slices.ContainsFunc(p.Subs, func(s Subtopology) bool { return s.TakesTurns })
}

// poll takes a snapshot and publishes it.
func (pp *progressPoller) poll(ctx context.Context, now func() time.Time) error {
	config := &pp.instance.config
	previous := pp.latest.Load()
	pp.awaitAnswer()
	snapshot, err := pp.fetchSnapshot(ctx, now())
	isRefused := err != nil && !cluster.IsRetriable(err)
	if isRefused || (err == nil && snapshot.hasAllEnds()) {
		pp.noteAnswer()
	}
	if err != nil {
		pp.interrupted = true
		return err
	}
	pp.checkWrites(ctx, previous, snapshot, now)
	pp.refreshTableTopics(ctx, previous, snapshot)
	snapshot.noOutageSince = pp.noOutageSince(previous, snapshot, now())
	snapshot.markIdlePartitions(previous, config)
	snapshot.deriveWatermarks(config)
	pp.interrupted = snapshot.hasOutage()
	if previous == nil { // the first poll decides which bounded run the instance joins
		pp.instance.warnIfResumedRunOmitsInput(snapshot)
	}
	if previous == nil || !snapshot.hasSameProgress(previous) {
		pp.changedAt = snapshot.at
	}
	// Another bounded run has another end of the input, so the cuts start again.
	if previous != nil && snapshot.run != previous.run {
		pp.cuts = [cutLevels]*cutTracker{}
	}
	if previous != nil {
		snapshot.noteResumedPartitions(previous)
	}
	snapshot.collectSortProgress()
	// Work out how early a record each upstream task may still send. A reader needs that to merge
	// the records of those tasks (its lanes) by timestamp, and then has a position in each lane.
	pp.advanceCuts(snapshot)
	snapshot.deriveLaneFloors()
	snapshot.deriveSortedBounds()
	pp.logStalledWriters(snapshot)
	pp.holdWatermarksForNewTopics(ctx, previous, snapshot)
	snapshot.collectSinkWatermarks(pp.instance.plan)
	pp.latest.Store(snapshot)
	return nil
}

func (pp *progressPoller) awaitAnswer() {
	pp.unansweredSince.CompareAndSwap(nil, new(pp.instance.now()))
}

func (pp *progressPoller) noteAnswer() { pp.unansweredSince.Store(nil) }

// outage returns for how long the group coordinator or the leader of an input partition has not answered.
// It is safe for concurrent use.
func (pp *progressPoller) outage() time.Duration {
	since := pp.unansweredSince.Load()
	if since == nil {
		return 0
	}
	return pp.instance.now().Sub(*since)
}

// partition returns what the latest poll has found for p, unless its end is unknown. It is safe for
// concurrent use.
func (pp *progressPoller) partition(p moldau.TopicPartition) (_ partitionProgress, ok bool) {
	latest := pp.latest.Load()
	if latest == nil {
		return partitionProgress{}, false
	}
	progress, ok := latest.partitions[p]
	return progress, ok && progress.hasEnd()
}

// fetchSnapshot fetches the offsets before the partition bounds, so that the bounds cover all output
// of the commits that it saw.
func (pp *progressPoller) fetchSnapshot(ctx context.Context, now time.Time) (*progressSnapshot, error) {
	i := pp.instance
	pp.countInputPartitions(ctx, now)
	sources, partitions := i.trackedSources(pp.counts)
	all, err := i.cluster.AllOffsets(ctx, i.config.Application)
	if err != nil {
		return nil, err
	}
	offsets := pp.offsets.decode(all)
	// Tasks commit this with their offsets. It gets a new number if the sources and sinks differ
	// from the committed ones. It includes the number of input partitions, from which an application
	// that reads our output can tell whether all our tasks have committed a watermark.
	version := i.plan.topologyVersionAfter(offsets, len(partitions))
	offsets, err = pp.selectOffsets(ctx, offsets, partitions)
	if err != nil {
		return nil, err
	}
	upstream := pp.fetchUpstreamProgress(ctx, offsets, now)
	previous := pp.latest.Load()
	if now.Sub(pp.logStartsAt) >= logStartInterval {
		previous = nil // fetch the log start offsets too
	}
	bounds, err := pp.fetchBounds(ctx, partitions, previous)
	if err != nil {
		return nil, err
	}
	if previous == nil {
		pp.logStartsAt = now
	}
	snapshot := newProgressSnapshot(now, sources, offsets, bounds)
	// Later timestamps lie in the future, and are not trusted as a sign of progress.
	snapshot.futureThreshold = i.config.futureThreshold(moldau.Timestamp(now.UnixMilli()))
	snapshot.upstream = upstream
	snapshot.writers = writersIn(offsets)
	snapshot.topologyVersion = version
	if i.config.Bounded {
		err = snapshot.chooseRun(pp.latest.Load(), offsets, &i.config)
	}
	return snapshot, err
}

// selectOffsets returns the offsets of the partitions among all those of the group, which lack pending
// transactions. Before it starts a bounded run, it fetches stable offsets instead: the last commit of an
// interrupted run may not be visible yet.
func (pp *progressPoller) selectOffsets(
	ctx context.Context, all []committedOffset, partitions []moldau.TopicPartition,
) ([]committedOffset, error) {
	i := pp.instance
	isInput := make(map[moldau.TopicPartition]bool, len(partitions))
	for _, p := range partitions {
		isInput[p] = true
	}
	offsets := slices.DeleteFunc(all, func(o committedOffset) bool { return !isInput[o.TopicPartition] })
	// Only the first poll of a bounded instance that finds no run to resume starts a new run.
	newest, unfinished := newestRun(offsets)
	// A run is of the same kind if it agrees with this instance on whether to keep the last windows
	// open.
	mayResume := unfinished && i.config.isOwnKind(newest)
	if !i.config.Bounded || pp.latest.Load() != nil || mayResume {
		return offsets, nil
	}
	stable, err := i.cluster.Offsets(ctx, i.config.Application, partitions)
	return decodeOffsets(stable), err
}

// boundsTimeout is how long a poll waits for all leaders before it continues without some of them.
const boundsTimeout = 2 * time.Second

// fetchBounds returns the bounds of the partitions. If a leader does not respond, its partitions
// get the end offset maxOffset, so only the tasks that depend on them wait. If previous is not nil,
// its log start offsets may be reused.
func (pp *progressPoller) fetchBounds(ctx context.Context, partitions []moldau.TopicPartition,
	previous *progressSnapshot) ([]cluster.Bounds, error) {
	c := pp.instance.cluster
	groups := pp.instance.splitByLeader(partitions)
	if len(groups) <= 1 {
		return updateBounds(ctx, c, partitions, previous)
	}
	fetch := func(partitions []moldau.TopicPartition) ([]cluster.Bounds, error) {
		ctx, cancel := context.WithTimeout(ctx, boundsTimeout)
		defer cancel()
		return updateBounds(ctx, c, partitions, previous)
	}
	if bounds, err := fetch(partitions); !cluster.IsRetriable(err) {
		return bounds, err
	}
	// Ask each leader separately, to find those that respond.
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
				unknown = append(unknown, cluster.Bounds{
					TopicPartition: p,
					LastStable:     maxOffset,
					HighWatermark:  maxOffset,
				})
			}
		}
	}
	if len(reachable) == 0 { // the delay may be on this side
		return updateBounds(ctx, c, partitions, previous)
	}
	// The probes saw the leaders at different times. One call lists all high watermarks before any
	// last stable offset, so that the end up to which a task reads one partition is never older than
	// the high watermark of another.
	bounds, err := fetch(reachable)
	return append(bounds, unknown...), err
}

// splitByLeader returns a group of partitions for each leader, so that a hung broker delays only its own.
func (i *Instance) splitByLeader(partitions []moldau.TopicPartition) [][]moldau.TopicPartition {
	byLeader := make(map[ident.BrokerID][]moldau.TopicPartition)
	for _, p := range partitions {
		leader := i.cluster.Leader(p)
		byLeader[leader] = append(byLeader[leader], p)
	}
	return slices.Collect(maps.Values(byLeader))
}

// logStartInterval is the time between the polls that also fetch the log start offsets. They matter
// only for a task whose next records have been deleted, and an old one merely understates its progress.
const logStartInterval = 10 * time.Second

// updateBounds returns the bounds of the partitions, with fewer requests if previous has them all.
func updateBounds(ctx context.Context, c cluster.Cluster, partitions []moldau.TopicPartition,
	previous *progressSnapshot) ([]cluster.Bounds, error) {
	if previous == nil {
		return c.Bounds(ctx, partitions)
	}
	known := make([]cluster.Bounds, len(partitions))
	for n, id := range partitions {
		p, ok := previous.partitions[id]
		if !ok || !p.hasEnd() {
			return c.Bounds(ctx, partitions)
		}
		known[n] = p.Bounds
	}
	return c.UpdateBounds(ctx, known)
}

// advanceCuts replaces the cuts that have served their time, and works out for each how early a
// record of it the upstream tasks may still send.
func (pp *progressPoller) advanceCuts(snapshot *progressSnapshot) {
	pp.sequence++
	var fresh *cutTracker
	for level, c := range pp.cuts {
		if c == nil || c.polls >= 1<<(2*level) { // 4^level
			if fresh == nil {
				fresh = newCutTracker(snapshot, pp.sequence)
			}
			pp.cuts[level] = fresh
		}
	}
	for level, c := range pp.cuts {
		// Levels that were replaced in the same poll share a cut, which is evaluated once.
		if !slices.Contains(pp.cuts[:level], c) {
			snapshot.cuts = append(snapshot.cuts, c.evaluate(snapshot, pp.instance.config.MaxTaskIdle))
		}
	}
	slices.SortFunc(snapshot.cuts, func(a, b cutProgress) int { return int(b.sequence - a.sequence) })
}

// partitionCountInterval is the shortest time between two requests for the partition counts.
const partitionCountInterval = time.Second

// countInputPartitions looks for added partitions that tasks are going to read, so that they hold the
// watermark back until the group has assigned them.
func (pp *progressPoller) countInputPartitions(ctx context.Context, now time.Time) {
	i := pp.instance
	if i.config.Bounded || now.Sub(pp.countedAt) < partitionCountInterval {
		return
	}
	pp.countedAt = now
	var topics []string
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if !source.Internal && !source.partitionsStore() {
				topics = append(topics, i.topicsOf(source)...)
			}
		}
	}
	if len(topics) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, partitionCountInterval)
	defer cancel()
	if counts, err := i.cluster.Partitions(ctx, topics); err == nil { // otherwise the next call tries again
		pp.counts = counts
		i.requestRefreshIfChanged(topics, counts)
	}
}

// trackedSources returns the sources, upstream ones first (by their rank in the flow of records), and
// all their partitions. It includes the partitions that counts has beyond those that the instance knows.
func (i *Instance) trackedSources(counts map[string]int32) (sources []trackedSource, all []moldau.TopicPartition) {
	for n, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			tracked := trackedSource{Source: source, sub: n}
			for _, topic := range i.topicsOf(source) {
				count, _ := i.cachedPartitionCount(topic)
				for p := range max(count, counts[topic]) {
					tracked.partitions = append(tracked.partitions, moldau.TopicPartition{Topic: topic, Partition: p})
				}
			}
			sources = append(sources, tracked)
			all = append(all, tracked.partitions...)
		}
	}
	slices.SortFunc(sources, func(a, b trackedSource) int { return a.Flow.Rank - b.Flow.Rank })
	return sources, all
}

// writerLanes returns the number of writers that the reader of a repartition topic tells apart: one
// for each partition number of the tasks that write the topic.
func (i *Instance) writerLanes(source Source) (n int) {
	for _, t := range i.allTasks() {
		if i.plan.Subs[t.Sub].WritesTo(source) {
			n = max(n, int(t.Partition)+1)
		}
	}
	return n
}

// countPartitionsOf returns the number of partitions that some of the sources read. It selects them
// by their Flow, which describes the role of a source in event time.
func (i *Instance) countPartitionsOf(selected func(*Flow) bool) int {
	n := 0
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if !selected(source.Flow) {
				continue
			}
			for _, topic := range i.topicsOf(source) {
				count, _ := i.cachedPartitionCount(topic)
				n += int(count)
			}
		}
	}
	return n
}
