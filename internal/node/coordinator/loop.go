package coordinator

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"runtime/debug"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
)

// loop is an event loop that owns several shards. Each round runs the queued jobs and then appends
// one batch for each shard that produced records. All fields except inbox are accessed only by the
// loop's goroutine.
type loop[M rsm.Machine[R], R rsm.Record] struct {
	c        *Coordinator[M, R]
	inbox    *inbox[M, R]
	tickets  tickets
	encoder  encoder[R]
	timer    wakeupTimer
	shards   map[int32]*shard[M, R]
	dirty    []*shard[M, R]    // shards to flush at the end of this round
	deferred []deferredCommand // commands that wait for a load, ordered by deadline

	// For rsm.Stats.
	reloads, rejectedAppends int
	loadTimeMax              time.Duration
}

func newLoop[M rsm.Machine[R], R rsm.Record](c *Coordinator[M, R]) *loop[M, R] {
	in := newInbox[M, R]()
	return &loop[M, R]{
		c: c, inbox: in, timer: wakeupTimer{clock: c.opt.Env.Clock, fire: func() { in.putInternal((*loop[M, R]).tick) }}, shards: map[int32]*shard[M, R]{},
		tickets: tickets{holders: map[rsm.Ticket]holder{}},
	}
}

func (l *loop[M, R]) now() time.Time { return l.c.opt.Env.Clock.Now() }

// run executes rounds until the inbox is closed, and then fails all remaining commands.
func (l *loop[M, R]) run() {
	jobs, closed := l.inbox.drain(nil)
	for ; !closed; jobs, closed = l.inbox.drain(jobs) {
		for _, job := range jobs {
			job(l)
		}
		l.flush()
	}
	clear(l.shards)
	l.tickets.failAll(ErrNotCoordinator)
	for _, e := range l.deferred {
		e.retry()
	}
	for _, job := range jobs {
		job(l) // with no shards left, a command fails with ErrNotCoordinator
	}
	l.timer.stop()
}

// sortedShards returns the shards ordered by partition index.
func (l *loop[M, R]) sortedShards() []*shard[M, R] {
	return slices.SortedFunc(maps.Values(l.shards), func(a, b *shard[M, R]) int { return cmp.Compare(a.p.Name.Partition, b.p.Name.Partition) })
}

// execute runs cmd on a partition's machine. It defers or fails the command if the shard is not
// ready.
func (l *loop[M, R]) execute(partition int32, w *waiter, cmd *Command[M, R]) {
	s, err := l.readyShard(partition)
	if err != nil {
		l.deferOrFail(partition, w, err, func() { l.execute(partition, w, cmd) })
		return
	}
	if len(s.uncommitted) >= uncommittedMax && !cmd.Internal {
		w.complete(nil, fmt.Errorf("%w: %d responses are waiting for their records to commit", ErrBusy, len(s.uncommitted)))
		return
	}
	l.markDirty(s)
	ticket := l.tickets.issue(partition, w)
	defer l.recoverPanic(s)
	out := cmd.Execute(s.machine, l.now(), ticket)
	if cmd.TxnProducer == nil || len(out.Records) == 0 {
		l.applyOutput(s, ticket, out)
		return
	}
	l.appendTxnBatch(s, ticket, func() (txnBatch[R], error) { return s.buildTxnBatch(*cmd.TxnProducer, cmd.Guard, out, l.now()) })
}

// readyShard returns the partition's shard if it can execute commands, or an error that says why
// not.
func (l *loop[M, R]) readyShard(partition int32) (*shard[M, R], error) {
	s := l.shards[partition]
	switch {
	case s == nil:
		return nil, ErrNotCoordinator
	case s.failed:
		return nil, ErrNotLoaded
	case !s.active:
		return nil, ErrLoading
	case !s.canAppend():
		// Reject the command before it modifies the machine, because its records could not be
		// written.
		return nil, ErrAppendFailed
	}
	return s, nil
}

func (l *loop[M, R]) writeMarker(partition int32, w *waiter, m Marker) {
	s, err := l.readyShard(partition)
	if err != nil {
		l.deferOrFail(partition, w, err, func() { l.writeMarker(partition, w, m) })
		return
	}
	l.markDirty(s)
	ticket := l.tickets.issue(partition, w)
	l.appendTxnBatch(s, ticket, func() (txnBatch[R], error) { return s.buildMarkerBatch(m, ticket, l.now()), nil })
}

// appendTxnBatch appends the shard's open batch and then the transactional batch that build
// returns. If the partition rejects the latter, the command fails and its records are not replayed.
func (l *loop[M, R]) appendTxnBatch(s *shard[M, R], ticket rsm.Ticket, build func() (txnBatch[R], error)) {
	if l.flushShard(s); !s.active || !s.retryAt.IsZero() {
		return // the reload or stall has already failed the ticket
	}
	txn, err := build()
	if err != nil {
		l.tickets.resolve(ticket, nil, err)
		return
	}
	if limit := s.batchBytesMax(); len(txn.batch) > limit {
		l.failOutput(ticket, txn.output.replies, &AppendError{moldau.MessageTooLarge, fmt.Errorf("batch of %d bytes exceeds max.message.bytes (%d)", len(txn.batch), limit)})
		return
	}
	if code, err := s.p.CheckAppend(txn.opts, txn.batch); code != moldau.None {
		l.failOutput(ticket, txn.output.replies, &AppendError{code, err})
		return
	}
	switch err := s.appendAndReplay(l, txn); {
	case isRetriable(err):
		l.rejectedAppends++
		l.failOutput(ticket, txn.output.replies, err)
	case err != nil:
		l.reload(s, err)
	default:
		l.releaseCommitted(s)
	}
}

