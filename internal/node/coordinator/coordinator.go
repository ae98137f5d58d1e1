// Package coordinator runs replicated machines (core/rsm) over the partitions of an internal topic that this broker
// leads: it loads them, hands them commands, appends what they decide, and releases their replies once that is committed.
//
// A machine belongs to a loop, which is the only one to touch it, and the only one to append to its partition.
// What waits in a loop's inbox becomes one batch. There is no way back: where an append fails, the machine is dropped and
// loaded again from what the log has. A full disk is no failure: what was decided waits until there is room.
package coordinator

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/record"
)

// Errors that say why a command was not run, or that its outcome is not known.
var (
	// ErrNotCoordinator: the partition is not led here, or not any more.
	ErrNotCoordinator = errors.New("this broker is not the coordinator")
	// ErrLoading: the machine is being loaded, and that takes longer than a command waits for it.
	ErrLoading = errors.New("the coordinator is loading")
	// ErrNotLoaded: the machine could not be loaded, and it takes a person to change that.
	ErrNotLoaded = errors.New("the coordinator could not be loaded")
	// ErrBusy: more commands wait than may.
	ErrBusy = errors.New("the coordinator has too much to do")
	// ErrAppendFailed: the partition did not take what the command decided, or takes it later, or may have lost it.
	ErrAppendFailed = errors.New("the coordinator's log did not take the record")
)

// Kind is the type of machine that a coordinator runs, and how its records are written.
type Kind[M rsm.Machine[R], R rsm.Record] struct {
	// Name is for logs and names of goroutines.
	Name string
	// New returns a machine before anything was replayed.
	New func() M
	// Decode reads a record; false where it is of a kind that is not known here, which is no error. One that cannot be read keeps no other
	// from being served: with an error r takes its place where known is true, and else it is passed over.
	Decode func(key, value []byte) (r R, known bool, err error)
	// Remedy says to people what becomes of those whose records cannot be read, and what to do.
	Remedy string
	// InTransaction makes r a record within a transaction, and Marker is the end of one; nil where the log has none of them.
	InTransaction func(r R, producer rsm.Producer) R
	Marker        func(producer rsm.Producer, commit bool) R
	// Effect does an effect of the machine of a partition that is led at epoch; nil where there are none. It does not block.
	Effect func(partition int32, epoch moldau.LeaderEpoch, effect any)
	// Prepare, if set, is called after the log of p was read, and may block until stopping is closed.
	// The command that it returns, if any, runs before any other. It cannot be rejected.
	Prepare func(p *partition.Partition, stopping <-chan struct{}) func(m M, now time.Time) rsm.Output[R]
	// ResetTimeouts tells a machine that nobody could reach it for a while, so that it gives up none for being silent; nil where it would not.
	ResetTimeouts func(m M, now time.Time)
	// Codec is how batches are compressed.
	Codec record.Codec
}

// Options are the parts of a Coordinator.
type Options struct {
	Env    env.Env
	Logger *slog.Logger
	Loops  int // goroutines that the machines are spread over, at least 1
}

// Coordinator runs the machines of the partitions that this broker leads. All methods are safe for concurrent use.
type Coordinator[M rsm.Machine[R], R rsm.Record] struct {
	kind       Kind[M, R]
	opt        Options
	loops      []*loop[M, R]
	goroutines sync.WaitGroup // loops and loads
	stop       sync.Once
	// stopping is closed when loads are to be given up.
	stopping chan struct{}
	// loadSlots bounds how many logs are read at a time.
	loadSlots chan struct{}
	// unreadable is how many records loads could not read since the start.
	unreadable atomic.Int64
}

// concurrentLoadsMax is how many logs a coordinator reads at a time.
const concurrentLoadsMax = 2

// New starts a coordinator without partitions. Its owner ends it with Stop.
func New[M rsm.Machine[R], R rsm.Record](kind Kind[M, R], opt Options) *Coordinator[M, R] {
	c := &Coordinator[M, R]{kind: kind, opt: opt, loadSlots: make(chan struct{}, concurrentLoadsMax), stopping: make(chan struct{})}
	for range max(opt.Loops, 1) {
		l := newLoop(c)
		c.loops = append(c.loops, l)
		c.goroutines.Add(1)
		opt.Env.Go(kind.Name+" loop", func() { // ends with Stop
			defer c.goroutines.Done()
			l.run()
		})
	}
	return c
}

