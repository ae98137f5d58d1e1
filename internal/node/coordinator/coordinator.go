// Package coordinator is the runtime shared by the group and transaction coordinators. It runs one
// state machine (rsm.Machine) for each partition of an internal topic that this broker leads, with
// that partition as the machine's log. A broker keeps its coordinators in a [Table], which passes
// each change of leadership to the coordinator of the partition's topic.
//
// # Loops and shards
//
// A shard is a partition together with its state machine. Shards are spread by partition index over
// a fixed number of event loops. Only the owning loop accesses a shard's machine or appends to its
// partition, so machines need no locks and the loop knows each record's offset before it is
// appended. Other goroutines reach a loop through its inbox.
//
// # The write path
//
// A loop works in rounds. A round drains the inbox, and each [Command] goes through these steps:
//  1. The machine executes the command and returns records, replies and effects.
//  2. The records are added to the shard's open batch and replayed immediately, so the next command
//     sees them.
//  3. At the end of the round, or when it is full, the batch is appended to the log. Concurrent
//     commands thus share one append.
//  4. The replies and effects are released once the high watermark has passed the records they
//     depend on.
//
// The in-memory state therefore runs ahead of the log, but a client never observes uncommitted
// state. Transactional records and markers need a batch of their own, and are replayed only after
// the append has succeeded (txn_append.go).
//
// # Leadership
//
// A shard belongs to one leader epoch of its partition. The partition rejects the shard's appends
// in any other epoch, and the shard learns of commits only from the waiters of those appends. It
// never reads the high watermark, which on a follower may have passed other records at the same
// offsets. When the epoch ends, the waiting commands fail with [ErrNotCoordinator] (docs/internals/coordinators.md).
//
// # Failures
//
// There is no rollback. If an append or a commit fails, or a command panics, the machine may differ
// from its log. The loop discards the machine, fails the waiting commands and reloads the shard. A
// retriable rejection, for a full disk or too few in-sync replicas, stalls the shard instead
// (stall.go). A reply whose records are not committed within five seconds fails with
// [ErrAppendFailed].
//
// # Loading and timers
//
// [Coordinator.Lead] replays the partition's log on a background goroutine, and the machine becomes
// active once all of that log is committed. Commands that arrive meanwhile wait for up to a second
// and then fail with [ErrLoading]. An undecodable record is skipped and reported, but a log that is
// known to be corrupt fails the load. Each loop has one timer, set no later than the earliest
// deadline of its shards, which drives the machines' Tick methods.
package coordinator

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// Errors that mean that a command was not executed, or that its outcome is unknown.
var (
	// ErrNotCoordinator means that this broker does not lead the partition, or no longer does.
	ErrNotCoordinator = errors.New("this broker is not the coordinator")
	// ErrLoading means that the partition did not finish loading while the command waited.
	ErrLoading = errors.New("the coordinator is loading")
	// ErrNotLoaded means that loading the partition failed and an operator must intervene.
	ErrNotLoaded = errors.New("the coordinator could not be loaded")
	// ErrBusy means that too many commands are queued or waiting for a commit.
	ErrBusy = errors.New("the coordinator is overloaded")
	// ErrAppendFailed means that the log is not accepting records, or that a write failed or
	// was not committed in time. The outcome is unknown: the command's records may be lost, or may
	// be committed later.
	ErrAppendFailed = errors.New("could not append to the coordinator's log")
)

// Kind describes a type of state machine and the encoding of its records.
type Kind[M rsm.Machine[R], R rsm.Record] struct {
	// Name appears in logs and goroutine names.
	Name string
	// New returns an empty state machine.
	New func() M
	// Decode decodes a record, which is replayed if known is true. An unknown record type is not an
	// error. An error is reported but does not fail the load; Decode may return a substitute record
	// with it by setting known.
	Decode func(key, value []byte) (r R, known bool, err error)
	// Remedy tells operators the consequences of unreadable records and what to do about them.
	Remedy string
	// InTransaction marks r as part of a producer's transaction, and Marker returns the record that
	// ends one. Both are nil if the log has no transactional records.
	InTransaction func(r R, producer rsm.Producer) R
	Marker        func(producer rsm.Producer, commit bool) R
	// Effect carries out an effect from the machine of a partition that is led at epoch. It must
	// not block. It may be nil if the machine emits no effects.
	Effect func(partition int32, epoch ident.LeaderEpoch, effect any)
	// Prepare, if set, is called after the log of p was read, and may block until canceled is
	// closed. The command that it returns, if any, runs before any other. It cannot be rejected.
	Prepare func(p *partition.Partition, canceled <-chan struct{}) func(m M, now time.Time) rsm.Output[R]
	// ResetTimeouts, if not nil, is called when the log accepts appends again after a stall.
	// Clients could not reach the machine during the stall, so it must not expire them for their
	// silence.
	ResetTimeouts func(m M, now time.Time)
	// Codec is the compression codec for appended batches.
	Codec record.Codec
}

