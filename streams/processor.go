package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/operator"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Processor is a custom operator that handles one record at a time and may forward any number of
// records. Each task has its own Processor, which one goroutine uses at a time. A Processor may
// also implement:
//
//	Init(*ProcessorContext[L, W]) error // before the first record; opens stores, schedules timers
//	Close() error                       // after the task's last commit; must not forward or store
//
// A task is closed and reopened, possibly on another instance, after a rebalance or a failure. An
// error from Init ends App.Run, as does an Init or Close method with another signature. An error
// from Close is logged.
type Processor[K, V, L, W any] interface {
	Process(c *ProcessorContext[L, W], r Record[K, V]) error
}

// ProcessorFunc makes a function a processor for Process and ProcessValues, which infer their types from it.
// Use it to read the headers or the timestamp of a record. f may call Open of a store or a table for each
// record. Timers and punctuations need a [Processor] with an Init method.
//
// All tasks share f and call it concurrently, so it must keep its state in stores, not in variables.
func ProcessorFunc[K, V, L, W any](
	f func(c *ProcessorContext[L, W], r Record[K, V]) error,
) func() Processor[K, V, L, W] {
	return func() Processor[K, V, L, W] { return functionProcessor[K, V, L, W](f) }
}

type functionProcessor[K, V, L, W any] func(*ProcessorContext[L, W], Record[K, V]) error

func (f functionProcessor[K, V, L, W]) Process(c *ProcessorContext[L, W], r Record[K, V]) error {
	return f(c, r)
}

// ProcessorContext connects a Processor to its task. K and V are the types of the records that the
// processor forwards.
type ProcessorContext[K, V any] struct {
	_ typed[K, V]
	c *operator.ProcessorContext
}

// AnyContext is a ProcessorContext with any type arguments.
type AnyContext interface {
	untyped() *operator.ProcessorContext
}

func (c *ProcessorContext[K, V]) untyped() *operator.ProcessorContext { return c.c }

// Forward sends a copy of r downstream. If r.Timestamp is 0, the copy has the timestamp of the record
// being processed, or the time of the timer or punctuation that is firing. Forward panics if
// the task is closed, which includes calls from Close.
func (c *ProcessorContext[K, V]) Forward(r Record[K, V]) { c.c.Forward(recordFromUser(&r)) }

// Context returns a context for calls to other services. It is canceled before Close, or
// Config.DrainTimeout after the context of App.Run is done.
func (c *ProcessorContext[K, V]) Context() context.Context { return c.c.Context() }

// RecordMetadata returns the position of the current input record. ok is false in a timer.
func (c *ProcessorContext[K, V]) RecordMetadata() (topic string, partition int32, offset moldau.Offset, ok bool) {
	return c.c.RecordMetadata()
}

// StreamTime returns the highest record timestamp that the task has seen, or the zero Time before
// the first record. If the processor's input passes an internal topic of its own task, other inputs
// of the task may be processed ahead of it. Their timestamps do not count, because their lead
// depends on timing.
func (c *ProcessorContext[K, V]) StreamTime() time.Time { return c.c.StreamTime() }

// Watermark returns the event time that all input of the task's processors has reached, or the zero
// Time while that is unknown. It also waits for the records that an operator before this processor
// holds, such as a final window. It drives the processor's stream-time timers and punctuations.
func (c *ProcessorContext[K, V]) Watermark() time.Time { return c.c.Watermark() }

// Now returns the wall-clock time. In a test it is the test driver's time.
func (c *ProcessorContext[K, V]) Now() time.Time { return c.c.Now() }

// Punctuation is a periodic callback that a processor has scheduled.
type Punctuation struct{ timer *taskrunner.Timer }

// Cancel stops further calls.
func (p *Punctuation) Cancel() { p.timer.Stop() }

