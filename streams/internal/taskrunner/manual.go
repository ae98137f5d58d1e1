package taskrunner

import (
	"context"
	"slices"
	"time"

	"github.com/moldau/moldau"
)

// StartManual starts the instance for tests that control time and drive it with RunUntilIdle. The
// instance has one worker, and no goroutine outlives a call. It otherwise behaves as under Run.
func (i *Instance) StartManual(ctx context.Context) error {
	i.ctx = ctx
	if err := i.prepareTopics(ctx); err != nil {
		return err
	}
	i.workers = []*Worker{newWorker(ctx, i, i.transactionalID(0))}
	i.group.setMember(i.group.newMember())
	return i.joinAndDistribute(ctx)
}

// joinAndDistribute joins the group and hands the assigned tasks to the worker.
func (i *Instance) joinAndDistribute(ctx context.Context) error {
	tasks, err := i.group.join(ctx, nil)
	if err != nil {
		return err
	}
	i.distribute(tasks)
	return nil
}

// Rebalance revokes all tasks, which commits and closes them, and then assigns them again.
func (i *Instance) Rebalance(now time.Time) error {
	w := i.workers[0]
	i.distribute(nil)
	if _, err := w.runOnce(now); err != nil {
		return err
	}
	return i.joinAndDistribute(w.ctx)
}

// RunUntilIdle fetches, processes and commits until no work is left. It recovers from errors as Run
// does, by rolling back to the last commit.
func (i *Instance) RunUntilIdle(now time.Time) error {
	w := i.workers[0]
	if err := i.globals.load(i.ctx, moldau.Timestamp(now.UnixMilli())); err != nil {
		return err
	}
	for {
		busy, err := w.runOnce(now)
		if w.restoring != nil && err == nil {
			<-w.wake // a task was restored, or the restore ended
			continue
		}
		if err == nil && !busy {
			if err = i.fetch(w); err == nil && !w.hasPendingRecords() {
				if err = w.commit(); err == nil {
					// The commit may have made records visible to a downstream sub-topology.
					if err = i.fetch(w); err == nil && !w.hasPendingRecords() {
						var advanced bool
						if advanced, err = w.pollProgress(now); err == nil && !advanced {
							if !i.group.needsRebalance(i.ctx, now) {
								return nil
							}
							err = i.joinAndDistribute(w.ctx)
						}
					}
				}
			}
		}
		if err != nil {
			if err := w.recoverFrom(err); err != nil {
				return err
			}
			if w.instance.cluster.Heartbeat(w.ctx, i.group.member()) != nil {
				i.group.setMember(i.group.newMember())
				if err := i.joinAndDistribute(w.ctx); err != nil {
					return err
				}
			}
		}
	}
}

// pollProgress synchronously polls the progress of other instances and reports whether a watermark
// advanced.
func (w *Worker) pollProgress(now time.Time) (advanced bool, err error) {
	if !slices.ContainsFunc(w.tasks, func(t *Task) bool { return t.watermark < t.maxObservedTime() }) {
		return false, nil
	}
	if err := w.instance.retry(w.ctx, func() error { return w.instance.poller.poll(w.ctx, now) }); err != nil {
		return false, err
	}
	return w.advanceWatermarks()
}

func (i *Instance) fetch(w *Worker) error {
	return w.instance.retry(w.ctx, func() error {
		_, err := i.fetcher.fetchOnce(w.ctx, 0)
		return err
	})
}

// hasPendingRecords reports whether the worker has records that it may process now.
func (w *Worker) hasPendingRecords() bool {
	if w.instance.paused() {
		return false
	}
	for _, t := range w.tasks {
		if t.uncommitted == 0 && t.retryBudget() <= 0 {
			continue
		}
		for _, in := range t.inputs {
			if in.ready || in.queue.hasBatch() {
				return true
			}
		}
	}
	return false
}
