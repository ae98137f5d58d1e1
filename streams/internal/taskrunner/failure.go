package taskrunner

import (
	"errors"
	"fmt"
	"runtime/debug"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Failure describes an error that occurred while processing a record, in a timer, or downstream of
// a table that emits at commit.
type Failure struct {
	Task TaskID
	Node string // the operator that failed
	Err  error
	In   *Input                // nil if no input record was being processed
	To   moldau.TopicPartition // the partition that rejected an output record, if any
	Raw  *record.Record        // the input or rejected record, if any; borrowed
}

// FailureAction says how to handle a Failure. The zero value stops the application.
type FailureAction struct {
	Skip       bool   // continue with the next record
	DeadLetter string // topic that receives the skipped record, if any
}

// callFailureHandler calls Config.OnFailure. handled is false if no handler is configured.
func (w *Worker) callFailureHandler(f Failure) (action FailureAction, handled bool) {
	if w.instance.config.OnFailure == nil {
		return FailureAction{}, false
	}
	return w.instance.config.OnFailure(f), true
}

// Fail records an error for the current record. Only the first error is kept. Downstream operators
// must do no further work for the record.
func (t *Task) Fail(node string, err error) {
	if t.err == nil {
		t.err, t.failedNode = err, node
	}
}

// Failed reports whether the current record has failed.
func (t *Task) Failed() bool { return t.err != nil }

// Guard calls the user function f and passes its error or panic to Fail.
func (t *Task) Guard(node string, f func() error) {
	defer func() {
		if p := recover(); p != nil {
			t.failWithPanic(node, p)
		}
	}()
	if err := f(); err != nil {
		t.Fail(node, err)
	}
}

// lifecycleError returns the error recorded while opening or closing the task. Such errors are
// fatal and bypass Config.OnFailure.
func (t *Task) lifecycleError() error {
	if t.err == nil {
		return nil
	}
	return fmt.Errorf("task %v, %s: %w", t.ID, t.failedNode, t.err)
}

// handleFailure applies the failure handler to the recorded error, if there is one. in is nil if no
// input record was being processed. A non-nil result means that the task cannot continue.
func (t *Task) handleFailure(in *Input) error {
	if t.err == nil {
		return nil
	}
	f := Failure{Task: t.ID, Node: t.failedNode, Err: t.err, In: in}
	where := ""
	if in != nil {
		f.Raw = &in.raw
		where = fmt.Sprintf(" at offset %d of %s-%d", in.Offset, in.Topic, in.Partition)
	}
	action, handled := t.worker.callFailureHandler(f)
	if !action.Skip {
		err := fmt.Errorf("task %v, %s%s: %w", t.ID, f.Node, where, f.Err)
		switch {
		case handled || errors.As(f.Err, new(*storeDecodeError)):
			return err
		case in == nil:
			return fmt.Errorf("%w (set Config.OnFailure to continue after such a failure)", err)
		}
		return fmt.Errorf("%w (inspect the record with `moldau consume %s --partition %d --from %d --max 1`; set "+
			"Config.OnFailure to skip such records or send them to a dead letter topic)",
			err, in.Topic, in.Partition, in.Offset)
	}
	t.err, t.commitNeeded = nil, true
	t.DropCounters(f.Node).Failed.Add(1)
	if action.DeadLetter == "" || in == nil {
		return nil
	}
	return t.worker.sendDeadLetter(action.DeadLetter, newDeadLetter(f))
}

// newDeadLetter returns the failed record with added error headers, which have the same names as in
// Kafka Streams (S-105).
func newDeadLetter(f Failure) *record.Record {
	r := *f.Raw
	r.Headers = append([]moldau.Header(nil), r.Headers...)
	add := func(name, value string) {
		r.Headers = append(r.Headers, moldau.Header{Key: []byte("__streams.errors." + name), Value: []byte(value)})
	}
	cause := f.Err
	for next := errors.Unwrap(cause); next != nil; next = errors.Unwrap(cause) {
		cause = next
	}
	add("exception", fmt.Sprintf("%T", cause))
	add("message", f.Err.Error())
	var p *panicError
	if errors.As(f.Err, &p) {
		add("stacktrace", string(p.stack))
	}
	if f.In == nil {
		add("topic", f.To.Topic)
		add("partition", strconv.Itoa(int(f.To.Partition)))
		return &r
	}
	add("topic", f.In.Topic)
	add("partition", strconv.Itoa(int(f.In.Partition)))
	add("offset", strconv.FormatInt(int64(f.In.Offset), 10))
	return &r
}

// panicError is a recovered panic from a user function.
type panicError struct {
	value any
	stack []byte
}

func (p *panicError) Error() string { return fmt.Sprintf("panic: %v\n%s", p.value, p.stack) }

func (p *panicError) Unwrap() error {
	err, _ := p.value.(error)
	return err
}

func (t *Task) failWithPanic(node string, p any) { t.Fail(node, &panicError{p, debug.Stack()}) }
