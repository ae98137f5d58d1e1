package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// fetchWait is the maximum wait of a fetch. shortFetchWait applies when a partition was excluded
// from the fetch, because its queue will probably need data soon.
const (
	fetchWait      = 100 * time.Millisecond
	shortFetchWait = 20 * time.Millisecond
)

// Fetcher fetches records for all tasks of an instance and fills their queues.
type Fetcher struct {
	instance *Instance
	wake     chan struct{} // a queue has drained or was added

	mu struct {
		sync.Mutex
		queues   []*queue
		rotation int // rotates the partition order, since a response may not fit all
		owners   map[*queue]*Worker
	}
}

func newFetcher(i *Instance) *Fetcher {
	r := &Fetcher{instance: i, wake: make(chan struct{}, 1)}
	r.mu.owners = make(map[*queue]*Worker)
	return r
}

func (r *Fetcher) add(q *queue, w *Worker) {
	q.drained = r.wake
	r.mu.Lock()
	r.mu.queues = append(r.mu.queues, q)
	r.mu.owners[q] = w
	r.mu.Unlock()
	signal(r.wake)
}

func (r *Fetcher) remove(q *queue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.queues = slices.DeleteFunc(r.mu.queues, func(one *queue) bool { return one == q })
	delete(r.mu.owners, q)
}

// run fetches until ctx ends.
func (r *Fetcher) run(ctx context.Context) error {
	var failingSince time.Time // zero while fetches succeed
	for ctx.Err() == nil {
		polled, err := r.fetchOnce(ctx, fetchWait)
		switch {
		case err != nil && failingSince.IsZero():
			failingSince = time.Now()
		case err == nil && polled && !failingSince.IsZero():
			if d := time.Since(failingSince); d > time.Second {
				r.instance.log(fmt.Sprintf("brokers are reachable again after %v", d.Round(time.Second)), nil)
			}
			failingSince = time.Time{}
		}
		if err != nil && !cluster.IsRetriable(err) && ctx.Err() == nil {
			return err
		}
		if polled && err == nil {
			continue
		}
		t := time.NewTimer(retryDelay) // the queues are full, there are none, or the fetch failed
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-t.C:
		}
		t.Stop()
	}
	return nil
}

// fetchOnce sends one fetch for the global tables and all queues that need data. polled is false if
// there was nothing to long-poll for, in which case the caller should wait before calling again.
func (r *Fetcher) fetchOnce(ctx context.Context, wait time.Duration) (polled bool, err error) {
	var from []cluster.Position
	var queues []*queue
	r.mu.Lock()
	queuedBytes := 0
	for _, q := range r.mu.queues {
		queuedBytes += q.sampleSize()
	}
	r.mu.rotation++
	for i := range r.mu.queues {
		q := r.mu.queues[(r.mu.rotation+i)%len(r.mu.queues)]
		if at, ok := q.nextFetch(queuedBytes < maxReadAheadBytes); ok {
			from, queues = append(from, at), append(queues, q)
		}
	}
	skipped := len(r.mu.queues) - len(queues)
	r.mu.Unlock()
	full := len(queues) == 0 && skipped > 0
	switch {
	case full: // do not block on global tables while the queues drain
		wait = 0
	case skipped > 0:
		wait = min(wait, shortFetchWait)
	}
	from = append(from, r.instance.globals.positions()...)
	if len(from) == 0 {
		return false, nil
	}
	fetched, err := r.instance.cluster.Fetch(ctx, from, wait)
	if err != nil {
		return true, err
	}
	for i := range fetched {
		f := &fetched[i]
		at := slices.IndexFunc(from, func(p cluster.Position) bool { return p.TopicPartition == f.TopicPartition })
		if at < 0 {
			continue
		}
		var failed error // does not stop the handling of other partitions
		if at < len(queues) {
			failed = r.handleFetch(ctx, queues[at], from[at], f)
		} else {
			failed = r.instance.globals.handleFetch(ctx, f)
		}
		if err == nil || cluster.IsRetriable(err) && failed != nil {
			err = failed
		}
	}
	return !full, err
}

func (r *Fetcher) handleFetch(ctx context.Context, q *queue, from cluster.Position, f *cluster.Fetched) error {
	if recreated := q.isRecreated(f); recreated || f.Diverged != nil || f.Code == moldau.OffsetOutOfRange {
		to, reason, err := r.resetPosition(ctx, from, f, recreated)
		if err == nil {
			q.seek(to, f.ID)
			r.instance.log(fmt.Sprintf("fetch position of %v was reset from offset %d to %d", q.TopicPartition, from.Offset, to.Offset), errors.New(reason))
		}
		return err
	}
	err := cluster.ErrorFor(f.Code, "read %v", q.TopicPartition)
	if cluster.IsRetriable(err) {
		q.delayFetch()
		return nil
	}
	if err != nil {
		return err
	}
	added, err := q.push(from, f)
	if added {
		r.mu.Lock()
		w := r.mu.owners[q]
		r.mu.Unlock()
		if w != nil {
			w.wakeUp()
		}
	}
	return err
}

// resetPosition returns where to resume a partition that cannot be read at from, and the reason.
// After log truncation it resumes at the truncation point; records that were already processed are
// not undone (P-16).
func (r *Fetcher) resetPosition(ctx context.Context, from cluster.Position, f *cluster.Fetched, recreated bool) (to cluster.Position, reason string, err error) {
	const truncated = "the log was truncated below the consumed offset, for example by an unclean leader election"
	if f.Diverged != nil && !recreated {
		to = *f.Diverged
		to.Offset = min(to.Offset, from.Offset)
		return to, truncated, nil
	}
	bounds, err := r.instance.cluster.Bounds(ctx, []moldau.TopicPartition{f.TopicPartition})
	if err != nil {
		return to, "", err
	}
	to = cluster.At(f.TopicPartition, bounds[0].LogStart)
	switch {
	case recreated:
		return to, "the topic was deleted and recreated", nil
	case from.Offset < to.Offset:
		return to, "records were deleted before they were read", nil
	}
	to.Offset = min(from.Offset, bounds[0].HighWatermark)
	return to, truncated, nil
}
