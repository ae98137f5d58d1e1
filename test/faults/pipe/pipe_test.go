package pipe

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

const keys = 20

func mustRun(t *testing.T, args ...string) string {
	t.Helper()
	stdout, stderr, code := subject.RunCommand(t, args...)
	if code != 0 {
		t.Fatalf("%q: exit code %d: %s", args, code, stderr)
	}
	return stdout
}

// startFeed writes numbered records until stop is called, which returns their number.
func startFeed(t *testing.T, address, topic string) (stop func() int) {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.DefaultProduceTopic(topic))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	ctx, cancel := context.WithCancel(t.Context())
	count := 0
	var feeding sync.WaitGroup
	feeding.Go(func() {
		for tick := time.Tick(time.Millisecond); ctx.Err() == nil; <-tick {
			r := kgo.KeyStringRecord(fmt.Sprint(count%keys), fmt.Sprintf(`{"n":%d,"email":"a@b"}`, count))
			client.Produce(t.Context(), r, func(_ *kgo.Record, err error) {
				if err != nil && t.Context().Err() == nil {
					t.Error(err)
				}
			})
			count++
		}
	})
	return func() int {
		cancel()
		feeding.Wait()
		if err := client.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		return count
	}
}

// output collects the committed records of a topic.
type output struct {
	mu      sync.Mutex
	numbers []int
}

func watch(t *testing.T, address, topic string) *output {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	o := new(output)
	var reading sync.WaitGroup
	reading.Go(func() {
		for t.Context().Err() == nil {
			for r := range client.PollFetches(t.Context()).RecordsAll() {
				var n int
				if _, err := fmt.Sscanf(string(r.Value), `{"n":%d}`, &n); err != nil {
					t.Errorf("the output has %s", r.Value)
				}
				o.mu.Lock()
				o.numbers = append(o.numbers, n)
				o.mu.Unlock()
			}
		}
	})
	t.Cleanup(func() {
		reading.Wait()
		client.Close()
	})
	return o
}

func (o *output) read() []int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.numbers
}

// awaitProgress waits until each key has a new record, so that every partition is served again.
func (o *output) awaitProgress(t *testing.T) {
	t.Helper()
	before := len(o.read())
	poll.Every(20*time.Millisecond).For(2*time.Minute).Until(t, "all keys make progress", func() bool {
		counts := map[int]int{}
		for _, n := range o.read()[before:] {
			counts[n%keys]++
		}
		return len(counts) == keys && len(o.read()) > before+500
	})
}

// check waits for all records, and returns how many were repeated. Those of a key must first appear in order.
func (o *output) check(t *testing.T, total int) (repeated int) {
	poll.Every(50*time.Millisecond).For(2*time.Minute).Until(t, "the last record of each key has arrived", func() bool {
		last := map[int]bool{}
		for _, n := range o.read() {
			if n >= total-keys {
				last[n] = true
			}
		}
		return len(last) == keys
	})
	next := map[int]int{}
	for _, n := range o.read() {
		switch round := n / keys; {
		case round < next[n%keys]:
			repeated++
		case round > next[n%keys]:
			t.Fatalf("record %d has arrived, but not %d", n, n-keys)
		default:
			next[n%keys]++
		}
	}
	return repeated
}

type copyOfPipe struct {
	t         *testing.T
	configDir string
	args      []string
	cmd       *exec.Cmd
	log       strings.Builder
}

func startPipe(t *testing.T, configDir string, args ...string) *copyOfPipe {
	c := &copyOfPipe{t: t, configDir: configDir, args: append([]string{"pipe", "mask", "--map", "del(.value.email)"}, args...)}
	c.start()
	t.Cleanup(func() {
		c.kill()
		if t.Failed() {
			t.Log(c.log.String())
		}
	})
	return c
}

func (c *copyOfPipe) start() {
	c.cmd = subject.NewCommand(c.t, context.Background(), c.args...)
	c.cmd.Env = append(c.cmd.Env, "MOLDAU_CONFIG_DIR="+c.configDir)
	c.cmd.Stderr = &c.log
	if err := c.cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *copyOfPipe) kill() {
	_ = c.cmd.Process.Kill()
	_ = c.cmd.Wait()
}

func TestPipeIsExactlyOnceInOneCluster(t *testing.T) {
	t.Parallel()
	nodes := subject.StartCluster(t, 3,
		"group.initial.rebalance.delay.ms=0", "default.replication.factor=3", "min.insync.replicas=2")
	address := nodes[0].Address
	mustRun(t, "topic", "create", "in", "-p", "6", "-b", address)
	mustRun(t, "topic", "create", "out", "-p", "4", "-b", address)
	stopFeed := startFeed(t, address, "in")
	out := watch(t, address, "out")
	args := []string{"--topics", "in", "--to", "out", "-b", address}
	first := startPipe(t, t.TempDir(), args...)
	out.awaitProgress(t)
	startPipe(t, t.TempDir(), args...)
	poll.Every(200*time.Millisecond).Until(t, "two copies share the work", func() bool {
		return strings.Contains(mustRun(t, "pipe", "status", "-o", "json", "-b", address), `"copies": 2`)
	})
	out.awaitProgress(t)

	first.kill()
	out.awaitProgress(t)
	first.start()
	for _, node := range nodes[1:] {
		node.Kill()
		out.awaitProgress(t)
		node.Restart(t)
		node.AwaitReady(t)
	}
	// The destination refuses writes for a while.
	mustRun(t, "topic", "alter", "out", "-c", "min.insync.replicas=3", "-b", address, "--yes")
	nodes[2].Kill()
	first.kill()
	first.start()
	nodes[2].Restart(t)
	out.awaitProgress(t)

	if repeated := out.check(t, stopFeed()); repeated > 0 {
		t.Errorf("%d records are repeated", repeated)
	}
}

func TestPipeLosesNothingBetweenClusters(t *testing.T) {
	t.Parallel()
	source := subject.Start(t, t.TempDir(), "group.initial.rebalance.delay.ms=0")
	target := subject.Start(t, t.TempDir())
	mustRun(t, "topic", "create", "in", "-p", "3", "-b", source.Address)
	mustRun(t, "topic", "create", "in", "-p", "2", "-b", target.Address)
	configDir := t.TempDir()
	set := subject.NewCommand(t, t.Context(), "context", "set", "target", "-b", target.Address)
	set.Env = append(set.Env, "MOLDAU_CONFIG_DIR="+configDir)
	if text, err := set.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	stopFeed := startFeed(t, source.Address, "in")
	out := watch(t, target.Address, "in")
	pipe := startPipe(t, configDir, "--topics", "in", "--to-context", "target", "-b", source.Address)
	out.awaitProgress(t)

	target.Kill()
	poll.Every(200*time.Millisecond).For(time.Minute).Until(t, "the status shows the failure", func() bool {
		return strings.Contains(mustRun(t, "pipe", "status", "-b", source.Address), "retrying")
	})
	pipe.kill() // with records that it has read and not delivered
	pipe.start()
	target.Restart(t)
	out.awaitProgress(t)
	source.Kill()
	source.Restart(t)
	out.awaitProgress(t)

	t.Logf("%d records are repeated", out.check(t, stopFeed()))
}
