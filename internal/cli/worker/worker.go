// Package worker implements `moldau queue work`: it runs a command for each record of a share group
// (KIP-932), and acknowledges the record according to the command's exit status.
//
// Each of the commands that may run at once has a member of the group to itself, which acquires one
// record at a time. franz-go accepts the records of a poll at the next one, so a shared client could not
// fetch while any command is running.
//
// A record that has not failed by its own fault is never acknowledged. The member closes its session
// instead, which returns the record and cannot make it a dead letter.
package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/proto/wire"
)

// Options configures Run. A zero limit means none.
type Options struct {
	Queue   string
	Topics  []string
	Command []string // the program and its arguments
	Env     []string // as in os.Environ

	Concurrency    int
	RejectStatuses []int
	Timeout        time.Duration // of one command
	Grace          time.Duration // for the running commands, once the worker stops
	Max            int64         // deliveries
	Idle           time.Duration // without a running command

	// The commands inherit Stdout and Stderr. Stderr also gets a line for each failure.
	Stdout, Stderr io.Writer
	// Connect returns a client with additional options, which reports broken connections to warnings.
	Connect func(ctx context.Context, warnings io.Writer, opts ...kgo.Opt) (*kgo.Client, error)
}

// Result counts the deliveries by their outcome.
type Result struct {
	Accepted int64 `json:"accepted"`
	Released int64 `json:"released"`
	Rejected int64 `json:"rejected"`
	// Unconfirmed deliveries have no acknowledgement that the broker confirmed, and may be repeated.
	Unconfirmed int64 `json:"unconfirmed"`
}

// Run works on the queue until ctx ends, a limit is reached, or an error occurs that would affect every
// record. It then waits for the running commands. The result is also valid with an error.
func Run(ctx context.Context, o Options) (Result, error) {
	w := &worker{Options: o}
	var output sync.Mutex
	w.Stdout = serialized(o.Stdout, &output)
	w.Stderr = serialized(o.Stderr, &output)

	// Stopping ends the polls. Interrupting also ends the commands, after the grace period.
	interrupted, interrupt := context.WithCancel(ctx)
	defer interrupt()
	w.interrupted = interrupted
	w.polling, w.stop = context.WithCancel(interrupted)
	defer w.stop()

	errs := make([]error, o.Concurrency)
	var members sync.WaitGroup
	for i := range errs {
		members.Go(func() {
			errs[i] = w.runMember()
			if errs[i] != nil {
				interrupt()
			}
		})
	}
	members.Wait()
	return w.mu.result, firstError(errs)
}

// firstError returns one error, because the members usually fail for the same reason.
func firstError(errs []error) error {
	for _, err := range errs {
		if err != nil && !errors.Is(err, context.Canceled) {
			return err
		}
	}
	return nil
}

// worker is the state that the members share.
type worker struct {
	Options
	interrupted context.Context
	polling     context.Context
	stop        context.CancelFunc // ends polling

	mu struct {
		sync.Mutex
		result     Result
		started    int64
		running    int
		lastActive time.Time // the end of a command, or of an outage
		lastAnswer time.Time // to a fetch
	}
}

// begin reports whether a command may start. If so, the caller must call end.
func (w *worker) begin() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.polling.Err() != nil {
		return false
	}
	w.mu.started++
	w.mu.running++
	if w.mu.started == w.Max {
		w.stop()
	}
	return true
}

// end counts a delivery. status is the acknowledgement that the broker has confirmed, or noAck.
func (w *worker) end(status kgo.AckStatus) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.running--
	w.mu.lastActive = time.Now()
	switch status {
	case kgo.AckAccept:
		w.mu.result.Accepted++
	case kgo.AckRelease:
		w.mu.result.Released++
	case kgo.AckReject:
		w.mu.result.Rejected++
	default:
		w.mu.result.Unconfirmed++
	}
}

// outageMin is the shortest time without an answer to a fetch that counts as an outage.
const outageMin = 2 * time.Second

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (w *worker) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, exchange kgo.BrokerE2E) {
	if wire.Key(key) != wire.ShareFetch || exchange.Err() != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if now.Sub(w.mu.lastAnswer) >= outageMin {
		w.mu.lastActive = now
	}
	w.mu.lastAnswer = now
}

// stopIfIdle stops the worker if the brokers have answered its fetches without a record for
// Options.Idle. A worker that cannot reach them must not suggest that the queue is empty.
func (w *worker) stopIfIdle() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.Idle > 0 && w.mu.running == 0 && w.mu.lastAnswer.Sub(w.mu.lastActive) >= w.Idle {
		w.stop()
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
