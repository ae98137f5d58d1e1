package cli

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
)

// TestGroupLifecycle consumes in a group, then describes, seeks and deletes the group.
func TestGroupLifecycle(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for rebalances")
	}
	s, topic := brokerShell(t)
	group := "group-of-" + topic
	s.mustRun("", "topic", "create", topic, "-p", "2")
	s.mustRun("a\nb\nc\nd\n", "produce", topic, "-p", "0")
	if got := s.mustRun("", "consume", topic, "--group", group, "--max", "3"); got != "a\nb\nc\n" {
		t.Errorf("the group read %q", got)
	}
	if got := s.mustRun("", "consume", topic, "--group", group, "--max", "1"); got != "d\n" {
		t.Errorf("the group resumed with %q", got)
	}
	if got := s.mustRun("", "group", "list"); !strings.Contains(got, group) {
		t.Errorf("listed:\n%s", got)
	}

	r := s.run("", "group", "journal", group)
	if (r.code != exitOK && !strings.Contains(r.stderr, "not a Moldau broker")) ||
		(r.code == exitOK && strings.Count(r.stdout, " joined") != 2) {
		t.Errorf("journal after two consecutive members: %d\n%s%s", r.code, r.stdout, r.stderr)
	}
	if got := s.mustRun("", "group", "list", "--type", "consumer"); strings.Contains(got, group) {
		t.Errorf("a classic group is listed under --type consumer:\n%s", got)
	}

	saved := filepath.Join(t.TempDir(), "offsets.csv")
	if err := os.WriteFile(saved, []byte(s.mustRun("", "group", "offsets", group)), 0o600); err != nil {
		t.Fatal(err)
	}
	got := s.mustRun("", "group", "seek", group, "--to", "-2", "--dry-run")
	if !strings.Contains(got, "no offsets were committed") {
		t.Errorf("dry run:\n%s", got)
	}
	s.mustRun("", "group", "seek", group, "--to", "+1")
	g := s.describeGroup(group)
	if g.State != "Empty" || g.Records != 3 || *g.Partitions[0].Lag != 3 || g.Partitions[0].LagSeconds == nil {
		t.Errorf("after the seek: %+v", g)
	}
	s.mustRun("", "group", "seek", group, "--file", saved)
	if g := s.describeGroup(group); g.Records != 0 {
		t.Errorf("after seeking to the saved offsets: %+v", g)
	}
	for line, want := range map[string]string{
		topic + ",0,99":            "is out of range for partition 0",
		topic + ",9,0":             "has no partition 9",
		"nosuch-" + topic + ",0,0": "does not exist",

		"\ufeff" + topic + ",9,0\r\n": "has no partition 9",
		strings.Repeat("x", 1<<20):    "line 1: expected",
		strings.Repeat("x", 33<<20):   "limit of 32 MiB",
	} {
		r := s.run(line, "group", "seek", group, "--file", "-")
		if r.code != exitFailed || !strings.Contains(r.stderr, want) {
			t.Errorf("seek to %.100s: %d %s", line, r.code, r.stderr)
		}
	}
	s.mustRun("", "group", "delete", group, "--topic", topic)
	if r := s.run("", "group", "offsets", group); r.code != exitFailed || !strings.Contains(r.stderr, "no offsets") {
		t.Errorf("offsets after they were deleted: %d %s", r.code, r.stderr)
	}
	s.mustRun("", "group", "seek", group, "--to", "start", "--topic", topic)
	s.mustRun("", "group", "delete", group)
	if r := s.run("", "group", "describe", group); r.code != exitFailed ||
		!strings.Contains(r.stderr, "does not exist") {
		t.Errorf("a group that was deleted: %d %s", r.code, r.stderr)
	}
}