// Stop ends the loops. Who still waits is told ErrNotCoordinator. A second call does nothing.
func (c *Coordinator[M, R]) Stop() {
	c.stop.Do(func() { close(c.stopping) })
	for _, l := range c.loops {
		l.inbox.close()
	}
	c.goroutines.Wait()
}

func (c *Coordinator[M, R]) loopOf(partition int32) *loop[M, R] {
	return c.loops[int(uint32(partition))%len(c.loops)]
}

// Lead makes this broker the coordinator of a partition that it leads, or that it leads at a new epoch: the machine is
// loaded in the background.
func (c *Coordinator[M, R]) Lead(p *partition.Partition) {
	c.loopOf(p.Name.Partition).inbox.putInternal(func(l *loop[M, R]) { l.startLoad(p) })
}

// Resign ends the coordination of a partition. Who waits is told ErrNotCoordinator.
func (c *Coordinator[M, R]) Resign(partition int32) {
	c.loopOf(partition).inbox.putInternal(func(l *loop[M, R]) { l.resign(partition) })
}

// Command is something that a machine is to decide.
type Command[M rsm.Machine[R], R rsm.Record] struct {
	// Execute runs in a round of the machine's loop. A ticket that is in none of the replies that ever come is answered when the
	// machine goes.
	Execute func(m M, now time.Time, to rsm.Ticket) rsm.Output[R]
	// Done is called once, on whatever goroutine, with the response or why there is none. It does not block.
	Done func(response any, err error)
	// TxnProducer is whose transaction the records belong to, and Guard the leave to begin it there; nil: they belong to none. What the
	// partition does not take ends in a *Refusal.
	TxnProducer *rsm.Producer
	Guard       partition.VerificationGuard
	// Own: the command is not a client's, and there is always room for it.
	Internal bool
	// Inline: where the loop is idle, Do itself decides and appends, and wakes no other goroutine (ADR 0022). It is for a caller that holds no
	// lock, and would do nothing but wait.
	Inline bool
}

// AppendError is why a partition did not take records. Of a transaction's, and of a marker, it touched no machine.
type AppendError struct {
	Code moldau.Code
	Err  error
}

func (r *AppendError) Error() string { return fmt.Sprintf("%v: %v", r.Code, r.Err) }

func (r *AppendError) Unwrap() error { return r.Err }

// Do hands a command to the machine of a partition. Once cancel was called, Done is not called any more; the command may
// take effect all the same.
func (c *Coordinator[M, R]) Do(partition int32, cmd Command[M, R]) (cancel func()) {
	l, w := c.loopOf(partition), &waiter{done: cmd.Done}
	if cmd.Inline && l.runHere(partition, w, &cmd) {
		return w.cancel
	}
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

// Marker ends a transaction in the log of a machine (L-27).
type Marker struct {
	Producer         rsm.Producer
	Commit           bool
	CoordinatorEpoch int32
	Bumped           bool      // see partition.AppendOptions
	SilentSince      time.Time // see partition.AppendOptions
}

// AppendOptions is what a partition is to know of the marker.
func (m Marker) AppendOptions() partition.AppendOptions {
	// If a crash removed an abort marker that keeps the epoch, the marker of the producer's next
	// commit could make the aborted records visible.
	return partition.AppendOptions{FromCoordinator: true, EpochBumped: m.Bumped, Sync: !m.Commit && !m.Bumped, IdleSince: m.SilentSince}
}

// WriteMarker writes a marker to a partition. done is called once, as the Done of a command, with nil once it is committed.
func (c *Coordinator[M, R]) WriteMarker(partition int32, m Marker, done func(error)) {
	w := &waiter{done: func(_ any, err error) { done(err) }}
	if !c.loopOf(partition).inbox.putInternal(func(l *loop[M, R]) { l.writeMarker(partition, w, m) }) {
		w.complete(nil, ErrNotCoordinator)
	}
}
