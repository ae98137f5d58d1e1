package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/history"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/internal/testkit/wan"
	"github.com/moldau/moldau/test/support/secured"
	"github.com/moldau/moldau/test/support/subject"
)

const (
	nodeCount = 3
	volumeMiB = 384
	// recoveryTimeout is how long the cluster and its clients may take to recover from a fault. It
	// allows for TCP's retransmission backoff and a busy machine.
	recoveryTimeout = 3 * time.Minute
)

// nodeConfig is the configuration that all nodes share. The timeouts are short, so that a fault of
// a few seconds leads to fencing, ISR changes and rebalances. Small segments and frequent
// snapshots make restarts and truncation cross file boundaries.
const nodeConfig = `process.roles=broker,controller
controller.listener.names=CONTROLLER
default.replication.factor=3
min.insync.replicas=2
offsets.topic.num.partitions=6
transaction.state.log.num.partitions=6
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=3000
replica.lag.time.max.ms=3000
leader.imbalance.check.interval.seconds=5
log.retention.check.interval.ms=2000
log.cleaner.backoff.ms=2000
group.initial.rebalance.delay.ms=0
group.consumer.heartbeat.interval.ms=500
group.consumer.session.timeout.ms=6000
metadata.log.max.record.bytes.between.snapshots=65536
`

// cluster is a set of nodes, each with a host and a volume of its own.
type cluster struct {
	t       *testing.T
	network *wan.Network
	nodes   []*node
	admin   *kadm.Client

	certificates *secured.Certificates // nil unless the cluster is secured
	store        *objectStore          // nil unless the topics are tiered

	// hasSkippedCorrupt is set once moldau log repair may have replaced records of this round with empty batches.
	hasSkippedCorrupt atomic.Bool
}

type node struct {
	t       *testing.T
	id      int
	network *wan.Network
	volume  string
	config  string // path of the properties file
	logPath string

	process *process.Process // nil while the test has stopped the node
	// isDamaged is true while the node's disk is faulty. It may then refuse to run, and gets a new disk.
	isDamaged bool
}

// startCluster starts the nodes and waits until they are healthy. Their output goes to files in dir.
func startCluster(t *testing.T, dir string) *cluster {
	c := &cluster{t: t, network: newNetwork(t)}
	if os.Getenv("CHAOS_SECURE") != "" {
		c.certificates = startRotation(t, dir)
	}
	if os.Getenv(tieredEnv) != "" {
		c.store = startObjectStore(t)
	}
	for id := 1; id <= nodeCount; id++ {
		n := &node{
			t:       t,
			id:      id,
			network: c.network,
			volume:  subject.MountVolume(t, volumeMiB),
			config:  filepath.Join(dir, fmt.Sprintf("node%d.properties", id)),
			logPath: filepath.Join(dir, fmt.Sprintf("node%d.log", id)),
		}
		config := fmt.Sprintf("listeners=PLAINTEXT://%s,CONTROLLER://%s:9093\n", n.address(), hostIP(id))
		if c.certificates != nil {
			config = c.securedConfig(id)
		}
		config += fmt.Sprintf("controller.quorum.voters=1@%s:9093,2@%s:9093,3@%s:9093\n",
			hostIP(1), hostIP(2), hostIP(3))
		config += strings.Join(history.QueueBrokerConfig(), "\n") + "\n"
		if c.store != nil {
			config += c.store.nodeConfig(id)
		}
		must(t, os.WriteFile(n.config,
			fmt.Appendf(nil, "%snode.id=%d\nlog.dirs=%s\n%s", nodeConfig, id, n.dataDir(), config), 0o644))
		subject.WriteTinyJournal(t, n.dataDir())
		n.start()
		t.Cleanup(func() {
			if n.process != nil && t.Failed() {
				n.signal(syscall.SIGQUIT) // appends the goroutine stacks to the log
				n.signal(syscall.SIGCONT)
				n.process.Wait()
			}
			n.kill()
			if t.Failed() {
				_ = os.CopyFS(filepath.Join(dir, fmt.Sprint("data", id)), os.DirFS(n.dataDir()))
			}
		})
		c.nodes = append(c.nodes, n)
	}
	c.admin = kadm.NewClient(c.newClient())
	t.Cleanup(c.admin.Close)
	c.awaitHealthy()
	if c.certificates != nil {
		c.authorizeClients()
	}
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) bootstrap() string {
	var addresses []string
	for _, n := range c.nodes {
		addresses = append(addresses, n.address())
	}
	return strings.Join(addresses, ",")
}

// newClient returns a franz-go client that notices failures quickly. The caller closes it.
func (c *cluster) newClient(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(clientOptions(c.bootstrap(), adminUser), opts...)...)
	must(c.t, err)
	return client
}

func (n *node) address() string { return hostIP(n.id) + ":9092" }
func (n *node) dataDir() string { return filepath.Join(n.volume, "data") }
func (n *node) String() string  { return fmt.Sprint("node ", n.id) }

// start starts the process and does not wait for it to be ready.
func (n *node) start() { n.startBinary(subject.NewCommand(n.t, context.Background()).Path) }

