package share

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/node/share/deadletter"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

const (
	// retryBackoff follows a request that the state client has given up, after retries of its own.
	retryBackoff = 250 * time.Millisecond
	// upkeepInterval is how often a share partition looks for what no event announces: deleted
	// records, a reset of the group's offsets, and the end of its use.
	upkeepInterval = 10 * time.Second
	// observeIntervalMin limits how often a share partition looks for new records if its group has
	// a delay. That Moldau extension withholds each record for a fixed time after its arrival.
	observeIntervalMin = 100 * time.Millisecond
	// unloadAfter is how long an idle share partition stays in memory.
	unloadAfter = time.Minute
)

// runner is the state of the goroutine of a loaded share partition.
type runner struct {
	*sharePartition
	letters *deadletter.Queue // writes the failed records to the group's dead-letter topic

	// A write stores the state at the share coordinator, and a check asks it whether the state was
	// reset. At most one of each is in flight, so their results never block the sender.
	writeResults, checkResults chan staterecord.ShareResult
	writing                    share.Version // 0 if no write is in flight
	isChecking                 bool

	retryAt         time.Time // no write starts before it
	nextUpkeep      time.Time
	nextObservation time.Time // of the log end, for a group with a delay

	// position tells retention what a queue has finished. It is nil for a plain share group.
	position     *partition.QueuePosition
	stopTracking func()

	delayWarning     string // that was logged last
	nextDelayWarning time.Time
}

// run loads the share partition and maintains it. It returns when the share partition is closed.
func (sp *sharePartition) run() {
	defer sp.recoverPanic()
	sp.load()
	if sp.closedCode() != errcode.None {
		return
	}
	r := &runner{
		sharePartition: sp,
		letters:        sp.manager.opt.DeadLetters.NewQueue(sp.key.Group, sp.replica, sp),
		writeResults:   make(chan staterecord.ShareResult, 1),
		checkResults:   make(chan staterecord.ShareResult, 1),
		nextUpkeep:     sp.now().Add(upkeepInterval),
	}
	defer r.letters.Close()
	defer r.withdrawPosition()
	timer := sp.manager.opt.Env.Clock.NewTimer(upkeepInterval)
	defer timer.Stop()
	for {
		timer.Reset(r.step().Sub(sp.now()))
		select {
		case <-sp.wake:
		case <-timer.C():
		case result := <-r.writeResults:
			r.finishWrite(result)
		case result := <-r.checkResults:
			r.isChecking = false
			sp.closeIfReplaced(result)
		case <-sp.ctx.Done():
			sp.close(errcode.NotLeaderOrFollower)
			return
		}
	}
}

// recoverPanic confines a bug to one share partition. Otherwise a stored state that triggers it
// would crash one leader after another.
func (sp *sharePartition) recoverPanic() {
	if recovered := recover(); recovered != nil {
		sp.close(errcode.UnknownServerError)
		sp.manager.opt.Logger.Error("share partition panicked; please report this bug", "group", sp.key.Group,
			"partition", sp.replica.Name.String(), "panic", fmt.Sprint(recovered), "stack", string(debug.Stack()))
	}
}

// step does what is due, and returns when it must be called again at the latest.
func (r *runner) step() time.Time {
	now := r.now()
	if !now.Before(r.nextUpkeep) {
		r.nextUpkeep = now.Add(upkeepInterval)
		r.wantsCheck.Store(true)
		r.closeIfUnused()
		r.update(r.observeLog)
		r.skipHeldMarkers(now)
	}
	if r.wantsConfig.Swap(false) {
		r.reconfigure()
	}
	if !r.isChecking && r.wantsCheck.Swap(false) {
		r.startCheck()
	}
	r.warnOfDelays(now)
	r.reportPosition()
	next := r.nextUpkeep
	if at, ok := r.observeArrivals(now); ok && at.Before(next) {
		next = at
	}
	if deadline, ok := r.tick(); ok && deadline.Before(next) {
		next = deadline
	}
	switch {
	case r.writing != 0: // its result causes the next step
	case !now.Before(r.retryAt):
		r.startWrite()
	case r.retryAt.Before(next):
		next = r.retryAt
	}
	return next
}

// warnOfDelays logs an invalid delay, at most once in a minute.
func (r *runner) warnOfDelays(now time.Time) {
	var warning string
	r.withState(func(state *share.Partition, _ time.Time) { warning = state.DelayWarning() })
	if warning == "" || warning == r.delayWarning || now.Before(r.nextDelayWarning) {
		return
	}
	r.delayWarning = warning
	r.nextDelayWarning = now.Add(time.Minute)
	r.manager.opt.Logger.Warn("a job has an invalid delay; correct its producer",
		"group", r.key.Group, "partition", r.replica.Name.String(), "cause", warning)
}

// observeArrivals notes when records arrive, also while no member fetches, so that their delay does
// not depend on their timestamps. It returns when to call it again, or false without a delay.
func (r *runner) observeArrivals(now time.Time) (next time.Time, ok bool) {
	delay := r.settings().Delay
	if delay == 0 {
		return time.Time{}, false
	}
	if !now.Before(r.nextObservation) { // each one that finds new records causes a write
		r.update(r.observeLog)
		// ArrivalPrecision is a fixed fraction of the delay.
		r.nextObservation = now.Add(max(share.ArrivalPrecision(delay), observeIntervalMin))
	}
	return r.nextObservation, true
}

