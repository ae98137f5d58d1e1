package records

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/loadgen"
	"github.com/moldau/moldau/internal/client/undelete"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// benchOptions holds the flags of all benchmarks. Each command registers the ones it uses.
type benchOptions struct {
	topic       string
	partitions  int32
	replication int16
	configs     []string
	fill        bool // produce records first if the topic is new
	existed     bool // the topic existed before this command

	records  int64         // 0 for no limit
	duration time.Duration // used if records is 0
	warmup   time.Duration // excluded from the results
	rate     float64       // records per second across all clients; 0 for no limit
	clients  int
	inflight int // unacknowledged records per connection; 0 for five full batches

	size        int
	payload     string
	batchBytes  int32
	acks        string
	compression string
}

// NewBench returns the command `moldau bench`.
func NewBench(c *command.CLI) *cobra.Command {
	return command.NewParent("bench", "Benchmark a Kafka-compatible cluster", `  moldau bench produce --records 1000000 --size 1024
  moldau bench consume --records 1000000
  moldau bench e2e --rate 20000 --duration 30s
  moldau bench txn --clients 20`,
		newBenchProduce(c), newBenchConsume(c), newBenchE2E(c), newBenchTxn(c))
}

// addTopicFlags registers the flags that select or create the benchmark topic.
func (o *benchOptions) addTopicFlags(cmd *cobra.Command, partitions int32) {
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&o.topic, "topic", "",
		"topic to use, created if needed and kept afterwards (default: a temporary topic)")
	f.Int32VarP(&o.partitions, "partitions", "p", partitions, "number of partitions, if the topic is created")
	f.Int16VarP(&o.replication, "replication-factor", "r", -1,
		"replication factor, if the topic is created; -1 uses the broker default")
	f.StringArrayVarP(&o.configs, "config", "c", nil, "topic config as key=value, if the topic is created (repeatable)")
}

// addRecordFlags registers the flags for record contents and producer settings.
func (o *benchOptions) addRecordFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.IntVar(&o.clients, "clients", 1, "number of connections; every partition leader gets at least one")
	f.IntVar(&o.size, "size", 1024, "record value size in bytes")
	command.AcceptSizeUnits(f.Lookup("size"))
	f.Var(command.NewEnumFlag(&o.payload, "random", "random", "text", "zero"), "payload",
		"value contents: incompressible, log-like text, or zero bytes")
	f.Int32Var(&o.batchBytes, "batch-bytes", 64<<10, "maximum batch size in bytes, before compression")
	command.AcceptSizeUnits(f.Lookup("batch-bytes"))
	f.Var(command.NewEnumFlag(&o.acks, "all", "all", "1"), "acks", "required acknowledgements")
	f.VarP(command.NewEnumFlag(&o.compression, "none", command.CompressionNames()...), "compression",
		"z", "compression codec")
}

// addLimitFlags registers the flags that set the length of a run. unit names what --records counts.
func (o *benchOptions) addLimitFlags(cmd *cobra.Command, unit string) {
	f := cmd.Flags()
	f.Int64VarP(&o.records, "records", "n", 0, "stop after this many "+unit+"; 0 to use --duration")
	f.DurationVar(&o.duration, "duration", 10*time.Second, "how long to measure, unless --records is set")
	f.DurationVar(&o.warmup, "warmup", time.Second, "how long to run before measuring")
}

// validate checks the flag values and their combination.
func (o *benchOptions) validate() error {
	// The interval between two records is then between a nanosecond and 1000 seconds.
	isRateOutOfRange := o.rate > 1e9 || (o.rate != 0 && o.rate < 0.001)
	switch {
	case o.clients < 1:
		return command.Usagef("--clients must be at least 1")
	case o.records < 0 || o.duration < 0 || o.warmup < 0 || o.rate < 0 || o.inflight < 0:
		return command.Usagef("numeric flags must not be negative")
	case o.records == 0 && o.duration == 0:
		return command.Usagef("specify --records or --duration")
	case math.IsNaN(o.rate) || isRateOutOfRange:
		return command.Usagef("--rate must be between 0.001 and 1e9 records per second")
	case o.batchBytes < 1 || o.batchBytes > 64<<20:
		return command.Usagef("--batch-bytes must be between 1 and 64 MiB")
	case o.size < 0 || int64(o.size) > int64(o.batchBytes):
		return command.Usagef("--size must be between 0 and --batch-bytes (%d)", o.batchBytes)
	}
	return nil
}

// ensureBenchTopic creates the benchmark topic if needed. discard, which is never nil, deletes the
// topic if it is temporary.
func ensureBenchTopic(
	ctx context.Context, c *command.CLI, cl *command.Client, o *benchOptions,
) (name string, discard func() error, err error) {
	name = o.topic
	discard = func() error { return nil }
	if name != "" {
		details, err := cl.Admin.Kadm.ListTopicsWithInternal(ctx, name)
		if err != nil {
			return name, discard, admin.TranslateFor(err, name)
		}
		o.existed = details.Has(name)
		if o.existed {
			return name, discard, nil
		}
	} else {
		name = "moldau-bench-" + rand.Text()[:8]
	}
	settings, err := command.ParseTopicConfigs(o.configs)
	if err != nil {
		return name, discard, err
	}
	if o.topic == "" {
		discard = func() error {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.Timeout)
			defer cancel()
			_, err := cl.Admin.DeleteTopics(ctx, []string{name}, admin.DeleteTopicOptions{IfExists: true})
			// The records would displace others that are kept for an undelete. Without the
			// permission for this, they expire.
			_, _ = undelete.Purge(ctx, cl.Admin, []string{name})
			return err
		}
	}
	spec := admin.CreateTopicOptions{Partitions: o.partitions, Replication: o.replication, Configs: settings}
	_, err = cl.Admin.CreateTopics(ctx, []string{name}, spec)
	return name, discard, err
}

