package streams

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
)

// Processor handles records one by one, and sends on what it likes. Each task has its own, used by one goroutine at a time. It may also have
//
//	Init(*Context[L, W]) error // before the first record: to find stores and set timers
//	Close() error              // when the task ends, after its last commit: nothing can be sent on or stored any more
//
// A task ends, and begins elsewhere or anew, whenever work is shared out again or something has failed. An error of Init ends App.Run, and one of
// Close is logged.
type Processor[K, V, L, W any] interface {
	Process(c *ProcessorContext[L, W], r Record[K, V]) error
}

// ProcessorContext is what a processor has besides the record. It sends on records of its types.
type ProcessorContext[K, V any] struct {
	task     *run.Task
	node     *node
	next     func(*Record[K, V])
	out      Record[K, V]
	fixedKey bool // the key stays that of the record
	key      K
	nullKey  bool // it has none
}

// AnyContext is the Context of a processor, whatever it sends on.
type AnyContext interface{ taskAndNode() (*run.Task, *node) }

func (c *ProcessorContext[K, V]) taskAndNode() (*run.Task, *node) { return c.task, c.node }

// Forward sends on a record. It panics once the task has ended, which it has in Close.
func (c *ProcessorContext[K, V]) Forward(r Record[K, V]) {
	c.task.AssertOpen()
	c.out = r
	if c.fixedKey {
		if c.task.In == nil {
			c.task.Fail(c.node.name, errors.New("ProcessValues can send on only what belongs to a record: use Process to do so from a timer"))
			return
		}
		c.out.Key, c.out.NullKey = c.key, c.nullKey
	}
	c.next(&c.out)
}

// RecordMetadata tells where the record stands that is being processed; ok is false in a timer. (S-1)
func (c *ProcessorContext[K, V]) RecordMetadata() (topic string, partition int32, offset moldau.Offset, ok bool) {
	if in := c.task.In; in != nil {
		return in.Topic, in.Partition, in.Offset, true
	}
	return "", 0, 0, false
}

// StreamTime is the highest time of a record that the task has seen, and the zero Time before the first one.
func (c *ProcessorContext[K, V]) StreamTime() time.Time {
	if c.task.StreamTime == moldau.NoTimestamp {
		return time.Time{}
	}
	return timeOf(c.task.StreamTime)
}

// Now is the time on the clock, which is that of the driver in a test.
func (c *ProcessorContext[K, V]) Now() time.Time { return timeOf(c.task.Now()) }

// Punctuation calls a function of a processor again and again, until it is stopped.
type Punctuation struct{ timer *run.Timer }

// Cancel ends the calls.
func (t *Punctuation) Cancel() { t.timer.Stop() }

// ScheduleStreamTime calls f whenever the time of the records has passed a multiple of d. A jump over several calls it once. (S-84)
func (c *ProcessorContext[K, V]) ScheduleStreamTime(d time.Duration, f func(at time.Time) error) *Punctuation {
	return &Punctuation{c.task.ScheduleStreamTime(c.node.name, d, func(at moldau.Timestamp) error { return f(timeOf(at)) })}
}

// ScheduleWallClock calls f whenever d has passed on the clock, between records. What was missed is not made up for. (S-85)
func (c *ProcessorContext[K, V]) ScheduleWallClock(d time.Duration, f func(at time.Time) error) *Punctuation {
	return &Punctuation{c.task.ScheduleWallClock(c.node.name, d, func(at moldau.Timestamp) error { return f(timeOf(at)) })}
}

// Process hands the records to processors, which supply makes: one for each task. Their keys may change.
func Process[K, V, L, W any](s Stream[K, V], supplier func() Processor[K, V, L, W], opts ...Option) Stream[L, W] {
	n, connectStores := s.addProcessorNode("KSTREAM-PROCESSOR-", opts)
	to := newStream[L, W](s.b, n, nil, nil, true)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		c := &ProcessorContext[L, W]{task: t, node: n, next: to.out.open(t)}
		p := initProcessor(c, supplier)
		return func(r *Record[K, V]) {
			if err := p.Process(c, *r); err != nil {
				t.Fail(n.name, err)
			}
		}
	})
	connectStores()
	return to
}

// ProcessValues is Process for processors that leave each record its key: what they send on has that of the record that they were given,
// whatever they say, and so stays in its place. (S-23)
func ProcessValues[K, V, W any](s Stream[K, V], supplier func() Processor[K, V, K, W], opts ...Option) Stream[K, W] {
	n, connectStores := s.addProcessorNode("KSTREAM-PROCESSVALUES-", opts)
	to := newStream[K, W](s.b, n, s.keys, nil, s.repartitionRequired)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		c := &ProcessorContext[K, W]{task: t, node: n, next: to.out.open(t), fixedKey: true}
		p := initProcessor(c, supplier)
		return func(r *Record[K, V]) {
			c.key, c.nullKey = r.Key, r.NullKey
			if err := p.Process(c, *r); err != nil {
				t.Fail(n.name, err)
			}
		}
	})
	connectStores()
	return to
}

// addProcessorNode adds a node with the stores that it uses.
// give hands it its stores, once it is connected: tables ask where the records of their readers come from.
func (s Stream[K, V]) addProcessorNode(prefix string, opts []Option) (_ *node, connectStores func()) {
	o := s.b.parseOptions(optNamed|optStores, opts)
	n := s.b.addNode(processorNode, prefix, o)
	return n, func() {
		for _, used := range o.stores {
			used.connectTo(s.b, n)
		}
	}
}

// initProcessor makes a processor and calls Init, where it has that. Once this has gone well, Close is called at the end.
func initProcessor[P, K, V any](c *ProcessorContext[K, V], supplier func() P) (p P) {
	c.task.Guard(c.node.name, func() error {
		p = supplier()
		if p, ok := any(p).(interface {
			Init(*ProcessorContext[K, V]) error
		}); ok {
			if err := p.Init(c); err != nil {
				return err
			}
		}
		if p, ok := any(p).(interface{ Close() error }); ok {
			c.task.OnClose(c.node.name, p.Close)
		}
		return nil
	})
	return p
}
