package run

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

// fetchWait is how long brokers may wait for news. Where a partition is left out because too much of it waits already, they have shortFetchWait: it
// will have room again before others have news.
const (
	fetchWait      = 100 * time.Millisecond
	shortFetchWait = 20 * time.Millisecond
)

// Fetcher fetches for all tasks of an instance and puts what comes into their queues.
type Fetcher struct {
	instance *Instance
	wake     chan struct{} // there is room, or a new queue

	mu struct {
		sync.Mutex
		queues   []*queue
		rotation int // the queue that is the first to be asked for: an answer may not have room for all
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
	var failingSince time.Time // since then no broker has answered
	for ctx.Err() == nil {
		polled, err := r.fetchOnce(ctx, fetchWait)
		switch {
		case err != nil && failingSince.IsZero():
			failingSince = time.Now()
		case err == nil && polled && !failingSince.IsZero():
			if d := time.Since(failingSince); d > time.Second {
				r.instance.log(fmt.Sprintf("the brokers answer again, after %v", d.Round(time.Second)), nil)
			}
			failingSince = time.Time{}
		}
		if err != nil && !cluster.IsRetriable(err) && ctx.Err() == nil {
			return err
		}
		if polled && err == nil {
			continue
		}
		t := time.NewTimer(retryDelay) // no queue wants more, there are none, or no broker answers
		select {
		case <-ctx.Done():
		case <-r.wake:
		case <-t.C:
		}
		t.Stop()
	}
	return nil
}

// fetchOnce fetches once for all queues that want more, and for global tables. asked is false where there is nothing that it could have waited for.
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
	case full: // these will have room before a global table has news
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
		var failed error // the others are taken all the same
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
			r.instance.log(fmt.Sprintf("%v was read up to offset %d and goes on at %d", q.TopicPartition, from.Offset, to.Offset), errors.New(reason))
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

// resetPosition tells where to go on in a partition that cannot be read from a position, and why. Where its end was lost, what comes there next is new, and
// what was read before stays read. (P-16)
func (r *Fetcher) resetPosition(ctx context.Context, from cluster.Position, f *cluster.Fetched, recreated bool) (to cluster.Position, reason string, err error) {
	const truncated = "records that were read are lost, as when a replica leads that was not in sync"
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
		return to, "the topic was deleted and made anew", nil
	case from.Offset < to.Offset:
		return to, "records were deleted before they were read", nil
	}
	to.Offset = min(from.Offset, bounds[0].HighWatermark)
	return to, truncated, nil
}