// startBinary is like start for a given binary and additional environment variables.
func (n *node) startBinary(path string, environment ...string) {
	out, err := os.OpenFile(n.logPath, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	must(n.t, err)
	defer out.Close()
	command := exec.Command(path, "serve", "--config", n.config)
	n.network.Place(n.id, command)
	command.Env = append(process.Environment(), environment...)
	command.Stdout, command.Stderr = out, out
	n.process, err = process.Start(command)
	must(n.t, err)
}

func (n *node) signal(s syscall.Signal) { _ = n.process.Signal(s) } // checkRunning reports an exit

// hasExited reports whether the process has ended although the test has not stopped it.
func (n *node) hasExited() bool { return n.process != nil && n.process.HasExited() }

// checkRunning fails the test if the process has exited by itself.
func (n *node) checkRunning() {
	if n.hasExited() && !n.t.Failed() {
		n.t.Fatalf("%s exited by itself (%s); see %s", n, n.process.Wait(), n.logPath)
	}
}

// replaceRejectedDisk starts a damaged node with an empty disk if it has refused to run.
func (n *node) replaceRejectedDisk() {
	if !n.isDamaged || !n.hasExited() {
		return
	}
	n.t.Logf("%s has exited (%s) and gets an empty disk", n, n.process.Wait())
	n.isDamaged = false
	must(n.t, os.RemoveAll(n.dataDir()))
	n.start()
}

func (n *node) kill() {
	if n.process != nil {
		n.checkRunning()
		n.process.Kill()
		n.process = nil
	}
}

// stop shuts the node down with SIGTERM.
func (n *node) stop() {
	if !n.process.Terminate(time.Minute) {
		n.t.Fatalf("%s did not stop within a minute", n)
	}
	if state := n.process.Wait(); !state.Success() {
		n.t.Fatalf("%s ended with %s after SIGTERM; see %s", n, state, n.logPath)
	}
	n.process = nil
}

// await retries check until it returns nil, and fails the test after recoveryTimeout.
func (c *cluster) await(condition string, check func(context.Context) error) {
	c.t.Helper()
	poll.Every(100*time.Millisecond).For(recoveryTimeout).UntilNoError(c.t, condition, func() error {
		for _, n := range c.nodes {
			n.replaceRejectedDisk()
			if !n.isDamaged {
				n.checkRunning()
			}
		}
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		defer cancel()
		return check(ctx)
	})
}

// awaitHealthy waits until every node reports all replicas in sync, and all voters are caught up.
func (c *cluster) awaitHealthy() {
	c.t.Helper()
	c.await("the cluster is healthy", func(ctx context.Context) error {
		client := c.newClient()
		defer client.Close()
		var first string
		for i, seed := range client.SeedBrokers() {
			leaders, err := checkReplicas(ctx, seed)
			if err != nil {
				return fmt.Errorf("%s: %w", c.nodes[i], err)
			}
			if i == 0 {
				first = leaders
			} else if leaders != first {
				return errors.New("the nodes disagree about leaders")
			}
		}
		_, err := subject.ActiveController(ctx, client, nodeCount)
		return err
	})
}

// checkReplicas returns an error unless the broker reports every replica in sync. It returns the
// leaders and their epochs as text.
func checkReplicas(ctx context.Context, broker *kgo.Broker) (leaders string, err error) {
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, broker)
	if err != nil {
		return "", err
	}
	if len(resp.Brokers) != nodeCount {
		return "", fmt.Errorf("%d live brokers", len(resp.Brokers))
	}
	var lines []string
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			line := fmt.Sprintf("%s-%d has leader %d in epoch %d", *t.Topic, p.Partition, p.Leader, p.LeaderEpoch)
			if p.Leader < 0 || len(p.ISR) != len(p.Replicas) {
				return "", fmt.Errorf("%s and ISR %v", line, p.ISR)
			}
			lines = append(lines, line)
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n"), nil
}

// compareReplicas returns an error unless all nodes hold the same bytes for every partition of the
// topics. It reads the segment files, so that it does not depend on the broker.
func (c *cluster) compareReplicas(ctx context.Context, topics ...string) (compared int, err error) {
	details, err := c.admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return 0, err
	}
	for _, topic := range details {
		for p := range topic.Partitions {
			name := fmt.Sprintf("%s-%d", topic.Topic, p)
			var first []byte
			for i, n := range c.nodes {
				log, err := n.readLog(name)
				if err != nil {
					return 0, err
				}
				if i == 0 {
					first = log
				} else if !bytes.Equal(log, first) {
					return 0, fmt.Errorf("%s differs: %d bytes on %s, %d bytes on %s",
						name, len(first), c.nodes[0], len(log), n)
				}
			}
			compared += len(first)
		}
	}
	return compared, nil
}

// readLog returns the concatenated segments of the partitions whose names match a pattern.
func (n *node) readLog(partition string) (log []byte, err error) {
	segments, _ := filepath.Glob(filepath.Join(n.dataDir(), partition, "*.log")) // sorted; the pattern is valid
	for _, name := range segments {
		b, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		log = append(log, b...)
	}
	return log, nil
}
