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
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
)

// loop is an event loop that owns several shards. A shard is one partition of the internal topic with
// its state machine, and is stalled while the partition rejects appends for a transient reason. Each
// round runs the queued jobs and then appends one batch for each shard that produced records. All
// fields except inbox are accessed only by the loop's goroutine.
type loop[M rsm.Machine[R], R rsm.Record] struct {
	coordinator *Coordinator[M, R]
	inbox       *inbox[M, R]
	tickets     tickets // a number for each waiting command, to which its machine replies
	encoder     encoder[R]
	timer       wakeupTimer
	shards      map[int32]*shard[M, R]
	dirty       []*shard[M, R]    // shards to flush at the end of this round
	deferred    []deferredCommand // commands that wait for a load, ordered by deadline
	stopped     bool
	lastRound   time.Time // the cluster's time at the start of the previous round

	// For rsm.Stats.
	reloads, rejectedAppends int
	loadTimeMax              time.Duration
}

func newLoop[M rsm.Machine[R], R rsm.Record](c *Coordinator[M, R]) *loop[M, R] {
	in := newInbox[M, R]()
	return &loop[M, R]{
		coordinator: c,
		inbox:       in,
		timer:       wakeupTimer{clock: c.opt.Env.ClusterClock(), fire: func() { in.putInternal((*loop[M, R]).tick) }},
		shards:      map[int32]*shard[M, R]{},
		tickets:     tickets{holders: map[rsm.Ticket]holder{}},
	}
}

func (l *loop[M, R]) now() time.Time { return l.coordinator.opt.Env.ClusterClock().Now() }

// run executes rounds until the inbox is closed, and then fails all remaining commands.
func (l *loop[M, R]) run() {
	jobs, closed := l.inbox.drain(nil /* reusable */)
	for ; !closed; jobs, closed = l.inbox.drain(jobs) {
		l.runRound(jobs)
	}
	l.stopped = true
	for _, s := range l.sortedShards() {
		l.resign(s.partition.Name.Partition)
	}
	for _, job := range jobs {
		job(l) // with no shards left, a command fails with ErrNotCoordinator
	}
	l.timer.stop()
}

func (l *loop[M, R]) runRound(jobs []func(*loop[M, R])) {
	// After the clock has gone back, sessions and timeouts would last too long without a reload.
	l.reloadIfClockWentBack()
	for _, job := range jobs {
		job(l)
	}
	l.flush()
}

// sortedShards returns the shards ordered by partition index.
func (l *loop[M, R]) sortedShards() []*shard[M, R] {
	return slices.SortedFunc(maps.Values(l.shards), func(a, b *shard[M, R]) int {
		return cmp.Compare(a.partition.Name.Partition, b.partition.Name.Partition)
	})
}

// execute runs cmd on a partition's machine. It defers or fails the command if the shard is not
// ready.
func (l *loop[M, R]) execute(partition int32, w *waiter, cmd *Command[M, R]) {
	s, err := l.readyShard(partition, cmd.Access)
	if err != nil {
		l.deferOrFail(partition, w, err, func() { l.execute(partition, w, cmd) })
		return
	}
	if len(s.uncommitted) >= uncommittedMax && !cmd.Internal {
		w.complete(nil,
			fmt.Errorf("%w: %d responses are waiting for their records to commit", ErrBusy, len(s.uncommitted)))
		return
	}
	l.markDirty(s)
	ticket := l.tickets.issue(partition, w)
	defer l.recoverPanic(s)
	out := cmd.Execute(s.machine, l.now(), ticket)
	// The only record of a ProofOnly output proves that this broker still leads. While the log
	// rejects appends, the clients' retries would fill the open batch with such records.
	if out.ProofOnly && s.isStalled() {
		l.failOutput(ticket, out.Replies, ErrAppendFailed)
		return
	}
	if cmd.TxnProducer == nil || len(out.Records) == 0 {
		l.applyOutput(s, ticket, out)
		return
	}
	l.appendTxnBatch(s, ticket, func() (txnBatch[R], error) {
		// Guard proves that the transaction was verified for this partition (KIP-890).
		return s.buildTxnBatch(*cmd.TxnProducer, cmd.Guard, out, l.now())
	})
}