// Options configures a Coordinator.
type Options struct {
	Env    env.Env
	Logger *slog.Logger
	Loops  int // number of event loops; at least 1 is started
}

// Coordinator runs the machines of the partitions that this broker leads. All methods are safe for
// concurrent use.
type Coordinator[M rsm.Machine[R], R rsm.Record] struct {
	kind       Kind[M, R]
	opt        Options
	loops      []*loop[M, R]
	goroutines sync.WaitGroup // loops and loads
	// loadSlots is a semaphore that limits concurrent loads.
	loadSlots chan struct{}
	// unreadable counts the records that loads have failed to decode since startup.
	unreadable atomic.Int64
	// stalled counts the stalled shards, so that a cause that affects all of them is logged once.
	stalled atomic.Int32
	// oversized is the last large output that has exceeded its limit, or nil.
	oversized atomic.Pointer[oversizedOutput]
}

// concurrentLoadsMax is the number of logs that a coordinator reads at a time.
const concurrentLoadsMax = 2

// New starts a coordinator that leads no partitions. The caller must call Stop.
func New[M rsm.Machine[R], R rsm.Record](kind Kind[M, R], opt Options) *Coordinator[M, R] {
	c := NewStepped(kind, opt)
	for _, l := range c.loops {
		opt.Env.Spawn(&c.goroutines, kind.Name+" loop", l.run) // ends with Stop
	}
	return c
}

// NewStepped returns a coordinator whose loops have no goroutines. The caller runs them with Step,
// from one goroutine, and does not call Stop. The simulator uses it.
func NewStepped[M rsm.Machine[R], R rsm.Record](kind Kind[M, R], opt Options) *Coordinator[M, R] {
	c := &Coordinator[M, R]{kind: kind, opt: opt, loadSlots: make(chan struct{}, concurrentLoadsMax)}
	for range max(opt.Loops, 1) {
		c.loops = append(c.loops, newLoop(c))
	}
	return c
}

// Step runs one round of each loop that has queued jobs, and reports whether there was one. It is
// only for a coordinator from NewStepped.
func (c *Coordinator[M, R]) Step() (ran bool) {
	for _, l := range c.loops {
		if l.inbox.queueLength() > 0 {
			jobs, _ := l.inbox.drain(nil /* reusable */) // only Stop closes the inbox
			l.runRound(jobs)
			ran = true
		}
	}
	return ran
}

// Stop fails all waiting commands with ErrNotCoordinator and waits for the loops and loads to exit.
// It is idempotent.
func (c *Coordinator[M, R]) Stop() {
	for _, l := range c.loops {
		l.inbox.close()
	}
	c.goroutines.Wait()
}

func (c *Coordinator[M, R]) loopOf(partition int32) *loop[M, R] {
	return c.loops[int(uint32(partition))%len(c.loops)]
}

// Lead makes this broker the coordinator for p and loads the state machine in the background. The
// caller calls it after every Partition.BecomeLeader. If the leader epoch is unchanged, the machine
// is kept, and a stalled shard retries at once because the ISR may have grown.
func (c *Coordinator[M, R]) Lead(p *partition.Partition) {
	epoch := p.Epoch()
	c.loopOf(p.Name.Partition).inbox.putInternal(func(l *loop[M, R]) { l.lead(p, epoch) })
}

// Resign unloads a partition and fails its waiting commands with ErrNotCoordinator.
func (c *Coordinator[M, R]) Resign(partition int32) {
	c.loopOf(partition).inbox.putInternal(func(l *loop[M, R]) { l.resign(partition) })
}

