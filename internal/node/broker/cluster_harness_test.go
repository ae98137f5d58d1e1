package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/kit/env/memnet"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/testkit/machine"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
)

// clusterDeadline limits every wait of a test cluster.
const clusterDeadline = time.Minute

const clientHost = "10.0.1.1"

// kafkaDefaults let a test go on with a single replica, unless it asks for more.
var kafkaDefaults = []string{"default.replication.factor=1", "min.insync.replicas=1"}

// unsynced makes topics, and brokersUnsynced all of them, acknowledge records that a power loss can take.
const (
	unsynced        = "flush.messages=1000000"
	brokersUnsynced = "log.flush.interval.messages=1000000"
)

// testCluster connects machines of package machine by an in-memory network, and reads the state of
// their brokers directly. It works in real time and inside testing/synctest. Its methods must be called
// by the test's goroutine. The logs of all nodes are printed if the test fails.
type testCluster struct {
	t     *testing.T
	net   *memnet.Network
	nodes []*testNode // node i+1 is on host 10.0.0.(i+1)

	lingerContext func(context.Context) (context.Context, context.CancelFunc) // see Options
}

// testNode is one machine of a testCluster.
type testNode struct {
	*machine.Machine[Broker]
	host   string
	config []string          // key=value for the next start; a later element overrides an earlier one
	store  objectstore.Store // replaces the configured remote store; may be nil
	log    process.Output

	expectsPanic bool // the test makes the node recover from one
}

// startCluster starts a new cluster of n nodes and waits until each knows that all are active.
func startCluster(t *testing.T, n int, overrides ...string) *testCluster {
	t.Helper()
	c := newCluster(t, n, overrides...)
	c.start(c.ids()...)
	c.awaitBrokers(n)
	return c
}

// newCluster configures n nodes that are brokers and initial voters, and starts none of them.
func newCluster(t *testing.T, n int, overrides ...string) *testCluster {
	c := &testCluster{t: t, net: memnet.New()}
	var voters []string
	for id := 1; id <= n; id++ {
		voters = append(voters, fmt.Sprintf("%d@10.0.0.%[1]d:9093", id))
	}
	for id := 1; id <= n; id++ {
		c.addNode(append([]string{
			fmt.Sprintf("node.id=%d", id),
			fmt.Sprintf("listeners=PLAINTEXT://10.0.0.%d:9092,CONTROLLER://10.0.0.%[1]d:9093", id),
			"controller.listener.names=CONTROLLER", "controller.quorum.voters=" + strings.Join(voters, ","),
		}, overrides...)...)
	}
	t.Cleanup(c.close)
	return c
}

// addNode adds a machine with a default configuration and returns its number, without starting it.
func (c *testCluster) addNode(overrides ...string) ident.BrokerID {
	id := ident.BrokerID(len(c.nodes) + 1)
	host := fmt.Sprintf("10.0.0.%d", id)
	n := &testNode{host: host}
	n.config = append([]string{
		"log.dirs=" + machine.DataDir, "listeners=PLAINTEXT://" + host + ":9092", "moldau.http.listener=" + host + ":9644",
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
		"group.initial.rebalance.delay.ms=0",
		"log.cleaner.dedupe.buffer.size=2097152",
	}, slices.Concat(kafkaDefaults, overrides)...)
	var err error
	if n.Machine, err = machine.New[Broker](fmt.Sprint("node ", id), &n.log); err != nil {
		c.t.Fatal(err)
	}
	n.Disk.LikeWindows = id%2 == 0 // so that each test of a cluster covers both kinds of disk
	c.nodes = append(c.nodes, n)
	return id
}

func (c *testCluster) close() {
	for _, id := range c.running() {
		c.kill(id)
	}
	c.net.Heal()
	for i, n := range c.nodes {
		n.Wait()
		if strings.Contains(n.log.String(), "panicked") != n.expectsPanic { // the server and the coordinators recover
			c.t.Errorf("node %d has recovered from a panic: %v", i+1, !n.expectsPanic)
		}
	}
	for i, n := range c.nodes {
		if c.t.Failed() {
			c.t.Logf("log of node %d:\n%s", i+1, n.log.String())
		}
	}
}

func (c *testCluster) node(id ident.BrokerID) *testNode { return c.nodes[id-1] }

// runningNode is like node, but fails the test if the node is down.
func (c *testCluster) runningNode(id ident.BrokerID) *testNode {
	c.t.Helper()
	if !c.node(id).IsUp() {
		c.t.Fatalf("node %d is down", id)
	}
	return c.node(id)
}

func (c *testCluster) ids() (ids []ident.BrokerID) {
	for i := range c.nodes {
		ids = append(ids, ident.BrokerID(i+1))
	}
	return ids
}

