package run

import (
	"errors"
	"fmt"
	"runtime/debug"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Failure is something that went wrong with a record, in a timer, or behind a table that sends on its changes with the commit.
type Failure struct {
	Task TaskID
	Node string // the operator that complained
	Err  error
	In   *Input                // nil where no record was at hand
	To   moldau.TopicPartition // that a record was written to and refused by; empty else
	Raw  *record.Record        // as it was read, or written; borrowed, and nil where there is none
}

// FailureAction says what becomes of a record after a failure. The zero value ends the application.
type FailureAction struct {
	Skip       bool   // go on with the next one
	DeadLetter string // and put this one into a topic
}

// callFailureHandler asks what becomes of a record, and tells whether anybody was there to be asked.
func (w *Worker) callFailureHandler(f Failure) (action FailureAction, handled bool) {
	if w.instance.config.OnFailure == nil {
		return FailureAction{}, false
	}
	return w.instance.config.OnFailure(f), true
}

// Fail is told what went wrong with the current record. The first word counts, and what follows in the chain is to do nothing more.
func (t *Task) Fail(node string, err error) {
	if t.err == nil {
		t.err, t.failedNode = err, node
	}
}

// Failed reports whether something went wrong with the current record.
func (t *Task) Failed() bool { return t.err != nil }

// Guard calls a function of the user's. Its error, or that it panics, is told to Fail.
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

// lifecycleError is what went wrong while the task was opened or closed: nobody is asked whether to go on.
func (t *Task) lifecycleError() error {
	if t.err == nil {
		return nil
	}
	return fmt.Errorf("task %v, %s: %w", t.ID, t.failedNode, t.err)
}

// handleFailure decides what becomes of a record with which something went wrong. It returns an error if the task cannot go on.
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
			return fmt.Errorf("%w (Config.OnFailure can go on without what failed)", err)
		}
		return fmt.Errorf("%w (`moldau consume %s --partition %d --from %d --max 1` shows it; Config.OnFailure can skip such a record, or put it aside)",
			err, in.Topic, in.Partition, in.Offset)
	}
	t.err, t.commitNeeded = nil, true
	t.DropCounters(f.Node).Failed.Add(1)
	if action.DeadLetter == "" || in == nil {
		return nil
	}
	return t.worker.sendDeadLetter(action.DeadLetter, newDeadLetter(f))
}

// newDeadLetter is a record with headers that tell what went wrong, named as Kafka Streams names them. (S-105)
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

// panicError is a panic of a function that was called for a record.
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
