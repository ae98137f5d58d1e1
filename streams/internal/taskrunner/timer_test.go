package taskrunner

import (
	"math"
	"testing"
	"time"

	"github.com/moldau/moldau"
)

// A timer whose next time exceeds the range of timestamps does not fire again.
func TestTimerAtLatestTimestamp(t *testing.T) {
	t.Parallel()
	task, calls := &Task{worker: new(Worker)}, 0
	clock := new(ProcessorClock)
	task.ScheduleStreamTime("node", clock, time.Hour, func(moldau.Timestamp) error {
		calls++
		return nil
	})
	for _, now := range []moldau.Timestamp{math.MaxInt64 - 1, math.MaxInt64 - 1, math.MaxInt64} {
		if err := task.fireTimers(clock, now); err != nil {
			t.Fatal(err)
		}
	}
	if calls != 1 {
		t.Errorf("the timer fired %d times, want once", calls)
	}
}

func TestUnsetAlarmAtLatestTimestamp(t *testing.T) {
	t.Parallel()
	task := &Task{worker: new(Worker)}
	var alarm *Alarm
	alarm = task.NewAlarm("node", true /* wallClock */, func(moldau.Timestamp) error {
		t.Error("an alarm that is not set has fired")
		alarm.clock = new(ProcessorClock) // keeps it from firing forever
		return nil
	})
	if err := task.fireAlarms(nil /* clock */, maxTimestamp); err != nil {
		t.Fatal(err)
	}
}

func TestStoppedTimersAreReleased(t *testing.T) {
	t.Parallel()
	task := &Task{worker: new(Worker)}
	task.ScheduleWallClock("node", time.Hour, nil /* f */).Stop()
	running := task.ScheduleWallClock("node", time.Hour, nil /* f */)
	if err := task.fireTimers(nil /* clock */, 0 /* now */); err != nil {
		t.Fatal(err)
	}
	if len(task.timers) != 1 || task.timers[0] != running {
		t.Errorf("the task has %d timers, want only the running one", len(task.timers))
	}
}
