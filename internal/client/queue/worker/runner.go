package worker

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
)

const (
	ackTimeout = 15 * time.Second

	// noAck stands for no acknowledgement: none is to be sent, or the broker has confirmed none.
	noAck kgo.AckStatus = -1
)

// runner locks one record at a time, and runs the command for it.
type runner struct {
	*worker
	client    *kgo.Client
	member    string              // the same in all sessions, so that a new leader recognizes the holder of a lock
	known     map[int32]*session  // by broker, including former leaders
	sessions  []*session          // with the current leaders
	turn      int                 // selects the session that was used last; runners start at different ones
	decoder   *recordjson.Decoder // nil until a record needs it
	refreshAt time.Time           // when to find the leaders again
}

// runCommands runs one command after the other until the worker stops.
func (w *worker) runCommands() error {
	// A broker answers the requests of a connection in order, so each runner has its own client.
	// w.polling is the context that ends when the worker takes no more records.
	client, err := w.Connect(w.polling, w.Stderr)
	if err != nil {
		return err
	}
	r := &runner{
		worker: w,
		client: client,
		member: cryptorand.Text(),
		known:  map[int32]*session{},
		turn:   int(rand.Int32()),
	}
	defer r.close()
	<-w.joining.Done() // until the worker has reached the group's coordinator
	for w.reserve() {  // until the worker's limit of deliveries is used up
		w.awaitPause()
		d, err := r.poll()
		if d == nil || err != nil {
			return err
		}
		if !w.begin() { // the worker has stopped; closing the session returns the record
			return nil
		}
		// d is a delivery: a locked record and its delivery count. It is settled even after an
		// error, so that its lock is released.
		status, err := r.process(d)
		status = r.settle(d, status)
		// A record is exhausted if it has failed on its last attempt.
		isExhausted := r.reportFailure(d, status)
		w.end(d, status, isExhausted)
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *runner) close() {
	var closing sync.WaitGroup
	for _, s := range r.known {
		closing.Go(func() { r.closeSession(s) })
	}
	closing.Wait()
	r.client.Close()
}

func (r *runner) closeSession(s *session) {
	if err := s.close(); err != nil {
		r.warnf("cannot close the session with broker %d: %v", s.broker, admin.Translate(err))
	}
}

// The reasons for which a command is stopped.
var (
	errTimeout     = errors.New("the command exceeded its timeout")
	errLockLost    = errors.New("the lock could not be renewed, so the command was stopped")
	errShutdown    = errors.New("the command did not finish within the grace period")
	errInterrupted = errors.New("returned to the queue because of the shutdown")
)

// process works on a record, and returns the acknowledgement to send. With noAck, the record is not at
// fault. Otherwise a failure sets d.failure. With an error, the runner must stop.
func (r *runner) process(d *delivery) (kgo.AckStatus, error) {
	ctx, stop := context.WithCancelCause(context.Background())
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer stop(nil)
	watchers.Go(func() { stop(r.holdLock(ctx, d)) })
	if r.Post == nil {
		return r.attempt(ctx, d, r.execute)
	}
	for {
		status, err := r.postInTurn(ctx, d)
		if d.postponement == nil || d.canPostpone {
			return status, err
		}
		wait := *d.postponement
		d.postponement = nil
		d.failure = ""
		if err != nil || !r.keep(ctx, d, wait) {
			return noAck, err
		}
	}
}

// attempt calls work with a context that also ends at the time limit, with the reason as its cause.
func (r *runner) attempt(
	ctx context.Context, d *delivery, work func(context.Context, *delivery) (kgo.AckStatus, error),
) (kgo.AckStatus, error) {
	ctx, stop := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer stop(nil)
	watcher.Go(func() { stop(r.awaitLimit(ctx, d)) })
	if r.Schemas != nil && !d.isDecoded {
		if status, ok := r.decode(ctx, d); !ok {
			return status, nil
		}
	}
	return work(ctx, d)
}

// afterStop returns the acknowledgement for work that ctx or an interrupt has ended.
func (r *runner) afterStop(ctx context.Context, d *delivery) kgo.AckStatus {
	cause := cmp.Or(context.Cause(ctx), errInterrupted)
	if errors.Is(cause, errTimeout) {
		d.failure = cause.Error()
		return kgo.AckRelease
	}
	r.warnf("%s: %v", describe(d), cause)
	return noAck
}

func (r *runner) execute(ctx context.Context, d *delivery) (kgo.AckStatus, error) {
	exit, err := r.runCommand(ctx, d)
	switch {
	case err != nil:
		return noAck, fmt.Errorf("cannot run the command, so %s stays in the queue: %w", describe(d), err)
	case ctx.Err() != nil: // the exit status of a command that was told to stop does not mean that it is done
		return r.afterStop(ctx, d), nil
	case exit.Success():
		return kgo.AckAccept, nil
	case CannotRun(exit.ExitCode()):
		return noAck, fmt.Errorf("the command cannot be run (%v), so %s stays in the queue", exit, describe(d))
	case slices.Contains(r.RejectStatuses, exit.ExitCode()):
		d.failure = exit.String()
		return kgo.AckReject, nil
	case r.interrupted.Err() != nil: // a service manager may have sent its signal to the command as well
		r.warnf("%s: %v during the shutdown; returned to the queue", describe(d), exit)
		return noAck, nil
	}
	d.failure = exit.String()
	return kgo.AckRelease, nil
}

// CannotRun reports whether status is one with which a shell, env or docker says that a program is
// missing or not executable.
func CannotRun(status int) bool { return status == 126 || status == 127 }

// awaitLimit returns the reason to stop the command, or nil once ctx has ended.
func (r *runner) awaitLimit(ctx context.Context, d *delivery) error {
	var timeout <-chan time.Time
	if limit := *cmp.Or(r.Timeout, &d.jobTimeout); limit > 0 {
		timeout = time.After(limit)
	}
	select {
	case <-ctx.Done():
		return nil
	case <-timeout:
		if r.Timeout == nil {
			return fmt.Errorf("%w, the queue's lock duration of %v (see --command-timeout)", errTimeout, d.jobTimeout)
		}
		return errTimeout
	case <-r.graceOver.Done():
		return errShutdown
	}
}
