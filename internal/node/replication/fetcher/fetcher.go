package fetcher

import (
	"cmp"
	"container/heap"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// fullFetchWait is the longest wait of a fetch without a session, which cannot be interrupted.
	fullFetchWait = 10 * time.Millisecond
	// throttleRecheck is the longest delay of a throttled partition, so that it notices a new rate.
	throttleRecheck = 500 * time.Millisecond
	// fullDiskRecheck is how often a partition on a full disk checks for free space.
	fullDiskRecheck = time.Second
	// Errors are routine while metadata spreads. They are logged once the backoff has grown to
	// persistentBackoff, and then at most once per warnInterval.
	persistentBackoff = time.Second
	warnInterval      = time.Minute
	// An idle fetcher frees a response buffer of more than idleBufferMax bytes.
	idleBufferMax = 64 << 10
)

// fetcher copies a set of partitions from one source broker.
type fetcher struct {
	manager    *Manager
	id         fetcherID
	cancel     context.CancelFunc
	partitions int          // how many are assigned to it; guarded by manager.mu
	inbox      inbox        // changes of its partitions, from other goroutines
	wait       responseWait // how long the leader's response is overdue, for the health checks

	// The remaining fields belong to run.
	clock    env.Clock
	logger   *slog.Logger
	session  session             // has an entry for each partition; the active ones are being fetched
	retries  retryQueue          // the times at which delayed entries are looked at again
	failures int                 // consecutive failed requests
	warnedAt time.Time           // when shouldWarn last returned true
	watchdog *peer.Watchdog      // gives up a silent connection
	growth   peer.ResponseGrowth // enlarges the responses of a distant leader
	// needsRoundTrip is set if the length of the round trip has mattered for the last response.
	needsRoundTrip bool

	// These are reused by every round.
	changes     []change
	request     wire.ReplicaFetch
	response    wire.ReplicaFetchResponse
	handled     []*entry // the partitions of the current response
	commit      partition.PendingCommit
	body, frame []byte
}

func newFetcher(m *Manager, id fetcherID, cancel context.CancelFunc) *fetcher {
	cfg := m.config.Load()
	return &fetcher{
		manager:  m,
		id:       id,
		cancel:   cancel,
		clock:    m.opt.Env.Clock,
		logger:   m.opt.Logger.With("leader", int32(id.source)),
		inbox:    inbox{changed: env.NewSignal(), interrupt: env.NewSignal()},
		session:  session{entries: make(map[key]*entry)},
		watchdog: peer.NewWatchdog(m.opt.Env.Clock, cfg.SocketTimeout),
		growth:   newGrowth(cfg, m.opt.GrowthBudget),
	}
}

// run fetches until ctx is done, and reconnects after errors.
func (f *fetcher) run(ctx context.Context) {
	defer f.wait.end()
	for f.awaitActive(ctx) {
		err := f.connectAndFetch(ctx)
		if ctx.Err() != nil {
			return
		}
		f.session.reset()
		f.failures++
		delay := replica.Backoff(f.failures)
		if f.shouldWarn(delay) {
			f.logger.Warn("cannot fetch from the leader; its partitions fall behind until it is reachable or replaced",
				"partitions", len(f.session.entries), "error", err)
		}
		_ = env.Sleep(ctx, f.clock, f.limitBackoff(delay)) // fails only if ctx is done
	}
}

// connectAndFetch fetches over one connection until that fails or ctx is done.
func (f *fetcher) connectAndFetch(ctx context.Context) error {
	addr, err := f.manager.opt.Address(f.id.source)
	if err != nil {
		return err
	}
	// The time to connect also counts as a wait for the leader.
	f.wait.begin(nil /* conn */, f.clock.Now())
	conn, err := f.manager.opt.Dialer.DialExclusive(ctx, addr, f.id.source)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer f.resetGrowth()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	f.watchdog.Attach(conn.Reads, cancel)
	for f.awaitActive(ctx) {
		if err := f.fetch(ctx, conn); err != nil {
			return err
		}
		f.failures = 0
		f.handleResponse(ctx, conn)
		f.awaitSyncs(ctx, conn)
	}
	return context.Cause(ctx)
}

