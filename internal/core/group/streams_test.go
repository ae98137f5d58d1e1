package group

import (
	"maps"
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// startScaleOut returns a group of four stateful tasks, two of which b is warming up far behind.
func startScaleOut(t *testing.T) (w *streamsWorld, a, b *streamsClient) {
	w = newStreamsWorld(t, 4)
	a = w.add("a", "p1")
	w.rounds(3)
	b = w.add("b", "p2")
	b.lag = 500_000
	w.rounds(5)
	if a.stateful(assignor.Active) != 4 || b.stateful(assignor.Warmup) != 2 {
		t.Fatalf("no warm-up has begun:\n%s", formatStreamsGroup(w.group()))
	}
	return w, a, b
}

func (w *streamsWorld) wantActive(c *streamsClient, want int) {
	w.t.Helper()
	if got := c.stateful(assignor.Active); got != want {
		w.t.Fatalf("%s runs %d stateful tasks, want %d:\n%s", c.id, got, want, formatStreamsGroup(w.group()))
	}
}

// The client must find the warm-up and the active task in consecutive assignments, or it would close
// the task and lose a store in memory.
func TestWarmupIsKeptUntilItBecomesActive(t *testing.T) {
	w, a, b := startScaleOut(t)
	b.lag = 100
	for range 3 {
		w.heartbeat(b)
		if b.stateful(assignor.Warmup) != 2 {
			t.Fatalf("b has %v before a has revoked", b.owned)
		}
	}
	w.heartbeat(a) // is told to revoke
	w.heartbeat(a) // confirms
	w.heartbeat(b)
	w.wantActive(b, 2)
}

// A client reports the same for an empty changelog as for one of which it has read nothing yet.
func TestWarmupWithAnUnknownEnd(t *testing.T) {
	for end, wantActive := range map[int64]int{0: 2, changelogEnd: 0} {
		w, _, b := startScaleOut(t)
		req := b.request()
		req.TaskOffsets, req.TaskEndOffsets = nil, nil
		for _, task := range b.owned.Sorted(assignor.Warmup) {
			sum := kmsg.TaskOffset{SubtopologyID: task.Subtopology, Partition: task.Partition}
			req.TaskOffsets = append(req.TaskOffsets, sum)
			sum.Offset = math.MaxInt64
			req.TaskEndOffsets = append(req.TaskEndOffsets, sum)
		}
		out := w.m.StreamsHeartbeat(w.now, 1, &StreamsHeartbeat{Request: req})
		ends := map[moldau.TopicPartition]int64{}
		for _, tp := range out.Replies[0].Response.(StreamsResult).UnknownEnds {
			ends[tp] = end
		}
		w.m.NoteChangelogEnds(w.now, 1, "g", b.id, ends)
		w.rounds(5)
		w.wantActive(b, wantActive)
	}
}

func TestWarmupFinishesAfterReload(t *testing.T) {
	w, _, b := startScaleOut(t)
	w.groupConfig.AssignmentInterval = 10 * time.Second
	b.lag = 0
	w.heartbeat(b) // the last report of offsets, too early for an assignment
	w.m = w.loadAll()
	w.rounds(25)
	w.wantActive(b, 2)
}

// The client omits each of the two lists while it is unchanged, and the lag needs both.
func TestEndOffsetsAreRequestedAfterReload(t *testing.T) {
	w, _, b := startScaleOut(t)
	w.m = w.loadAll()
	b.lag = 0
	req := b.request()
	req.TaskEndOffsets = nil
	if code := errcode.Code(w.send(req).ErrorCode); code != errcode.CoordinatorLoadInProgress {
		t.Fatalf("a heartbeat without end offsets returns %v", code)
	}
	b.sentTasks = nil // after an error, the client sends everything
	w.rounds(5)
	w.wantActive(b, 2)
}

func TestMemberThatRejoinsWithANewTopologyCanExpire(t *testing.T) {
	w := newStreamsWorld(t, 2)
	a := w.add("a", "p1")
	a.instance = new("one")
	w.rounds(3)
	w.leave(a, StaticLeaveEpoch)
	w.config = "changed"
	a.epoch = JoinEpoch
	if code := w.heartbeat(a); code != errcode.None {
		t.Fatalf("the join returns %v", code)
	}
	w.wait((w.groupConfig.SessionTimeout + time.Second).String())
	if w.group().hasMember(a.id) {
		t.Errorf("the member has outlasted its session:\n%s", formatStreamsGroup(w.group()))
	}
}

func TestWarmupContinuesOnlyWhileItGains(t *testing.T) {
	w, _, b := startScaleOut(t)
	for range 10 {
		b.lag -= 1000
		w.rounds(30)
	}
	w.wantActive(b, 0)
	for range 7 {
		b.lag += 1000 // the changelog grows faster than b reads it
		w.rounds(10)
	}
	w.wantActive(b, 2)
}

func TestMemberThatCannotReportGetsNoWarmup(t *testing.T) {
	w, _, b := startScaleOut(t)
	b.version = 0
	w.rounds(4)
	w.wantActive(b, 2)
}

func TestMemberWithTasksIsNeverToldOfADelay(t *testing.T) {
	w, a, _ := startScaleOut(t)
	w.groupConfig.AssignmentInterval = 15 * time.Second
	c := w.add("c", "p3")
	w.rounds(2)
	if a.hasStatus(statusDelayed) || !c.hasStatus(statusDelayed) {
		t.Errorf("a has the statuses %v and c has %v; only c should be delayed", a.last.Status, c.last.Status)
	}
}

func TestFormerOwnerCannotCommit(t *testing.T) {
	w, a, b := startScaleOut(t)
	zombie := *a
	b.lag = 0
	w.rounds(5)
	for _, task := range zombie.owned.Sorted(assignor.Active) {
		want := errcode.StaleMemberEpoch
		if a.owned[task] == assignor.Active {
			want = errcode.None
		}
		if got := w.checkCommit(&zombie, task); got != want {
			t.Errorf("a commit for %v with an old epoch returns %v, want %v", task, got, want)
		}
	}
}

func TestMemberThatNeverRevokesIsRemoved(t *testing.T) {
	w, a, b := startScaleOut(t)
	b.lag = 0
	for range 35 {
		w.send(a.request()) // it ignores the response
		w.heartbeat(b)
		w.wait("1s")
	}
	w.wantActive(b, 4)
}

func TestTopologyChangesOnlyWithoutRunningMembers(t *testing.T) {
	w := newStreamsWorld(t, 2)
	old := w.add("old", "p1")
	old.instance = new("one")
	w.rounds(3)
	w.config = "changed"
	changed := w.add("new", "p2")
	if code := w.heartbeat(changed); code != errcode.InvalidRequest {
		t.Fatalf("a changed topology returns %v beside a running member", code)
	}
	w.leave(old, StaticLeaveEpoch)
	w.rounds(2)
	w.wantActive(changed, 2)
}

func TestShutdownOutlastsReloadButNotRestart(t *testing.T) {
	w, a, b := startScaleOut(t)
	w.send(&kmsg.StreamsGroupHeartbeatRequest{
		Group:               "g",
		MemberID:            b.id,
		MemberEpoch:         LeaveEpoch,
		ShutdownApplication: true,
	})
	w.m = w.loadAll()
	w.heartbeat(a)
	if !a.hasStatus(statusShutdown) {
		t.Errorf("the remaining member has the statuses %v", a.last.Status)
	}
	w.leave(a, LeaveEpoch)
	c := w.add("c", "p1")
	w.heartbeat(c)
	if c.hasStatus(statusShutdown) {
		t.Error("the restarted application is told to shut down")
	}
}

func TestEndpointsAreSentWhenTheyChange(t *testing.T) {
	w, a, b := startScaleOut(t)
	w.m = w.loadAll()
	w.heartbeat(a)
	if a.last.PartitionsByUserEndpoint != nil {
		t.Errorf("unchanged endpoints are sent again: %v", a.last.PartitionsByUserEndpoint)
	}
	w.leave(b, LeaveEpoch)
	w.m = w.loadAll()
	w.heartbeat(a)
	if list := a.last.PartitionsByUserEndpoint; len(list) != 1 || len(list[0].ActivePartitions) != 2 {
		t.Errorf("the endpoints are %v, want one with both topics", list)
	}
}

// Offsets must survive both conversions, also after compaction (KAFKA-20254).
func TestStreamsGroupTakesOverClassicOffsets(t *testing.T) {
	w := newStreamsWorld(t, 1)
	w.compareEvery = 0
	w.run("commit g - -1 in-0=7")
	before := maps.Clone(w.m.byID["g"].offsets.byPartition)
	a := w.add("a", "p1")
	w.rounds(2)
	w.wantActive(a, 1)
	w.leave(a, LeaveEpoch)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = "g"
	join.ProtocolType = consumerProtocolType
	join.SessionTimeoutMillis = 10_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "stream"}}
	w.applyOutput(w.m.Join(w.now, 1, Client{}, join, NewMember{IDSuffix: "id"}))
	if after := w.m.byID["g"].offsets.byPartition; w.group() != nil || len(after) != 1 || !maps.Equal(before, after) {
		t.Errorf("the offsets were %v and are %v; the group is %s", before, after, formatStreamsGroup(w.group()))
	}
}

