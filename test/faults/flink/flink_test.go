package flink

import (
	"bufio"
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

const (
	perRun     = 1000 // records that each run of the job writes before its snapshot
	extra      = 100  // records that it writes after the snapshot, which the next run writes again
	runTimeout = 5 * time.Minute
)

func TestSinkCommitsACheckpoint(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Apache Flink")
	}
	address := subject.Address(t)
	stop := newJob(t, address, subject.CreateTopic(t, address, 3)).run(false /* pending */)
	stop()
}

// TestExactlyOnceSink kills the broker and the job four times. Each run of the job restores the
// snapshot of the run before it.
func TestExactlyOnceSink(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Apache Flink five times")
	}
	broker := subject.Start(t, t.TempDir())
	j := newJob(t, broker.Address, subject.CreateTopic(t, broker.Address, 3))
	for _, crash := range []struct {
		name               string
		pending, powerLoss bool
	}{
		{"kill -9 after the commit", false, false},
		{"kill -9 before the commit", true, false},
		{"power loss after the commit", false, true},
		{"power loss before the commit", true, true},
	} {
		stop := j.run(crash.pending)
		t.Log(crash.name)
		broker.Kill()
		stop()
		if crash.powerLoss {
			boot := []byte("version: 0\nboot: another\n")
			if err := os.WriteFile(filepath.Join(broker.Dir, "moldau.boot"), boot, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		broker.Restart(t)
	}
	j.run(false)()
}

// job is testdata/SinkJob.java across its runs.
type job struct {
	t                         *testing.T
	address, topic, classPath string
	dir                       string
	snapshot                  string // of the last run
	written                   int    // records that the snapshot covers
}

func newJob(t *testing.T, address, topic string) *job {
	if err := peers.CheckPrerequisites(); err != nil {
		peers.SkipOrFail(t, err)
	}
	classPath, err := peers.FlinkClassPath()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := peers.CompileJava(classPath, dir, "testdata/SinkJob.java"); err != nil {
		t.Fatal(err)
	}
	return &job{
		t:         t,
		address:   address,
		topic:     topic,
		dir:       dir,
		classPath: dir + string(os.PathListSeparator) + classPath,
	}
}

// run starts the job, waits for its snapshot and checks the topic. If pending is set, the
// snapshot's transaction stays open. The caller kills the job with stop.
func (j *job) run(pending bool) (stop func()) {
	ctx, cancel := context.WithTimeout(j.t.Context(), runTimeout)
	defer cancel()
	kind := "checkpoint"
	if pending {
		kind = "savepoint"
	}
	stop = j.start(ctx, kind)
	j.written += perRun
	j.read(ctx, kgo.ReadUncommitted(), func(counts map[int]int) bool { return counts[j.written+extra-1] > 0 })
	committed, open := j.written, 1
	if pending {
		committed, open = j.written-perRun, 2
	}
	j.checkCommitted(ctx, committed)
	j.awaitOpenTransactions(ctx, open)
	return stop
}

// start runs the job until it has taken a snapshot of the given kind.
func (j *job) start(ctx context.Context, kind string) (stop func()) {
	java := peers.JavaCommand(context.Background(), "-Xmx512m", "-Djava.io.tmpdir="+j.dir,
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "--add-opens=java.base/java.util=ALL-UNNAMED",
		"-cp", j.classPath,
		"SinkJob", j.address, j.topic, j.dir, j.snapshot, kind, strconv.Itoa(perRun), strconv.Itoa(extra))
	var log bytes.Buffer
	java.Stderr = &log
	stdout, err := java.StdoutPipe()
	if err == nil {
		_, err = java.StdinPipe() // the job ends with this process
	}
	if err == nil {
		err = java.Start()
	}
	if err != nil {
		j.t.Fatal(err)
	}
	kill := func() { _ = java.Process.Kill() } // it may have ended
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		kill()
		_ = java.Wait() // it was killed
		// The connector only logs some failed commits, and continues.
		if strings.Contains(log.String(),
			"ERROR org.apache.flink.connector.kafka.sink.internal.KafkaCommitter") || j.t.Failed() {
			j.t.Fatalf("Flink logged:\n%s", &log)
		}
	}
	j.t.Cleanup(stop)
	defer context.AfterFunc(ctx, kill)()
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		j.t.Fatalf("the job ended before its %s: %v", kind, err)
	}
	j.snapshot = strings.TrimSpace(line)
	return stop
}

// checkCommitted checks that the committed records are the numbers below end, once each. A
// duplicate that follows the last of them is found by the check after the next run.
func (j *job) checkCommitted(ctx context.Context, end int) {
	counts := j.read(ctx, kgo.ReadCommitted(), func(counts map[int]int) bool { return len(counts) >= end })
	for n, count := range counts {
		if count != 1 || n >= end {
			j.t.Fatalf("record %d is committed %d times; want each record below %d once", n, count, end)
		}
	}
}

// read counts the records of the topic by value until done returns true.
func (j *job) read(ctx context.Context, isolation kgo.IsolationLevel, done func(map[int]int) bool) map[int]int {
	cl := j.client(kgo.ConsumeTopics(j.topic), kgo.FetchIsolationLevel(isolation))
	defer cl.Close()
	counts := map[int]int{}
	for !done(counts) {
		fetches := cl.PollFetches(ctx)
		if ctx.Err() != nil {
			j.t.Fatalf("only %d distinct records can be read; the job has written %d", len(counts), j.written)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			n, err := strconv.Atoi(string(r.Value))
			if err != nil {
				j.t.Fatal(err)
			}
			counts[n]++
		})
	}
	return counts
}

// awaitOpenTransactions confirms that the crash happens in the intended state.
func (j *job) awaitOpenTransactions(ctx context.Context, want int) {
	cl := j.client()
	defer cl.Close()
	for {
		open, err := kadm.NewClient(cl).ListTransactions(ctx, nil, []string{"Ongoing"})
		if err == nil && len(open) == want {
			return
		}
		select {
		case <-ctx.Done():
			j.t.Fatalf("open transactions are %v (%v), want %d", open, err, want)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (j *job) client(options ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(options, kgo.SeedBrokers(j.address))...)
	if err != nil {
		j.t.Fatal(err)
	}
	return cl
}