// running returns the nodes that have been launched and not stopped.
func (c *testCluster) running() []ident.BrokerID {
	return slices.DeleteFunc(c.ids(), func(id ident.BrokerID) bool { return !c.node(id).IsUp() })
}

// serving returns the nodes that have finished starting.
func (c *testCluster) serving() (all []*Broker) {
	for _, n := range c.nodes {
		if b := n.Server(); b != nil {
			all = append(all, b)
		}
	}
	return all
}

// launch starts a node and does not wait for it.
func (c *testCluster) launch(id ident.BrokerID) {
	c.t.Helper()
	n := c.node(id)
	settings, err := config.Load(config.Sources{Flags: n.config, Files: nodeFiles{n.Disk}})
	if err != nil || n.IsUp() {
		c.t.Fatalf("node %d is running or has an invalid configuration: %v", id, err)
	}
	network, store := connectStore(c.net.NewProcess(n.host), n.store)
	n.Launch(network, func(ctx context.Context, e env.Env, l *slog.Logger, ready func(*Broker)) error {
		opt := Options{
			Env:           e,
			Logger:        l,
			Static:        settings.Static(),
			Resolver:      settings.Resolver(),
			ObjectStore:   store,
			LingerContext: c.lingerContext,
		}
		return runWithRejoins(ctx, opt, ready)
	})
}

// start launches the nodes that are down and waits until all the given nodes are serving.
func (c *testCluster) start(ids ...ident.BrokerID) {
	c.t.Helper()
	for _, id := range ids {
		if !c.node(id).IsUp() {
			c.launch(id)
		}
	}
	for _, id := range ids {
		c.broker(id)
	}
}

// broker returns a node that has been launched, once it is serving.
func (c *testCluster) broker(id ident.BrokerID) *Broker {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clusterDeadline)
	defer cancel()
	b, err := c.runningNode(id).Process().AwaitReady(ctx)
	if err != nil {
		c.t.Fatal(err)
	}
	return b
}

// awaitExit waits until a node has ended by itself, and returns its error.
func (c *testCluster) awaitExit(id ident.BrokerID) error {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clusterDeadline)
	defer cancel()
	err := c.runningNode(id).AwaitExit(ctx)
	if errors.Is(err, machine.ErrStillRunning) {
		c.t.Fatal(err)
	}
	return err
}

// stop shuts a node down as SIGTERM does.
func (c *testCluster) stop(id ident.BrokerID) {
	c.t.Helper()
	c.runningNode(id).Process().Terminate()
	if err := c.awaitExit(id); err != nil {
		c.t.Fatalf("node %d: %v", id, err)
	}
}

// kill ends a node as SIGKILL does: its sockets close, and its disk keeps everything written.
func (c *testCluster) kill(id ident.BrokerID) { c.runningNode(id).Kill() }

// powerOff is like kill, but the machine reboots and loses the data that was not synced.
func (c *testCluster) powerOff(id ident.BrokerID) {
	c.runningNode(id).Crash(memfs.None, 0 /* seed */)
	c.node(id).Reboot()
}

// wipe gives a node that is down an empty disk.
func (c *testCluster) wipe(id ident.BrokerID) {
	if err := c.node(id).Wipe(); err != nil {
		c.t.Fatal(err)
	}
}

// isolate blocks the traffic between a node and all other nodes, until net.Heal. Clients still reach it.
func (c *testCluster) isolate(id ident.BrokerID) {
	for _, other := range c.nodes {
		if host := c.node(id).host; other.host != host {
			c.net.Block(host, other.host)
			c.net.Block(other.host, host)
		}
	}
}

// dial connects from the clients' machine.
func (c *testCluster) dial(ctx context.Context, _, address string) (net.Conn, error) {
	conn, err := c.net.NewProcess(clientHost).Dial(ctx, address)
	if err != nil {
		// franz-go redials a dead transaction coordinator without a backoff, which would keep the
		// clock of synctest from advancing.
		<-time.After(20 * time.Millisecond)
	}
	return conn, err
}

// client returns a client that knows all nodes.
func (c *testCluster) client(opts ...kgo.Opt) *kgo.Client {
	c.t.Helper()
	var seeds []string
	for _, n := range c.nodes {
		seeds = append(seeds, n.host+":9092")
	}
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(seeds...), kgo.Dialer(c.dial), kgo.MetadataMinAge(20 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }), kgo.RequestRetries(1000),
		kgo.AlwaysRetryEOF(), // a kill may precede the first response on a connection
	}, opts...)...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(client.Close)
	return client
}

// context returns a context that ends after clusterDeadline.
func (c *testCluster) context() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), clusterDeadline)
	c.t.Cleanup(cancel)
	return ctx
}

