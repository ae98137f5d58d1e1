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

// loop runs several machines in rounds: commands, and then one append for each machine that has decided something. All but the inbox
// is touched within a round only.
type loop[M rsm.Machine[R], R rsm.Record] struct {
	c        *Coordinator[M, R]
	inbox    *inbox[M, R]
	tickets  tickets
	encoder  encoder[R]
	alarm    wakeupTimer
	shards   map[int32]*shard[M, R]
	dirty    []*shard[M, R]    // in this round
	deferred []deferredCommand // ascending by until

	// For rsm.Stats.
	reloads, rejectedAppends int
	loadTimeMax              time.Duration
}

func newLoop[M rsm.Machine[R], R rsm.Record](c *Coordinator[M, R]) *loop[M, R] {
	in := newInbox[M, R]()
	return &loop[M, R]{
		c: c, inbox: in, alarm: wakeupTimer{clock: c.opt.Env.Clock, fire: func() { in.putInternal((*loop[M, R]).tick) }}, shards: map[int32]*shard[M, R]{},
		tickets: tickets{holders: map[rsm.Ticket]holder{}},
	}
}

func (l *loop[M, R]) now() time.Time { return l.c.opt.Env.Clock.Now() }

// run does what waits, round after round, until the inbox is closed.
func (l *loop[M, R]) run() {
	jobs, closed := l.inbox.beginRound(nil)
	for ; !closed; jobs, closed = l.inbox.beginRound(jobs) {
		for _, job := range jobs {
			job(l)
		}
		l.flush()
		l.inbox.endRound()
	}
	clear(l.shards)
	l.tickets.failAll(ErrNotCoordinator)
	for _, e := range l.deferred {
		e.retry()
	}
	for _, job := range jobs {
		job(l) // there is no shard any more: who asks is told so
	}
	l.alarm.stop()
}

// runHere is a round of one command on the goroutine of who gives it; false where the loop has other things to do.
func (l *loop[M, R]) runHere(partition int32, w *waiter, cmd *Command[M, R]) bool {
	if !l.inbox.enter() {
		return false
	}
	defer l.inbox.endRound()
	l.execute(partition, w, cmd)
	l.flush()
	return true
}

// sortedShards lists the shards by partition.
func (l *loop[M, R]) sortedShards() []*shard[M, R] {
	return slices.SortedFunc(maps.Values(l.shards), func(a, b *shard[M, R]) int { return cmp.Compare(a.p.Name.Partition, b.p.Name.Partition) })
}

// execute runs a command.
func (l *loop[M, R]) execute(partition int32, w *waiter, cmd *Command[M, R]) {
	s, err := l.readyShard(partition)
	if err != nil {
		l.deferOrFail(partition, w, err, func() { l.execute(partition, w, cmd) })
		return
	}
	if len(s.uncommitted) >= uncommittedMax && !cmd.Internal {
		w.complete(nil, fmt.Errorf("%w: %d replies wait for the commit of their records", ErrBusy, len(s.uncommitted)))
		return
	}
	l.markDirty(s)
	to := l.tickets.issue(partition, w)
	defer l.recoverPanic(s)
	out := cmd.Execute(s.machine, l.now(), to)
	if cmd.TxnProducer == nil || len(out.Records) == 0 {
		l.applyOutput(s, to, out)
		return
	}
	l.appendTxnBatch(s, to, func() (txnBatch[R], error) { return s.buildTxnBatch(*cmd.TxnProducer, cmd.Guard, out, l.now()) })
}

// readyShard returns the shard of a partition whose machine can decide, or why there is none.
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
		// A refusal that touches no machine: what it would decide could not be written down.
		return nil, ErrAppendFailed
	}
	return s, nil
}

// writeMarker writes a marker.
func (l *loop[M, R]) writeMarker(partition int32, w *waiter, m Marker) {
	s, err := l.readyShard(partition)
	if err != nil {
		l.deferOrFail(partition, w, err, func() { l.writeMarker(partition, w, m) })
		return
	}
	l.markDirty(s)
	to := l.tickets.issue(partition, w)
	l.appendTxnBatch(s, to, func() (txnBatch[R], error) { return s.buildMarkerBatch(m, to, l.now()), nil })
}

