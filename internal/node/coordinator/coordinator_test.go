package coordinator_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

func TestCommandsGetResponses(t *testing.T) {
	h := newHarness(t)
	if o := h.do(get("a")); !errors.Is(o.err, coordinator.ErrNotCoordinator) {
		t.Errorf("command for a partition that is not led: got %v", o)
	}
	h.lead(false)
	h.expect(set("a", "1"), "set")
	h.expect(get("a"), "1")
	waiting, _ := h.start(wait)
	h.expect(set("b", "2"), "set")
	if o := <-waiting; o.response != "2" {
		t.Errorf("waiting command: got %v", o)
	}
}

// TestLoad checks that a load recovers the machine's state (INV-O4) and that appends continue after
// it.
func TestLoad(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	for i := range 100 {
		h.expect(set(fmt.Sprint("k", i%10), fmt.Sprint(i)), "set")
	}
	h.expect(set("strange", "is skipped"), "set")
	h.leaderEpoch++
	h.becomeLeader()
	h.Lead(h.p)
	h.expect(get("k7"), "97")
	h.expect(get("strange"), "")
	h.expect(set("k7", "new"), "set")
	h.expect(get("k7"), "new")
}

// TestCompressed checks that batches use the configured codec and can be loaded.
func TestCompressed(t *testing.T) {
	h := newHarnessWith(t, record.Zstd)
	h.lead(false)
	long := strings.Repeat("long ", 1000)
	h.expect(set("a", long), "set")
	if size := h.p.Log().Size(); size > 500 {
		t.Errorf("the log has %d bytes", size)
	}
	h.leaderEpoch++
	h.becomeLeader()
	h.Lead(h.p)
	h.expect(get("a"), long)
}

// TestCommandsWaitForALoad checks that commands that arrive during a load are deferred and then run
// in order, so that clients need not retry.
func TestCommandsWaitForALoad(t *testing.T) {
	h := newHarness(t)
	h.loadGate = make(chan struct{})
	h.lead(false)
	written, _ := h.start(set("a", "1"))
	read, _ := h.start(get("a"))
	_, cancel := h.start(set("a", "canceled write"))
	cancel()
	for h.Stats().AwaitingLoad != 3 { // until the loop has deferred them
	}
	close(h.loadGate)
	if o := <-written; o.err != nil {
		t.Errorf("first deferred command: %v", o.err)
	}
	if o := <-read; o.response != "1" {
		t.Errorf("second deferred command: %v", o)
	}
	h.expect(get("a"), "1")
}

// TestLongLoad checks that a deferred command fails if the load takes too long or the partition is
// resigned.
func TestLongLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a second")
	}
	h := newHarness(t)
	h.loadGate = make(chan struct{})
	defer close(h.loadGate)
	h.lead(false)
	result, _ := h.start(get("a"))
	if o := <-result; !errors.Is(o.err, coordinator.ErrLoading) {
		t.Errorf("got %v", o)
	}
	resigned, _ := h.start(get("a"))
	h.Resign(index)
	if o := <-resigned; !errors.Is(o.err, coordinator.ErrNotCoordinator) {
		t.Errorf("got %v after resigning", o)
	}
}

// TestRecordsShareABatch checks that the commands of one round are written in one append.
func TestRecordsShareABatch(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(get("a"), "")
	hold := make(chan struct{})
	blocked, _ := h.start(func(r *register, now time.Time, to rsm.Ticket) rsm.Output[pair] {
		<-hold
		return get("a")(r, now, to)
	})
	var results []<-chan outcome
	for i := range 50 {
		result, _ := h.start(set("a", fmt.Sprint(i)))
		results = append(results, result)
	}
	close(hold)
	<-blocked
	for _, r := range results {
		if o := <-r; o.err != nil {
			t.Fatal(o.err)
		}
	}
	batches := 0
	region, err := h.p.Log().Read(0, 1<<20, 50, true)
	if err != nil {
		t.Fatal(err)
	}
	defer region.Release()
	b, err := region.Append(nil)
	for len(b) > 0 && err == nil {
		_, b, err = record.Split(b)
		batches++
	}
	if err != nil || batches > 2 {
		t.Errorf("50 records are %d batches, %v", batches, err)
	}
}