// readyShard returns the partition's shard if it can execute commands, or an error that says why
// not.
func (l *loop[M, R]) readyShard(partition int32, access Access) (*shard[M, R], error) {
	s := l.shards[partition]
	switch {
	case s == nil:
		return nil, ErrNotCoordinator
	case s.failed:
		return nil, ErrNotLoaded
	case !s.active:
		return nil, ErrLoading
	}
	// If the partition has stopped accepting records, this stalls the shard or resigns from it.
	canAppend := l.checkAppendable(s)
	hasResigned := l.shards[partition] != s
	switch {
	case canAppend:
		return s, nil
	case hasResigned:
		return nil, ErrNotCoordinator
	// The shard is stalled. Only a command that mostly reads may run, while the batch has room.
	case access == Writes || !s.partition.Online() || s.batch.Size() >= batchFlushBytes:
		// Reject the command before it modifies the machine, because its records could not be
		// written.
		return nil, ErrAppendFailed
	}
	return s, nil
}

func (l *loop[M, R]) writeMarker(partition int32, w *waiter, m Marker) {
	s, err := l.readyShard(partition, Writes)
	if err == nil && m.LeaderEpoch != nil && *m.LeaderEpoch != s.epoch {
		err = ErrNotCoordinator
	}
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
	l.flushShard(s)
	if !s.active || s.isStalled() {
		return // the reload or stall has already failed the ticket
	}
	txn, err := build()
	if err != nil {
		l.tickets.resolve(ticket, nil, err)
		return
	}
	if limit := s.batchBytesMax(); len(txn.batch) > limit {
		l.failOutput(ticket, txn.output.replies, &AppendError{errcode.MessageTooLarge,
			fmt.Errorf("batch of %d bytes exceeds max.message.bytes (%d)", len(txn.batch), limit)})
		return
	}
	txn.opts.ExpectedEpoch = &s.epoch
	if code, err := s.partition.CheckAppend(txn.opts, txn.batch); code != errcode.None {
		l.failOutput(ticket, txn.output.replies, &AppendError{code, err})
		return
	}
	err = s.appendAndReplay(l, txn)
	switch {
	case isRetriable(err):
		l.rejectedAppends++
		l.failOutput(ticket, txn.output.replies, err)
	case err != nil:
		l.recoverFrom(s, err)
	default:
		l.releaseCommitted(s)
	}
}

