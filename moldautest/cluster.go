// Package moldautest runs real Moldau brokers inside a Go test, for any code that uses Kafka:
//
//	func TestOrders(t *testing.T) {
//		cluster := moldautest.Start(t, moldautest.Topics(3, "orders"))
//		service := orders.New(cluster.Addrs())
//		…
//	}
//
// The brokers run the same code as `moldau serve`, in the test's process. They listen on free
// loopback ports, so other processes and clients in other languages can connect too. Their disks
// are in memory, and nothing remains after the test.
//
// [Brokers] starts a replicated cluster, whose brokers the test can kill, stop and restart. To test
// a topology of the streams library without brokers and with a manual clock, see package streamtest.
package moldautest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// timeout limits each method that waits for the brokers.
const timeout = 2 * time.Minute

// Cluster is a running cluster. Its brokers have the IDs 1, 2 and so on. Its methods are safe for
// concurrent use. Those that take a testing.TB fail that test on an error, or after two minutes.
type Cluster struct {
	nodes     []*node
	processes sync.WaitGroup // includes killed processes that have not ended yet
}

// Option configures a Cluster.
type Option func(*options)

type options struct {
	brokers int
	configs []string
	topics  []topicSpec
	objects objectstore.Store
}

// Brokers sets the number of brokers. The default is 1. With three or more, topics have three
// replicas and min.insync.replicas is 2, so the cluster survives the loss of one broker.
func Brokers(n int) Option { return func(o *options) { o.brokers = n } }

// Config sets broker configs, each as "key=value", such as "auto.create.topics.enable=false". An
// unknown key is an error.
func Config(configs ...string) Option {
	return func(o *options) { o.configs = append(o.configs, configs...) }
}

// TieredStorage gives the brokers a shared object store in memory, so that topics can have
// remote.storage.enable=true. Retention is then checked every 100 ms, unless a later Config says
// otherwise.
func TieredStorage() Option {
	return func(o *options) {
		o.objects = memstore.New()
		o.configs = append(o.configs, "moldau.remote.storage.url=file:///moldautest",
			"log.retention.check.interval.ms=100")
	}
}

// Topics creates topics with the given number of partitions.
func Topics(partitions int, names ...string) Option {
	return func(o *options) {
		for _, name := range names {
			o.topics = append(o.topics, topicSpec{name: name, partitions: partitions})
		}
	}
}

// Start runs a cluster until the test ends. It returns when all brokers and topics are ready. If the
// test fails, it logs the end of each broker's log.
func Start(t testing.TB, opts ...Option) *Cluster {
	t.Helper()
	c, err := New(opts...)
	check(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			for _, n := range c.nodes {
				t.Logf("moldautest: log of broker %d:\n%s", n.id, n.log.String())
			}
		}
		c.Close()
	})
	return c
}

// New is like [Start], for a TestMain that shares one cluster among tests. The caller must call
// Close.
func New(opts ...Option) (*Cluster, error) {
	o := options{brokers: 1}
	for _, opt := range opts {
		opt(&o)
	}
	c := &Cluster{}
	if err := c.start(o); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(o options) error {
	if o.brokers < 1 {
		return fmt.Errorf("invalid number of brokers %d: a cluster needs at least 1", o.brokers)
	}
	var voters []string
	for id := 1; id <= o.brokers; id++ {
		n, err := newNode(id)
		if err != nil {
			return err
		}
		n.objects = o.objects
		c.nodes = append(c.nodes, n)
		voters = append(voters, fmt.Sprintf("%d@%s", id, n.controller.address))
	}
	replicas := min(3, o.brokers)
	configs := append([]string{
		"controller.quorum.voters=" + strings.Join(voters, ","),
		fmt.Sprint("default.replication.factor=", replicas), fmt.Sprint("min.insync.replicas=", max(1, replicas-1)),
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
		"group.initial.rebalance.delay.ms=0", "log.cleaner.dedupe.buffer.size=2097152",
	}, o.configs...)
	for _, n := range c.nodes {
		if err := n.configure(configs); err != nil {
			return err
		}
	}
	if err := c.launch(c.nodes); err != nil {
		return err
	}
	return c.createTopics(o.topics)
}

// launch starts the nodes and waits until they serve clients and know each other.
func (c *Cluster) launch(nodes []*node) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	errs := make(chan error, len(nodes))
	for _, n := range nodes {
		p := n.launch(&c.processes)
		c.processes.Go(func() { errs <- p.awaitReady(ctx) })
	}
	for range nodes {
		if err := <-errs; err != nil {
			return err
		}
	}
	return c.awaitBrokers()
}

// Close kills the brokers and waits until their goroutines have ended.
func (c *Cluster) Close() {
	for _, n := range c.nodes {
		n.close()
	}
	c.processes.Wait()
}

// Addrs returns the host:port of each broker, in the order of their IDs. A broker keeps its address
// when it restarts.
func (c *Cluster) Addrs() []string {
	addrs := make([]string, len(c.nodes))
	for i, n := range c.nodes {
		addrs[i] = n.client.address
	}
	return addrs
}

// Bootstrap returns the addresses separated by commas, as in bootstrap.servers.
func (c *Cluster) Bootstrap() string { return strings.Join(c.Addrs(), ",") }

// Kill ends a broker as kill -9 does. Its connections close without notice, and its disk keeps
// everything that it has written. Kill does nothing if the broker is down.
func (c *Cluster) Kill(t testing.TB, id int) {
	t.Helper()
	c.node(t, id).kill()
}

// Stop shuts a broker down as SIGTERM does: it first hands its partitions to other brokers. Stop
// does nothing if the broker is down.
func (c *Cluster) Stop(t testing.TB, id int) {
	t.Helper()
	check(t, c.node(t, id).stop())
}

// Restart starts brokers with their data and waits until they serve clients. It first kills those
// that are running. A broker can start only together with a majority of the cluster, so pass several
// IDs if more than half are down.
func (c *Cluster) Restart(t testing.TB, id int, more ...int) {
	t.Helper()
	var nodes []*node
	for _, id := range slices.Compact(slices.Sorted(slices.Values(append([]int{id}, more...)))) {
		nodes = append(nodes, c.node(t, id))
	}
	for _, n := range nodes {
		n.kill()
	}
	if up := len(c.running()) + len(nodes); up <= len(c.nodes)/2 {
		check(t,
			fmt.Errorf("cannot restart with %d of %d brokers: pass the IDs of a majority to Restart", up, len(c.nodes)))
	}
	check(t, c.launch(nodes))
}

func (c *Cluster) node(t testing.TB, id int) *node {
	t.Helper()
	if id < 1 || id > len(c.nodes) {
		check(t, fmt.Errorf("no broker has the ID %d: the IDs are 1 to %d", id, len(c.nodes)))
	}
	return c.nodes[id-1]
}

// running returns the nodes that are up.
func (c *Cluster) running() []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return !n.isRunning() })
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("moldautest: %v", err)
	}
}

// await calls try until it returns nil, and returns its last error after the timeout.
func await(goal string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var cause error // the last error that says more than that the time is up
	succeeded := poll.Every(10 * time.Millisecond).For(timeout).Wait(func() bool {
		err := try(ctx)
		if cause == nil || !errors.Is(err, context.DeadlineExceeded) {
			cause = err
		}
		return err == nil
	})
	if !succeeded {
		return fmt.Errorf("timed out waiting until %s: %w", goal, cause)
	}
	return nil
}
