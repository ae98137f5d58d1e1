package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
)

// inline gives a command that runs on this goroutine, if the loop is idle.
func (h *harness) inline(decide func(*register, time.Time, rsm.Ticket) rsm.Output[pair]) <-chan outcome {
	done := make(chan outcome, 1)
	h.Do(index, coordinator.Command[*register, pair]{Inline: true, Execute: decide, Done: func(response any, err error) { done <- outcome{response, err} }})
	return done
}

// whenIdle runs a test, on a clock of its own, once the machine is loaded and its loop sleeps.
func whenIdle(t *testing.T, durable bool, test func(*testing.T, *harness)) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.lead(durable)
		synctest.Wait()
		test(t, h)
	})
}

func TestInlineIsAnsweredAtOnce(t *testing.T) {
	whenIdle(t, false, func(t *testing.T, h *harness) {
		if done := h.inline(set("a", "1")); len(done) != 1 || h.p.HighWatermark() != 1 {
			t.Errorf("%d answers, and the log ends at %d", len(done), h.p.HighWatermark())
		}
	})
}

func TestInlineWaitsForTheCommit(t *testing.T) {
	whenIdle(t, true, func(t *testing.T, h *harness) {
		done := h.inline(set("a", "1"))
		if synctest.Wait(); len(done) > 0 {
			t.Fatal("answered before the sync")
		}
		if err := errors.Join(h.p.Flush(), (<-done).err); err != nil {
			t.Error(err)
		}
	})
}

func TestInlineOvertakesNothing(t *testing.T) {
	whenIdle(t, false, func(t *testing.T, h *harness) {
		h.inline(func(r *register, now time.Time, to rsm.Ticket) rsm.Output[pair] {
			h.inline(set("a", "second")) // comes during the round
			synctest.Wait()
			return set("a", "first")(r, now, to)
		})
		if o := <-h.inline(get("a")); o.response != "second" {
			t.Errorf("got %+v", o)
		}
	})
}

func TestPanicLeavesNoHalfStep(t *testing.T) {
	buggy := func(r *register, _ time.Time, _ rsm.Ticket) rsm.Output[pair] {
		r.values["a"] = "half"
		panic("a bug")
	}
	whenIdle(t, false, func(t *testing.T, h *harness) {
		h.inline(set("a", "whole"))
		for _, o := range []outcome{<-h.inline(buggy), h.do(buggy)} {
			if !errors.Is(o.err, coordinator.ErrAppendFailed) {
				t.Errorf("got %+v", o)
			}
		}
		h.expect(get("a"), "whole")
	})
}

func TestInlineAfterStop(t *testing.T) {
	whenIdle(t, false, func(t *testing.T, h *harness) {
		h.Stop()
		if o := <-h.inline(set("a", "1")); !errors.Is(o.err, coordinator.ErrNotCoordinator) {
			t.Errorf("got %+v", o)
		}
	})
}

func TestDeadlinesThatMoveAreKept(t *testing.T) {
	whenIdle(t, false, func(t *testing.T, h *harness) {
		for _, move := range []struct{ from, to time.Duration }{{time.Hour, time.Second}, {time.Second, time.Hour}} {
			begun := time.Now()
			h.inline(setAlarm(move.from))
			if <-h.inline(setAlarm(move.to)); time.Since(begun) != move.to {
				t.Errorf("a deadline that moved from %v to %v came after %v", move.from, move.to, time.Since(begun))
			}
		}
	})
}