// ScheduleStreamTime calls f whenever the Watermark passes a multiple of d. If it jumps over
// several multiples, f is called once.
func (c *ProcessorContext[K, V]) ScheduleStreamTime(d time.Duration, f func(at time.Time) error) *Punctuation {
	return &Punctuation{c.c.ScheduleStreamTime(d, f)}
}

// ScheduleWallClock calls f every d of wall-clock time, between records. Missed calls are skipped.
func (c *ProcessorContext[K, V]) ScheduleWallClock(d time.Duration, f func(at time.Time) error) *Punctuation {
	return &Punctuation{c.c.ScheduleWallClock(d, f)}
}

// Process passes each record to a Processor, which may change its key. supplier is called once per
// task; [ProcessorFunc] makes one from a function. Behind [Table.ToStream], the processor receives every
// update, as with [EmitEach].
//
// Each task has its own part of a store or of Timers, so a processor that has one needs all records of a
// key in one task. Build fails if its input may be partitioned otherwise, as after SelectKey, Map, Process or
// Deduplicate. Call [Stream.Repartition] first, or pass [SkipKeyCheck] if the state is meant to be local to
// each task. Topics whose records meet in such state must be co-partitioned, as for a join.
func Process[K, V, L, W any](
	s Stream[K, V], supplier func() Processor[K, V, L, W], opts ...ProcessOption,
) Stream[L, W] {
	untyped := operator.Process(s.s, adaptSupplier(supplier), typeFor[L](), typeFor[W](), parseOptions(opts))
	return Stream[L, W]{s: untyped}
}

// ProcessValues is like Process, but every forwarded record gets the key of the input record, so no
// repartitioning is needed afterwards.
func ProcessValues[K, V, W any](
	s Stream[K, V], supplier func() Processor[K, V, K, W], opts ...ProcessOption,
) Stream[K, W] {
	return Stream[K, W]{s: operator.ProcessValues(s.s, adaptSupplier(supplier), typeFor[W](), parseOptions(opts))}
}

// adaptSupplier returns a function that creates a processor and calls its Init method, if any. If that
// succeeds, it arranges for Close to be called when the task closes.
func adaptSupplier[K, V, L, W any](supplier func() Processor[K, V, L, W]) operator.ProcessorSupplier {
	return func(untyped *operator.ProcessorContext) (func(*data.Record) error, error) {
		c := &ProcessorContext[L, W]{c: untyped}
		p := supplier()
		initErr := checkMethod(p, reflect.TypeFor[initializer[L, W]](), findInit)
		closeErr := checkMethod(p, reflect.TypeFor[io.Closer](), findClose)
		if err := errors.Join(initErr, closeErr); err != nil {
			return nil, err
		}
		if p, ok := p.(initializer[L, W]); ok {
			if err := p.Init(c); err != nil {
				return nil, err
			}
		}
		if p, ok := p.(io.Closer); ok {
			untyped.OnClose(p.Close)
		}
		return func(r *data.Record) error { return p.Process(c, recordToUser[K, V](r)) }, nil
	}
}

type initializer[K, V any] interface {
	Init(*ProcessorContext[K, V]) error
}

// These names must be constants. Otherwise the linker keeps all exported methods of the application.
func findInit(t reflect.Type) (reflect.Method, bool)  { return t.MethodByName("Init") }
func findClose(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("Close") }

// checkMethod returns an error if processor has a method with the name of the only method of the
// interface optional, but does not implement that. That method would never be called.
func checkMethod(processor any, optional reflect.Type, find func(reflect.Type) (reflect.Method, bool)) error {
	t := reflect.TypeOf(processor)
	if t == nil || t.Implements(optional) {
		return nil
	}
	want, _ := find(optional)
	if _, ok := find(t); ok {
		return fmt.Errorf("method %s of processor %v has the wrong signature: it must be %v", want.Name, t, want.Type)
	}
	if _, ok := find(reflect.PointerTo(t)); ok {
		return fmt.Errorf("method %s of processor %v has a pointer receiver: the supplier must return a pointer",
			want.Name, t)
	}
	return nil
}