// Command is an operation on the state machine of one partition.
type Command[M rsm.Machine[R], R rsm.Record] struct {
	// Execute runs on the machine's loop. The machine may reply to the ticket in this output or a
	// later one. A ticket that never gets a reply fails when the machine is unloaded.
	Execute func(m M, now time.Time, ticket rsm.Ticket) rsm.Output[R]
	// Done is called once, on any goroutine, with the response or an error. It must not block.
	Done func(response any, err error)
	// TxnProducer, if not nil, is the producer whose transaction contains the records. Guard is the
	// verification guard that allows the transaction to start in this partition (KIP-890). If the
	// partition rejects the records, Done receives an *AppendError.
	TxnProducer *rsm.Producer
	Guard       partition.VerificationGuard
	// Internal marks a command from the broker itself, which is exempt from the limits that cause
	// ErrBusy.
	Internal bool
	Access   Access
}

// Access says whether a command is worth executing while the log accepts no records.
type Access bool

const (
	// Writes marks a command that is rejected, before it can modify the machine, while the shard is
	// stalled.
	Writes Access = false
	// MostlyReads marks a command that usually returns no records, such as a heartbeat. It is also
	// executed while the shard is stalled, and then fails only if its reply depends on uncommitted
	// records.
	MostlyReads Access = true
)

// AppendError reports why records were rejected. A rejected transactional batch or marker is not
// replayed.
type AppendError struct {
	Code errcode.Code
	Err  error
}

func (e *AppendError) Error() string { return fmt.Sprintf("%v: %v", e.Code, e.Err) }

func (e *AppendError) Unwrap() error { return e.Err }

// Do submits a command to the machine of a partition. Calling cancel suppresses a Done call that
// has not started; the command may still take effect.
func (c *Coordinator[M, R]) Do(partition int32, cmd Command[M, R]) (cancel func()) {
	l := c.loopOf(partition)
	w := &waiter{done: cmd.Done}
	job := func(l *loop[M, R]) { l.execute(partition, w, &cmd) }
	var err error
	if !cmd.Internal {
		err = l.inbox.put(job)
	} else if !l.inbox.putInternal(job) {
		err = ErrNotCoordinator
	}
	if err != nil {
		w.complete(nil, err)
	}
	return w.cancel
}

// Marker describes a transaction marker to write to a coordinator's log (L-27).
type Marker struct {
	Producer         rsm.Producer
	Commit           bool
	CoordinatorEpoch int32
	EpochBumped      bool      // the marker has a bumped producer epoch (KIP-890)
	IdleSince        time.Time // if set, the marker applies only if the producer has been idle since then
	// LeaderEpoch, if not nil, is the only leader epoch of the partition in which the marker
	// applies.
	LeaderEpoch *ident.LeaderEpoch
}

// AppendOptions returns the options with which the marker is appended to a partition.
func (m Marker) AppendOptions() partition.AppendOptions {
	// If a crash removed an abort marker that keeps the epoch, the marker of the producer's next
	// commit could make the aborted records visible.
	return partition.AppendOptions{
		FromCoordinator: true,
		EpochBumped:     m.EpochBumped,
		Sync:            !m.Commit && !m.EpochBumped,
		IdleSince:       m.IdleSince,
		ExpectedEpoch:   m.LeaderEpoch,
	}
}

// WriteMarker appends a transaction marker to a partition and replays it. done is called once, on
// any goroutine, with nil after the marker is committed or with an error. It must not block.
func (c *Coordinator[M, R]) WriteMarker(partition int32, m Marker, done func(error)) {
	w := &waiter{done: func(_ any, err error) { done(err) }}
	if !c.loopOf(partition).inbox.putInternal(func(l *loop[M, R]) { l.writeMarker(partition, w, m) }) {
		w.complete(nil, ErrNotCoordinator)
	}
}

// ErrorCode maps the error of a coordinator command to a Kafka error code (G-11).
func ErrorCode(err error) errcode.Code {
	switch {
	case errors.Is(err, ErrLoading):
		return errcode.CoordinatorLoadInProgress
	case errors.Is(err, ErrNotCoordinator):
		return errcode.NotCoordinator
	}
	var rejection *AppendError
	if errors.As(err, &rejection) && rejection.Code == errcode.MessageTooLarge {
		return errcode.UnknownServerError // a retry cannot succeed
	}
	return errcode.CoordinatorNotAvailable
}