// createTopic creates a topic with key=value configs and waits until all serving nodes know it.
func (c *testCluster) createTopic(name string, partitions int32, replicas int16, configs ...string) {
	c.t.Helper()
	byKey := make(map[string]*string)
	for _, pair := range configs {
		key, value, _ := strings.Cut(pair, "=")
		byKey[key] = &value
	}
	var seeds []string // the client does not retry an admin request after several failed dials
	for _, b := range c.serving() {
		if b.config.IsBroker() {
			seeds = append(seeds, b.Info().Bootstrap)
		}
	}
	admin, ctx := kadm.NewClient(c.client(kgo.SeedBrokers(seeds...))), c.context()
	defer admin.Close()
	_, err := admin.CreateTopic(ctx, partitions, replicas, byKey, name)
	for errors.Is(err, kerr.RequestTimedOut) { // the outcome is unknown if the controller has just died
		_, err = admin.CreateTopic(ctx, partitions, replicas, byKey, name)
		if errors.Is(err, kerr.TopicAlreadyExists) {
			err = nil
		}
	}
	if err != nil {
		c.t.Fatalf("create topic %s: %v", name, err)
	}
	c.awaitImages("topic "+name+" exists", func(im *metadata.Image) bool { return im.Topic(name) != nil })
}

// produce writes the values to partition 0 with acks=all.
func (c *testCluster) produce(topic string, values ...string) {
	c.t.Helper()
	client := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer client.Close()
	for _, v := range values {
		if err := client.ProduceSync(c.context(), &kgo.Record{Topic: topic, Value: []byte(v)}).FirstErr(); err != nil {
			c.t.Fatalf("produce %q to %s: %v", v, topic, err)
		}
	}
}

// expectRecords checks that partition 0 starts with the given values.
func (c *testCluster) expectRecords(topic string, want ...string) {
	c.t.Helper()
	client := c.client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
	defer client.Close()
	var got []string
	for ctx := c.context(); len(got) < len(want) && ctx.Err() == nil; {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if !slices.Equal(got[:min(len(got), len(want))], want) {
		c.t.Fatalf("topic %s has the records %q, want %q", topic, got, want)
	}
}

// await polls until ok returns true.
func (c *testCluster) await(what string, ok func() bool) {
	c.t.Helper()
	poll.Every(5*time.Millisecond).For(clusterDeadline).Until(c.t, what, ok)
}

// awaitImages waits until the metadata of every serving node satisfies ok.
func (c *testCluster) awaitImages(what string, ok func(*metadata.Image) bool) {
	c.t.Helper()
	c.await(what, func() bool {
		return !slices.ContainsFunc(c.serving(), func(b *Broker) bool { return !ok(b.cluster.Image()) })
	})
}

// awaitBrokers waits until every serving node knows exactly n active brokers.
func (c *testCluster) awaitBrokers(n int) {
	c.t.Helper()
	c.awaitImages(fmt.Sprintf("%d brokers are active", n), func(im *metadata.Image) bool {
		return len(slices.DeleteFunc(slices.Collect(im.Brokers()), func(b *metadata.Broker) bool {
			return !b.Active()
		})) == n
	})
}

// awaitISR waits until every serving node knows n in-sync replicas of the partition.
func (c *testCluster) awaitISR(topic string, partition int32, n int) {
	c.t.Helper()
	c.awaitImages(fmt.Sprintf("%s-%d has %d in-sync replicas", topic, partition, n), func(im *metadata.Image) bool {
		p := im.Partition(moldau.TopicPartition{Topic: topic, Partition: partition})
		return p != nil && len(p.ISR) == n
	})
}

// activeController waits until a serving node is the active controller, and returns it. Among several
// that believe so, it returns the one with the latest epoch.
func (c *testCluster) activeController() (active *Broker) {
	c.t.Helper()
	c.await("there is an active controller", func() bool {
		for _, b := range c.serving() {
			if b.cluster.IsActive() && (active == nil || b.cluster.Quorum().Epoch > active.cluster.Quorum().Epoch) {
				active = b
			}
		}
		return active != nil
	})
	return active
}

// controller returns the node ID of activeController.
func (c *testCluster) controller() ident.BrokerID {
	c.t.Helper()
	return c.activeController().config.NodeID
}

// leader waits until the active controller knows a running leader of the partition, and returns it.
func (c *testCluster) leader(topic string, partition int32) (leader ident.BrokerID) {
	c.t.Helper()
	c.await(fmt.Sprintf("%s-%d has a leader", topic, partition), func() bool {
		p := c.activeController().cluster.Image().Partition(moldau.TopicPartition{Topic: topic, Partition: partition})
		if p == nil {
			return false
		}
		leader = p.Leader
		return slices.Contains(c.running(), leader)
	})
	return leader
}
