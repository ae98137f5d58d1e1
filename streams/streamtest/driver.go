// Package streamtest runs a topology in a test, without brokers and with a manual clock. It uses
// the production runtime on an in-memory cluster, so transactions are committed, and [Driver.Crash]
// and [Driver.Restart] exercise real recovery.
//
//	d := streamtest.New(t, topology)
//	lines := streamtest.Input(d, "lines", serde.String, serde.String)
//	counts := streamtest.Output(d, "word-counts", serde.String, serde.Int64)
//	lines.Send("", "the river and the sea")
//	if got := streamtest.Latest(counts); got["the"] != 2 { … }
//
// Topics have four partitions by default, so compare the output by key; see [Partitions]. Their tasks
// learn each other's event time at a commit. To make a record late, call d.Advance(0) before you send it.
//
// Sent records are processed when the test reads an output or store, advances the clock or calls
// [Driver.Run]. They are committed together, so a table that emits once per commit emits each
// modified row once per such call. Every value that is written to a store is decoded again, and a
// serde that loses data fails the test. So does a predicate, an extractor or a key selector that modifies
// the record that it has borrowed.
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
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

// Driver runs a topology for a test. It is not safe for concurrent use.
type Driver struct {
	t        testing.TB
	cluster  *autoCreateCluster
	plan     *taskrunner.Plan
	config   taskrunner.Config
	instance *taskrunner.Instance
	kill     context.CancelFunc // stops the instance without a commit
	now      time.Time
	flush    []func() error // one per InputTopic
	topics   []string       // created at startup, in addition to those that the topology names
}

// Option configures a Driver.
type Option func(*Driver)

// Partitions sets the partition count of the input and output topics. The default is 4, so that a test
// notices results that depend on one task seeing all keys. As in production, only the records of one key
// keep their order.
func Partitions(n int) Option { return func(d *Driver) { d.cluster.numPartitions = int32(n) } }

// Topics creates topics before the application starts, for pattern sources. Topics that Input
// creates later are discovered within 30 seconds on the driver's clock.
func Topics(names ...string) Option { return func(d *Driver) { d.topics = names } }

// StartAt sets the initial time. The default is 2020-01-01 00:00 UTC.
func StartAt(now time.Time) Option { return func(d *Driver) { d.now = now } }

// DetectFutureTimestamps compares timestamps with the driver's clock, as an application does with the
// wall clock: watermarks do not pass it, so no window closes and no row expires early.
// Without it, a test need not advance the clock along with its records.
func DetectFutureTimestamps() Option { return func(d *Driver) { d.config.UnrelatedClock = false } }

// IdleTimeout sets streams.Config.IdleTimeout, which is measured on the driver's clock. By default,
// a partition is idle as soon as its records have been processed, so a test need not write to all
// of them for windows to close. With a timeout, as in an application, a record moves the watermark
// only as far as the next record of its partition confirms, until that partition is idle.
func IdleTimeout(timeout time.Duration) Option {
	return func(d *Driver) { d.config.IdleTimeout = timeout }
}

// AdvanceWhenIdle sets streams.Config.AdvanceWhenIdle, so that Driver.Advance moves the watermarks.
func AdvanceWhenIdle() Option { return func(d *Driver) { d.config.AdvanceWhenIdle = true } }

// MaxTimestampLead sets streams.Config.MaxTimestampLead, which is measured from the driver's clock.
func MaxTimestampLead(lead time.Duration) Option {
	return func(d *Driver) { d.config.MaxTimestampLead = lead }
}

// Trace writes a line for each record that an operator emits: the operator's name and
// key=value@timestamp.
func Trace(to io.Writer) Option {
	return func(d *Driver) {
		d.config.Trace = func(node string, record any) { fmt.Fprintln(to, node, record) }
	}
}

// OnFailure sets streams.Config.OnFailure. The first nine retries of a failure happen at once, and
// later ones when the driver's clock has passed their backoff.
func OnFailure(f func(streams.Failure) streams.FailureAction) Option {
	return func(d *Driver) { d.config.OnFailure = d.plan.AdaptFailureHandler(f) }
}

const defaultPartitions = 4

// application is the application ID, which prefixes the internal topics.
const application = "streamtest"

// New starts a topology, which stops when the test ends. t may be nil outside a test, as in an
// Example function; the driver then panics where it would fail the test.
func New(t testing.TB, topology *streams.Topology, opts ...Option) *Driver {
	if t == nil {
		t = noTest{}
	}
	t.Helper()
	d := &Driver{
		t:       t,
		cluster: &autoCreateCluster{Cluster: memory.New(), numPartitions: defaultPartitions},
		plan:    taskrunner.PlanOf(topology),
		now:     time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC),
	}
	d.cluster.Now = func() time.Time { return d.now }
	d.config = taskrunner.Config{
		Application:      application,
		InstanceID:       "p",
		CommitInterval:   forever, // the driver decides when to commit
		ExactlyOnce:      true,
		Engine:           state.NewMemory(),
		SessionTimeout:   forever,
		RebalanceTimeout: forever,
		VerifyUserCode:   true,
		UnrelatedClock:   true, // timestamps are not compared with the clock
		LiveInput:        true,
	}
	for _, o := range opts {
		o(d)
	}
	// Asking for the partitions creates the topics.
	if _, err := d.cluster.Partitions(t.Context(), d.topics); err != nil {
		t.Fatal(err)
	}
	d.startInstance()
	return d
}

