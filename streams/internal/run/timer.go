package run

import (
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Timer calls a function again and again, until it is stopped.
type Timer struct {
	task  *Task
	node  string
	every moldau.Timestamp
	next  moldau.Timestamp
	clock bool // else the time of the records
	f     func(at moldau.Timestamp) error
}

// never is when a timer fires that does not.
const never = moldau.Timestamp(math.MaxInt64)

// EveryStream fires whenever stream time has passed a multiple of d: first when it is first known, and once for a jump over several.
// (S-84)
func (t *Task) EveryStream(node string, d time.Duration, f func(at moldau.Timestamp) error) *Timer {
	return t.set(&Timer{task: t, node: node, every: moldau.Timestamp(d.Milliseconds()), f: f})
}

// Every fires whenever d has passed on the clock. (S-85)
func (t *Task) Every(node string, d time.Duration, f func(at moldau.Timestamp) error) *Timer {
	every := moldau.Timestamp(d.Milliseconds())
	return t.set(&Timer{task: t, node: node, every: every, next: t.worker.now + every, clock: true, f: f})
}

func (t *Task) set(one *Timer) *Timer {
	one.every = max(one.every, 1)
	t.timers = append(t.timers, one)
	t.arm()
	return one
}

// Stop ends the calls.
func (one *Timer) Stop() {
	one.next = never
	one.task.arm()
}

// arm finds out when stream time next wakes a timer.
func (t *Task) arm() {
	t.due = never
	for _, one := range t.timers {
		if !one.clock {
			t.due = min(t.due, one.next)
		}
	}
}

// fire calls the timers whose time has come on a clock, or in the stream.
func (t *Task) fire(clock bool, now moldau.Timestamp) error {
	for i := 0; i < len(t.timers); i++ { // a timer may set others
		one := t.timers[i]
		if one.clock != clock || one.next > now || one.next == never {
			continue
		}
		t.rang = t.rang || clock
		one.next = saturate.Add(now-(now-one.next)%one.every, one.every)
		if err := t.call(one.node, one.f, now); err != nil {
			return err
		}
	}
	t.arm()
	return nil
}

// call calls a function that no record is at hand for, and judges what goes wrong there.
func (t *Task) call(node string, f func(at moldau.Timestamp) error, now moldau.Timestamp) error {
	t.touched = true
	t.Guard(node, func() error { return f(now) })
	return t.handleFailure(nil)
}

// fireByClock calls what is due on the clock.
func (t *Task) fireByClock() error {
	if t.searching() {
		return nil
	}
	if err := t.fire(true, t.worker.now); err != nil {
		return err
	}
	return t.fireAlarms(true, t.worker.now)
}
