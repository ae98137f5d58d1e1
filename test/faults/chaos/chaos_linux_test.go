package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/testkit/history"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

const (
	// The outer test passes these to the test binary that it runs inside the namespaces.
	pythonEnv, classPathEnv = "CHAOS_PYTHON", "CHAOS_CLASSPATH"

	partitions = 3
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == franzGoCommand {
		os.Exit(runFranzGo(os.Args[2:]))
	}
	os.Exit(subject.Main(m))
}

func TestChaos(t *testing.T) {
	if testing.Short() {
		t.Skip("injects faults for minutes")
	}
	subject.SkipIfExternal(t)
	if os.Getenv(pythonEnv) == "" {
		runInNamespaces(t)
		return
	}
	duration, err := time.ParseDuration(cmp.Or(os.Getenv("CHAOS_TIME"), "0s"))
	must(t, err)
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("CHAOS_SEED"), "1"), 10, 64)
	must(t, err)
	dir, err := os.MkdirTemp("", "moldau-chaos-")
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs, data and history are in %s", dir)
		} else {
			_ = os.RemoveAll(dir)
		}
	})
	c, random := startCluster(t, dir), rand.New(rand.NewPCG(seed, 0))
	table := c.createTable(seed)
	for n, start := 1, time.Now(); !t.Failed() && (n == 1 || time.Since(start) < duration); n++ {
		r := &round{cluster: c, number: n, dir: dir, history: newHistory(), table: table}
		r.synced = (seed+uint64(n))%3 != 0
		r.run(random)
		c.checkLogsForPanics()
		if c.certificates != nil {
			c.checkRotation()
		}
	}
	if !t.Failed() {
		table.check()
	}
	if !t.Failed() && !isShortRun() && selectedFaults(t).MatchString(forkName) {
		last := &round{cluster: c, dir: dir}
		last.startClients()
		newInjection(last, random).forkMetadata()
		c.checkLogsForPanics()
	}
}

// runInNamespaces downloads what the test needs, and then runs it again in namespaces of its own.
// The new PID namespace ends all its processes if the test dies.
func runInNamespaces(t *testing.T) {
	for _, program := range []string{"ip", "nsenter"} {
		if _, err := exec.LookPath(program); err != nil {
			peers.SkipOrFail(t, err)
		}
	}
	classPath, err := peers.ClassPath()
	if err != nil {
		peers.SkipOrFail(t, err)
	}
	if os.Getenv(tieredEnv) != "" {
		if os.Getenv("CHAOS_SECURE") != "" {
			t.Fatal("CHAOS_TIERED cannot be combined with CHAOS_SECURE")
		}
		peers.InstallMinIO(t)
	}
	unshare := []string{"--net", "--pid", "--mount-proc", "--kill-child"}
	if os.Getuid() != 0 {
		unshare = append(unshare, "--map-root-user")
	}
	probe := "ip tuntap add name probe mode tun"
	if out, err := exec.Command("unshare", append(unshare, "sh", "-c", probe)...).CombinedOutput(); err != nil {
		t.Skipf("SKIPPED, NOT TESTED: cannot create network namespaces: %v: %s", err, out)
	}
	inner := exec.CommandContext(t.Context(), "unshare",
		append(unshare, os.Args[0], "-test.run=^TestChaos$", "-test.v")...)
	inner.Env = append(os.Environ(), classPathEnv+"="+classPath,
		pythonEnv+"="+peers.Python(t, "../../interop/clients/testdata/requirements.txt"),
		"NODE_PATH="+peers.NodeModules(t, "../../interop/clients/testdata/package.json"),
		"MOLDAU_TEST_BINARY="+subject.NewCommand(t, t.Context()).Path)
	if os.Getenv("MOLDAU_TEST_BINARY") == "" {
		inner.Env = append(inner.Env, sickBinaryEnv+"="+buildSickBinary(t))
	}
	inner.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	inner.Stdout, inner.Stderr = t.Output(), t.Output()
	if err := inner.Run(); err != nil {
		t.Fatal(err)
	}
}

func newHistory() *history.History {
	h := history.New(nil)
	h.ClientOptions = securityOptions(adminUser)
	return h
}

// round is one workload with its own topics, groups and history.
type round struct {
	*cluster
	number  int
	synced  bool // false if the topics opt out, as in every third round
	dir     string
	history *history.History
	clients []*client
	queue   *queueWorkload
	table   *tableWorkload
	unclean *uncleanWorkload // nil unless the topics are tiered
}