// applyOutput replays a machine's output and adds it to the open batch. ticket belongs to the
// command, or is rsm.NoTicket for a Tick. A command's output that exceeds max.message.bytes is
// split if it is non-atomic, and rejected otherwise.
func (l *loop[M, R]) applyOutput(s *shard[M, R], ticket rsm.Ticket, out rsm.Output[R]) {
	limit, room := s.batchBytesMax(), math.MaxInt // the output of a Tick cannot be rejected
	if ticket != rsm.NoTicket {
		room = limit - record.HeaderLen
	}
	encoded, size := l.encoder.encode(out.Records, l.now(), room)
	if half := len(out.Records) / 2; size > room && out.NonAtomic && half > 0 {
		l.applyOutput(s, ticket, rsm.Output[R]{Records: out.Records[:half], NonAtomic: true, Sync: out.Sync, After: out.After})
		if s.active && s.retryAt.IsZero() { // otherwise the ticket has already failed
			out.Records = out.Records[half:]
			l.applyOutput(s, ticket, out)
		}
		return
	}
	if size > room {
		l.failOutput(ticket, out.Replies, &AppendError{moldau.MessageTooLarge, fmt.Errorf("records of at least %d bytes exceed max.message.bytes (%d)", size, limit)})
		return
	}
	if s.batch.Count() > 0 && s.batch.Size()+size > limit {
		if l.flushShard(s); !s.active {
			return // the reload has already failed the ticket
		}
	}
	s.addToBatch(out, encoded)
	if s.batch.Size() >= batchFlushBytes {
		l.flushShard(s)
	}
}

// failOutput fails a command's ticket, and every ticket that its output would have replied to.
func (l *loop[M, R]) failOutput(ticket rsm.Ticket, replies []rsm.Reply, cause error) {
	l.tickets.resolve(ticket, nil, cause)
	for _, r := range replies {
		l.tickets.resolve(r.To, nil, cause)
	}
}

// markDirty schedules s to be flushed at the end of the round.
func (l *loop[M, R]) markDirty(s *shard[M, R]) {
	if !slices.Contains(l.dirty, s) {
		l.dirty = append(l.dirty, s)
	}
}

// flush ends a round. For each dirty shard it appends the open batch, releases committed outputs
// and updates the timer.
func (l *loop[M, R]) flush() {
	for _, s := range l.dirty {
		l.flushShard(s)
		l.scheduleWakeup(s)
	}
	clear(l.dirty)
	l.dirty = l.dirty[:0]
}

// flushShard appends the open batch of s. It stalls the shard after a retriable error and reloads
// it after any other.
func (l *loop[M, R]) flushShard(s *shard[M, R]) {
	if !s.active {
		return // discarded earlier in this round
	}
	defer l.recoverPanic(s)
	switch err := s.appendBatch(l); {
	case err == nil:
		l.endStall(s)
		l.releaseCommitted(s)
	case isRetriable(err):
		l.stall(s, err)
	default:
		l.reload(s, err)
	}
}

// isRetriable reports whether an append was rejected for a transient reason, such as a full disk.
// The log is then unchanged.
func isRetriable(err error) bool {
	var appendErr *AppendError
	return errors.As(err, &appendErr) && appendErr.Code == moldau.NotEnoughReplicas
}

// stall keeps the machine and its open batch and schedules another append. Reloading would not
// help: the machine would lose its unpersisted state and immediately produce the same records
// again. Waiting commands, and those that arrive during the stall, fail with ErrAppendFailed so
// that clients retry.
func (l *loop[M, R]) stall(s *shard[M, R], cause error) {
	if s.retryAt.IsZero() {
		l.c.opt.Logger.Warn("coordinator stalled: its log is rejecting appends; retrying automatically", "partition", s.p.Name.String(), "error", cause)
	}
	l.rejectedAppends++
	s.retryAt = l.now().Add(appendRetryBackoff)
	l.tickets.failPartition(s.p.Name.Partition, ErrAppendFailed)
}

// endStall resumes a stalled shard after a successful append. It does nothing if s is not stalled.
func (l *loop[M, R]) endStall(s *shard[M, R]) {
	if s.retryAt.IsZero() {
		return
	}
	s.retryAt = time.Time{}
	if l.c.kind.ResetTimeouts != nil {
		l.c.kind.ResetTimeouts(s.machine, l.now())
	}
	l.c.opt.Logger.Info("coordinator resumed: its log is accepting appends again", "partition", s.p.Name.String())
}