// TestRepliesWaitForTheCommit checks that neither the writer nor a reader observes a record that a
// power loss could still remove (W-5, X-57).
func TestRepliesWaitForTheCommit(t *testing.T) {
	h := newHarness(t)
	h.lead(true)
	h.expect(get("a"), "")
	written, _ := h.start(set("a", "1"))
	read, _ := h.start(get("a"))
	other, _ := h.start(func(r *register, now time.Time, to rsm.Ticket) rsm.Output[pair] {
		return rsm.Output[pair]{After: -1, Replies: []rsm.Reply{{To: to, Response: "depends on no record"}}}
	})
	if o := <-other; o.err != nil {
		t.Fatal(o.err)
	}
	select {
	case o := <-written:
		t.Fatalf("write acknowledged before the sync: %v", o)
	case o := <-read:
		t.Fatalf("read before the sync: %v", o)
	default:
	}
	if err := h.p.Flush(); err != nil {
		t.Fatal(err)
	}
	if o := <-written; o.err != nil {
		t.Error(o.err)
	}
	if o := <-read; o.response != "1" {
		t.Errorf("read %v", o)
	}
}

// TestFailedAppend checks that a failed append discards the machine, and that no client observes
// the unwritten state (SeaweedFS MQ).
func TestFailedAppend(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(set("a", "1"), "set")
	waiting, _ := h.start(wait)
	h.failOn("write")
	if o := h.do(set("a", "2")); !errors.Is(o.err, coordinator.ErrAppendFailed) {
		t.Errorf("the outcome of a command that could not be written is %v", o)
	}
	if o := <-waiting; !errors.Is(o.err, coordinator.ErrAppendFailed) {
		t.Errorf("command waiting on the discarded machine: got %v", o)
	}
	if o := h.do(get("a")); !errors.Is(o.err, coordinator.ErrNotLoaded) {
		t.Errorf("after a load from a partition that is offline: %v", o)
	}
	if s := h.Stats(); s.Reloads != 1 || s.Failed != 1 || s.Active != 0 {
		t.Errorf("%+v", s)
	}
	h.failOn("")
	h.lead(false) // as after a restart
	h.expect(get("a"), "1")
}

func TestUncommittedRepliesAreBounded(t *testing.T) {
	whenIdle(t, true, func(t *testing.T, h *harness) {
		limit := h.Stats().UncommittedMax
		h.start(set("a", "1"))
		for range limit - 1 {
			h.start(get("a"))
		}
		synctest.Wait()
		if o := h.do(get("a")); !errors.Is(o.err, coordinator.ErrBusy) || h.Stats().Uncommitted != limit {
			t.Errorf("got %v with %+v", o, h.Stats())
		}
		if err := h.p.Flush(); err != nil {
			t.Fatal(err)
		}
		h.expect(get("a"), "1")
	})
}

// TestCommandNotExecutedWhenLogRejectsAppends checks that the machine is not called while its
// partition accepts no records.
func TestCommandNotExecutedWhenLogRejectsAppends(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(set("a", "1"), "set")
	h.p.Fail(errDisk)
	executed := false
	o := h.do(func(*register, time.Time, rsm.Ticket) rsm.Output[pair] {
		executed = true
		return rsm.Output[pair]{}
	})
	if executed || !errors.Is(o.err, coordinator.ErrAppendFailed) {
		t.Errorf("executed %v, outcome %v", executed, o)
	}
}