// noTest has the methods of testing.TB that the driver calls.
type noTest struct{ testing.TB }

func (noTest) Helper()                           {}
func (noTest) Context() context.Context          { return context.Background() }
func (noTest) Fatal(args ...any)                 { panic(fmt.Sprint(args...)) }
func (noTest) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// forever is longer than any test.
const forever = 1000 * time.Hour

func (d *Driver) startInstance() {
	d.t.Helper()
	ctx, kill := context.WithCancel(d.t.Context())
	d.instance = taskrunner.New(d.cluster, d.plan, d.config)
	d.kill = kill
	// A manual instance makes progress only when the driver calls it.
	if err := d.instance.StartManual(ctx); err != nil {
		d.t.Fatal(err)
	}
}

// Run processes the sent records and commits. It returns any error that would stop an application,
// such as a failure in a user function.
func (d *Driver) Run() error {
	for _, flush := range d.flush {
		if err := flush(); err != nil {
			return err
		}
	}
	return d.instance.RunUntilIdle(d.now)
}

// RunToEnd processes the sent records like App.RunToEnd, so that all windows are emitted. The
// application then restarts in its ordinary mode.
func (d *Driver) RunToEnd() {
	d.t.Helper()
	for _, bounded := range []bool{true, false} {
		d.kill()
		d.config.Bounded = bounded // a bounded run stops at the current end of the input
		d.startInstance()
		d.mustRun()
		if bounded && !d.instance.HasReachedEnd() {
			d.t.Fatal("the run stopped before the end of the input")
		}
	}
}

func (d *Driver) mustRun() {
	d.t.Helper()
	if err := d.Run(); err != nil {
		d.t.Fatal(err)
	}
}

// Now returns the time on the driver's clock.
func (d *Driver) Now() time.Time { return d.now }

// Advance processes the sent records, advances the clock and fires the timers that are due.
func (d *Driver) Advance(by time.Duration) {
	d.t.Helper()
	d.mustRun()
	d.now = d.now.Add(by)
	d.mustRun()
}

// Rebalance revokes and reassigns all tasks, as when other instances join and leave. Processors are
// closed, and new ones start with the existing stores.
func (d *Driver) Rebalance() {
	d.t.Helper()
	d.mustRun()
	if err := d.instance.Rebalance(d.now); err != nil {
		d.t.Fatal(err)
	}
	d.mustRun()
}

// Restart commits and replaces the instance with one that has no local state. The stores are
// restored from their changelogs.
func (d *Driver) Restart() {
	d.t.Helper()
	d.mustRun()
	d.kill()
	d.config.Engine = state.NewMemory()
	d.startInstance()
}

// Crash processes the sent records and kills the instance just before it commits the transaction. A
// new instance starts with the same local state and reprocesses the records.
func (d *Driver) Crash() {
	d.t.Helper()
	killed := errors.New("killed")
	// The cluster calls Fail before each request, and again with done set after it has taken
	// effect. This fails the first call, so the transaction is not committed.
	d.cluster.Fail = func(request string, _ /* done */ bool) error {
		if request != "EndTxn" {
			return nil
		}
		d.kill()
		return killed
	}
	if err := d.Run(); err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, killed) {
		d.t.Fatal(err)
	}
	d.kill() // in case there was nothing to commit
	d.cluster.Fail = nil
	d.startInstance()
}

// autoCreateCluster creates external topics on first use.
type autoCreateCluster struct {
	*memory.Cluster
	numPartitions int32
}

func (c *autoCreateCluster) Partitions(ctx context.Context, names []string) (map[string]int32, error) {
	for _, name := range names {
		if strings.HasPrefix(name, application+"-") {
			continue // the application creates its internal topics
		}
		if err := c.CreateTopics(ctx, []cluster.Topic{{Name: name, Partitions: c.numPartitions}}); err != nil {
			return nil, err
		}
	}
	return c.Cluster.Partitions(ctx, names)
}

// append writes a batch as an external, non-transactional producer.
func (c *autoCreateCluster) append(at moldau.TopicPartition, b record.Batch) error {
	batches := []cluster.Batch{{TopicPartition: at, Records: b}}
	results, err := c.Produce(context.Background(), "" /* transactionalID */, batches)
	if err != nil {
		return err
	}
	return cluster.ErrorFor(results[0].Code, "append to %v", at)
}
