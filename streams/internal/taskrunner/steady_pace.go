package taskrunner

import (
	"slices"
	"time"
)

// Under steady input, a worker always has something to commit, and the commits would take most of the CPU
// of the job and its brokers. So it saves up early commits while it is quiet, as in a token bucket:
//   - A record after a quiet time is committed at once, at each repartition topic on its way.
//   - Once the savings are spent, the worker commits once per period. The periods start at multiples of
//     their length on the wall clock, so all workers and instances commit together, and one poll sees them all.
//   - Nothing is gained by processing a record long before its commit. So fetches and polls wait until
//     shortly before it too.

const (
	// repartitionDelay is how long all repartition topics together may delay a result. With the wait for the
	// first commit, the median latency then stays below 200 ms.
	repartitionDelay = 100 * time.Millisecond
	// savedCommitsMax is enough for a record and its watermark to pass several repartition topics.
	savedCommitsMax = 10
	// minPreparation is the least time before a commit that its fetch and its poll get.
	minPreparation = 10 * time.Millisecond
)

// steadyPeriod returns the time between the early commits of a worker under steady input, or 0 if there is no
// such limit. A bounded run and tasks that take turns advance only as fast as they commit.
func steadyPeriod(plan *Plan, c *Config) time.Duration {
	if c.MinCommitInterval == 0 || c.Bounded || plan.takesTurns() {
		return 0
	}
	// The first topic delays a record by a period. A further one takes about half a period more, because
	// its reader also waits for the progress of the tasks before its writers.
	halfPeriods := 2 + 3*max(0, plan.RepartitionDepth-1)
	return min(2*repartitionDelay/time.Duration(halfPeriods), c.CommitInterval)
}

// spend accounts for a commit that begins at the given time.
func (e *earlyCommits) spend(begun time.Time, period time.Duration) {
	if period == 0 {
		return
	}
	periodStart := begun.Truncate(period)
	savings := savedCommitsMax * period
	// The commits that are not early are made in any case, and must not leave a debt.
	spent := min(max(e.savedAgainAt.Sub(periodStart), 0), savings)
	e.savedAgainAt = periodStart.Add(spent + period)
	next := e.savedAgainAt.Add(-savings)
	// A fetch and a poll need fewer round trips than a commit.
	e.preparation.Store(&preparation{start: next.Add(-max(minPreparation, e.cost)), end: next})
}

// preparation is the time before a commit in which its records are fetched and the progress is polled.
type preparation struct{ start, end time.Time }

// timeToPreparation returns how long after since the latest preparation of a worker starts and ends. They
// are 0 if that has passed.
func (i *Instance) timeToPreparation(since time.Time) (start, end time.Duration) {
	for _, w := range i.workers {
		if p := w.early.preparation.Load(); p != nil {
			start = max(start, p.start.Sub(since))
			end = max(end, p.end.Sub(since))
		}
	}
	limit := i.config.CommitInterval // the wall clock may have been set back
	return min(start, limit), min(end, limit)
}

// pollDelay returns the time from one poll, which has ended at since, to the next. A commit needs only one.
func (i *Instance) pollDelay(since time.Time) time.Duration {
	start, end := i.timeToPreparation(since)
	if start == 0 && end > 0 {
		return end + minPollInterval // the commit has begun by then, and postpones the poll further
	}
	return start
}

// fetchDelay returns how long a request can wait. A backlog does not.
func (ft *Fetcher) fetchDelay(request *fetchRequest) time.Duration {
	if request.skipped || slices.ContainsFunc(request.queues, (*queue).hasUnfetchedRecords) {
		return 0
	}
	start, _ := ft.instance.timeToPreparation(ft.instance.now())
	return start
}