// tick ends the locks, backoffs and delays that are due, and returns when the next one ends. ok is
// false if there is none.
func (sp *sharePartition) tick() (deadline time.Time, ok bool) {
	sp.update(func(state *share.Partition, now time.Time) {
		state.Tick(now)
		deadline, ok = state.Deadline()
	})
	return deadline, ok
}

// reconfigure applies the group's current config.
func (r *runner) reconfigure() {
	settings := r.resolveConfig()
	r.nextObservation = time.Time{}
	r.update(func(state *share.Partition, now time.Time) {
		r.mu.config = settings
		r.observeLog(state, now)
		state.Configure(now, settings)
	})
}

// closeIfUnused closes a share partition that has lost its leadership, or that nobody needs.
func (sp *sharePartition) closeIfUnused() {
	isLed := sp.isLed()
	now := sp.now()
	sp.mu.Lock()
	defer sp.mu.Unlock()
	isUnused := len(sp.mu.waiters) == 0 && now.Sub(sp.mu.usedAt) >= unloadAfter
	isIdle := sp.mu.state == nil || sp.mu.state.IsIdle()
	if !isLed || (isUnused && isIdle) {
		sp.closeLocked(errcode.NotLeaderOrFollower)
	}
}

// startWrite stores the state, unless it has not changed.
func (r *runner) startWrite() {
	req := r.newRequest(staterecord.ReplaceShare)
	// Unlike update, withState wakes no waiting fetch. Starting a write makes no records available.
	r.withState(func(state *share.Partition, now time.Time) {
		write, ok := state.NextWrite(now)
		if !ok {
			return
		}
		r.writing = write.Version
		req.Op = write.Op
		req.StateEpoch = r.mu.stateEpoch
		req.State = write.State
		if r.mu.pendingSince.IsZero() {
			r.mu.pendingSince = now
		}
	})
	if r.writing != 0 {
		r.manager.opt.State.Do(req, func(result staterecord.ShareResult) { r.writeResults <- result })
	}
}

func (r *runner) finishWrite(result staterecord.ShareResult) {
	version := r.writing
	r.writing = 0
	switch result.Code {
	case errcode.None:
		r.confirm(version)
	case errcode.FencedLeaderEpoch, errcode.FencedStateEpoch, errcode.GroupIDNotFound:
		r.close(errcode.NotLeaderOrFollower) // if this broker still leads, the next fetch loads the new state
	default:
		r.manager.failedWrites.Add(1)
		r.noteFailure("write", describeResult(result))
		r.retryAt = r.now().Add(retryBackoff)
	}
}

// confirm releases the responses and the dead letters that have waited for a version.
func (r *runner) confirm(version share.Version) {
	hasDeadLetters := false
	r.update(func(state *share.Partition, now time.Time) {
		state.Written(now, version)
		hasDeadLetters = state.HasDeadLetters()
		r.mu.written = version
		r.mu.pendingSince = time.Time{}
		r.mu.failure = ""
		r.announceProgressLocked()
	})
	if hasDeadLetters {
		r.letters.Wake()
	}
}

// noteFailure keeps the cause of a failed load or write for the health warning, and logs the first
// of a series.
func (sp *sharePartition) noteFailure(operation, cause string) {
	sp.mu.Lock()
	isFirst := sp.mu.failure == ""
	sp.mu.failure = cause
	sp.mu.Unlock()
	if isFirst && sp.ctx.Err() == nil && sp.manager.failureLog.AllowN(sp.now(), 1) {
		sp.manager.opt.Logger.Warn("share partition cannot access its state; retrying", "operation", operation,
			"group", sp.key.Group, "partition", sp.replica.Name.String(), "error", cause)
	}
}

// startCheck asks the coordinator for the state epoch. A write would also reveal a reset, but a
// share partition that has nothing to deliver makes none.
func (r *runner) startCheck() {
	r.isChecking = true
	req := r.newRequest(staterecord.SummarizeShare)
	r.manager.opt.State.Do(req, func(result staterecord.ShareResult) { r.checkResults <- result })
}

// checkNow is like startCheck, but waits for the result. It gives up after a short time, because
// describing a share group must also work while its coordinator is down.
func (sp *sharePartition) checkNow(ctx context.Context) {
	ctx, cancel := env.WithTimeout(ctx, sp.manager.opt.Env.Clock, stalledAfter)
	defer cancel()
	requests := []staterecord.ShareRequest{sp.newRequest(staterecord.SummarizeShare)}
	sp.closeIfReplaced(sp.manager.opt.State.DoAll(ctx, requests)[0])
}

// closeIfReplaced closes the share partition if summary, the coordinator's response to a check,
// shows that the state was reset or has another leader. It ignores an error, because the next
// upkeep checks again.
func (sp *sharePartition) closeIfReplaced(summary staterecord.ShareResult) {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	isReplaced := summary.StateEpoch != sp.mu.stateEpoch || summary.LeaderEpoch > sp.leadership.Epoch
	if summary.Code == errcode.None && isReplaced {
		sp.closeLocked(errcode.NotLeaderOrFollower)
	}
}
