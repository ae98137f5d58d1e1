// Package cluster runs real brokers inside the process of a test.
//
// A [Cluster] has loopback ports and in-memory disks, and its brokers can be killed and restarted.
// Package moldautest offers it to users. [StartBroker] runs a single broker, for a test that inspects
// its files or chooses its environment. Such brokers form a cluster through their configs.
//
// Package machine runs the brokers of a Cluster. The tests of package broker use it directly: they
// cannot import this package, because it imports theirs.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/testkit/poll"
)

// Timeout limits each method that waits for the brokers.
const Timeout = 2 * time.Minute

// Cluster is a running cluster. Its brokers have the IDs 1, 2 and so on. Its methods are safe for
// concurrent use.
type Cluster struct {
	nodes []*node
}

// Options configures a Cluster.
type Options struct {
	Brokers     int      // at least 1
	Configs     []string // of every broker, each as "key=value"
	Topics      []Topic
	ObjectStore objectstore.Store // replaces the configured remote store; may be nil
}

// New starts a cluster and returns when all brokers and topics are ready. The caller must call Close.
func New(o Options) (*Cluster, error) {
	c := &Cluster{}
	if err := c.start(o); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(o Options) error {
	if o.Brokers < 1 {
		return fmt.Errorf("invalid number of brokers %d: a cluster needs at least 1", o.Brokers)
	}
	var voters []string
	for id := 1; id <= o.Brokers; id++ {
		n, err := newNode(id)
		if err != nil {
			return err
		}
		n.objects = o.ObjectStore
		c.nodes = append(c.nodes, n)
		voters = append(voters, fmt.Sprintf("%d@%s", id, n.controller.address))
	}
	replicas := min(3, o.Brokers)
	configs := append([]string{
		"controller.quorum.voters=" + strings.Join(voters, ","),
		fmt.Sprint("default.replication.factor=", replicas), fmt.Sprint("min.insync.replicas=", max(1, replicas-1)),
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
		"group.initial.rebalance.delay.ms=0", "log.cleaner.dedupe.buffer.size=2097152",
	}, o.Configs...)
	for _, n := range c.nodes {
		if err := n.configure(configs); err != nil {
			return err
		}
	}
	if err := c.launch(c.nodes); err != nil {
		return err
	}
	return c.CreateTopics(o.Topics...)
}

// launch starts the nodes and waits until they serve clients and know each other. It fails
// as soon as any of them exits, because the others may be waiting for that one.
func (c *Cluster) launch(nodes []*node) error {
	var waiters sync.WaitGroup
	defer waiters.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	errs := make(chan error, len(nodes))
	for _, n := range nodes {
		p := n.launch()
		waiters.Go(func() {
			_, err := p.AwaitReady(ctx)
			errs <- err
		})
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
		n.Kill()
	}
	for _, n := range c.nodes {
		n.Wait()
		n.client.release() // the ports stay reserved across restarts, until now
		n.controller.release()
	}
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

// Logs returns the last lines that each broker has logged, in the order of their IDs.
func (c *Cluster) Logs() []string {
	logs := make([]string, len(c.nodes))
	for i, n := range c.nodes {
		logs[i] = n.log.String()
	}
	return logs
}

// Kill ends a broker as SIGKILL does, unless it is down. Its disk keeps everything written.
func (c *Cluster) Kill(id int) error {
	n, err := c.node(id)
	if err != nil {
		return err
	}
	n.Kill()
	return nil
}

// Stop shuts a broker down as SIGTERM does, unless it is down.
func (c *Cluster) Stop(id int) error {
	n, err := c.node(id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	return n.Stop(ctx)
}

// Restart kills the brokers, starts them with their data and waits until they serve clients. Unless
// a majority of the cluster would then be running, it fails and leaves them down.
func (c *Cluster) Restart(ids ...int) error {
	var nodes []*node
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		n, err := c.node(id)
		if err != nil {
			return err
		}
		nodes = append(nodes, n)
	}
	for _, n := range nodes {
		n.Kill()
	}
	if up := len(c.running()) + len(nodes); up <= len(c.nodes)/2 { // a killed node is down at once
		return fmt.Errorf("cannot restart with %d of %d brokers: pass the IDs of a majority to Restart",
			up, len(c.nodes))
	}
	return c.launch(nodes)
}

func (c *Cluster) node(id int) (*node, error) {
	if id < 1 || id > len(c.nodes) {
		return nil, fmt.Errorf("no broker has the ID %d: the IDs are 1 to %d", id, len(c.nodes))
	}
	return c.nodes[id-1], nil
}

// running returns the nodes that are up.
func (c *Cluster) running() []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return !n.IsUp() })
}

// await calls try until it returns nil, and returns its last error after the timeout.
func await(goal string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	var cause error // the last error that says more than that the time is up
	succeeded := poll.Every(10 * time.Millisecond).For(Timeout).Wait(func() bool {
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
