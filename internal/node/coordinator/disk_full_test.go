package coordinator_test

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// TestFullDisk checks that a stalled batch is appended exactly once when space becomes available.
// During the stall no command is acknowledged, the machine is not reloaded (which would lose its
// unpersisted state), and the append is not retried in a busy loop.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.lead(false)
		h.expect(set("a", "1"), "set")
		var machine *register
		h.Each(func(_ int32, m *register) { machine = m })
		waiting, _ := h.start(wait)
		h.failWith("write", syscall.ENOSPC)
		executions := 0
		write := func(r *register, now time.Time, to rsm.Ticket) rsm.Output[pair] {
			executions++
			out := set("a", "2")(r, now, to)
			out.Effects = []any{"done"}
			r.alarm = now // stays overdue while the disk is full
			return out
		}
		for range 3 {
			if o := h.do(write); !errors.Is(o.err, coordinator.ErrAppendFailed) {
				t.Errorf("command on a full disk: got %v", o)
			}
		}
		if o := <-waiting; !errors.Is(o.err, coordinator.ErrAppendFailed) {
			t.Errorf("waiting command: got %v", o)
		}
		time.Sleep(time.Minute)
		synctest.Wait() // a retry is due at this instant
		if n := h.failures(); executions != 1 || n < 50 || n > 100 || h.Stats().Rejected != n {
			t.Errorf("in one minute: %d machine calls, %d append attempts, %d of them counted in Stats",
				executions, n, h.Stats().Rejected)
		}
		if len(h.effects) > 0 {
			t.Errorf("effect %s ran before its record was written", <-h.effects)
		}
		h.failWith("", nil)
		time.Sleep(2 * time.Second)
		h.Each(func(_ int32, m *register) {
			if m != machine {
				t.Error("the machine was reloaded")
			}
		})
		if e := <-h.effects; e != "5 1 done" || len(h.effects) > 0 {
			t.Errorf("got effect %s and %d more, want exactly one", e, len(h.effects))
		}
		h.expect(get("timeouts reset"), "yes")
		h.expect(get("a"), "2")
		h.leaderEpoch++
		h.becomeLeader()
		h.Lead(h.p)
		h.expect(get("a"), "2")
		h.expect(get("alarm"), "rang")
	})
}

// TestFullDiskInATransaction checks that a transactional batch and a marker are rejected without
// being replayed.
func TestFullDiskInATransaction(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(set("a", "1"), "set")
	producer := rsm.Producer{ID: 7, Epoch: 0}
	guard, _ := h.p.StartCoordinatorVerification(producer.ID, producer.Epoch)
	h.failWith("write", syscall.ENOSPC)
	wantAppendError(t, h.doInTransaction(producer, guard, set("a", "2")).err, errcode.NotEnoughReplicas)
	wantAppendError(t, h.writeMarker(rsm.Producer{ID: 7, Epoch: 1}, 4), errcode.NotEnoughReplicas)
	h.expect(get("a"), "1")
	h.expect(get("ended"), "")
	h.failWith("", nil)
	if o := h.doInTransaction(producer, guard, set("a", "2")); o.err != nil {
		t.Error(o.err)
	}
	if err := h.writeMarker(rsm.Producer{ID: 7, Epoch: 1}, 4); err != nil {
		t.Error(err)
	}
	h.expect(get("a"), "2 of {7 0}")
	h.expect(get("ended"), "{7 1} true")
}

// TestFullDiskStopsSplitOutput checks that when one batch of a non-atomic output stalls, the later
// records are not accepted.
func TestFullDiskStopsSplitOutput(t *testing.T) {
	whenIdle(t, false, func(t *testing.T, h *harness) {
		h.failWith("write", syscall.ENOSPC)
		o := h.do(func(r *register, _ time.Time, to rsm.Ticket) rsm.Output[pair] {
			records := slices.Repeat([]pair{{"a", strings.Repeat("x", 600<<10)}}, 4)
			return rsm.Output[pair]{
				After:     r.lastOffset,
				NonAtomic: true,
				Records:   records,
				Replies:   []rsm.Reply{{To: to}},
			}
		})
		synctest.Wait()
		h.failOn("")
		time.Sleep(time.Minute)
		if !errors.Is(o.err, coordinator.ErrAppendFailed) || h.p.HighWatermark() != 1 {
			t.Errorf("%v, and then %d records were written", o.err, h.p.HighWatermark())
		}
	})
}
