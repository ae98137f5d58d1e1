package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"github.com/moldau/moldau"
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

// ProcessorContext connects a Processor to its task. K and V are the types of the records that the
// processor forwards.
type ProcessorContext[K, V any] struct {
	task          *taskrunner.Task
	node          *node
	clock         *taskrunner.ProcessorClock
	next          func(*Record[K, V])
	out           Record[K, V]
	copyRecord    func(*Record[K, V]) Record[K, V]
	timestamp     moldau.Timestamp // of the current record or timer; 0 before the first
	keyTimers     []streamTimers   // the *TimersHandle of each stream-time Timers that the processor has opened
	initialized   bool             // Init has returned
	inPunctuation bool
	// retiming notes whether the processor forwards earlier timestamps than it receives. The
	// watermark says nothing about such records, so downstream clocks must not pass them.
	retiming  taskrunner.Retiming
	fixedKey  bool // forwarded records keep the input record's key
	key       K    // of the input record, for fixedKey
	nullKey   bool // that key is null
	inProcess bool // Process is running, and not a timer, so key is valid
}

// AnyContext is a ProcessorContext with any type arguments.
type AnyContext interface {
	taskAndNode() (*taskrunner.Task, *node)
	setTimestamp(moldau.Timestamp)
	addTimers(handle streamTimers)
	isInitialized() bool
	hasLookupTime() bool
	readTime() moldau.Timestamp  // the time by which the processor's reads decide what has expired
	writeTime() moldau.Timestamp // the time from which the rows that it writes live
}

func (c *ProcessorContext[K, V]) taskAndNode() (*taskrunner.Task, *node) { return c.task, c.node }

func (c *ProcessorContext[K, V]) setTimestamp(at moldau.Timestamp) { c.timestamp = at }

func (c *ProcessorContext[K, V]) addTimers(handle streamTimers) {
	c.keyTimers = append(c.keyTimers, handle)
}

func (c *ProcessorContext[K, V]) isInitialized() bool { return c.initialized }

// hasLookupTime is false in Init, and in a punctuation, whose time depends on the steps of the
// watermark. No batch job defines which updates of a table they should see.
func (c *ProcessorContext[K, V]) hasLookupTime() bool { return c.initialized && !c.inPunctuation }

// callback adapts the function of a punctuation.
func (c *ProcessorContext[K, V]) callback(f func(at time.Time) error) func(moldau.Timestamp) error {
	return func(at moldau.Timestamp) error {
		c.timestamp = at
		c.inPunctuation = true
		defer func() { c.inPunctuation = false }() // also after a panic
		return f(timeOf(at))
	}
}

// Forward sends a copy of r downstream. If r.Timestamp is 0, the copy has the timestamp of the record
// being processed, or the time of the timer or punctuation that is firing (ST-2). Forward panics if
// the task is closed, which includes calls from Close.
func (c *ProcessorContext[K, V]) Forward(r Record[K, V]) {
	c.task.AssertOpen()
	c.out = r
	c.out = c.copyRecord(&c.out) // passing &r would allocate r on the heap
	if c.out.Timestamp == 0 {
		c.out.Timestamp = c.timestamp
	}
	if c.node.keepsTimestamps {
		if err := checkKeptTimestamp(c.timestamp, c.out.Timestamp, c.initialized); err != nil {
			c.task.Fail(c.node.name, err)
			return
		}
	}
	if c.initialized { // a record from Init does not show what the processor does with its input
		c.retiming.Observe(c.timestamp, c.out.Timestamp)
	}
	if c.fixedKey {
		if !c.inProcess {
			c.task.Fail(c.node.name,
				errors.New("ProcessValues cannot forward without an input record: use Process to forward from a timer"))
			return
		}
		c.out.Key, c.out.NullKey = c.key, c.nullKey
	}
	c.next(&c.out)
}

// checkKeptTimestamp enforces KeepsTimestamps. Init runs whenever the task opens, and the watermark may
// have passed any timestamp by then.
func checkKeptTimestamp(from, to moldau.Timestamp, isInitialized bool) error {
	if !isInitialized {
		return errors.New("a processor with KeepsTimestamps has forwarded a record in Init, so the record " +
			"could be late: forward it from a timer, or remove the option")
	}
	if to < from {
		return fmt.Errorf("a processor with KeepsTimestamps has lowered a timestamp from %d to %d, so the record "+
			"could be late: keep the timestamp, or remove the option", from, to)
	}
	return nil
}

