package taskrunner

import (
	"slices"
	"sync/atomic"
	"time"
)

// A result is invisible until it is committed, and each repartition topic on its way adds a commit.
// A worker that has processed all its input therefore does not wait for the commit interval. Two
// rules keep such early commits from costing throughput:
//   - A worker that is merely waiting for the next fetch of a backlog does not commit early.
//   - The pause after a commit is at least as long as an average commit, so commits take at most
//     half of the worker's time. Slow or loaded brokers thus get fewer of them, down to one per
//     commit interval.
//
// Steady input gets fewer early commits still; see steady_pace.go.
//
// A worker whose records wait for other tasks alternates its early commits with the instance's polls.
// A snapshot releases records only once its end offsets have been read. If the poll overlaps a
// transaction, that takes another commit, at each repartition topic. Therefore:
//  1. The poller waits for the commit and its transaction markers.
//  2. The worker's next early commit waits for that poll, and includes the records that it releases.
//
// As one poll wakes all workers, they also commit at the same time. Both waits end after the commit
// interval, and neither affects the results.

// earlyCommits limits the rate of a worker's early commits.
type earlyCommits struct {
	cost      time.Duration // moving average of the duration of a commit
	notBefore time.Time     // the earliest time of the next early commit
	lastEnded time.Time     // when the last commit ended
	// pollAfter is the earliest time of the next poll, or nil. The poller reads it.
	pollAfter atomic.Pointer[time.Time]

	// These limit the rate under steady input; see steady_pace.go.
	savedAgainAt time.Time                   // when the worker will have savedCommitsMax again
	preparation  atomic.Pointer[preparation] // of the next commit, or nil
}

// postponePoll makes the poller wait for a commit, if the worker alternates with it.
func (w *Worker) postponePoll(now time.Time) {
	if !w.alternatesWithPolls() {
		w.early.pollAfter.Store(nil)
		return
	}
	deadline := now.Add(w.instance.config.CommitInterval) // in case the commit hangs or fails
	w.early.pollAfter.Store(&deadline)
}

// alternatesWithPolls reports whether the worker commits early, has no backlog, and has a record
// that waits for a poll.
func (w *Worker) alternatesWithPolls() bool {
	if w.instance.config.MinCommitInterval == 0 {
		return false
	}
	isWaiting := func(t *Task) bool { return t.merge.awaited != nil }
	return slices.ContainsFunc(w.tasks, isWaiting) && !w.awaitsFetch()
}

// awaitsPoll reports whether the worker needs a poll between its last commit and an early one.
func (w *Worker) awaitsPoll() bool {
	latest := w.instance.poller.latest.Load()
	return latest != nil && latest.at.Before(w.early.lastEnded) && w.alternatesWithPolls()
}

// delayForCommits returns how long after since the workers' commits allow the next poll.
func (i *Instance) delayForCommits(since time.Time) time.Duration {
	delay := i.pollDelay(since)
	for _, w := range i.workers {
		if after := w.early.pollAfter.Load(); after != nil {
			delay = max(delay, after.Sub(since))
		}
	}
	return min(delay, i.config.CommitInterval)
}

// observe accounts for a commit.
func (e *earlyCommits) observe(begun, ended time.Time, c *Config) {
	took := min(ended.Sub(begun), c.CommitInterval) // so that an outage is soon forgotten
	e.cost += (took - e.cost) / 4                   // the newest commit has a weight of a quarter
	// The next commit starts at least MinCommitInterval after this one did, and after a pause as
	// long as an average commit.
	e.notBefore = ended.Add(max(c.MinCommitInterval-took, e.cost))
	if p := e.preparation.Load(); p != nil && p.end.After(e.notBefore) {
		e.notBefore = p.end
	}
	e.lastEnded = ended
	if e.pollAfter.Load() != nil {
		// The brokers write the markers after they have responded. That is one replicated write,
		// and a commit has about four in sequence.
		marked := ended.Add(e.cost / 4)
		e.pollAfter.Store(&marked)
	}
}

// advanceCommit moves the next commit forward if the worker, which has nothing to process, has
// drained its input.
func (w *Worker) advanceCommit() {
	isDisabled := w.instance.config.MinCommitInterval == 0
	if isDisabled || !w.early.notBefore.Before(w.commitAt) {
		return
	}
	if !w.awaitsPoll() && w.needsCommit() && !w.awaitsFetch() {
		w.commitAt = w.early.notBefore
	}
}

// awaitsFetch reports whether an input has run empty although its partition has more records.
func (w *Worker) awaitsFetch() bool { return w.anyQueue((*queue).awaitsFetch) }

// anyQueue reports whether the queue of any input matches.
func (w *Worker) anyQueue(matches func(*queue) bool) bool {
	for _, t := range w.tasks {
		for _, in := range t.inputs {
			if matches(in.queue) {
				return true
			}
		}
	}
	return false
}

func (q *queue) awaitsFetch() bool {
	// In this order, a fetch that ends between the two calls gives false.
	return q.hasUnfetchedRecords() && q.batchCount() == 0
}