// TestTooLarge checks that an output larger than a batch is rejected, that outputs that do not fit
// together use several batches, and that neither causes a reload.
func TestTooLarge(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(get("a"), "")
	waiting, _ := h.start(wait)
	if o := h.do(set("a", strings.Repeat("x", 2<<20))); o.err == nil {
		t.Error("a record larger than a batch was accepted")
	} else {
		wantAppendError(t, o.err, errcode.MessageTooLarge)
	}
	wantAppendError(t, (<-waiting).err, errcode.MessageTooLarge) // the other recipient of the output fails too
	hold := make(chan struct{})
	blocked, _ := h.start(func(r *register, now time.Time, to rsm.Ticket) rsm.Output[pair] {
		<-hold
		return get("a")(r, now, to)
	})
	var results []<-chan outcome
	for i := range 2 {
		result, _ := h.start(set(fmt.Sprint("k", i), strings.Repeat("x", 200<<10+i*700<<10)))
		results = append(results, result)
	}
	close(hold)
	<-blocked
	for i, r := range results {
		if o := <-r; o.err != nil {
			t.Errorf("record %d: %v", i, o.err)
		}
	}
	h.expect(get("k0"), strings.Repeat("x", 200<<10)) // served by the same machine, without a reload
	if o, _ := h.start(get("k1")); (<-o).err != nil {
		t.Error("the machine was loaded again")
	}
}

// TestNonAtomicOutput checks that a non-atomic output may span several batches, and is acknowledged
// with the last.
func TestNonAtomicOutput(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	const records = 12
	long := strings.Repeat("x", 200<<10)
	many := func(nonAtomic bool) func(*register, time.Time, rsm.Ticket) rsm.Output[pair] {
		return func(r *register, _ time.Time, to rsm.Ticket) rsm.Output[pair] {
			out := rsm.Output[pair]{
				After:     r.lastOffset,
				NonAtomic: nonAtomic,
				Replies:   []rsm.Reply{{To: to, Response: "all"}},
			}
			for i := range records {
				out.Records = append(out.Records, pair{fmt.Sprint("k", i), long})
			}
			return out
		}
	}
	wantAppendError(t, h.do(many(false)).err, errcode.MessageTooLarge)
	h.expect(get("k0"), "")
	h.expect(many(true), "all")
	h.leaderEpoch++
	h.becomeLeader()
	h.Lead(h.p)
	for i := range records {
		h.expect(get(fmt.Sprint("k", i)), long)
	}
}

// TestUnreadableRecords checks that a load skips undecodable records and keeps the rest of the
// partition.
func TestUnreadableRecords(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(set("a", "1"), "set")
	h.expect(set("a", "damaged batch"), "set")
	h.expect(set("damaged", "x"), "set")
	h.expect(set("b", "unreadable"), "set")
	h.expect(set("c", "3"), "set")
	h.expect(set("c", "another bit"), "set")
	h.corruptLength("damaged batch")
	h.overwrite("another bit", 0, 'b')
	h.leaderEpoch++
	h.becomeLeader()
	h.Lead(h.p)
	h.expect(get("a"), "1")
	h.expect(get("damaged"), "")
	h.expect(get("b"), "unknown")
	h.expect(get("c"), "3")
	if n := h.Unreadable(); n != 4 {
		t.Errorf("%d records could not be read, want 4", n)
	}
	h.expect(set("b", "2"), "set")
	h.expect(get("b"), "2")
}

func TestTickRunsAtDeadline(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(setAlarm(time.Millisecond), "rang")
	h.expect(get("alarm"), "rang")
}

func TestResignAndStop(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(get("a"), "")
	waiting, _ := h.start(wait)
	h.Resign(index)
	if o := <-waiting; !errors.Is(o.err, coordinator.ErrNotCoordinator) {
		t.Errorf("waiting command after Resign: got %v", o)
	}
	h.Lead(h.p)
	h.expect(get("a"), "")
	waiting, _ = h.start(wait)
	h.Stop()
	if o := <-waiting; !errors.Is(o.err, coordinator.ErrNotCoordinator) {
		t.Errorf("waiting command after Stop: got %v", o)
	}
	if o := h.do(get("a")); !errors.Is(o.err, coordinator.ErrNotCoordinator) {
		t.Errorf("new command after Stop: got %v", o)
	}
}