// releaseCommitted sends the replies and runs the effects whose records are committed.
func (l *loop[M, R]) releaseCommitted(s *shard[M, R]) {
	s.releaseCommitted(func(out pendingOutput) {
		for _, r := range out.replies {
			l.tickets.respond(r.To, r.Response)
		}
		for _, e := range out.effects {
			l.c.kind.Effect(s.p.Name.Partition, s.epoch, e)
		}
	})
}

// recoverPanic is deferred around code in which a client request could trigger a bug. It confines a
// panic to one shard, and reloads that shard so that no partly applied command remains.
func (l *loop[M, R]) recoverPanic(s *shard[M, R]) {
	if recovered := recover(); recovered != nil {
		l.c.opt.Logger.Error("coordinator panicked; please report this bug", "partition", s.p.Name.String(), "panic", fmt.Sprint(recovered), "stack", string(debug.Stack()))
		l.reload(s, fmt.Errorf("panic: %v", recovered))
	}
}

// reload discards a machine that may differ from its log, fails its waiting commands and loads it
// again.
func (l *loop[M, R]) reload(s *shard[M, R], cause error) {
	if l.shards[s.p.Name.Partition] != s {
		return
	}
	s.active = false
	delete(l.shards, s.p.Name.Partition)
	l.c.opt.Logger.Warn("reloading coordinator: its in-memory state may be ahead of its log", "partition", s.p.Name.String(), "error", cause)
	l.tickets.failPartition(s.p.Name.Partition, ErrAppendFailed)
	l.reloads++
	l.startLoad(s.p)
}

// startLoad creates a shard for p, replacing any previous one, and loads it in the background.
func (l *loop[M, R]) startLoad(p *partition.Partition) {
	index := p.Name.Partition
	if old := l.shards[index]; old != nil {
		if old.p == p && old.epoch == p.Epoch() && !old.failed {
			return // already loading or loaded at this epoch
		}
		old.active = false
		l.tickets.failPartition(index, ErrNotCoordinator)
	}
	s := newShard[M, R](l.c.kind, p)
	l.shards[index] = s
	l.c.goroutines.Add(1)
	l.c.opt.Env.Go("load "+l.c.kind.Name, func() { // exits when the log has been read, or on Stop
		defer l.c.goroutines.Done()
		ld, start := &loader[M, R]{kind: l.c.kind}, l.now()
		m, end, err := ld.load(p, l.c.loadSlots, l.c.stopping)
		elapsed := l.now().Sub(start)
		if err == nil {
			err = ld.prepare(p, l.c.stopping)
		}
		l.inbox.putInternal(func(l *loop[M, R]) {
			l.loadTimeMax = max(l.loadTimeMax, elapsed)
			l.finishLoad(s, ld, m, end, err)
		})
	})
}

// finishLoad activates the shard or marks it as failed, and then retries the commands that waited
// for the load.
func (l *loop[M, R]) finishLoad(s *shard[M, R], ld *loader[M, R], m M, end moldau.Offset, err error) {
	index := s.p.Name.Partition
	if l.shards[index] != s {
		return // the shard was replaced or resigned during the load
	}
	if err != nil {
		l.c.opt.Logger.Error("failed to load coordinator; requests for this partition will be rejected", "partition", s.p.Name.String(), "error", err)
		s.failed = true
		l.retryDeferred(index)
		return
	}
	l.reportUnreadable(s, ld)
	s.activate(m, end, l.now())
	if ld.firstCommand != nil {
		l.runFirstCommand(s, ld.firstCommand)
	}
	l.scheduleWakeup(s)
	l.retryDeferred(index)
}

// runFirstCommand runs the command from Kind.Prepare. Its records are applied one at a time, so
// that they are split into batches of a valid size.
func (l *loop[M, R]) runFirstCommand(s *shard[M, R], command func(M, time.Time) rsm.Output[R]) {
	l.markDirty(s)
	defer l.recoverPanic(s)
	out := command(s.machine, l.now())
	for ; len(out.Records) > 1 && s.active; out.Records = out.Records[1:] {
		l.applyOutput(s, rsm.NoTicket, rsm.Output[R]{Records: out.Records[:1], Sync: out.Sync})
	}
	if s.active {
		l.applyOutput(s, rsm.NoTicket, out)
	}
}

// reportUnreadable logs and counts the records that a load could not decode.
func (l *loop[M, R]) reportUnreadable(s *shard[M, R], ld *loader[M, R]) {
	if ld.unreadable == 0 {
		return
	}
	l.c.unreadable.Add(int64(ld.unreadable))
	l.c.opt.Logger.Error("found unreadable records while loading; their contents are lost: "+l.c.kind.Remedy, "partition", s.p.Name.String(),
		"records", ld.unreadable, "first", errors.Join(ld.causes...))
}

func (l *loop[M, R]) resign(partition int32) {
	s := l.shards[partition]
	if s == nil {
		return
	}
	s.active = false
	delete(l.shards, partition)
	l.tickets.failPartition(partition, ErrNotCoordinator)
	l.retryDeferred(partition)
}