// An interrupted member that is waiting for records must leave the group and exit promptly.
func TestInterruptedGroupConsumeLeavesGroup(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a rebalance")
	}
	s, topic := brokerShell(t)
	group := "group-of-" + topic
	s.mustRun("", "topic", "create", topic)
	s.mustRun("a\n", "produce", topic)
	ctx, interrupt := context.WithCancel(t.Context())
	out, printed := io.Pipe()
	exited := make(chan int)
	go func() {
		var stderr strings.Builder
		exited <- Run(ctx, "", []string{
			"consume", topic, "--group", group, "--from", "start",
		}, s.env, nil, printed, &stderr)
	}()
	if _, err := out.Read(make([]byte, 10)); err != nil {
		t.Fatal(err)
	}
	seek := []string{"group", "seek", group, "--topic", topic, "--to", "start"}
	dry := s.run("", append(seek, "--dry-run")...)
	if r := s.run("", seek...); dry.code != exitFailed || dry.stderr != r.stderr {
		t.Errorf("a seek in an active group gives %+v, but its dry run %+v", r, dry)
	}
	interrupt()
	select {
	case <-exited:
	case <-time.After(5 * time.Second): // the limit for leaving a group
		t.Fatal("the interrupted member did not exit")
	}
	if g := s.describeGroup(group); g.State != "Empty" || g.Records != 0 {
		t.Errorf("after a member was interrupted: %+v", g)
	}
}

func (s shell) describeGroup(name string) admin.GroupDescription {
	s.t.Helper()
	var groups []admin.GroupDescription
	if err := json.Unmarshal([]byte(s.mustRun("", "group", "describe", name, "-o", "json")), &groups); err != nil {
		s.t.Fatal(err)
	}
	return groups[0]
}

// TestDescribeConsumerProtocolGroup describes and lists a KIP-848 group.
func TestDescribeConsumerProtocolGroup(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a broker")
	}
	s, topic := brokerShell(t)
	group := "assigned-" + topic
	s.mustRun("", "topic", "create", topic, "-p", "3")
	member, err := kgo.NewClient(kgo.SeedBrokers(strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")),
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.Balancers(kgo.RangeBalancer()),
		kgo.ServerSideBalancer())
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	for begun := time.Now(); ; {
		r := s.run("", "group", "describe", group, "-o", "json")
		if r.code == 0 && strings.Contains(r.stdout, `"partitions": 3`) {
			break
		} else if time.Since(begun) > time.Minute {
			t.Fatalf("the member has no partitions: %s%s", r.stdout, r.stderr)
		}
	}
	g := s.describeGroup(group)
	if g.Type != "consumer" || g.State != "Stable" || g.Protocol != "range" || len(g.Members) != 1 ||
		len(g.Partitions) != 3 {
		t.Errorf("described: %+v", g)
	}
	if got := s.mustRun("", "group", "list", "--type", "consumer", "--state", "Stable"); !strings.Contains(got, group) {
		t.Errorf("listed:\n%s", got)
	}
}

func TestGroupUsage(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+deadAddress)
	for _, args := range [][]string{
		{"group", "seek", "g"},
		{"group", "seek", "g", "--to", "start", "--file", "x"},
		{"group", "seek", "g", "--file", "x", "--topic", "t"},
		{"group", "seek", "g", "--to", "somewhere"},
		{"consume", "t", "--group", ""},
		{"consume", "t", "--group", "g", "--until", "somewhere"},
		{"consume", "t", "--group", "g", "--partition", "0"},
		{"consume", "t", "--group", "g", "--from", "42"},
	} {
		if r := s.run("", args...); r.code != exitUsage {
			t.Errorf("%v: exit code %d, %s", args, r.code, r.stderr)
		}
	}
}

func TestLagIsUnknownWhenOffsetIsBeyondEnd(t *testing.T) {
	s := startBrokerWithMissingSegment(t)
	if p := s.describeGroup("g").Partitions[0]; p.Lag != nil {
		t.Errorf("offset %d, end %d, lag %d", *p.Offset, *p.End, *p.Lag)
	}
	if got := s.mustRun("", "group", "describe", "g"); !strings.Contains(got, "beyond the end in 1 partition") {
		t.Errorf("described:\n%s", got)
	}
}

