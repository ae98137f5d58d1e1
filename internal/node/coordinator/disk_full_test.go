package coordinator_test

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
)

// TestFullDisk: what a machine has decided waits until the disk has room for it, and is done then, once. Meanwhile nobody is told that it is, the
// machine is not loaded anew, which would lose what no record says, and the log is not written to in a busy loop.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.lead(false)
		h.expect(set("a", "1"), "set")
		var machine *register
		h.Each(func(_ int32, m *register) { machine = m })
		waiting, _ := h.start(wait)
		h.failWith("write", syscall.ENOSPC)
		asked := 0
		write := func(r *register, now time.Time, to rsm.Ticket) rsm.Output[pair] {
			asked++
			out := set("a", "2")(r, now, to)
			out.Effects = []any{"done"}
			r.alarm = now // overdue as long as there is no room
			return out
		}
		for range 3 {
			if o := h.do(write); !errors.Is(o.err, coordinator.ErrAppendFailed) {
				t.Errorf("the outcome of a command that finds no room is %v", o)
			}
		}
		if o := <-waiting; !errors.Is(o.err, coordinator.ErrAppendFailed) {
			t.Errorf("who waited was told %v", o)
		}
		time.Sleep(time.Minute)
		synctest.Wait() // an append is due at this very moment
		if n := h.failures(); asked != 1 || n < 50 || n > 100 || h.Stats().Rejected != n {
			t.Errorf("in a minute the machine was asked %d times, and %d appends were tried, of which %d are told", asked, n, h.Stats().Rejected)
		}
		if len(h.effects) > 0 {
			t.Errorf("%s, and there is no record of it", <-h.effects)
		}
		h.failWith("", nil)
		time.Sleep(2 * time.Second)
		h.Each(func(_ int32, m *register) {
			if m != machine {
				t.Error("the machine was loaded anew")
			}
		})
		if e := <-h.effects; e != "5 1 done" || len(h.effects) > 0 {
			t.Errorf("%s, and %d more", e, len(h.effects))
		}
		h.expect(get("unheard"), "yes")
		h.expect(get("a"), "2")
		h.leaderEpoch++
		h.becomeLeader()
		h.Lead(h.p)
		h.expect(get("a"), "2")
		h.expect(get("alarm"), "rang")
	})
}

// TestFullDiskInATransaction: a batch that stands alone, and the marker, are refused before the machine sees them.
func TestFullDiskInATransaction(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(set("a", "1"), "set")
	by := rsm.Producer{ID: 7, Epoch: 0}
	guard, _ := h.p.StartCoordinatorVerification(by.ID, by.Epoch)
	h.failWith("write", syscall.ENOSPC)
	wantAppendError(t, h.doInTransaction(by, guard, set("a", "2")).err, moldau.NotEnoughReplicas)
	wantAppendError(t, h.writeMarker(rsm.Producer{ID: 7, Epoch: 1}, 4), moldau.NotEnoughReplicas)
	h.expect(get("a"), "1")
	h.expect(get("ended"), "")
	h.failWith("", nil)
	if o := h.doInTransaction(by, guard, set("a", "2")); o.err != nil {
		t.Error(o.err)
	}
	if err := h.writeMarker(rsm.Producer{ID: 7, Epoch: 1}, 4); err != nil {
		t.Error(err)
	}
	h.expect(get("a"), "2 of {7 0}")
	h.expect(get("ended"), "{7 1} true")
}

// TestFullDiskStopsSplitOutput: of records that go into several batches, those behind the one that finds no room are not taken.
func TestFullDiskStopsSplitOutput(t *testing.T) {
	whenIdle(t, false, func(t *testing.T, h *harness) {
		h.failWith("write", syscall.ENOSPC)
		o := h.do(func(r *register, _ time.Time, to rsm.Ticket) rsm.Output[pair] {
			records := slices.Repeat([]pair{{"a", strings.Repeat("x", 600<<10)}}, 4)
			return rsm.Output[pair]{After: r.lastOffset, NonAtomic: true, Records: records, Replies: []rsm.Reply{{To: to}}}
		})
		synctest.Wait()
		h.failOn("")
		time.Sleep(time.Minute)
		if !errors.Is(o.err, coordinator.ErrAppendFailed) || h.p.HighWatermark() != 1 {
			t.Errorf("%v, and then %d records were written", o.err, h.p.HighWatermark())
		}
	})
}
