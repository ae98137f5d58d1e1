package taskrunner

import (
	"testing"
	"time"
)

func TestIdleWaitEndsAtWallClockDeadline(t *testing.T) {
	w := &Worker{now: 1000}
	task := &Task{worker: w}
	w.tasks = []*Task{task}
	expect := func(want time.Duration) {
		t.Helper()
		if got := w.idleWait(); got != want {
			t.Errorf("the worker waits for %v, want %v", got, want)
		}
	}
	task.ScheduleStreamTime("stream time", new(ProcessorClock), time.Millisecond, nil)
	alarm := task.NewAlarm("alarm", true, nil)
	expect(maxIdleWait)
	task.ScheduleWallClock("timer", 300*time.Millisecond, nil)
	expect(300 * time.Millisecond)
	alarm.Set(1200)
	expect(200 * time.Millisecond)
	alarm.Set(900)
	expect(0)
}
