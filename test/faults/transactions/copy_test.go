package transactions

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/history"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

// copierEnv names the environment variable that makes the test binary run as a copier. Its value
// holds the broker address, source topic, destination topic, history directory and group protocol,
// separated by spaces.
const copierEnv = "MOLDAU_TEST_COPIER"

func TestMain(m *testing.M) {
	if args := strings.Fields(os.Getenv(copierEnv)); len(args) == 5 {
		err := runCopier(args[0], args[1], args[2], args[3], args[4])
		fmt.Fprintln(os.Stderr, "the copier exited:", err)
		os.Exit(1)
	}
	os.Exit(subject.Main(m))
}

const (
	partitions = 3
	records    = 3000 // per partition
	group      = "copiers"
)

// copier manages a child process that runs a consume-transform-produce client.
type copier struct {
	t       *testing.T
	args    []string
	env     string
	out     io.Writer        // standard output; may be nil
	process *process.Process // the latest run

	stderr bytes.Buffer // accumulated across restarts
}

func (c *copier) start() {
	c.t.Helper()
	command := exec.Command(c.args[0], c.args[1:]...)
	command.Env = append(os.Environ(), c.env)
	command.Stdout, command.Stderr = c.out, &c.stderr
	started, err := process.Start(command)
	if err != nil {
		c.t.Fatal(err)
	}
	c.process = started
}

// kill sends SIGKILL and waits for the process to exit.
func (c *copier) kill() { c.process.Kill() }

func (c *copier) signal(s os.Signal) {
	c.t.Helper()
	if err := c.process.Signal(s); err != nil {
		c.t.Fatal(err)
	}
}

// freeze suspends the copier until SIGCONT.
func (c *copier) freeze() {
	c.t.Helper()
	if err := c.process.Freeze(); err != nil {
		c.t.Fatal(err)
	}
}

// restartIfExited restarts a copier that gave up, as an operator would.
func (c *copier) restartIfExited() {
	if c.process.HasExited() {
		c.start()
	}
}

// reader consumes the committed copies as they arrive and records the reads.
type reader struct {
	*history.History
	t       *testing.T
	client  *kgo.Client
	reached [partitions]int // per partition, index of the last copied source record + 1
}

func newReader(t *testing.T, h *history.History, address, topic string) *reader {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.AlwaysRetryEOF(),
		kgo.MetadataMinAge(50*time.Millisecond)) // otherwise a new leader epoch takes up to 5 s to discover
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return &reader{History: h, t: t, client: client}
}

func (r *reader) total() (n int) {
	for _, reached := range r.reached {
		n += reached
	}
	return n
}

// readUntil consumes until the copies cover n source records. Gaps and duplicates are left to the
// history rules. onPoll is called before every poll.
func (r *reader) readUntil(n int, onPoll func()) {
	r.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); r.total() < n; {
		if time.Now().After(deadline) {
			r.t.Fatalf("timed out with %d of %d records committed", r.total(), n)
		}
		onPoll()
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		r.client.PollFetches(ctx).EachRecord(func(rec *kgo.Record) {
			r.Record(history.Event{
				Kind:     history.Read,
				Client:   "reader",
				Location: locationOf(rec),
				Value:    string(rec.Value),
			})
			var p, i int
			if _, err := fmt.Sscanf(sourceValue(string(rec.Value)), "%d/%d", &p, &i); err != nil {
				r.t.Fatalf("%q is not a copy: %v", rec.Value, err)
			}
			r.reached[p] = i + 1
		})
		cancel()
	}
}

func locationOf(r *kgo.Record) history.Location {
	return history.Location{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}
}