// appendTxnBatch appends a batch of its own behind what was gathered, unless the partition refuses it.
func (l *loop[M, R]) appendTxnBatch(s *shard[M, R], to rsm.Ticket, build func() (txnBatch[R], error)) {
	if l.flushShard(s); !s.active || !s.retryAt.IsZero() {
		return // and who waits was told
	}
	o, err := build()
	if err != nil {
		l.tickets.resolve(to, nil, err)
		return
	}
	if limit := s.batchBytesMax(); len(o.batch) > limit {
		l.failOutput(to, o.output.replies, &AppendError{moldau.MessageTooLarge, fmt.Errorf("a batch of %d bytes, and max.message.bytes is %d", len(o.batch), limit)})
		return
	}
	if code, err := s.p.CheckAppend(o.opts, o.batch); code != moldau.None {
		l.failOutput(to, o.output.replies, &AppendError{code, err})
		return
	}
	switch err := s.appendAndReplay(l, o); {
	case isRetriable(err):
		l.rejectedAppends++
		l.failOutput(to, o.output.replies, err)
	case err != nil:
		l.reload(s, err)
	default:
		l.releaseCommitted(s)
	}
}

// applyOutput replays what a machine has decided and gathers it for the next append. to is who asked for it, if anybody did.
func (l *loop[M, R]) applyOutput(s *shard[M, R], to rsm.Ticket, out rsm.Output[R]) {
	limit, room := s.batchBytesMax(), math.MaxInt // what a machine does by itself cannot be refused
	if to != rsm.NoTicket {
		room = limit - record.HeaderLen
	}
	encoded, size := l.encoder.encode(out.Records, l.now(), room)
	if half := len(out.Records) / 2; size > room && out.NonAtomic && half > 0 {
		l.applyOutput(s, to, rsm.Output[R]{Records: out.Records[:half], NonAtomic: true, Sync: out.Sync, After: out.After})
		if s.active && s.retryAt.IsZero() { // else who waits was told
			out.Records = out.Records[half:]
			l.applyOutput(s, to, out)
		}
		return
	}
	if size > room {
		l.failOutput(to, out.Replies, &AppendError{moldau.MessageTooLarge, fmt.Errorf("records of %d bytes or more, and max.message.bytes is %d", size, limit)})
		return
	}
	if s.batch.Count() > 0 && s.batch.Size()+size > limit {
		if l.flushShard(s); !s.active {
			return // and who waits was told
		}
	}
	s.addToBatch(out, encoded)
	if s.batch.Size() >= batchFlushBytes {
		l.flushShard(s)
	}
}

// failOutput tells who asked why it does not happen, and those who were to hear of it too.
func (l *loop[M, R]) failOutput(to rsm.Ticket, replies []rsm.Reply, cause error) {
	l.tickets.resolve(to, nil, cause)
	for _, r := range replies {
		l.tickets.resolve(r.To, nil, cause)
	}
}

// markDirty notes that a machine takes a step in this round.
func (l *loop[M, R]) markDirty(s *shard[M, R]) {
	if !slices.Contains(l.dirty, s) {
		l.dirty = append(l.dirty, s)
	}
}

// flush appends what was gathered in this round, releases what is committed, and sets the alarm for deadlines that have come nearer.
func (l *loop[M, R]) flush() {
	for _, s := range l.dirty {
		l.flushShard(s)
		l.scheduleWakeup(s)
	}
	clear(l.dirty)
	l.dirty = l.dirty[:0]
}

