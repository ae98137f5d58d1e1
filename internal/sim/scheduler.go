package sim

import (
	"container/heap"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// startMs is the wall clock time, in Unix milliseconds, at which every run starts.
const startMs = 1_700_000_000_000

// scheduler runs events in the order of their virtual time. It is the only source of time and
// randomness in a run.
type scheduler struct {
	rand     *rand.Rand
	now      time.Duration // since the start of the run
	queue    eventQueue
	sequence uint64
	executed int
	trace    io.Writer // nil if the run is not traced
	failure  error     // the first violation; it ends the run
}

// event is a function that a process runs at a point in virtual time.
type event struct {
	at       time.Duration
	sequence uint64 // orders events with the same time
	owner    *process
	run      func() // nil once the event has run or was canceled
}

// cancel reports whether it kept the event from running. e may be nil.
func (e *event) cancel() bool {
	if e == nil || e.run == nil {
		return false
	}
	e.run = nil
	return true
}

// runUntil executes events until done returns true, the time reaches deadline or the run fails. It
// returns the last result of done.
func (s *scheduler) runUntil(deadline time.Duration, done func() bool) bool {
	for s.failure == nil && len(s.queue) > 0 && s.queue[0].at <= deadline {
		e := heap.Pop(&s.queue).(*event)
		s.now = e.at
		switch p, run := e.owner, e.run; {
		case run == nil || p.dead:
		case p.paused:
			p.postponed = append(p.postponed, e)
		default:
			e.run = nil
			s.executed++
			run()
			if p.afterEvent != nil {
				p.afterEvent()
			}
			if done() {
				return true
			}
		}
	}
	if s.failure == nil {
		s.now = deadline
	}
	return false
}

// runFor executes the events of the next d.
func (s *scheduler) runFor(d time.Duration) { s.runUntil(s.now+d, func() bool { return false }) }

// failf ends the run with a violation. Only the first one is kept.
func (s *scheduler) failf(format string, args ...any) {
	if s.failure == nil {
		s.failure = fmt.Errorf("at %.3f s: %s", s.now.Seconds(), fmt.Sprintf(format, args...))
	}
}

// chance returns true with probability p.
func (s *scheduler) chance(p float64) bool { return p > 0 && s.rand.Float64() < p }

// between returns a random duration in [low, high].
func (s *scheduler) between(low, high time.Duration) time.Duration {
	return low + time.Duration(s.rand.Int64N(int64(high-low)+1))
}

// fill fills b with random bytes.
func (s *scheduler) fill(b []byte) {
	for i := range b {
		b[i] = byte(s.rand.Uint32())
	}
}

// pick returns a random element of choices, which must not be empty.
func pick[T any](s *scheduler, choices ...T) T { return choices[s.rand.IntN(len(choices))] }

// process owns events. The events of a dead process never run, and those of a paused process wait.
// It implements env.Clock.
type process struct {
	scheduler  *scheduler
	name       string
	address    int           // identifies its machine in the network
	skew       time.Duration // of its wall clock
	dead       bool
	paused     bool
	postponed  []*event
	afterEvent func() // may be nil
}

// after schedules run for d from now.
func (p *process) after(d time.Duration, run func()) *event {
	e := &event{owner: p, run: run}
	p.scheduler.enqueue(e, p.scheduler.now+max(d, 0))
	return e
}

// every calls run repeatedly, at intervals within 20% of d.
func (p *process) every(d time.Duration, run func()) {
	var repeat func()
	repeat = func() {
		p.after(p.scheduler.between(d*8/10, d*12/10), repeat)
		run()
	}
	p.after(p.scheduler.between(0, d), repeat)
}

// resume ends a pause. The postponed events run in their original order.
func (p *process) resume() {
	for _, e := range p.postponed {
		p.scheduler.enqueue(e, p.scheduler.now)
	}
	p.paused, p.postponed = false, nil
}

// tracef adds a line to the trace.
func (p *process) tracef(format string, args ...any) {
	if p.scheduler.trace != nil {
		fmt.Fprintf(p.scheduler.trace, "%10.6f %-11s %s\n",
			p.scheduler.now.Seconds(), p.name, fmt.Sprintf(format, args...))
	}
}

// Now implements env.Clock.
func (p *process) Now() time.Time { return time.UnixMilli(startMs).UTC().Add(p.scheduler.now + p.skew) }

// AfterFunc implements env.Clock. f runs as an event, so it must not block.
func (p *process) AfterFunc(d time.Duration, f func()) env.Timer {
	return &timer{owner: p, fire: f, pending: p.after(d, f)}
}

// NewTimer implements env.Clock. Nothing can wait for a channel in a single thread.
func (p *process) NewTimer(time.Duration) env.Timer {
	panic("simulated code must not block on a timer")
}

// timer implements env.Timer.
type timer struct {
	owner   *process
	fire    func()
	pending *event
}

func (t *timer) C() <-chan time.Time { return nil }
func (t *timer) Stop() bool          { return t.pending.cancel() }

func (t *timer) Reset(d time.Duration) bool {
	active := t.Stop()
	t.pending = t.owner.after(d, t.fire)
	return active
}

func (s *scheduler) enqueue(e *event, at time.Duration) {
	s.sequence++
	e.at, e.sequence = at, s.sequence
	heap.Push(&s.queue, e)
}

// eventQueue implements heap.Interface.
type eventQueue []*event

func (q eventQueue) Len() int      { return len(q) }
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(e any)   { *q = append(*q, e.(*event)) }

func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || (q[i].at == q[j].at && q[i].sequence < q[j].sequence)
}

func (q *eventQueue) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	(*q)[last], *q = nil, (*q)[:last]
	return e
}