// Context returns a context for calls to other services. It is canceled before Close, or
// Config.DrainTimeout after the context of App.Run is done.
func (c *ProcessorContext[K, V]) Context() context.Context { return c.task.Context() }

// RecordMetadata returns the position of the current input record. ok is false in a timer (ST-1).
func (c *ProcessorContext[K, V]) RecordMetadata() (topic string, partition int32, offset moldau.Offset, ok bool) {
	return c.task.RecordOrigin()
}

// StreamTime returns the highest record timestamp that the task has seen, or the zero Time before
// the first record. If the processor's input passes an internal topic of its own task, other inputs
// of the task may be processed ahead of it. Their timestamps do not count, because their lead
// depends on timing.
func (c *ProcessorContext[K, V]) StreamTime() time.Time {
	at := c.task.StreamTimeOf(c.node.name)
	if at == moldau.NoTimestamp {
		return time.Time{}
	}
	return timeOf(at)
}

// Watermark returns the event time that all input of the task's processors has reached, or the zero
// Time while that is unknown. It also waits for the records that an operator before this processor
// holds, such as a final window. It drives the processor's stream-time timers and punctuations.
// It does not wait for a -detour topic that the processor runs ahead of, or for a later processor
// that has a -pending store.
func (c *ProcessorContext[K, V]) Watermark() time.Time {
	at := c.clock.Now()
	if at == moldau.NoTimestamp {
		return time.Time{}
	}
	return timeOf(at)
}

// Now returns the wall-clock time. In a test it is the test driver's time.
func (c *ProcessorContext[K, V]) Now() time.Time { return timeOf(c.task.Now()) }

// Punctuation is a periodic callback that a processor has scheduled.
type Punctuation struct{ timer *taskrunner.Timer }

// Cancel stops further calls.
func (p *Punctuation) Cancel() { p.timer.Stop() }

// ScheduleStreamTime calls f whenever the Watermark passes a multiple of d. If it jumps over
// several multiples, f is called once (ST-84).
func (c *ProcessorContext[K, V]) ScheduleStreamTime(d time.Duration, f func(at time.Time) error) *Punctuation {
	return &Punctuation{c.task.ScheduleStreamTime(c.node.name, c.clock, d, c.callback(f))}
}

// ScheduleWallClock calls f every d of wall-clock time, between records. Missed calls are skipped
// (ST-85).
func (c *ProcessorContext[K, V]) ScheduleWallClock(d time.Duration, f func(at time.Time) error) *Punctuation {
	return &Punctuation{c.task.ScheduleWallClock(c.node.name, d, c.callback(f))}
}

// Process passes each record to a Processor, which may change its key. supplier is called once per
// task.
func Process[K, V, L, W any](
	s Stream[K, V], supplier func() Processor[K, V, L, W], opts ...ProcessOption,
) Stream[L, W] {
	n, connectStores := addProcessorNode(s, "KSTREAM-PROCESSOR-", opts)
	n.timersMayForward = true
	to := newRekeyedStream[L, W](s.b, n, nil /* values */)
	s.addOrderSensitiveChild(n, n.name, func(t *taskrunner.Task) func(*Record[K, V]) {
		c := &ProcessorContext[L, W]{task: t, node: n, next: to.out.open(t), copyRecord: recordCopier[L, W]()}
		var p Processor[K, V, L, W]
		t.AfterOperatorsOpen(func() { p = initProcessor(c, supplier) })
		copyRecord := recordCopier[K, V]()
		return func(r *Record[K, V]) {
			// A timer of the record's key fires first if the record has reached its time.
			if err := prepareTimers(c.keyTimers, r); err != nil {
				t.Fail(n.name, err)
				return
			}
			c.timestamp = r.Timestamp
			if err := p.Process(c, copyRecord(r)); err != nil {
				t.Fail(n.name, err)
			}
		}
	})
	connectStores()
	return to
}