// awaitActive applies the pending changes and retries, and waits until there is a partition to
// fetch. It returns false once ctx is done.
func (f *fetcher) awaitActive(ctx context.Context) bool {
	var idleSince time.Time
	for ctx.Err() == nil {
		now := f.clock.Now()
		f.applyChanges(now)
		for len(f.retries) > 0 && !f.retries[0].at.After(now) {
			f.refresh(heap.Pop(&f.retries).(retry).entry, now)
		}
		if f.session.active > 0 {
			return true
		}
		f.wait.end()
		idleSince = cmp.Or(idleSince, now)
		limit := growthIdleMax
		if now.Sub(idleSince) >= growthIdleMax {
			f.resetGrowth()
			limit = time.Hour
		}
		timer := f.clock.NewTimer(f.untilRetry(limit))
		select {
		case <-ctx.Done():
		case <-timer.C():
		case <-f.inbox.changed:
		}
		timer.Stop()
	}
	return false
}

// untilRetry returns the time until the next retry is due, but at most limit.
func (f *fetcher) untilRetry(limit time.Duration) time.Duration {
	if len(f.retries) == 0 {
		return limit
	}
	return min(limit, max(f.retries[0].at.Sub(f.clock.Now()), 0))
}

func (f *fetcher) applyChanges(now time.Time) {
	f.changes = f.inbox.take(f.changes)
	for _, c := range f.changes {
		f.applyChange(c, now)
	}
}

// applyChange updates the session's entry for a partition. A change with setsPartition carries the
// partition, or nil to remove it, and its leader epoch. Any other only has the entry looked at
// again.
func (f *fetcher) applyChange(c change, now time.Time) {
	e := f.session.entries[c.key]
	if e == nil && c.partition == nil {
		return
	}
	if e == nil {
		e = &entry{key: c.key}
		// The partition calls resume when it can be fetched again.
		e.resume = func() { f.inbox.add(change{key: e.key, resumedAt: f.clock.Now()}) }
		f.session.entries[c.key] = e
	}
	e.sync.end(c.resumedAt)
	if c.setsPartition {
		e.partition = c.partition
		e.epoch = c.epoch
		e.retryAt = time.Time{}
		f.session.deactivate(e)
	}
	f.refresh(e, now)
}

// refresh decides whether and from where the next request fetches e.
func (f *fetcher) refresh(e *entry, now time.Time) {
	if e.partition == nil || now.Before(e.retryAt) {
		return // it is inactive already
	}
	if delay := f.throttleDelay(e.partition, now); delay > 0 {
		f.delay(e, now, min(delay, throttleRecheck))
		return
	}
	pos, err := e.partition.NextFetch(e.epoch, e.resume)
	if errors.Is(err, partition.ErrSyncPending) {
		e.sync.begin(f.clock.Now()) // now precedes the appends of the whole response
	}
	if err != nil { // e.resume or the next change of metadata brings it back
		f.session.deactivate(e)
		return
	}
	f.session.activate(e, pos)
	// Nothing signals that space has been freed, so the entry is refreshed periodically.
	if pos.DiskFull && !e.recheckAt.After(now) {
		e.recheckAt = now.Truncate(fullDiskRecheck).Add(fullDiskRecheck) // the same for all partitions
		heap.Push(&f.retries, retry{e.recheckAt, e})
	}
}

// throttleDelay returns how long p must wait for follower.replication.throttled.rate. The traffic
// of an in-sync replica counts, but is never delayed.
func (f *fetcher) throttleDelay(p *partition.Partition, now time.Time) time.Duration {
	if !isThrottled(p) || slices.Contains(p.Leadership().InSync, f.manager.opt.Self) {
		return 0
	}
	return f.manager.throttle.Delay(now)
}

func isThrottled(p *partition.Partition) bool {
	return p.Settings().FollowerThrottled.Contains(p.Name.Partition)
}

// delay takes e out of the session for the duration d.
func (f *fetcher) delay(e *entry, now time.Time, d time.Duration) {
	e.retryAt = now.Add(d)
	heap.Push(&f.retries, retry{e.retryAt, e})
	f.session.deactivate(e)
}

// limitBackoff limits d to replica.fetch.backoff.ms. A setting of 0 must not cause a busy loop.
func (f *fetcher) limitBackoff(d time.Duration) time.Duration {
	return min(d, max(f.manager.config.Load().FetchBackoff, time.Millisecond))
}

