package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A record that fails stops the application, unless Config.OnFailure handles it. An operator can
// continue without a deployment:
//  1. Before the worker stops, it commits the records that precede the failed one.
//  2. `moldau streams skip` adds the record's offset, or a range, to the metadata of the committed offset.
//  3. When the record fails again, the task skips it, as if Config.OnFailure had said so.
//
// Step 3 is exact even if step 1 does not succeed.

// recordError is the failure of an input record that stops the application.
type recordError struct {
	error
	task *Task
	in   *Input
}

func (e *recordError) Unwrap() error { return e.error }

// reprocessTimeout limits how long a failed worker waits for the records that it had processed before.
const reprocessTimeout = 3 * time.Second

// commitBeforeFailure is called with the error that stops the worker, after the rollback. If a record
// has failed, it processes the task's earlier records again and commits them.
func (w *Worker) commitBeforeFailure(ctx context.Context, cause error, timer *time.Timer) {
	e, ok := errors.AsType[*recordError](cause)
	if !ok || ctx.Err() != nil {
		return
	}
	limit := &pendingRetry{resumeAt: maxTimestamp} // the task never resumes
	// Their number is unknown if an asynchronous operator had put the failed record aside.
	if !e.in.suspended {
		limit.before = e.task.uncommitted.records
	}
	// The command needs an offset that a task has committed.
	if limit.before == 0 && e.task.startedFromOwnOffset(e.in.queue.TopicPartition) {
		return
	}
	w.failedTask = &e.task.ID
	w.retries[e.task.ID] = limit
	delete(w.searches, e.task.ID)
	if err := errors.Join(w.reprocess(ctx, limit, timer), w.discardTasks()); err != nil {
		w.instance.log("failed to commit the records before the one that has failed; the next run processes them",
			err, "task", e.task.ID)
	}
}

// reprocess runs the failed task until it has reached limit, and commits.
func (w *Worker) reprocess(ctx context.Context, limit *pendingRetry, timer *time.Timer) error {
	ctx, cancel := context.WithTimeout(ctx, reprocessTimeout+w.instance.config.longestCommitInterval())
	defer cancel()
	for ctx.Err() == nil {
		busy, err := w.runOnce(w.instance.now())
		if err != nil {
			return err
		}
		if len(w.tasks) > 0 && w.tasks[0].uncommitted.records >= limit.before {
			w.tasks[0].commitNeeded = true
			return w.commit()
		}
		if !busy {
			w.awaitWork(timer)
		}
	}
	return ctx.Err()
}

// startedFromOwnOffset reports whether a task had committed an offset for p when t was restored.
func (t *Task) startedFromOwnOffset(p moldau.TopicPartition) bool {
	return slices.ContainsFunc(t.committed, func(o cluster.Offset) bool {
		return o.TopicPartition == p && offsetmeta.HasMarker(o.Metadata)
	})
}

// skipCommand returns the command line that lets the application skip the current record of in.
func (i *Instance) skipCommand(in *Input) string {
	return fmt.Sprintf("moldau streams skip %s --topic %s --partition %d --offset %d",
		humanize.ShellWord(i.config.Application), humanize.ShellWord(in.Topic), in.Partition, in.Offset)
}

// skipRangeCommand returns the command line that lets it skip all records that fail in the topic of in.
func (i *Instance) skipRangeCommand(in *Input) string {
	return fmt.Sprintf("moldau streams skip %s --topic %s --to end", humanize.ShellWord(i.config.Application),
		humanize.ShellWord(in.Topic))
}

// hasSkips reports whether `moldau streams skip` has named a record of the task.
func (t *Task) hasSkips() bool {
	return slices.ContainsFunc(t.committed, func(o cluster.Offset) bool { return len(skipsOf(o)) > 0 })
}

func skipsOf(o cluster.Offset) []offsetmeta.SkipRange {
	return offsetmeta.Skips(int64(o.Offset), o.Metadata)
}

// isSkippedByCommand reports whether `moldau streams skip` has named the record of f.
func isSkippedByCommand(f Failure) bool {
	if f.In == nil || f.isOfGlobalTable() || !maySkip(f) {
		return false
	}
	offset := int64(f.In.Offset)
	return slices.ContainsFunc(f.In.skips, func(r offsetmeta.SkipRange) bool {
		return r.Start <= offset && offset < r.End
	})
}

// addSkipEntries adds the skips whose records may be unprocessed to the entries for a commit.
func (p *inputPartition) addSkipEntries(to entries) {
	hasSortedRecords := p.sorter != nil && p.sorter.buffer.count > 0 // they are below the position
	for _, r := range p.skips {
		if r.End > int64(p.position) || hasSortedRecords {
			name, value := r.Entry()
			to[name] = moldau.Timestamp(value)
		}
	}
}