// ProcessValues is like Process, but every forwarded record gets the key of the input record, so no
// repartitioning is needed afterwards (ST-23).
func ProcessValues[K, V, W any](
	s Stream[K, V], supplier func() Processor[K, V, K, W], opts ...ProcessOption,
) Stream[K, W] {
	n, connectStores := addProcessorNode(s, "KSTREAM-PROCESSVALUES-", opts)
	to := newStream[K, W](s.b, n, s.keys, nil /* values */, s.repartitionRequired)
	s.addOrderSensitiveChild(n, n.name, func(t *taskrunner.Task) func(*Record[K, V]) {
		c := &ProcessorContext[K, W]{
			task:       t,
			node:       n,
			next:       to.out.open(t),
			copyRecord: recordCopier[K, W](),
			fixedKey:   true,
		}
		var p Processor[K, V, K, W]
		t.AfterOperatorsOpen(func() { p = initProcessor(c, supplier) })
		copyRecord := recordCopier[K, V]()
		return func(r *Record[K, V]) {
			if err := prepareTimers(c.keyTimers, r); err != nil {
				t.Fail(n.name, err)
				return
			}
			c.key = r.Key
			c.nullKey = r.NullKey
			c.timestamp = r.Timestamp
			c.inProcess = true
			defer func() { c.inProcess = false }() // also after a panic
			if err := p.Process(c, copyRecord(r)); err != nil {
				t.Fail(n.name, err)
			}
		}
	})
	connectStores()
	return to
}

// addProcessorNode adds a processor node. The caller must call connectStores after linking the node
// to its parent, because a table inspects the ancestors of the nodes that read it.
func addProcessorNode[K, V any](s Stream[K, V], prefix string, opts []ProcessOption) (_ *node, connectStores func()) {
	o := parseOptions(opts)
	n := s.b.addNode(processorNode, prefix, o)
	n.isUserProcessor = true
	n.keepsTimestamps = o.keepsTimestamps
	n.skipsKeyCheck = o.skipKeyCheck
	return n, func() {
		for _, used := range o.stores {
			used.connectTo(s.b, n)
		}
	}
}

// initProcessor creates a processor and calls its Init method, if any. If that succeeds, it
// arranges for Close to be called when the task closes. All operators of the task must be open,
// because Init may read their tables, or forward a record to a join that does.
func initProcessor[P, K, V any](c *ProcessorContext[K, V], supplier func() P) (p P) {
	c.clock = c.task.ProcessorClock(c.node.name)
	c.retiming = c.task.Retiming(c.node.name)
	// Guard fails the task on an error or a panic. The onOpen hooks start the expiry of stores with
	// a time to live.
	c.task.Guard(c.node.name, func() error {
		for _, open := range c.node.onOpen {
			open(c.task)
		}
		if err := checkStoresOfProcessor(c.task, c.node); err != nil {
			return err
		}
		p = supplier()
		if err := errors.Join(checkMethod[initializer[K, V]](p), checkMethod[io.Closer](p)); err != nil {
			return err
		}
		if p, ok := any(p).(initializer[K, V]); ok {
			if err := p.Init(c); err != nil {
				return err
			}
		}
		if p, ok := any(p).(io.Closer); ok {
			c.task.OnClose(c.node.name, p.Close)
		}
		return nil
	})
	c.initialized = true
	return p
}

type initializer[K, V any] interface {
	Init(*ProcessorContext[K, V]) error
}

// checkMethod returns an error if processor has a method with the name of the only method of the
// interface I, but does not implement I. That method would never be called.
func checkMethod[I any](processor any) error {
	if _, ok := processor.(I); ok || processor == nil {
		return nil
	}
	want := reflect.TypeFor[I]().Method(0)
	t := reflect.TypeOf(processor)
	if _, ok := t.MethodByName(want.Name); ok {
		return fmt.Errorf("method %s of processor %v has the wrong signature: it must be %v", want.Name, t, want.Type)
	}
	if _, ok := reflect.PointerTo(t).MethodByName(want.Name); ok {
		return fmt.Errorf("method %s of processor %v has a pointer receiver: the supplier must return a pointer",
			want.Name, t)
	}
	return nil
}
