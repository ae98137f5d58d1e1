//go:build unix

package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// workArgs returns the command line that works on the queue "jobs" with a shell script.
func workArgs(flags, script string) []string {
	return append(strings.Fields("queue work jobs "+flags+" -- sh -c"), script)
}

func (s queueShell) work(flags, script string) result {
	s.t.Helper()
	return s.run("", workArgs(flags, script)...)
}

func awaitFile(t *testing.T, path string) {
	t.Helper()
	poll.Until(t, path+" exists", func() bool {
		_, err := os.Stat(path)
		return err == nil
	})
}

func TestWorkAcknowledgesByExitStatus(t *testing.T) {
	s := newQueueShell(t, 1)
	s.refuses("queue work jobs -- true", "queue jobs does not exist")
	s.do("queue create jobs --attempts 2 --backoff 0")
	s.mustRun("exit 0\nexit 65\nexit 1\nkill -9 $$\n", "produce", "jobs")
	r := s.work("--max 6", `echo $MOLDAU_RECORD_OFFSET.$MOLDAU_RECORD_ATTEMPT; eval "$(cat)"`)
	deliveries := slices.Sorted(strings.FieldsSeq(r.stdout))
	if r.code != exitOK || strings.Join(deliveries, " ") != "0.1 1.1 2.1 2.2 3.1 3.2" ||
		!strings.Contains(r.stderr, "jobs: 1 accepted, 2 released, 1 rejected, 2 dead after the last attempt") {
		t.Errorf("%+v", r)
	}
	for _, want := range []string{
		"offset 2 of jobs-0 (attempt 1 of 2): exit status 1; released",
		"offset 2 of jobs-0 (attempt 2 of 2): exit status 1; no attempt is left, so the record is now dead",
	} {
		if !strings.Contains(r.stderr, want) {
			t.Errorf("no %q in %s", want, r.stderr)
		}
	}
	// A command that exits with 0 because it was told to stop has not done its work.
	s.mustRun("sleep 600 & wait\n", "produce", "jobs")
	r = s.work("--max 2 --command-timeout 50ms", `trap 'exit 0' TERM; eval "$(cat)"`)
	if r.code != exitOK || strings.Count(r.stderr, "exceeded its timeout") != 2 ||
		!strings.Contains(r.stderr, "1 dead after") {
		t.Errorf("%+v", r)
	}
	s.awaitCounts("jobs", "dead=4")
	if r := s.work("--idle 1ms -o json", "true"); r.code != exitOK || !strings.Contains(r.stdout, `"accepted": 0`) {
		t.Errorf("an empty queue: %+v", r)
	}
}

func TestWorkReportsDelayedRecords(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --backoff 1m")
	s.mustRun("a\n", "produce", "jobs")
	if r := s.work("--max 1 -o json", "false"); !strings.Contains(r.stdout, `"delayed": 1`) {
		t.Errorf("%+v", r)
	}
	const want = "0 accepted, 0 released, 0 rejected; the queue still has 1 delayed record,"
	if r := s.work("--idle 1ms", "true"); r.code != exitOK || !strings.Contains(r.stderr, want) {
		t.Errorf("%+v", r)
	}
}

func TestQueueCommandsWithoutPermissionForLimits(t *testing.T) {
	s := newQueueShell(t, 1,
		"authorizer.class.name="+config.StandardAuthorizer, "allow.everyone.if.no.acl.found=true")
	s.do("queue create jobs --attempts 2 --backoff 0")
	s.mustRun("a\n", "produce", "jobs")
	s.do("acl create --principal * --operation all --group jobs --cluster")
	s.do("acl create --principal * --deny --operation describe-configs --group jobs --cluster")
	s.refuses("queue create other --attempts 2000", "--attempts is out of range")
	if r := s.work("--max 2", "false"); r.code != exitOK || !strings.Contains(r.stderr, "2 released") {
		t.Errorf("%+v", r)
	}
}

func TestWorkPassesAnyRecord(t *testing.T) {
	s := newQueueShell(t, 1)
	s.env = append(s.env, "MOLDAU_RECORD_KEY=inherited")
	s.do("queue create jobs")
	s.mustRun(strings.Join([]string{
		`{"key":"$(k)","value":"v","headers":{"h":"1"}}`,
		`{"key":"\u0000"}`,
		fmt.Sprintf(`{"key":%q,"value":%[1]q}`, strings.Repeat("x", 200<<10)), // more than a pipe holds
		`{"value":""}`,
	}, "\n"), "produce", "jobs", "--json")
	r := s.work("--max 4", `echo "$(head -c 1)|$MOLDAU_RECORD_KEY|$MOLDAU_RECORD_KEY_BASE64|$MOLDAU_RECORD_HEADERS|`+
		`$MOLDAU_RECORD_NULL_VALUE|$MOLDAU_RECORD_OMITTED"`)
	want := `v|$(k)|JChrKQ==|[{"key":"h","value":"1"}]||` + "\n||AA==|[]|true|KEY\nx|||[]||KEY KEY_BASE64\n|||[]||\n"
	if r.code != exitOK || r.stdout != want {
		t.Errorf("%+v, want the output %q", r, want)
	}
	s.awaitCounts("jobs", "")
}