func produceInput(t *testing.T, h *history.History, address, topic string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var list []*kgo.Record
	for p := range int32(partitions) {
		for i := range records {
			list = append(list, &kgo.Record{
				Topic:     topic,
				Partition: p,
				Value:     []byte(strconv.Itoa(int(p)) + "/" + strconv.Itoa(i)),
			})
		}
	}
	from := history.Now()
	if err := client.ProduceSync(t.Context(), list...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for i, r := range list {
		h.Record(history.Event{
			Kind:     history.Send,
			Client:   "producer",
			From:     from + int64(i),
			Location: locationOf(r),
			Value:    string(r.Value),
			Result:   history.OK,
		})
	}
}

// copierCommand returns the command line and environment entry of a copier. A franz-go copier
// writes its history to dir.
type copierCommand func(t *testing.T, address, from, to, dir string) (args []string, env string)

// TestFranzGo covers transaction version 2 with both group protocols. The librdkafka test covers
// version 1.
func TestFranzGo(t *testing.T) {
	for _, protocol := range []string{"classic", "consumer"} {
		t.Run(protocol, func(t *testing.T) { copyUnderKills(t, newBroker(t), 8, franzGo(protocol)) })
	}
}

// TestConfluentKafka covers batches that are retried after a broker restart has bumped the leader
// epoch (librdkafka issue 4953).
func TestConfluentKafka(t *testing.T) { copyUnderKills(t, newBroker(t), 6, confluentKafka) }

func TestJava(t *testing.T) { copyUnderKills(t, newBroker(t), 4, javaClient) }

// TestVersion1 runs clients that support transaction version 2 against transaction.version=1. They
// must add partitions and offsets with explicit requests, and the producer epoch is not bumped
// between transactions.
func TestVersion1(t *testing.T) {
	for name, program := range map[string]copierCommand{"franz-go": franzGo("classic"), "Java": javaClient} {
		t.Run(name, func(t *testing.T) {
			b := newBroker(t)
			b.UseTransactionsV1(t)
			copyUnderKills(t, b, 2, program)
			client, err := kgo.NewClient(kgo.SeedBrokers(b.Address))
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			ended, err := kadm.NewClient(client).DescribeTransactions(t.Context(), "copier")
			epoch := ended["copier"].ProducerEpoch
			if err != nil || epoch > 30 { // version 2 would bump it in each of 90 or more transactions
				t.Errorf("the producer epoch is %d, which suggests transaction version 2: %v", epoch, err)
			}
		})
	}
}

func franzGo(protocol string) copierCommand {
	return func(_ *testing.T, address, from, to, dir string) ([]string, string) {
		return []string{os.Args[0], "-test.run=^$"}, copierEnv + "=" + strings.Join([]string{
			address, from, to, dir, protocol,
		}, " ")
	}
}

func confluentKafka(t *testing.T, address, from, to, _ string) ([]string, string) {
	return []string{
		peers.Python(t, "../../interop/clients/testdata/requirements.txt"), "testdata/copier.py", address, from, to,
	}, ""
}

func javaClient(t *testing.T, address, from, to, _ string) ([]string, string) {
	if err := peers.CheckPrerequisites(); err != nil {
		peers.SkipOrFail(t, err)
	}
	flags, err := peers.ToolFlags()
	if err != nil {
		t.Fatal(err)
	}
	args := append(flags, "testdata/Copier.java", address, from, to)
	return peers.JavaCommandLine(args...), ""
}

func newBroker(t *testing.T, configs ...string) *subject.Broker {
	if testing.Short() {
		t.Skip("it kills brokers")
	}
	return subject.Start(t, t.TempDir(), append(configs, "group.initial.rebalance.delay.ms=0",
		"group.consumer.session.timeout.ms=1000", "group.consumer.heartbeat.interval.ms=200")...)
}

// copyUnderKills alternately kills the copier and the broker while records are copied.
func copyUnderKills(t *testing.T, b *subject.Broker, kills int, program copierCommand) {
	copyWithFaults(t, b, kills, program, (*copier).restartIfExited, func(i int, c *copier) {
		if i%2 == 0 {
			c.kill()
			c.start()
		} else {
			b.Kill()
			b.Restart(t)
		}
	})
}

// TestClientsSurvivePowerLoss simulates a power loss by changing the boot ID. A broker that does not sync may then
// have lost transactional writes, so it makes its clients abort. The clients must continue
// afterwards without a restart.
func TestClientsSurvivePowerLoss(t *testing.T) {
	for name, program := range map[string]copierCommand{
		"franz-go":        franzGo("classic"),
		"confluent-kafka": confluentKafka,
		"Java":            javaClient,
	} {
		t.Run(name, func(t *testing.T) {
			b := newBroker(t, "log.flush.interval.messages=1000000")
			copyWithFaults(t, b, 3, program, func(c *copier) {
				select {
				case <-c.process.Exited():
					t.Fatal("the client exited with a fatal error")
				default:
				}
			}, func(_ int, _ *copier) {
				b.Kill()
				err := os.WriteFile(filepath.Join(b.Dir, "moldau.boot"), []byte("version: 0\nboot: another\n"), 0o600)
				if err != nil {
					t.Fatal(err)
				}
				b.Restart(t)
			})
		})
	}
}

// copyWithFaults copies records, calls injectFault the given number of times, and checks the
// history. onPoll is called regularly while waiting. Only franz-go copiers record events; for the
// others, the check compares the input and output topics.
func copyWithFaults(
	t *testing.T,
	b *subject.Broker,
	times int,
	program copierCommand,
	onPoll func(*copier),
	injectFault func(i int, c *copier),
) {
	h, dir := history.New(nil), t.TempDir()
	from := subject.CreateTopic(t, b.Address, partitions)
	to := subject.CreateTopic(t, b.Address, partitions)
	produceInput(t, h, b.Address, from)
	c := &copier{t: t}
	c.args, c.env = program(t, b.Address, from, to, dir)
	c.start()
	t.Cleanup(func() {
		c.kill()
		if t.Failed() {
			t.Logf("standard error of the copiers:\n%s", c.stderr.String())
		}
	})
	r := newReader(t, h, b.Address, to)
	recordPositions := func() {
		if err := h.RecordPositions(t.Context(), b.Address, group, from, partitions); err != nil {
			t.Fatal(err)
		}
	}
	recordBounds := func() {
		if err := h.RecordBounds(t.Context(), b.Address, from, to); err != nil {
			t.Fatal(err)
		}
	}
	for i := range times {
		r.readUntil((i+1)*partitions*records/(times+2), func() { onPoll(c) })
		recordBounds()
		injectFault(i, c)
		recordBounds()
		recordPositions()
	}
	r.readUntil(partitions*records, func() { onPoll(c) })
	c.kill()
	recordPositions()
	if err := h.RecordFinalState(t.Context(), b.Address, sourceValue, from, to); err != nil {
		t.Fatal(err)
	}
	checkHistory(t, h, dir)
}

// sourceValue returns the value that a copy was made from, or "" if value is not a copy.
func sourceValue(value string) string {
	source, copied := strings.CutPrefix(value, "copy of ")
	if !copied {
		return ""
	}
	source, _, _ = strings.Cut(source, ",")
	return source
}

// checkHistory merges the copiers' history files in dir into h and checks the result.
func checkHistory(t *testing.T, h *history.History, dir string) {
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		f, err := os.Open(name)
		if err == nil {
			err = errors.Join(h.Load(f), f.Close())
		}
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	for _, violation := range h.Check() {
		t.Error(violation)
	}
}
