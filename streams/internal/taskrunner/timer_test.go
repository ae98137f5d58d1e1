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
