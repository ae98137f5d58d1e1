// Package worker implements `moldau queue work`: it runs a command for each record of a share group
// (KIP-932), and acknowledges the record according to the command's exit status. A request to an HTTP
// endpoint can take the place of the command.
//
// The worker is one member of the group. Each of the commands that may run at once has a runner,
// which locks one record at a time, in any partition. The runners send their own fetches, which a
// broker serves whatever the assignment. They cannot use one share consumer of franz-go, because
// each poll accepts the records of the previous poll. With one consumer each, a runner would be
// idle whenever its few assigned partitions have no records.
//
// Unless the queue is ordered by key, a new leader keeps a runner's lock for a short time. The command
// then runs on through an outage, until a leader says that the lock is gone.
//
// If a command cannot be started, or is stopped by a shutdown or the loss of the lock, its record
// is not at fault and is not acknowledged. The runner closes its session instead, which returns the
// record and cannot make it a dead letter.
package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/time/rate"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
)

// Options configures Run. Max and Idle do not apply if they are 0.
type Options struct {
	Queue   string
	Topics  []string
	Command []string  // the program and its arguments
	Env     []string  // as in os.Environ
	Post    *Endpoint // gets the records instead of a command; may be nil
	// Schemas returns the schema registry. If it is not nil, keys and values are decoded.
	Schemas func(context.Context) recordjson.Schemas

	Concurrency    int // the number of runners; at least 1
	RejectStatuses []int
	Timeout        *time.Duration // of one command; 0 for none, and nil for the lock duration of a queue
	Grace          time.Duration  // for the running commands, once the worker stops; 0 stops them at once
	Max            int64          // deliveries that are not postponed
	Idle           time.Duration  // without a ready record or a delivery that is not postponed

	// The commands inherit Stdout and Stderr. Stderr also gets a line for each failure.
	Stdout, Stderr io.Writer
	// Connect returns a client with additional options, which reports broken connections to warnings.
	Connect func(ctx context.Context, warnings io.Writer, opts ...kgo.Opt) (*kgo.Client, error)
	// Watch is called at the start, and stop at the end. It may be nil.
	Watch func(Monitor) (stop func(), err error)
}

// Result counts the deliveries by their outcome.
type Result struct {
	Accepted int64 `json:"accepted"`
	Released int64 `json:"released"`
	Rejected int64 `json:"rejected"`
	// Postponed deliveries have spent no attempt, because the endpoint may have been at fault.
	Postponed int64 `json:"postponed"`
	// Exhausted deliveries have failed on the last attempt, so their records are dead. They count as
	// Released if the queue's limit cannot be read.
	Exhausted int64 `json:"exhausted"`
	// Unconfirmed deliveries have no acknowledgement that the broker confirmed, and may be repeated.
	Unconfirmed int64 `json:"unconfirmed"`
	// Undelivered is the number of records whose last delivery was postponed, if Idle has ended the work.
	// Another worker may have delivered them since.
	Undelivered int64 `json:"undelivered,omitempty"`
}

// Run works on the queue until ctx ends, a limit is reached, or an error occurs that would affect every
// record. It then waits for the running commands. The result is also valid with an error.
func Run(ctx context.Context, o Options) (Result, error) {
	w := &worker{Options: o, http: newHTTPClient(o.Concurrency), requests: make(chan struct{}, o.Concurrency)}
	defer w.http.CloseIdleConnections()
	w.limiter = newLimiter(o.Post)
	w.tokens.fetching = make(chan struct{}, 1)
	w.mu.warned = map[string]time.Time{}
	w.mu.postponed = map[recordID]bool{}
	var output sync.Mutex
	w.Stdout = serialized(o.Stdout, &output)
	w.Stderr = serialized(o.Stderr, &output)

	if o.Watch != nil {
		stop, err := o.Watch(Monitor{w})
		if err != nil {
			return Result{}, err
		}
		defer stop()
	}

	// Stopping ends the polls. Interrupting also ends the commands, after the grace period.
	interrupted, interrupt := context.WithCancel(ctx)
	defer interrupt()
	w.interrupted = interrupted
	w.interrupt = interrupt
	graceOver, endGrace := context.WithCancel(context.Background())
	defer endGrace()
	w.graceOver = graceOver
	context.AfterFunc(interrupted, func() { time.AfterFunc(o.Grace, endGrace) })
	w.polling, w.stop = context.WithCancel(interrupted)
	defer w.stop()
	w.joining, w.markJoined = context.WithCancel(w.polling)

	// The member fetches nothing. It makes the coordinator create the state of new partitions, and
	// refuse to reset or delete the group.
	member, err := w.join()
	if err != nil {
		return Result{}, unlessCanceled(err)
	}
	defer w.leave(member)

	for range o.Concurrency {
		w.start(w.runCommands)
	}
	w.start(func() error { return w.watchMembership(member) })
	if w.limiter != nil {
		w.tasks.Go(func() { w.shareRate(kadm.NewClient(member)) })
	}
	if o.Idle > 0 {
		w.tasks.Go(func() { w.stopWhenIdle(admin.NewClient(member)) })
	}
	w.tasks.Wait()
	return w.mu.result, w.mu.failure
}

