package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
)

// whenIdle runs test on a fake clock, once the machine is loaded and its loop is idle.
func whenIdle(t *testing.T, durable bool, test func(*testing.T, *harness)) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.lead(durable)
		synctest.Wait()
		test(t, h)
	})
}

func TestPanicDiscardsPartialChanges(t *testing.T) {
	buggy := func(r *register, _ time.Time, _ rsm.Ticket) rsm.Output[pair] {
		r.values["a"] = "half"
		panic("a bug")
	}
	whenIdle(t, false, func(t *testing.T, h *harness) {
		h.do(set("a", "whole"))
		if o := h.do(buggy); !errors.Is(o.err, coordinator.ErrAppendFailed) {
			t.Errorf("got %+v", o)
		}
		h.expect(get("a"), "whole")
	})
}

func TestCommandAfterStop(t *testing.T) {
	whenIdle(t, false, func(t *testing.T, h *harness) {
		h.Stop()
		if o := h.do(set("a", "1")); !errors.Is(o.err, coordinator.ErrNotCoordinator) {
			t.Errorf("got %+v", o)
		}
	})
}

func TestTimerFollowsChangedDeadline(t *testing.T) {
	whenIdle(t, false, func(t *testing.T, h *harness) {
		for _, move := range []struct{ from, to time.Duration }{{time.Hour, time.Second}, {time.Second, time.Hour}} {
			start := time.Now()
			h.start(setAlarm(move.from))
			h.do(setAlarm(move.to))
			if time.Since(start) != move.to {
				t.Errorf("a deadline that moved from %v to %v fired after %v", move.from, move.to, time.Since(start))
			}
		}
	})
}