// A service manager restarts a worker that fails, so no number of starts may produce a dead letter.
func TestWorkKeepsRecordsIfTheCommandCannotRun(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --attempts 2 --backoff 0")
	s.mustRun("a\nb\n", "produce", "jobs")
	script := filepath.Join(t.TempDir(), "script")
	if err := os.WriteFile(script, []byte("#!/no/such/interpreter\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	s.refuses("queue work jobs -- /no/such/program", "cannot run the command")
	s.refuses("queue work jobs -j 2 -- "+script, "stays in the queue")
	s.refuses("queue work jobs -- sh -c /no/such/program", "stays in the queue")
	s.awaitCounts("jobs", "ready=2")
}

func TestWorkRenewsLocksOfConcurrentCommands(t *testing.T) {
	s := newQueueShell(t, 3)
	s.do("queue create jobs -p 3 --lock-duration 2s")
	for partition := range 3 {
		s.mustRun("x\nx\n", "produce", "jobs", "-p", fmt.Sprint(partition))
	}
	// The first three commands wait for each other, and then for longer than a lock lasts.
	r := s.work("-j 3 --max 6 --command-timeout 0", "cd "+t.TempDir()+`; echo $MOLDAU_RECORD_ATTEMPT; [ -e done ] && exit
		touch $$; until [ $(ls | wc -l) -ge 3 ]; do sleep 0.05; done; sleep 2.5; touch done`)
	if r.code != exitOK || r.stdout != strings.Repeat("1\n", 6) || !strings.Contains(r.stderr, "6 accepted") {
		t.Errorf("%+v", r)
	}
}

func TestWorkStopsCleanly(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --attempts 2 --backoff 0")
	s.mustRun("a\nb\n", "produce", "jobs")
	interruptDuring := func(flags, script string) result {
		dir := t.TempDir()
		ctx, interrupt := context.WithCancel(t.Context())
		wait := s.start(ctx, workArgs(flags, "cd "+dir+"; touch started; until [ -e go ]; do sleep 0.02; done; "+script)...)
		awaitFile(t, filepath.Join(dir, "started"))
		interrupt()
		if err := os.WriteFile(filepath.Join(dir, "go"), nil, 0o600); err != nil {
			t.Error(err)
		}
		return wait()
	}
	if r := interruptDuring("", "cat"); r.code != exitOK || r.stdout != "a" {
		t.Errorf("a command that finishes: %+v", r)
	}
	for range 2 {
		if r := interruptDuring("--grace 0", "sleep 600"); !strings.Contains(r.stderr, "grace period") {
			t.Errorf("a command that takes too long: %+v", r)
		}
		if r := interruptDuring("", "kill $$"); !strings.Contains(r.stderr, "returned to the queue") {
			t.Errorf("a command that gets the signal too: %+v", r)
		}
	}
	s.awaitCounts("jobs", "ready=1")
}

func TestWorkStopsACommandWhoseLockIsLost(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --lock-duration 1s --backoff 0")
	s.do("config set group jobs share.renew.acknowledge.enable=false")
	s.mustRun("a\n", "produce", "jobs")
	if r := s.work("--max 1 --command-timeout 0", "sleep 600"); !strings.Contains(r.stderr, "could not be renewed") {
		t.Errorf("%+v", r)
	}
	s.awaitCounts("jobs", "ready=1")
}

// One command ends during the outage, and the others after it. The idle worker must not get their records.
// There are more commands than the records that a member may hold.
func TestWorkKeepsCommandsThroughARestart(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --backoff 0")
	s.mustRun("down\n"+strings.Repeat("up\n", 11), "produce", "jobs")
	dir := t.TempDir()
	waitForBusy := s.start(t.Context(), workArgs("-j 12 --max 12",
		"cd "+dir+"; touch $MOLDAU_RECORD_OFFSET; event=$(cat); until [ -e $event ]; do sleep 0.2; done")...)
	for offset := range 12 {
		awaitFile(t, filepath.Join(dir, fmt.Sprint(offset)))
	}
	leader, err := s.cluster.Leader("jobs", 0)
	s.check(err)
	s.check(s.cluster.Stop(leader))
	s.check(os.WriteFile(filepath.Join(dir, "down"), nil, 0o600))
	s.check(s.cluster.Restart(leader))
	s.mustRun("new\n", "produce", "jobs")
	if r := s.work("--max 1", "cat; sleep 1.5"); r.stdout != "new" { // in which the others renew their locks
		t.Errorf("the idle worker: %+v", r)
	}
	s.check(os.WriteFile(filepath.Join(dir, "up"), nil, 0o600))
	if r := waitForBusy(); !strings.Contains(r.stderr, "12 accepted") {
		t.Errorf("the busy worker: %+v", r)
	}
	s.awaitCounts("jobs", "")
}

// With key order, a restart of the leader frees the record at once, so its command must not run on.
func TestWorkStopsACommandWhoseLeaderIsGone(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --backoff 0 --order-by-key")
	s.mustRun("a\n", "produce", "jobs")
	dir := t.TempDir()
	wait := s.start(t.Context(), workArgs("--max 1", "touch "+dir+"/started; sleep 600")...)
	awaitFile(t, filepath.Join(dir, "started"))
	leader, err := s.cluster.Leader("jobs", 0)
	s.check(err)
	s.check(s.cluster.Stop(leader))
	s.check(s.cluster.Restart(leader))
	r := wait()
	hasCause := strings.Contains(r.stderr, "so the command was stopped: ")
	if !hasCause || !strings.Contains(r.stderr, "1 unconfirmed") {
		t.Errorf("%+v", r)
	}
	s.awaitCounts("jobs", "ready=1")
}

func TestWorkFetchesNoMoreThanItsLimit(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs --backoff 0")
	s.mustRun("a\nb\nc\nd\n", "produce", "jobs")
	for range 4 {
		if r := s.work("--max 1 -j 4", "echo $MOLDAU_RECORD_ATTEMPT"); r.stdout != "1\n" {
			t.Errorf("%+v", r)
		}
	}
}

func TestWorkConsumesOnlyDeclaredTopics(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("topic create payments")
	s.do("queue create jobs")
	s.strayInto("jobs", "payments")
	s.mustRun("payment\n", "produce", "payments")
	s.mustRun("job\n", "produce", "jobs")
	if r := s.work("--idle 1ms", "cat"); r.code != exitOK || r.stdout != "job" {
		t.Errorf("%+v", r)
	}
	s.do("config set group jobs --delete-config moldau.queue.topics")
	s.refuses("queue work jobs -- true", "--topic")
}

// All commands run at once, although only one of the partitions has records.
func TestWorkSpreadsOnePartitionOverAllCommands(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs -p 4 --backoff 0")
	s.mustRun("x\nx\nx\nx\n", "produce", "jobs", "-p", "2")
	r := s.work("-j 4 --max 4 --command-timeout 20s",
		"cd "+t.TempDir()+`; touch $$; until [ $(ls | wc -l) -ge 4 ]; do sleep 0.02; done`)
	if r.code != exitOK || !strings.Contains(r.stderr, "4 accepted") {
		t.Errorf("%+v", r)
	}
}

// The other brokers keep answering the worker's fetches without a record.
func TestWorkIsNotIdleWhileAPartitionIsUnavailable(t *testing.T) {
	s := newQueueShell(t, 3)
	s.do("queue create jobs -p 3 -r 1")
	s.mustRun("a\n", "produce", "jobs", "-p", "1")
	leader, err := s.cluster.Leader("jobs", 1)
	s.check(err)
	s.check(s.cluster.Stop(leader))
	poll.Until(t, "the other partitions are available", func() bool {
		r := s.run("", "queue", "describe", "jobs", "--timeout", "200ms")
		return strings.Count(r.stderr, "of jobs is not counted") == 1
	})
	wait := s.start(t.Context(), workArgs("--idle 1ms", "cat")...)
	<-time.After(time.Second) // in which a worker that is wrong exits
	s.check(s.cluster.Restart(leader))
	if r := wait(); r.code != exitOK || !strings.HasPrefix(r.stdout, "a") {
		t.Errorf("%+v", r)
	}
}

func TestDeletingTheGroupOfAQueueReleasesItsTopic(t *testing.T) {
	s := newQueueShell(t, 1)
	s.do("queue create jobs")
	s.do("group delete jobs")
	if out := s.mustRun("", "config", "describe", "group", "jobs"); strings.Contains(out, "moldau.queue.topics") {
		t.Error(out)
	}
}