func (r *round) run(random *rand.Rand) {
	start := time.Now()
	r.startClients()
	r.queue = r.startQueue(r.topicConfig())
	stopReader := r.readCopies()
	defer stopReader()
	stopUpdates := r.startTasks(1, r.table.update)
	injected := r.injectFaults(random)
	r.awaitHealthy()
	stopUpdates()
	r.finishQueue()
	r.finishClients()
	stopReader()
	acknowledged, compared := r.check()
	r.t.Logf("round %d took %s: %d faults, %d records acknowledged and copied, %d KiB identical on all replicas",
		r.number, time.Since(start).Round(time.Second), injected, acknowledged, compared>>10)
	if !r.t.Failed() {
		r.deleteTopics()
	}
}

func (r *round) deleteTopics() {
	topics := append(r.topics(), r.queue.DeadLetterTopic())
	if r.store != nil {
		topics = append(topics, r.unclean.kept, r.unclean.expiring)
	}
	r.await("the topics are deleted", func(ctx context.Context) error {
		_, err := r.admin.DeleteTopics(ctx, topics...)
		return err
	})
	if r.store != nil {
		r.awaitEmptyBucket()
	}
}

func selectedFaults(t *testing.T) *regexp.Regexp {
	selected, err := regexp.Compile(os.Getenv("CHAOS_FAULT"))
	must(t, err)
	return selected
}

func isShortRun() bool { return os.Getenv("CHAOS_TIME") == "" && os.Getenv("CHAOS_FAULT") == "" }

// injectFaults injects each selected fault once, in random order.
func (r *round) injectFaults(random *rand.Rand) (injected int) {
	selected := selectedFaults(r.t)
	faults := allFaults()
	if r.store != nil {
		faults = slices.Concat(faults, tierFaults)
		r.unclean = r.startUncleanWorkload(r.number)
		defer r.unclean.stop()
		defer r.reread()()
	}
	for _, i := range random.Perm(len(faults)) {
		if !selected.MatchString(faults[i].name) {
			continue
		}
		f := newInjection(r, random)
		r.t.Logf("%s round %d: %s (nodes %d, %d; %s)", time.Now().Format(time.TimeOnly), r.number, faults[i].name,
			f.a.id, f.b.id, f.duration.Round(100*time.Millisecond))
		faults[i].inject(f)
		injected++
		if random.IntN(2) == 0 { // otherwise the next fault hits a cluster that is still recovering
			r.awaitHealthy()
			r.awaitProgress()
			r.recordOffsets()
		}
		time.Sleep(time.Duration(random.Int64N(int64(time.Second))))
	}
	return injected
}

func (r *round) topicConfig() map[string]*string {
	config := map[string]*string{"segment.bytes": kadm.StringPtr("1048576")}
	if r.store != nil {
		maps.Copy(config, tieredTopicConfig())
	}
	if !r.synced {
		config["flush.messages"] = kadm.StringPtr("1000000")
	}
	return config
}

// startClients creates the topics and waits until each client has copied a record.
func (r *round) startClients() {
	config := r.topicConfig()
	for library, command := range clientCommands() {
		c := &client{name: fmt.Sprintf("%s-%d", library, r.number)}
		for _, topic := range []string{c.input(), c.output()} {
			r.await("the topics exist", func(ctx context.Context) error {
				_, err := r.admin.CreateTopic(ctx, partitions, nodeCount, config, topic)
				if !errors.Is(err, kerr.TopicAlreadyExists) {
					return err
				}
				return nil
			})
		}
		c.start(r.t, command, r.bootstrap(), r.dir)
		r.clients = append(r.clients, c)
	}
	r.awaitProgress()
}

func (r *round) topics() (names []string) {
	for _, c := range r.clients {
		names = append(names, c.input(), c.output())
	}
	if r.queue != nil {
		names = append(names, r.queue.Name)
	}
	return names
}

// committed returns the sum of a group's committed offsets.
func (r *round) committed(ctx context.Context, group string) (sum int64, err error) {
	offsets, err := r.admin.FetchOffsets(ctx, group)
	offsets.Each(func(o kadm.OffsetResponse) { sum += max(o.At, 0) })
	return sum, errors.Join(err, offsets.Error())
}