// applyOutput replays a machine's output and adds it to the open batch. ticket belongs to the
// command, or is rsm.NoTicket for a Tick. A command's output that exceeds max.message.bytes is
// split if it is non-atomic, and rejected otherwise.
func (l *loop[M, R]) applyOutput(s *shard[M, R], ticket rsm.Ticket, out rsm.Output[R]) {
	limit := s.batchBytesMax()
	if out.IsLarge {
		limit = max(limit, largeOutputBytesMax)
	}
	// A Tick has no client to reject, and would produce its records again forever. They may exceed
	// the limit, because only the coordinator enforces it and the partition does not.
	room := math.MaxInt
	if ticket != rsm.NoTicket {
		room = limit - record.HeaderLen
	}
	encoded, size := l.encoder.encode(out.Records, l.now(), room)
	half := len(out.Records) / 2
	if size > room && out.NonAtomic && half > 0 {
		l.applyOutput(s, ticket, rsm.Output[R]{
			Records:   out.Records[:half],
			NonAtomic: true,
			Sync:      out.Sync,  // whether the records must be on disk before they commit
			After:     out.After, // the offset of an earlier record on which the output depends
		})
		if s.active && !s.isStalled() { // otherwise the ticket has already failed
			out.Records = out.Records[half:]
			l.applyOutput(s, ticket, out)
		}
		return
	}
	if size > room {
		if out.IsLarge {
			l.coordinator.reportOversized(s.partition.Name.Topic, out.Records[0], limit)
		}
		l.failOutput(ticket, out.Replies, &AppendError{errcode.MessageTooLarge,
			fmt.Errorf("records of at least %d bytes exceed max.message.bytes (%d)", size, limit)})
		return
	}
	if s.batch.Count() > 0 && s.batch.Size()+size > s.batchBytesMax() {
		l.flushShard(s)
		if !s.active {
			return // the reload has already failed the ticket
		}
		// If s has stalled instead, the output joins the unwritten batch beyond the limit. Like the
		// others in it, it is written later, although its client has been told to retry.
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

// flushShard appends the open batch of s, unless s is stalled, and releases the committed outputs.
func (l *loop[M, R]) flushShard(s *shard[M, R]) {
	if !s.active {
		return // discarded earlier in this round
	}
	defer l.recoverPanic(s)
	now := l.now()
	s.holdOutputs(now) // the open batch's replies wait for its commit, for commitTimeout from now
	if s.isStalled() {
		l.releaseCommitted(s)
		l.expireReplies(s, now.Add(commitTimeout)) // all of them: no commit is expected soon
		return
	}
	if err := s.appendBatch(l); err != nil {
		l.recoverFrom(s, err)
		return
	}
	l.releaseCommitted(s)
}

// awaitCommit arranges for onCommit to be called for all records that s has loaded or appended.
func (l *loop[M, R]) awaitCommit(s *shard[M, R]) {
	waiter := commitWaiter[M, R]{loop: l, shard: s, end: s.next}
	pending, code := s.partition.AwaitCommit(s.epoch, s.next, waiter)
	if !pending {
		l.onCommit(s, s.next, code)
	}
}

// onCommit handles the outcome of waiting for the records below end.
func (l *loop[M, R]) onCommit(s *shard[M, R], end moldau.Offset, code errcode.Code) {
	if l.shards[s.partition.Name.Partition] != s {
		return
	}
	if code != errcode.None {
		l.recoverFrom(s, &AppendError{code, errors.New("the records were not committed")})
		return
	}
	s.committed = max(s.committed, end) // a later append may have been committed at once
	if s.active {
		l.releaseCommitted(s)
	} else {
		l.activate(s) // the log that it has loaded is now committed
	}
}

// recoverFrom reacts to a failed append or commit by stalling, resigning or reloading the shard.
func (l *loop[M, R]) recoverFrom(s *shard[M, R], cause error) {
	var rejection *AppendError
	switch {
	case isRetriable(cause):
		l.rejectedAppends++
		l.stall(s, cause)
	case errors.As(cause, &rejection) && rejection.Code == errcode.NotLeaderOrFollower:
		l.resign(s.partition.Name.Partition)
	default:
		l.reload(s, cause)
	}
}

// errCommitTimeout is the error of a reply that expired.
var errCommitTimeout = fmt.Errorf("%w: the records were not committed in time", ErrAppendFailed)

// expireReplies fails the held replies whose deadline is not after now.
func (l *loop[M, R]) expireReplies(s *shard[M, R], now time.Time) {
	s.expireReplies(now, func(replies []rsm.Reply) { l.failOutput(rsm.NoTicket, replies, errCommitTimeout) })
}

// releaseCommitted sends the replies and runs the effects whose records are committed.
func (l *loop[M, R]) releaseCommitted(s *shard[M, R]) {
	s.releaseCommitted(func(out pendingOutput) {
		for _, r := range out.replies {
			l.tickets.respond(r.To, r.Response)
		}
		for _, e := range out.effects {
			l.coordinator.kind.Effect(s.partition.Name.Partition, s.epoch, e)
		}
	})
}

// recoverPanic is deferred around code in which a client request could trigger a bug. It confines a
// panic to one shard, and reloads that shard so that no partly applied command remains.
func (l *loop[M, R]) recoverPanic(s *shard[M, R]) {
	if recovered := recover(); recovered != nil {
		l.coordinator.opt.Logger.Error("coordinator panicked; please report this bug",
			"partition", s.partition.Name.String(), "panic", fmt.Sprint(recovered), "stack", string(debug.Stack()))
		l.reload(s, fmt.Errorf("panic: %v", recovered))
	}
}