// shouldWarn reports whether to log an error that has caused the given backoff.
func (f *fetcher) shouldWarn(backoff time.Duration) bool {
	if backoff < persistentBackoff {
		return false
	}
	warnedRecently := !f.warnedAt.IsZero() && f.clock.Now().Sub(f.warnedAt) < warnInterval
	if warnedRecently {
		return false
	}
	f.warnedAt = f.clock.Now()
	return true
}

// fetch sends the next request of the session and decodes the response into f.response.
func (f *fetcher) fetch(ctx context.Context, conn *peer.Conn) error {
	cfg := f.manager.config.Load()
	req := &f.request
	partitionBytes, responseBytes := f.sizeLimits(cfg)
	f.session.fill(req, partitionBytes)
	wait := f.untilRetry(max(cfg.FetchWaitMax, time.Millisecond))
	if req.SessionEpoch == 0 { // a full fetch, which asks for a new session
		wait = min(wait, fullFetchWait)
	} else {
		// From here on, a change of the partitions interrupts the long poll. beginPoll stores the
		// request with which another goroutine makes the leader respond at once.
		wake := wire.WakeFetchRequest{SessionID: req.SessionID, SessionEpoch: req.SessionEpoch}
		mayWait := f.inbox.beginPoll(conn, wake)
		if !mayWait { // changes are pending
			wait = 0
		}
	}
	req.Replica = f.manager.opt.Self
	req.ReplicaEpoch = f.manager.opt.BrokerEpoch()
	req.MaxWaitMs = int32((wait + time.Millisecond - 1).Milliseconds()) // rounded up
	req.MinBytes = max(cfg.FetchMinBytes, 1)
	req.MaxBytes = responseBytes
	f.body = req.AppendTo(f.body[:0])
	sentAt := f.clock.Now()
	frame, err := f.send(ctx, conn, wait)
	f.inbox.endPoll()
	if err != nil {
		return err
	}
	if err := f.response.Parse(frame); err != nil {
		return err
	}
	if f.response.Code != errcode.None { // the session is lost
		return fmt.Errorf("fetch session %d: %w", req.SessionID, replica.LeaderError(f.response.Code))
	}
	f.session.advance(f.response.SessionID)
	isIdle := len(f.response.Partitions) == 0 && len(req.Partitions) == 0
	switch {
	case cap(frame) > cap(f.frame):
		f.frame = frame
	case isIdle && cap(f.frame) > idleBufferMax:
		f.frame = nil
		f.body = nil
		f.request = wire.ReplicaFetch{}
		f.response.Partitions = nil
		f.handled = nil
	}
	f.adjustGrowth(cfg, conn, len(frame), f.clock.Now().Sub(sentAt))
	return nil
}

// send sends f.body, a fetch that the leader may hold for the duration wait, and returns the response.
func (f *fetcher) send(ctx context.Context, conn *peer.Conn, wait time.Duration) ([]byte, error) {
	f.wait.begin(conn, f.clock.Now().Add(wait)) // the response is due by then
	f.watchdog.Begin(wait)
	defer f.watchdog.End()
	if f.needsRoundTrip {
		conn.ProbeRoundTrip(ctx)
		f.needsRoundTrip = false
	}
	frame, err := conn.RoundTrip(ctx, wire.Fetch, wire.ReplicaFetchVersion, f.body, f.frame)
	if err == nil {
		f.wait.end()
	}
	return frame, err
}