// TestCancel checks that Done is not called for a canceled command, even if the machine replies to
// its ticket.
func TestCancel(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(get("a"), "")
	waiting, cancel := h.start(wait)
	h.expect(get("a"), "") // ensures that the machine has received the ticket
	cancel()
	h.expect(set("a", "1"), "set")
	select {
	case o := <-waiting:
		t.Errorf("canceled command completed with %v", o)
	default:
	}
}

// TestManyClients checks that concurrent clients read their own writes during reloads.
func TestManyClients(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	var clients sync.WaitGroup
	for c := range 8 {
		clients.Add(1)
		go func() { // ends after its commands
			defer clients.Done()
			name := fmt.Sprint("client", c)
			last := ""
			for i := range 100 {
				value := fmt.Sprint(i)
				switch o := h.do(set(name, value)); {
				case o.err == nil:
					last = value
				case !errors.Is(o.err, coordinator.ErrNotCoordinator):
					t.Error(o.err)
					return
				default:
					last = "" // the outcome of the write is unknown
				}
				if o := h.do(get(name)); o.err == nil && last != "" && o.response != last {
					t.Errorf("%s wrote %s and reads %v", name, last, o.response)
				}
			}
		}()
	}
	for range 5 {
		h.leaderEpoch++
		h.becomeLeader()
		h.Lead(h.p)
		h.do(get("a"))
	}
	clients.Wait()
	if s := h.Stats(); s.Active+s.Loading != 1 {
		t.Errorf("%d machines, %d loading", s.Active, s.Loading)
	}
}

// TestKAFKA9065LoadWithTrailingGap loads a log whose end offset is beyond its last record, as after
// compaction or deletion of all records.
func TestKAFKA9065LoadWithTrailingGap(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(set("a", "1"), "set")
	if err := h.p.Log().AdvanceStart(h.p.Log().End()); err != nil {
		t.Fatal(err)
	}
	h.leaderEpoch++
	h.becomeLeader()
	h.Lead(h.p)
	h.expect(get("a"), "")
	h.expect(set("a", "2"), "set")
	h.expect(get("a"), "2")
}

// TestKAFKA19862LoadDuringACompaction runs a complete compaction after the load has read the first
// of many segments.
func TestKAFKA19862LoadDuringACompaction(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	s := *h.p.Settings()
	s.Log.CompactEnabled = true
	s.Log.DeleteEnabled = false
	s.Log.SegmentBytes = 1000
	h.p.Reconfigure(&s)
	newest := map[string]string{}
	for i := range 40 {
		name, value := fmt.Sprint("name ", i%3), fmt.Sprint(i, strings.Repeat(" and so on", 20))
		h.expect(set(name, value), "set")
		newest[name] = value
	}
	if err := h.p.Flush(); err != nil {
		t.Fatal(err)
	}
	h.onDecode = sync.OnceFunc(func() {
		done, err := h.p.Compact(commitlog.CompactionOptions{
			Limit:    h.p.Log().RecoveryPoint(),
			Now:      time.Now(),
			MapBytes: 1 << 20,
			MapLoad:  0.9,
		},
			func(int64) error { return nil })
		if err != nil || done.RecordsDropped == 0 {
			t.Errorf("compaction: %+v, %v", done, err)
		}
	})
	h.leaderEpoch++
	h.becomeLeader()
	h.Lead(h.p)
	for name, value := range newest {
		h.expect(get(name), value)
	}
}

// TestTickOutputIgnoresMaxMessageBytes checks that the records of a Tick are written even if they
// exceed max.message.bytes, for example after it was lowered. There is no client to reject, and the
// machine would produce them again forever.
func TestTickOutputIgnoresMaxMessageBytes(t *testing.T) {
	h := newHarness(t)
	h.lead(false)
	h.expect(get("a"), "")
	s := *h.p.Settings()
	s.Checks.MessageBytesMax = 70
	h.p.Reconfigure(&s)
	h.expect(setAlarm(0), "rang")
	h.expect(get("alarm"), "rang")
}
