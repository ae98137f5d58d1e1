package taskrunner

import (
	"errors"
	"fmt"
	"runtime/debug"
	"strconv"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/store"
	"github.com/moldau/moldau/streams/serde"
)

// Failure describes an error that occurred while processing a record, in a timer, or downstream of
// a table that emits at commit.
type Failure struct {
	Task    TaskID
	Node    string // the operator that failed
	Err     error
	In      *Input                // nil if no input record was being processed
	To      moldau.TopicPartition // the partition that rejected an output record, if any
	Raw     *record.Record        // the input, buffered or rejected record, if any; borrowed
	Row     string                // serialized key of the table row whose buffered update failed, if known
	Attempt int                   // 1 for the first failure, and higher after each retry
}

func (f Failure) isOfGlobalTable() bool { return f.In != nil && f.In.inputPartition == nil }

// FailureAction says how to handle a Failure. The zero value stops the application.
type FailureAction struct {
	Retry      bool   // try again after a backoff
	Skip       bool   // continue with the next record
	DeadLetter string // topic that receives the skipped record, if any
}

// decide returns the action for f. A temporary failure of a serde, such as an unreachable schema
// registry, is always retried.
func (i *Instance) decide(f Failure) FailureAction {
	switch {
	case isTemporary(f.Err):
		return FailureAction{Retry: true}
	case isSkippedBySerde(f), isSkippedByCommand(f):
		return FailureAction{Skip: true}
	case i.mayBeCausedByStop(f):
		return FailureAction{Retry: true}
	case i.config.OnFailure == nil:
		return FailureAction{}
	}
	action := i.config.OnFailure(f)
	if !maySkip(f) {
		return FailureAction{Retry: action.Retry}
	}
	return action
}

// maySkip reports whether the current record can be at fault for f. It is not if a stored value
// cannot be decoded, or if the record cannot pass an internal topic that must lose nothing, such as
// one with the updates of a table.
func maySkip(f Failure) bool {
	isNeeded := errors.Is(f.Err, ErrInternalLoss) || errors.Is(f.Err, ErrUnskippableUpdate)
	return !isNeeded && !errors.As(f.Err, new(*store.DecodeError))
}

// isSkippedBySerde reports whether the serde of an input has chosen to skip the record of f. The
// same error from the serde of a store does not count, because it is not about that record.
func isSkippedBySerde(f Failure) bool {
	return f.In != nil && errors.Is(f.Err, serde.ErrSkip) && maySkip(f)
}

// newFailure returns a Failure, without its error, for the record in, which may be nil.
func (t *Task) newFailure(node string, in *Input) Failure {
	f := Failure{Task: t.ID, Node: node, In: in, Row: t.update.row, Attempt: t.attempt(in, t.update.record)}
	f.Raw = t.update.record
	if in != nil {
		f.Raw = in.source.withUserHeaders(&in.raw)
	}
	return f
}

// withUserHeaders returns a record of s without the headers that operators have added to it.
func (s *Source) withUserHeaders(r *record.Record) *record.Record {
	if s.UserHeaders == nil {
		return r
	}
	stripped := *r
	stripped.Headers = s.UserHeaders(r.Headers)
	return &stripped
}

// wrap returns f.Err with the task, the operator and the record's position.
func (f Failure) wrap() error {
	place := fmt.Sprintf("task %v, %s", f.Task, f.Node)
	switch {
	case f.In != nil:
		place += fmt.Sprintf(" at offset %d of %s-%d", f.In.Offset, f.In.Topic, f.In.Partition)
	case f.Row != "":
		err := fmt.Errorf("%s, update of key %.100q: %w", place, f.Row, f.Err)
		return &publicError{err, place + ": " + publicText(f.Err)}
	}
	return failedAt(place, f.Err)
}

// withRemedy adds advice to err, which describes f and stops the application.
func (i *Instance) withRemedy(err error, f Failure) error {
	// Each further record of a full row would need a rollback.
	if !maySkip(f) || errors.Is(f.Err, store.ErrRowTooLarge) {
		return err
	}
	hasHandler := i.config.OnFailure != nil
	if f.In == nil && hasHandler {
		return err
	}
	if f.In == nil {
		return fmt.Errorf("%w (set Config.OnFailure to continue after such a failure)", err)
	}
	remedy := fmt.Sprintf("inspect the record with `moldau consume %s --partition %d --from %d --max 1`; to continue "+
		"without it, stop all instances and run `%s`", humanize.ShellWord(f.In.Topic), f.In.Partition, f.In.Offset,
		i.skipCommand(f.In))
	remedy += fmt.Sprintf(", or `%s` for all records so far that fail", i.skipRangeCommand(f.In))
	if !hasHandler {
		remedy += "; set Config.OnFailure to skip such records or send them to a dead letter topic"
	}
	return fmt.Errorf("%w (%s)", err, remedy)
}

// Fail records an error for the current record. Only the first error is kept. Downstream operators
// must do no further work for the record.
func (t *Task) Fail(node string, err error) {
	if t.failure.err == nil {
		t.failure = operatorFailure{node: node, err: err}
	}
}

