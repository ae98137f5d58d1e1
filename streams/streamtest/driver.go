// Package streamtest runs a topology in a test: without brokers, on a clock that the test turns, and all the same through everything that
// the library does in production. Transactions are committed, and after Crash and Restart stores and positions are found again.
//
//	d := streamtest.New(t, topology)
//	lines := streamtest.Input(d, "lines", serde.String, serde.String)
//	counts := streamtest.Output(d, "word-counts", serde.String, serde.Int64)
//	lines.Send("", "the river and the sea")
//	if got := streamtest.Latest(counts); got["the"] != 2 { … }
//
// What is sent is processed and committed when the test looks at something, turns the clock, or calls Run: all at once, as one commit.
// Tables that send on a row once for each commit do so for each of these.
package streamtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/state"
)

// Driver runs a topology for a test. It is used by one goroutine.
type Driver struct {
	t        testing.TB
	cluster  *autoCreateCluster
	plan     *run.Plan
	config   run.Config
	instance *run.Instance
	kill     context.CancelFunc // ends the process as it stands
	now      time.Time
	flush    []func() error // of the inputs
	topics   []string       // that are there at the start, besides those that the topology names
}

// Option says how a driver is to be.
type Option func(*Driver)

// Partitions is how many partitions the topics have that the topology reads and writes; default 1.
func Partitions(n int) Option { return func(d *Driver) { d.cluster.numPartitions = int32(n) } }

// Topics are there when the application starts, for sources that read by a pattern. Others that Input names come later, and are found once half a
// minute has passed on the driver's clock.
func Topics(names ...string) Option { return func(d *Driver) { d.topics = names } }

// StartAt sets the clock; default the beginning of 2020, UTC.
func StartAt(now time.Time) Option { return func(d *Driver) { d.now = now } }

// Trace writes a line for each record that an operator sends on: its name, and key=value@timestamp.
func Trace(to io.Writer) Option {
	return func(d *Driver) {
		d.config.Trace = func(node string, record any) { fmt.Fprintln(to, node, record) }
	}
}

// application names the topics that the topology makes for itself.
const application = "streamtest"

// New starts a topology. It ends with the test.
func New(t testing.TB, topology *streams.Topology, opts ...Option) *Driver {
	t.Helper()
	d := &Driver{t: t, cluster: &autoCreateCluster{Cluster: memory.New(), numPartitions: 1}, plan: topology.Plan(), now: time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)}
	d.cluster.Now = func() time.Time { return d.now }
	d.config = run.Config{Application: application, InstanceID: "p", CommitInterval: forever, ExactlyOnce: true, Engine: state.NewMemory(),
		SessionTimeout: forever, RebalanceTimeout: forever}
	for _, o := range opts {
		o(d)
	}
	if _, err := d.cluster.Partitions(t.Context(), d.topics); err != nil {
		t.Fatal(err)
	}
	d.startInstance()
	return d
}

// forever is longer than any test.
const forever = 1000 * time.Hour

func (d *Driver) startInstance() {
	d.t.Helper()
	ctx, kill := context.WithCancel(d.t.Context())
	d.instance, d.kill = run.New(d.cluster, d.plan, d.config), kill
	if err := d.instance.StartManual(ctx); err != nil {
		d.t.Fatal(err)
	}
}

// Run processes what was sent, and commits. The error is one that would end an application, such as that of a function of the topology.
func (d *Driver) Run() error {
	for _, flush := range d.flush {
		if err := flush(); err != nil {
			return err
		}
	}
	return d.instance.RunUntilIdle(d.now)
}

func (d *Driver) mustRun() {
	d.t.Helper()
	if err := d.Run(); err != nil {
		d.t.Fatal(err)
	}
}

// Now is the time on the driver's clock.
func (d *Driver) Now() time.Time { return d.now }

// Advance processes what was sent, turns the clock and does what is due then.
func (d *Driver) Advance(by time.Duration) {
	d.t.Helper()
	d.mustRun()
	d.now = d.now.Add(by)
	d.mustRun()
}

// Rebalance has the process lose its tasks and get them again, as when others join the application and leave it: processors are closed, and new
// ones begin with what is in the stores.
func (d *Driver) Rebalance() {
	d.t.Helper()
	d.mustRun()
	if err := d.instance.Rebalance(d.now); err != nil {
		d.t.Fatal(err)
	}
	d.mustRun()
}

// Restart stops the process in good order and starts one on another machine: its stores come back from their changelogs.
func (d *Driver) Restart() {
	d.t.Helper()
	d.mustRun()
	d.kill()
	d.config.Engine = state.NewMemory()
	d.startInstance()
}

// Crash kills the process at the worst of moments: everything that was sent is processed and written, and not committed. Another one
// starts on the same machine, finds what was committed in its stores, and does the rest anew.
func (d *Driver) Crash() {
	d.t.Helper()
	killed := errors.New("killed")
	d.cluster.Fail = func(request string, _ bool) error {
		if request != "EndTxn" {
			return nil
		}
		d.kill()
		return killed
	}
	if err := d.Run(); err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, killed) {
		d.t.Fatal(err)
	}
	d.kill() // where there was nothing to commit
	d.cluster.Fail = nil
	d.startInstance()
}

// autoCreateCluster is a cluster where every topic of the world outside is there.
type autoCreateCluster struct {
	*memory.Cluster
	numPartitions int32
}

func (c *autoCreateCluster) Partitions(ctx context.Context, names []string) (map[string]int32, error) {
	for _, name := range names {
		if strings.HasPrefix(name, application+"-") {
			continue // those the application makes
		}
		if err := c.CreateTopics(ctx, []cluster.Topic{{Name: name, Partitions: c.numPartitions}}); err != nil {
			return nil, err
		}
	}
	return c.Cluster.Partitions(ctx, names)
}

// append puts a batch into a partition as a producer would that is not ours.
func (c *autoCreateCluster) append(at moldau.TopicPartition, b record.Batch) error {
	results, err := c.Produce(context.Background(), "", []cluster.Batch{{TopicPartition: at, Records: b}})
	if err != nil {
		return err
	}
	return cluster.ErrorFor(results[0].Code, "append to %v", at)
}