// awaitProgress waits until a copier has committed a transaction, so that faults do not keep the
// clients from working.
func (r *round) awaitProgress() {
	r.await("a copier makes progress", func(ctx context.Context) error {
		progress, started := false, true
		for _, c := range r.clients {
			sum, err := r.committed(ctx, c.copierGroup())
			if err != nil {
				return err
			}
			progress = progress || sum > c.copied
			started = started && sum > 0
			c.copied = sum
		}
		if !progress || !started {
			return errors.New("no transaction was committed")
		}
		return nil
	})
}

// recordOffsets adds the partitions' bounds and the groups' positions to the history. The cluster
// must be healthy: as in Kafka, a leader that is cut off reports stale offsets.
func (r *round) recordOffsets() {
	r.await("offsets can be listed", func(ctx context.Context) error {
		err := r.history.RecordBounds(ctx, r.nodes[0].address(), r.topics()...)
		for _, c := range r.clients {
			err = errors.Join(err,
				r.history.RecordPositions(ctx, r.nodes[0].address(), c.readerGroup(), c.input(), partitions))
		}
		return err
	})
}

// finishClients stops the producers, waits until all their records are read and copied, and ends
// the clients.
func (r *round) finishClients() {
	for _, c := range r.clients {
		c.stopProducing(r.t)
	}
	for _, c := range r.clients {
		r.await(c.name+" has sent all records", func(context.Context) error {
			if c.flushed.Load() {
				return nil
			}
			return r.checkStalledByLateRetries(c)
		})
		r.await(c.name+" has read and copied all records", func(ctx context.Context) error {
			end, err := sumOffsets(r.admin.ListEndOffsets(ctx, c.input()))
			if err != nil {
				return err
			}
			for _, group := range []string{c.readerGroup(), c.copierGroup()} {
				if sum, err := r.committed(ctx, group); err != nil || sum != end {
					return errors.Join(err, fmt.Errorf("group %s has committed %d of %d records", group, sum, end))
				}
			}
			return nil
		})
		c.finish(r.t, r.history)
	}
	r.await("all transactions have ended", func(ctx context.Context) error {
		stable, err1 := sumOffsets(r.admin.ListCommittedOffsets(ctx, r.topics()...))
		end, err2 := sumOffsets(r.admin.ListEndOffsets(ctx, r.topics()...))
		if stable != end {
			return fmt.Errorf("%d records are above the last stable offsets", end-stable)
		}
		return errors.Join(err1, err2)
	})
}

func sumOffsets(offsets kadm.ListedOffsets, err error) (sum int64, _ error) {
	offsets.Each(func(o kadm.ListedOffset) { sum += o.Offset })
	return sum, errors.Join(err, offsets.Error())
}

// check verifies the history and compares the replicas.
func (r *round) check() (acknowledged int64, comparedBytes int) {
	if r.store != nil {
		r.awaitNoLocalRecords(r.topics())
		r.unclean.check()
		r.checkBucket()
	}
	r.recordOffsets()
	source := func(value string) string {
		if of, ok := strings.CutPrefix(value, copyPrefix); ok {
			return of
		}
		return ""
	}
	// A preferred leader election can interrupt an attempt, so each one has its own history.
	var final *history.History
	r.await("the final state is read", func(context.Context) error {
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
		defer cancel()
		final = newHistory()
		return final.RecordFinalState(ctx, r.nodes[0].address(), source, r.topics()...)
	})
	r.history.Merge(final)
	for _, violation := range r.history.Check() {
		r.t.Error(violation)
	}
	if r.t.Failed() {
		out, err := os.Create(filepath.Join(r.dir, "history.jsonl"))
		must(r.t, err)
		must(r.t, errors.Join(r.history.Write(out), out.Close()))
	}
	r.await("the replicas are identical", func(ctx context.Context) (err error) {
		comparedBytes, err = r.compareReplicas(ctx, slices.Concat(r.topics(), []string{
			"__consumer_offsets", "__transaction_state", r.queue.DeadLetterTopic(),
		})...)
		return err
	})
	return int64(r.history.Count(history.Send, history.OK)), comparedBytes
}

var panicPattern = regexp.MustCompile(`(?m)^.*(panic|DATA RACE).*$`)

// checkLogsForPanics fails the test if a node has logged a panic, even one that it recovered from.
func (c *cluster) checkLogsForPanics() {
	for _, n := range c.nodes {
		log, err := os.ReadFile(n.logPath)
		must(c.t, err)
		if line := panicPattern.Find(log); line != nil {
			c.t.Errorf("%s logged: %s", n, line)
		}
	}
}