// TestGroupConsumeHandlesBrokenPipe simulates `moldau consume -g | head`. It needs a subprocess
// because only a write to the real standard output raises SIGPIPE.
func TestGroupConsumeHandlesBrokenPipe(t *testing.T) {
	if name := os.Getenv("MOLDAU_TEST_MEMBER_OF"); name != "" {
		os.Exit(Run(t.Context(), "", []string{"consume", name, "--group", name}, os.Environ(), os.Stdin,
			os.Stdout, os.Stderr))
	}
	if testing.Short() {
		t.Skip("waits for a rebalance")
	}
	s, topic := brokerShell(t)
	s.mustRun("", "topic", "create", topic)
	s.mustRun("a\n", "produce", topic)
	s.mustRun("", "group", "seek", topic, "--to", "start", "--topic", topic)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
	defer w.Close()
	member := exec.CommandContext(t.Context(), os.Args[0], "-test.run="+t.Name())
	member.Env, member.Stdout = append(s.env, "MOLDAU_TEST_MEMBER_OF="+topic), w
	if err := member.Run(); err != nil {
		t.Errorf("the member exited with %v", err)
	}
	if g := s.describeGroup(topic); g.State != "Empty" || g.Records != 1 {
		t.Errorf("after the member exited: %+v", g)
	}
}

func TestJournalOfUnknownOrIdleGroup(t *testing.T) {
	s := newShell(t, "MOLDAU_BOOTSTRAP="+startTestBroker(t))
	r := s.run("", "group", "journal", "g")
	if r.code != exitFailed || !strings.Contains(r.stderr, "group g does not exist") {
		t.Errorf("%d %s%s", r.code, r.stdout, r.stderr)
	}
	s.mustRun("", "topic", "create", "orders")
	s.mustRun("", "group", "seek", "g", "--to", "start", "--topic", "orders")
	if got := s.mustRun("", "group", "journal", "g"); !strings.Contains(got, "has not rebalanced") {
		t.Errorf("journal of a group that only has offsets: %s", got)
	}
}

// setUpPartiallyCommittedGroup creates a two-partition topic with a record in partition 1, and a
// group of the same name with a committed offset only in partition 0.
func setUpPartiallyCommittedGroup(t *testing.T) (shell, string) {
	s, name := brokerShell(t)
	s.mustRun("", "topic", "create", name, "-p", "2")
	s.mustRun("a", "produce", name, "-p", "1")
	s.mustRun(name+",0,0", "group", "seek", name, "--file", "-")
	return s, name
}

func TestSeekIncludesUncommittedPartitions(t *testing.T) {
	s, name := setUpPartiallyCommittedGroup(t)
	s.mustRun("", "group", "seek", name, "--to", "end")
	if got := s.mustRun("", "group", "offsets", name); !strings.Contains(got, name+",1,1") {
		t.Errorf("offsets:\n%s", got)
	}
}

func TestLagReportsUncommittedPartitions(t *testing.T) {
	s, name := setUpPartiallyCommittedGroup(t)
	if got := s.mustRun("", "group", "describe", name); !strings.Contains(got, "with 1 partition without") {
		t.Errorf("described:\n%s", got)
	}
}

func TestDeleteMissingOffsetsFails(t *testing.T) {
	s, name := setUpPartiallyCommittedGroup(t)
	r := s.run("", "group", "delete", name, "--topic", "typo")
	if r.code != exitFailed || !strings.Contains(r.stderr, "no offsets for topic typo") {
		t.Errorf("%d %s", r.code, r.stderr)
	}
}

func TestLagExcludesDeletedRecords(t *testing.T) {
	s, topic := brokerShell(t)
	group := "group-of-" + topic
	s.mustRun("", "topic", "create", topic, "-p", "1")
	s.mustRun(strings.Repeat("x\n", 20), "produce", topic)
	s.mustRun("", "group", "seek", group, "--topic", topic, "--to", "5")
	for _, tc := range []struct {
		before           string
		waiting, deleted int64
	}{{"5", 15, 0}, {"12", 8, 7}, {"end", 0, 15}} {
		s.mustRun("", "topic", "trim-prefix", topic, "--before", tc.before)
		g := s.describeGroup(group)
		if g.Records != tc.waiting || g.DeletedUnread != tc.deleted || g.Partitions[0].LagSeconds == nil {
			t.Errorf("trimmed before %s: %+v", tc.before, g)
		}
	}
	got := s.mustRun("", "group", "describe", group)
	if !strings.Contains(got, "0 records; 15 records deleted unread") {
		t.Errorf("described:\n%s", got)
	}
}