// Failed reports whether the current record has failed.
func (t *Task) Failed() bool { return t.failure.err != nil }

// Stop ends the task with err, without a commit. Config.OnFailure is not called.
func (t *Task) Stop(err error) {
	if t.fatal == nil {
		t.fatal = failedAt(fmt.Sprintf("task %v", t.ID), err)
	}
}

// Stopped reports whether a failure has ended the task, which will be closed without a commit.
func (t *Task) Stopped() bool { return t.fatal != nil }

// Try calls the user function f and converts a panic into an error.
func Try(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &panicError{p, debug.Stack()}
		}
	}()
	return f()
}

// Guard calls the user function f and passes its error or panic to Fail.
func (t *Task) Guard(node string, f func() error) {
	if err := Try(f); err != nil {
		t.Fail(node, err)
	}
}

// lifecycleError returns the error recorded while opening or closing the task. Such errors are
// fatal and bypass Config.OnFailure.
func (t *Task) lifecycleError() error {
	if t.failure.err == nil {
		return nil
	}
	return failedAt(fmt.Sprintf("task %v, %s", t.ID, t.failure.node), t.failure.err)
}

// handleFailure applies the failure handler to the recorded error, if there is one. in is nil if no
// input record was being processed. A non-nil result means that the task cannot continue.
func (t *Task) handleFailure(in *Input) error {
	if t.failure.err == nil {
		return nil
	}
	if t.fatal != nil { // the task ends anyway, so the record can be neither skipped nor retried
		return t.fatal
	}
	f := t.newFailure(t.failure.node, in)
	action := FailureAction{}
	// An operator that has retried its call in place has already asked the failure handler.
	if decided, ok := errors.AsType[*decidedError](t.failure.err); ok {
		f.Err = decided.failure.Err
		f.Attempt = decided.failure.Attempt
		action = decided.action
	} else {
		f.Err = t.failure.err
		if t.ctx.Err() == nil { // otherwise the cancellation may be the cause
			action = t.worker.instance.decide(f)
		}
	}
	// The flag is set if the failed operator needs every record, as those on tables do. The
	// application then stops whatever the handler has chosen, and the error says why skipping is no
	// remedy. The handler has seen the error without that addition.
	if t.failure.isUnskippable && !action.Retry {
		f.Err = unskippableUpdateError(f.Err)
		action = FailureAction{}
	}
	switch {
	case action.Retry:
		return &retryError{t, f} // makes the worker roll back and process the record again
	case !action.Skip && f.In == nil:
		return t.worker.instance.withRemedy(f.wrap(), f)
	case !action.Skip:
		return &recordError{t.worker.instance.withRemedy(f.wrap(), f), t, f.In}
	}
	t.failure = operatorFailure{}
	t.commitNeeded = true // to commit the offset after the skipped record
	if action.DeadLetter != "" && f.Raw == nil {
		f.Err = fmt.Errorf("no dead letter is written for a timer or a table's buffered update (key %.100q): %w",
			f.Row, f.Err)
	}
	if !isSkippedBySerde(f) {
		t.counts.skipped++
	}
	t.worker.instance.countSkipped(f, t.worker.now)
	if action.DeadLetter == "" || f.Raw == nil {
		return nil
	}
	return t.worker.sendDeadLetter(action.DeadLetter, newDeadLetter(f))
}

// errorHeaderPrefix starts the keys of the headers that describe the failure in a dead letter.
const errorHeaderPrefix = "__streams.errors."

// newDeadLetter returns the failed record with added error headers, which have the same names as in
// Kafka Streams (ST-105).
func newDeadLetter(f Failure) *record.Record {
	r := *f.Raw
	r.Headers = append([]moldau.Header(nil), r.Headers...)
	add := func(name, value string) {
		r.Headers = append(r.Headers, moldau.Header{Key: []byte(errorHeaderPrefix + name), Value: []byte(value)})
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
	switch { // a buffered record has no position
	case f.In != nil:
		add("topic", f.In.Topic)
		add("partition", strconv.Itoa(int(f.In.Partition)))
		add("offset", strconv.FormatInt(int64(f.In.Offset), 10))
	case f.To.Topic != "": // the record is an output that a broker has rejected
		add("topic", f.To.Topic)
		add("partition", strconv.Itoa(int(f.To.Partition)))
	}
	return &r
}

// timestampHeaderKey names the last header of a dead letter whose topic has rejected its timestamp. The
// value is that timestamp, in decimal Unix milliseconds.
const timestampHeaderKey = errorHeaderPrefix + "timestamp"

// replaceTimestamp moves the timestamp of a dead letter to a header.
func replaceTimestamp(letter *record.Record, now moldau.Timestamp) {
	original := strconv.AppendInt(nil, int64(letter.Timestamp), 10)
	letter.Headers = append(letter.Headers, moldau.Header{Key: []byte(timestampHeaderKey), Value: original})
	letter.Timestamp = now
}

func hasReplacedTimestamp(letter *record.Record) bool {
	_, ok := lastHeader(letter.Headers, timestampHeaderKey)
	return ok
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