// After all instances have been down, only their first heartbeats say where the state is (KAFKA-20719).
func TestColdStartUsesTheOffsetsOfTheJoin(t *testing.T) {
	w := newStreamsWorld(t, 4)
	former := w.add("former", "p1")
	w.rounds(3)
	w.leave(former, LeaveEpoch)
	w.groupConfig.Tasks.InitialDelay = 3 * time.Second
	onDisk := map[string][]int32{"a": {1, 2}, "b": {0, 3}}
	for _, id := range []string{"a", "b"} {
		c := w.add(id, "process-"+id)
		join := c.request()
		for _, p := range onDisk[id] {
			join.TaskOffsets = append(join.TaskOffsets, kmsg.TaskOffset{SubtopologyID: "1", Partition: p, Offset: 5000})
		}
		c.epoch = w.send(join).MemberEpoch
	}
	w.rounds(6)
	for _, c := range w.clients {
		for _, p := range onDisk[c.id] {
			if c.owned[assignor.Task{Subtopology: "1", Partition: p}] != assignor.Active {
				t.Errorf("%s has the state of partition %d, but runs %v", c.id, p, c.owned)
			}
		}
	}
}

// A store in memory is lost if its task moves to another thread of the same process (KAFKA-10079).
func TestTasksStayOnTheirThreads(t *testing.T) {
	w := newStreamsWorld(t, 12)
	threads := []*streamsClient{w.add("a1", "p1"), w.add("a2", "p1"), w.add("a3", "p1")}
	w.rounds(10)
	var before []assignor.Tasks
	for _, c := range threads {
		before = append(before, c.owned)
	}
	w.add("b", "p2")
	w.rounds(20)
	for i, c := range threads {
		w.wantActive(c, 3)
		for task := range c.owned {
			if before[i][task] != assignor.Active {
				t.Errorf("%v has moved to %s within its process", task, c.id)
			}
		}
	}
}

func TestStreamsMemberWithoutProcessID(t *testing.T) {
	w := newStreamsWorld(t, 2)
	req := w.add("a", "p").request()
	req.ProcessID = nil
	if resp := w.send(req); resp.ErrorCode != 0 {
		t.Fatalf("joining fails with %s", errcode.Code(resp.ErrorCode))
	}
	if process := w.group().members["a"].Process; process != "a" {
		t.Errorf("the member is in the process %q", process)
	}
}
