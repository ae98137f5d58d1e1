package run

import (
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Timer calls a function again and again, until it is stopped.
type Timer struct {
	task      *Task
	node      string
	interval  moldau.Timestamp
	next      moldau.Timestamp
	wallClock bool // else the time of the records
	f         func(at moldau.Timestamp) error
}

// never is when a timer fires that does not.
const never = moldau.Timestamp(math.MaxInt64)

// ScheduleStreamTime fires whenever stream time has passed a multiple of d: first when it is first known, and once for a jump over several.
// (S-84)
func (t *Task) ScheduleStreamTime(node string, d time.Duration, f func(at moldau.Timestamp) error) *Timer {
	return t.addTimer(&Timer{task: t, node: node, interval: moldau.Timestamp(d.Milliseconds()), f: f})
}

// ScheduleWallClock fires whenever d has passed on the clock. (S-85)
func (t *Task) ScheduleWallClock(node string, d time.Duration, f func(at moldau.Timestamp) error) *Timer {
	interval := moldau.Timestamp(d.Milliseconds())
	return t.addTimer(&Timer{task: t, node: node, interval: interval, next: t.worker.now + interval, wallClock: true, f: f})
}

func (t *Task) addTimer(timer *Timer) *Timer {
	timer.interval = max(timer.interval, 1)
	t.timers = append(t.timers, timer)
	t.scheduleTimers()
	return timer
}

// Stop ends the calls.
func (tm *Timer) Stop() {
	tm.next = never
	tm.task.scheduleTimers()
}

// scheduleTimers finds out when stream time next wakes a timer.
func (t *Task) scheduleTimers() {
	t.nextTimer = never
	for _, timer := range t.timers {
		if !timer.wallClock {
			t.nextTimer = min(t.nextTimer, timer.next)
		}
	}
}

// fireTimers calls the timers whose time has come on a clock, or in the stream.
func (t *Task) fireTimers(wallClock bool, now moldau.Timestamp) error {
	for i := 0; i < len(t.timers); i++ { // a timer may set others
		timer := t.timers[i]
		if timer.wallClock != wallClock || timer.next > now || timer.next == never {
			continue
		}
		t.wallClockFired = t.wallClockFired || wallClock
		timer.next = saturate.Add(now-(now-timer.next)%timer.interval, timer.interval)
		if err := t.runCallback(timer.node, timer.f, now); err != nil {
			return err
		}
	}
	t.scheduleTimers()
	return nil
}

// runCallback calls a function that no record is at hand for, and judges what goes wrong there.
func (t *Task) runCallback(node string, f func(at moldau.Timestamp) error, now moldau.Timestamp) error {
	t.commitNeeded = true
	t.Guard(node, func() error { return f(now) })
	return t.handleFailure(nil)
}

// fireWallClock calls what is due on the clock.
func (t *Task) fireWallClock() error {
	if t.searching() {
		return nil
	}
	if err := t.fireTimers(true, t.worker.now); err != nil {
		return err
	}
	return t.fireAlarms(true, t.worker.now)
}
