package batchtest

import (
	"testing"
	"time"
)

func TestPostponedTimersAreReportedAsWait(t *testing.T) {
	t.Parallel()
	r := stopBetweenResults(t, new(string))
	owner := r.instances[0]
	r.advance(5 * time.Hour)
	if waiting := owner.runner.Status().Waiting; len(waiting) != 1 {
		t.Errorf("the tasks %v are waiting, want the only one", waiting)
	}
	owner.shortDetour.Store(false)
	r.advance(5 * time.Hour)
	if seconds := owner.metricSum("wait_seconds"); seconds != 0 {
		t.Errorf("the task still waits after %v s", seconds)
	}
}
