package group

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

// These tests send requests that ordinary clients do not send, or not in this order.

// expectScriptOutput runs script commands (see TestScripts) on a new harness with a topic t, and
// checks that the output of the last one contains want.
func expectScriptOutput(t *testing.T, want string, commands ...string) {
	t.Helper()
	s, got := newHarness(t), ""
	for _, c := range append([]string{"set delay=0s", "topic t 1"}, commands...) {
		got = s.run(c)
	}
	if !strings.Contains(got, want) {
		t.Errorf("want %q in\n%.500s", want, got)
	}
}

func TestZeroRebalanceTimeoutDoesNotBusyLoop(t *testing.T) {
	expectScriptOutput(t, "g Empty", "join g - instance=x rebalance=0s range:a", "sync g x-1 1",
		"join g - v=3 rebalance=0s range:b", "leave g c-2", "wait 1m", "list")
}

// A member that lists a protocol twice has one vote when the group selects its protocol (G-3).
func TestDuplicateProtocolCountsOnce(t *testing.T) {
	expectScriptOutput(t, "generation 1 range as c-1, led by c-1 c-1:a", "join g - v=3 range:a range:b")
	expectScriptOutput(t, "generation 2 range", "join g - v=3 range:a", "join g - v=3 range:b range:b",
		"join g c-1 range:a")
}

func TestStaticMemberExpiresAfterRejectedReplacement(t *testing.T) {
	expectScriptOutput(t, "g Empty", "consumer-heartbeat g a 0 instance=x topics=t",
		"consumer-heartbeat g a -2 instance=x", "consumer-heartbeat g b 0 instance=x regex=(", "wait 1m", "list")
	expectScriptOutput(t, "g Empty", "consumer-heartbeat g a 0 instance=x topics=t",
		"join g - instance=x range:junk", "wait 1m", "list")
}

func TestTakingOverInstanceIDDeletesOldRegex(t *testing.T) {
	expectScriptOutput(t, "GROUP_ID_NOT_FOUND", "consumer-heartbeat g a 0 instance=x topics=t",
		"consumer-heartbeat g a -2 instance=x", "consumer-heartbeat g b 0 regex=t",
		"consumer-heartbeat g b 0 instance=x topics=t",
		"consumer-heartbeat g b -1", "delete g", "consumer-describe g")
}

func TestTakingOverInstanceIDReassignsOldPartitions(t *testing.T) {
	expectScriptOutput(t, "assigned t-0", "consumer-heartbeat g b 0 topics=t",
		"consumer-heartbeat g a 0 instance=x topics=t", "consumer-heartbeat g a -2 instance=x",
		"consumer-heartbeat g b 0 instance=x topics=t")
}

// A regex subscription is resolved again when a topic is created, even while its static member is
// away (G-26).
func TestStaticMemberGetsTopicCreatedDuringAbsence(t *testing.T) {
	expectScriptOutput(t, "assigned new-0", "consumer-heartbeat g a 0 instance=x regex=new",
		"consumer-heartbeat g b 0 topics=t", "consumer-heartbeat g a -2 instance=x", "topic new 1",
		"consumer-heartbeat g b 3", "consumer-heartbeat g c 0 instance=x regex=new")
}

func TestPendingMemberCannotDuplicateInstanceID(t *testing.T) {
	expectScriptOutput(t, "FENCED_INSTANCE_ID", "join g - instance=x range:a", "join g - range:b",
		"join g c-2 instance=x range:b")
}

func TestDuplicatePartitionInOffsetDelete(t *testing.T) {
	expectScriptOutput(t, "2 delete-offsets\n+ g t-0 deleted\n2 ← NONE [NONE NONE]",
		"commit g - -1 t-0=1", "delete-offsets g t-0 t-0")
}

func TestCommitTimestampOfTheClient(t *testing.T) {
	s := newHarness(t)
	now, hour := moldau.Timestamp(s.now.UnixMilli()), moldau.Timestamp(time.Hour.Milliseconds())
	for given, want := range map[moldau.Timestamp]moldau.Timestamp{
		now - hour:         now - hour,
		now + hour:         now,
		moldau.NoTimestamp: now,
		0:                  now,
	} {
		out := s.m.CommitOffsets(s.now, 1, &Commit{
			Group:      "g",
			Generation: -1,
			Version:    1,
			Retention:  -1,
			Offsets:    []CommitOffset{{Timestamp: given}},
		})
		if got := out.Records[len(out.Records)-1].(*OffsetCommitRecord).Value.CommitTimestamp; got != int64(want) {
			t.Errorf("the timestamp %d is stored as %d, want %d", given, got, want)
		}
	}
}

func TestCommitWithExcessiveNameBytesIsRejected(t *testing.T) {
	for _, transactional := range []bool{false, true} {
		s := newHarness(t)
		out := s.m.CommitOffsets(s.now, 1, &Commit{
			Group:         strings.Repeat("g", StringBytesMax),
			Generation:    -1,
			Transactional: transactional,
			Offsets:       make([]CommitOffset, 1000),
		})
		reply := s.formatReply(out.Replies[0].Response)
		if len(out.Records) > 0 || !strings.Contains(reply, "INVALID_COMMIT_OFFSET_SIZE") {
			t.Errorf("got %d records and reply %.50s; want no records and a size error", len(out.Records), reply)
		}
	}
}

// The migration to the consumer protocol leaves no classic group behind (G-29).
func TestUpgradeDuringInitialDelayDeletesClassicGroup(t *testing.T) {
	expectScriptOutput(t, "GROUP_ID_NOT_FOUND", "set delay=3s", "commit g - -1 t-0=1",
		"join g - instance=x range:a", "leave g - instance=x", "consumer-heartbeat g a 0 topics=t",
		"wait 1m", "delete g", "describe g")
}

// TestRepliesWaitForARemoval checks that a group is not reported as missing before the record that
// deleted it is committed.
func TestRepliesWaitForARemoval(t *testing.T) {
	s := newHarness(t)
	s.m.Replay(6, &OffsetCommitRecord{ID: "g", Value: &kmsg.OffsetCommitValue{}})
	s.m.Replay(7, &OffsetCommitRecord{ID: "g"})
	stable := s.m.FetchOffsets(s.now, 1, &Fetch{Group: "g", All: true, Stable: true})
	heartbeat := s.m.Heartbeat(s.now, 1, &kmsg.HeartbeatRequest{Group: "g"})
	for i, out := range []Output{stable, heartbeat, s.m.Delete(s.now, 1, "g")} {
		if out.After != 7 {
			t.Errorf("reply %d waits for offset %d", i, out.After)
		}
	}
}