// flushShard writes the gathered records of a shard as one batch.
func (l *loop[M, R]) flushShard(s *shard[M, R]) {
	if !s.active {
		return // given up in this round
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

// isRetriable reports whether an append was refused for a reason that passes by itself, such as a full disk. The log has nothing of it.
func isRetriable(err error) bool {
	var appendErr *AppendError
	return errors.As(err, &appendErr) && appendErr.Code == moldau.NotEnoughReplicas
}

// stall keeps what a machine has decided and its log does not take yet, and has it tried again. Loaded anew, the machine would lose what only
// those who live know, and want the same again at once. Who waits is told to come again, and so is who comes meanwhile.
func (l *loop[M, R]) stall(s *shard[M, R], cause error) {
	if s.retryAt.IsZero() {
		l.c.opt.Logger.Warn("a coordinator stands still: its log does not take records; it goes on by itself", "partition", s.p.Name.String(), "error", cause)
	}
	l.rejectedAppends++
	s.retryAt = l.now().Add(appendRetryBackoff)
	l.tickets.failPartition(s.p.Name.Partition, ErrAppendFailed)
}

// endStall ends a stall, if there is one.
func (l *loop[M, R]) endStall(s *shard[M, R]) {
	if s.retryAt.IsZero() {
		return
	}
	s.retryAt = time.Time{}
	if l.c.kind.ResetTimeouts != nil {
		l.c.kind.ResetTimeouts(s.machine, l.now())
	}
	l.c.opt.Logger.Info("a coordinator goes on: its log takes records again", "partition", s.p.Name.String())
}

// releaseCommitted tells replies, and does effects, whose records are committed.
func (l *loop[M, R]) releaseCommitted(s *shard[M, R]) {
	s.releaseCommitted(func(h pendingOutput) {
		for _, r := range h.replies {
			l.tickets.respond(r.To, r.Response)
		}
		for _, e := range h.effects {
			l.c.kind.Effect(s.p.Name.Partition, s.epoch, e)
		}
	})
}

// recoverPanic is deferred where a client can lead a machine to a bug of ours. A panic then costs neither the broker nor other machines, and leaves
// no half of a step.
func (l *loop[M, R]) recoverPanic(s *shard[M, R]) {
	if recovered := recover(); recovered != nil {
		l.c.opt.Logger.Error("a coordinator panicked; please report it", "partition", s.p.Name.String(), "panic", fmt.Sprint(recovered), "stack", string(debug.Stack()))
		l.reload(s, fmt.Errorf("panic: %v", recovered))
	}
}

// reload gives up a machine that may differ from its log, and loads it anew.
func (l *loop[M, R]) reload(s *shard[M, R], cause error) {
	if l.shards[s.p.Name.Partition] != s {
		return
	}
	s.active = false
	delete(l.shards, s.p.Name.Partition)
	l.c.opt.Logger.Warn("a coordinator is loaded again: its log may lack what it has decided", "partition", s.p.Name.String(), "error", cause)
	l.tickets.failPartition(s.p.Name.Partition, ErrAppendFailed)
	l.reloads++
	l.startLoad(s.p)
}

// startLoad begins to load the machine of a partition.
func (l *loop[M, R]) startLoad(p *partition.Partition) {
	index := p.Name.Partition
	if old := l.shards[index]; old != nil {
		if old.p == p && old.epoch == p.Epoch() && !old.failed {
			return // news of the partition that do not concern its machine
		}
		old.active = false
		l.tickets.failPartition(index, ErrNotCoordinator)
	}
	s := newShard[M, R](l.c.kind, p)
	l.shards[index] = s
	l.c.goroutines.Add(1)
	l.c.opt.Env.Go("load "+l.c.kind.Name, func() { // ends when the log was read, or with Stop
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

// finishLoad puts a machine to work.
func (l *loop[M, R]) finishLoad(s *shard[M, R], ld *loader[M, R], m M, end moldau.Offset, err error) {
	index := s.p.Name.Partition
	if l.shards[index] != s {
		return // led anew meanwhile, or not any more
	}
	if err != nil {
		l.c.opt.Logger.Error("a coordinator could not be loaded; nobody whose state is in this partition is served", "partition", s.p.Name.String(), "error", err)
		s.failed = true
		l.retryDeferred(index)
		return
	}
	l.reportUnreadable(s, ld)
	s.activate(m, end, l.now())
	if ld.first != nil {
		l.runFirst(s, ld.first)
	}
	l.scheduleWakeup(s)
	l.retryDeferred(index)
}

// runFirst runs the command that precedes all others. Its records are gathered one by one, so that
// they are split into batches of a valid size.
func (l *loop[M, R]) runFirst(s *shard[M, R], command func(M, time.Time) rsm.Output[R]) {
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

// reportUnreadable tells of records that a load could not read.
func (l *loop[M, R]) reportUnreadable(s *shard[M, R], ld *loader[M, R]) {
	if ld.unreadable == 0 {
		return
	}
	l.c.unreadable.Add(int64(ld.unreadable))
	l.c.opt.Logger.Error("records cannot be read, and what they said is lost: "+l.c.kind.Remedy, "partition", s.p.Name.String(),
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
