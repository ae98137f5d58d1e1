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
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/store/objectstore/memstore"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// Cluster is a running cluster. Its brokers have the IDs 1, 2 and so on. Its methods are safe for
// concurrent use. Those that take a testing.TB fail that test on an error, or after two minutes.
type Cluster struct {
	cluster *cluster.Cluster
}

// Option configures a Cluster.
type Option func(*options)

type options cluster.Options

// Brokers sets the number of brokers. The default is 1. With three or more, topics have three
// replicas and min.insync.replicas is 2, so the cluster survives the loss of one broker.
func Brokers(n int) Option { return func(o *options) { o.Brokers = n } }

// Config sets broker configs, each as "key=value", such as "auto.create.topics.enable=false". An
// unknown key is an error.
func Config(configs ...string) Option {
	return func(o *options) { o.Configs = append(o.Configs, configs...) }
}

// TieredStorage gives the brokers a shared object store in memory, so that topics can have
// remote.storage.enable=true. Retention is then checked every 100 ms, unless a later Config says
// otherwise.
func TieredStorage() Option {
	return func(o *options) {
		o.ObjectStore = memstore.New()
		// The URL enables tiered storage. ObjectStore replaces the store that it names.
		o.Configs = append(o.Configs, "moldau.remote.storage.url=file:///moldautest",
			"log.retention.check.interval.ms=100")
	}
}

// Topics creates topics with the given number of partitions.
func Topics(partitions int, names ...string) Option {
	return func(o *options) {
		for _, name := range names {
			o.Topics = append(o.Topics, cluster.Topic{Name: name, Partitions: partitions})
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
			for i, log := range c.cluster.Logs() {
				t.Logf("moldautest: log of broker %d:\n%s", i+1, log)
			}
		}
		c.Close()
	})
	return c
}

// New is like [Start], for a TestMain that shares one cluster among tests. The caller must call
// Close.
func New(opts ...Option) (*Cluster, error) {
	o := options{Brokers: 1}
	for _, opt := range opts {
		opt(&o)
	}
	started, err := cluster.New(cluster.Options(o))
	if err != nil {
		return nil, err
	}
	return &Cluster{cluster: started}, nil
}

// Close kills the brokers and waits until their goroutines have ended.
func (c *Cluster) Close() { c.cluster.Close() }

// Addrs returns the host:port of each broker, in the order of their IDs. A broker keeps its address
// when it restarts.
func (c *Cluster) Addrs() []string { return c.cluster.Addrs() }

// Bootstrap returns the addresses separated by commas, as in bootstrap.servers.
func (c *Cluster) Bootstrap() string { return strings.Join(c.Addrs(), ",") }

// Kill ends a broker as kill -9 does. Its connections close without notice, and its disk keeps
// everything that it has written. Kill does nothing if the broker is down.
func (c *Cluster) Kill(t testing.TB, id int) {
	t.Helper()
	check(t, c.cluster.Kill(id))
}

// Stop shuts a broker down as SIGTERM does: it first hands its partitions to other brokers. Stop
// does nothing if the broker is down.
func (c *Cluster) Stop(t testing.TB, id int) {
	t.Helper()
	check(t, c.cluster.Stop(id))
}

// Restart starts brokers with their data and waits until they serve clients. It first kills those
// that are running. A broker can start only together with a majority of the cluster, so pass several
// IDs if more than half are down.
func (c *Cluster) Restart(t testing.TB, id int, more ...int) {
	t.Helper()
	check(t, c.cluster.Restart(append([]int{id}, more...)...))
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("moldautest: %v", err)
	}
}
