package taskrunner

import (
	"time"
)

// A result is invisible until it is committed, and each repartition topic on its way adds a commit.
// A worker that has processed all its input therefore does not wait for the commit interval. Two
// rules keep such early commits from costing throughput:
//   - A worker that is merely waiting for the next fetch of a backlog does not commit early.
//   - The pause after a commit is at least as long as an average commit, so commits take at most
//     half of the worker's time. Slow or loaded brokers thus get fewer of them, down to one per
//     commit interval.

// earlyCommits limits the rate of a worker's early commits.
type earlyCommits struct {
	cost      time.Duration // moving average of the duration of a commit
	notBefore time.Time     // the earliest time of the next early commit
}

// observe accounts for a commit.
func (e *earlyCommits) observe(begun, ended time.Time, c *Config) {
	took := min(ended.Sub(begun), c.CommitInterval) // so that an outage is soon forgotten
	e.cost += (took - e.cost) / 4                   // the newest commit has a weight of a quarter
	// The next commit starts at least MinCommitInterval after this one did, and after a pause as
	// long as an average commit.
	e.notBefore = ended.Add(max(c.MinCommitInterval-took, e.cost))
}

// advanceCommit moves the next commit forward if the worker, which has nothing to process, has
// drained its input.
func (w *Worker) advanceCommit() {
	isDisabled := w.instance.config.MinCommitInterval == 0
	if isDisabled || !w.early.notBefore.Before(w.commitAt) {
		return
	}
	if w.needsCommit() && !w.awaitsFetch() {
		w.commitAt = w.early.notBefore
	}
}

// awaitsFetch reports whether an input has run empty although its partition has more records.
func (w *Worker) awaitsFetch() bool {
	for _, t := range w.tasks {
		for _, in := range t.inputs {
			if in.queue.awaitsFetch() {
				return true
			}
		}
	}
	return false
}

func (q *queue) awaitsFetch() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	hasUnfetchedRecords := q.mu.next.Offset < q.mu.end
	return len(q.mu.batches) == 0 && hasUnfetchedRecords
}