// benchmark is one run of a bench command against a topic that is ready.
type benchmark struct {
	benchOptions                 // topic is always set
	cluster      loadgen.Cluster // the load generator's way to the brokers
	missing      int64           // records that `bench consume`, which has no warm-up, produces first
	meter        *loadgen.Meter  // counts records and bytes while the load runs
}

// workload generates one kind of load. On error, the report covers the work done so far.
type workload func(context.Context, benchmark) (benchReport, error)

// runBench sets up the topic, runs the workload, prints the report and deletes a temporary topic.
// An interrupt ends the run early, and the partial results are reported.
func runBench(ctx context.Context, c *command.CLI, o *benchOptions, measure workload) (err error) {
	if err := o.validate(); err != nil {
		return err
	}
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	topic, discard, err := ensureBenchTopic(ctx, c, cl, o)
	defer func() { err = errors.Join(err, discard()) }()
	if err != nil {
		return err
	}
	b, err := newBenchmark(ctx, c, cl, *o, topic)
	if err != nil {
		return err
	}
	// The benchmark fills only a topic that it has created, and never adds records to the user's.
	if b.missing > 0 && o.existed {
		return &admin.Error{
			Message: fmt.Sprintf("topic %s has only %s", topic, humanize.Plural(o.records-b.missing, "record")),
			Hint:    "lower --records, or omit --topic to read from a temporary topic",
		}
	}
	if b.missing > 0 {
		fmt.Fprintf(c.Stderr, "filling %s with %s\n", topic, humanize.Plural(b.missing, "record"))
	}
	report, err := b.run(ctx, command.NewProgress(c.Stderr), measure)
	switch {
	case err != nil && ctx.Err() == nil:
		return benchError(err, topic)
	case report.Records == 0:
		return errors.New("the benchmark ended before any record was measured")
	}
	return c.Print(report, report.write)
}

// benchError explains why a run has ended. The load generator does not follow a leader change,
// because a measurement that spans one describes neither the cluster before nor the cluster after.
func benchError(err error, topic string) error {
	hasLostLeader := admin.IsClosed(err) || env.Refused(err)
	for _, code := range []error{
		kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.FencedLeaderEpoch, kerr.NotCoordinator,
	} {
		hasLostLeader = hasLostLeader || errors.Is(err, code)
	}
	if !hasLostLeader {
		return admin.TranslateFor(err, topic)
	}
	return &admin.Error{
		Message: "the benchmark stopped because a broker went down or a partition's leader changed: " + err.Error(),
		Hint: "unlike a normal client, the benchmark does not retry; " +
			"run it again once this succeeds: moldau cluster health",
		Err: err,
	}
}

// newBenchmark waits until the leaders of all partitions of the topic serve requests.
func newBenchmark(
	ctx context.Context, c *command.CLI, cl *command.Client, o benchOptions, topic string,
) (benchmark, error) {
	o.topic = topic
	b := benchmark{benchOptions: o, meter: new(loadgen.Meter)}
	b.cluster.Dial = cl.Dialer.DialAndLogin
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	detail, err := cl.Admin.AwaitLeaders(ctx, topic)
	if err != nil {
		return b, err
	}
	// Bootstrap from a leader, because some of the configured addresses may be unreachable.
	brokers, err := cl.Admin.Kadm.ListBrokers(ctx)
	if err != nil {
		return b, admin.TranslateFor(err, topic)
	}
	for _, broker := range brokers {
		if b.cluster.Address == "" || broker.NodeID == detail.Partitions[0].Leader {
			b.cluster.Address = net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
		}
	}
	if err := b.cluster.AwaitLeaders(ctx, topic, len(detail.Partitions)); err != nil {
		return b, err
	}
	if !o.fill {
		return b, nil
	}
	bounds, err := cl.Admin.FetchOffsetBounds(ctx, map[string][]int32{topic: detail.Partitions.Numbers()},
		admin.ReadUncommitted)
	b.missing = o.records
	for p, end := range bounds.End[topic] {
		b.missing -= end - bounds.Start[topic][p]
	}
	return b, err
}

// run runs the workload and shows its progress. The warm-up is a separate run of the workload whose
// results are discarded.
func (b benchmark) run(ctx context.Context, p *command.Progress, measure workload) (benchReport, error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	meter := b.meter
	wg.Go(func() { showThroughput(ctx, p, meter) }) // exits when ctx is cancelled above
	if b.warmup > 0 {
		warmup := b
		warmup.records = 0
		warmup.duration = b.warmup
		if _, err := measure(ctx, warmup); err != nil {
			return benchReport{}, err
		}
	}
	if b.records > 0 {
		b.duration = 0
	}
	return measure(ctx, b)
}