// handleResponse passes each result to its partition and prepares the next request.
func (f *fetcher) handleResponse(ctx context.Context, conn *peer.Conn) {
	now := f.clock.Now()
	var appended, throttled int
	var report truncationReport
	f.handled = f.handled[:0]
	for i := range f.response.Partitions {
		r := &f.response.Partitions[i]
		e := f.session.entries[key{r.Topic, r.Index}]
		if e == nil || !e.active {
			continue
		}
		// The action says what the partition has done with the result. CompactionRemovals is an
		// extension of Moldau's: it describes the tombstones and markers that compaction has
		// removed from the leader's log.
		action := e.partition.HandleFetch(e.pos, replica.FetchResponse{
			Code:               r.Code,
			HighWatermark:      r.HighWatermark,
			LogStart:           r.LogStart,
			CompactionRemovals: replica.CompactionRemovals(r.CompactionRemovals),
			Written:            r.Written,
			Tombstones:         r.Tombstones,
			Records:            r.Records,
			Diverging:          r.Diverging.EndOffset >= 0,
			DivergingEpoch:     r.Diverging.Epoch,
			DivergingEnd:       r.Diverging.EndOffset,
		}, &f.commit)
		appended += len(action.Records)
		if isThrottled(e.partition) {
			throttled += len(r.Records)
		}
		if slices.Contains(e.partition.Leadership().NewReplicas, f.manager.opt.Self) { // being added by a reassignment
			f.manager.reassignmentBytes.Add(int64(len(action.Records)))
		}
		switch action.Kind {
		// AwaitSnapshot is a retry during which the partition gets the producer snapshot of a
		// remote segment, to restart its log after that segment.
		case replica.Retry, replica.AwaitSnapshot:
			f.backOff(ctx, conn, e, action, now)
		case replica.Truncate, replica.Restart:
			report.add(e, action)
		}
		f.handled = append(f.handled, e)
	}
	f.commit.RunHere()
	clear(f.response.Partitions) // they refer to the frame
	if throttled > 0 {
		f.manager.throttle.Record(now, throttled)
	}
	f.pauseCopies(now)
	for _, e := range f.handled {
		f.refresh(e, now)
	}
	f.manager.bytes.Add(int64(appended))
	report.publish(f)
}

// pauseCopies takes the partitions that must wait for the disk out of the session, if a partition of the
// response must. Each of the others would otherwise get one more response before it noticed.
func (f *fetcher) pauseCopies(now time.Time) {
	mustWait := func(e *entry) bool { return e.active && e.partition.OutrunsDisk() }
	if !slices.ContainsFunc(f.handled, mustWait) {
		return
	}
	for _, e := range f.session.entries { // they return in this order, which is random, so none starves
		if mustWait(e) {
			f.refresh(e, now)
		}
	}
}

// backOff delays the next fetch of e as a asks. After a corrupt batch, it also asks the leader to
// check its own copy.
func (f *fetcher) backOff(ctx context.Context, conn *peer.Conn, e *entry, a replica.Action, now time.Time) {
	f.delay(e, now, f.limitBackoff(a.Delay))
	if errors.Is(a.Err, replica.ErrCorruptBatch) {
		f.commit.Start() // sending may block
		q := wire.VerifyLogRequest{
			Topic:    e.key.topic,
			Index:    e.key.index,
			Offset:   e.pos.Offset,
			MaxBytes: f.manager.config.Load().FetchMaxBytes,
		}
		_ = conn.Send(ctx, wire.VerifyLog, 0 /* version */, q.AppendTo(nil)) // a broken connection fails the next fetch
	}
	if f.shouldWarn(a.Delay) {
		f.logger.Warn("cannot replicate a partition; it falls behind until the cause is removed, and others may too",
			"partition", e.partition.Name.String(), "offset", int64(e.pos.Offset), "error", a.Err)
	}
}

// truncationReport collects the truncations and restarts that one response causes, to log them
// once. A restart discards the whole log, to copy it from the leader again.
type truncationReport struct {
	truncations, restarts int64
	example               *entry
	from                  moldau.Offset // the example's log end offset before action
	action                replica.Action
}

func (r *truncationReport) add(e *entry, a replica.Action) {
	if a.Kind == replica.Truncate {
		r.truncations++
	} else {
		r.restarts++
	}
	if r.example == nil || a.Kind == replica.Restart {
		r.example = e
		r.from = e.pos.Offset
		r.action = a
	}
}

// publish adds the report to the statistics, and logs it.
func (r *truncationReport) publish(f *fetcher) {
	if r.example == nil {
		return
	}
	f.manager.truncations.Add(r.truncations)
	f.manager.restarts.Add(r.restarts)
	logger := f.logger.With("example", r.example.partition.Name.String(),
		"log_end", int64(r.from), "new_log_end", int64(r.action.Offset))
	if r.restarts > 0 {
		logger.Info("discarding logs to copy them from the leader",
			"partitions", r.restarts, "truncated_partitions", r.truncations, "reason", r.action.Err)
		return
	}
	logger.Info("truncating records that the leader does not have", "partitions", r.truncations)
}