// start runs a task whose failure interrupts the worker. Only the first error is kept, because the runners
// usually fail for the same reason.
func (w *worker) start(task func() error) {
	w.tasks.Go(func() {
		if err := task(); err != nil {
			w.mu.Lock()
			w.mu.failure = cmp.Or(w.mu.failure, unlessCanceled(err))
			w.mu.Unlock()
			w.interrupt()
		}
	})
}

// unlessCanceled returns nil for a cancellation, which is the normal way to stop.
func unlessCanceled(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// worker is the state that the runners share.
type worker struct {
	Options
	interrupted context.Context    // ends with a signal or a fatal error; the grace period then begins
	interrupt   context.CancelFunc // ends interrupted
	graceOver   context.Context    // ends with the grace period
	polling     context.Context    // ends when the runners are to take no more records
	stop        context.CancelFunc // ends polling
	joining     context.Context    // ends once the coordinator has answered
	markJoined  context.CancelFunc // ends joining

	tasks         sync.WaitGroup
	http          *http.Client
	requests      chan struct{} // has an element for each that is running
	health        health
	limiter       *rate.Limiter // nil without a rate
	tokens        tokens
	isLimitDenied atomic.Bool // the user may not read the limit of attempts

	mu struct {
		sync.Mutex
		result     Result
		failure    error
		kept       int                  // records that wait with their locks; see keep
		spares     int                  // runners that were started for those
		reserved   int64                // deliveries that count towards Max, or that runners are fetching or working on
		finished   int64                // deliveries that count towards Max
		running    int                  // commands that have begun and not ended
		lastActive time.Time            // when the latest of the finished deliveries ended
		postponed  map[recordID]bool    // in their last delivery; at most suspectsMax
		warned     map[string]time.Time // when each recent warning was written
	}
}

// reserve reports whether a runner may fetch another record. A record that is fetched beyond Max would
// spend a delivery without running.
func (w *worker) reserve() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.Max > 0 && w.mu.reserved >= w.Max {
		return false
	}
	w.mu.reserved++
	return true
}

// begin reports whether a command may start. If so, the caller must call end.
func (w *worker) begin() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.polling.Err() != nil {
		return false
	}
	w.mu.running++
	return true
}

// end counts a delivery. status is the acknowledgement that the broker has confirmed, or noAck.
func (w *worker) end(d *delivery, status kgo.AckStatus, isExhausted bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.running--
	isPostponed := d.postponement != nil
	if isPostponed {
		w.notePostponedLocked(d.id())
	} else {
		w.noteFinishedLocked(d.id())
	}
	switch {
	case isExhausted:
		w.mu.result.Exhausted++
	case status == kgo.AckAccept:
		w.mu.result.Accepted++
	case status == kgo.AckRelease && isPostponed:
		w.mu.result.Postponed++
	case status == kgo.AckRelease:
		w.mu.result.Released++
	case status == kgo.AckReject:
		w.mu.result.Rejected++
	default:
		w.mu.result.Unconfirmed++
	}
}

// notePostponedLocked returns the reservation, so that the runner fetches again.
func (w *worker) notePostponedLocked(id recordID) {
	w.mu.reserved--
	if len(w.mu.postponed) < suspectsMax {
		w.mu.postponed[id] = true
	}
}

func (w *worker) noteFinishedLocked(id recordID) {
	delete(w.mu.postponed, id)
	w.mu.lastActive = time.Now()
	w.mu.finished++
	if w.mu.finished == w.Max { // never with a Max of 0
		w.stop()
	}
}

func (w *worker) runningCommands() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.running
}

func (w *worker) stopIfInactiveFor(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.polling.Err() == nil && w.mu.running == 0 && time.Since(w.mu.lastActive) >= d {
		w.mu.result.Undelivered = int64(len(w.mu.postponed))
		w.stop()
	}
}

// warnUnlessFatal returns err if waiting cannot help, and otherwise reports it.
func (w *worker) warnUnlessFatal(err error) error {
	err = admin.GroupError(w.Queue, err)
	if isFatal(err) {
		return err
	}
	w.warnRetrying(err)
	return nil
}

// warningInterval is the least time between two warnings with the same text.
const warningInterval = time.Minute

// warnRetrying is for the search for records, which is silent once the worker takes no more.
func (w *worker) warnRetrying(err error) {
	if w.polling.Err() == nil {
		w.warnUnlessRepeated(err)
	}
}

func (w *worker) warnUnlessRepeated(err error) {
	w.mu.Lock()
	maps.DeleteFunc(w.mu.warned, func(_ string, at time.Time) bool { return time.Since(at) >= warningInterval })
	_, isRepeated := w.mu.warned[err.Error()]
	if !isRepeated {
		w.mu.warned[err.Error()] = time.Now()
	}
	w.mu.Unlock()
	if !isRepeated {
		w.warnf("%v; retrying", err)
	}
}

func (w *worker) warnf(format string, args ...any) {
	fmt.Fprintf(w.Stderr, "moldau: "+format+"\n", args...)
}

// serialized returns a writer that is safe for concurrent use. A file stays one, so that the commands
// write to it directly and can tell whether it is a terminal.
func serialized(w io.Writer, mu *sync.Mutex) io.Writer {
	if _, isFile := w.(*os.File); isFile {
		return w
	}
	return &lockedWriter{w: w, mu: mu}
}

type lockedWriter struct {
	w  io.Writer
	mu *sync.Mutex
}

func (w *lockedWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.w.Write(b)
}
