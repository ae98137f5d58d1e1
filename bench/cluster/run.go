// Package cluster benchmarks a three-node Moldau cluster against a three-node Apache Kafka cluster on
// one machine.
//
// Both clusters run concurrently, with three replicas, min.insync.replicas=2, the syncs of -sync and
// otherwise default settings. Each workload runs against one cluster at a time, with acks=all. The results
// are medians.
package cluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `cluster benchmarks three Moldau nodes against three Apache Kafka nodes, and prints the ratios.

Usage:
  bench cluster [flags]

Examples:
  go run ./bench cluster -quick
  go run ./bench cluster -workloads waiters -sync moldau
  go run ./bench cluster -workloads clients,failover,silent -reps 5
  go run ./bench cluster -only moldau -workloads idle,produce -baseline /usr/local/bin/moldau
  go run ./bench cluster -only moldau -workloads partitions -o json

Workloads:
`

// workloads run in this order. Those that restart nodes come after those that need a warm JVM.
var workloads = []struct {
	name, title string
	run         func(*benchmark, context.Context) error
}{
	{"idle", "CPU without clients", (*benchmark).idleCPU},
	{"produce", "1 KiB records in 64 KiB batches to six partitions: CPU per GB, throughput and memory",
		(*benchmark).produce},
	{"e2e", "latency from producer to consumer at 1,000 records a second", (*benchmark).endToEnd},
	{"waiters", "rate of 50 clients that each wait for a small record, on six partitions", (*benchmark).waiters},
	{"company", "CPU, memory and disk writes for 50 topics, 50 producers, 100 groups and 300 records a second",
		(*benchmark).smallCompany},
	{"clients", "write stall of Java, librdkafka and franz-go after kill -9, with default and recommended settings",
		(*benchmark).clients},
	{"failover", "longest write stall of a tuned client after kill -9 of a broker and of the active controller",
		(*benchmark).failover},
	{"silent", "the same after SIGSTOP", (*benchmark).silent},
	{"restart", "time of a rolling restart with SIGTERM while 5 MB/s are written to 60 partitions",
		(*benchmark).restart},
	{"unreachable", "write stall when followers cannot reach a leader (Moldau only)", (*benchmark).unreachable},
	{"hung-disk", "write stall when a file system is frozen (Moldau only; needs root)", (*benchmark).hungDisk},
	{"partitions", "idle cost and failover time with 30,000 partitions (Moldau only)", (*benchmark).manyPartitions},
}

// benchmark is one run of the command. Package subject starts and measures the brokers under test.
type benchmark struct {
	*subject.Flags  // the flags of all benchmarks, such as -reps, -quick and -only
	workloads       string
	mib, partitions int
	warmup, idle    time.Duration
	baseline        string

	dir      string // holds the data of all clusters
	progress io.Writer
	clusters []*subject.Cluster
	topics   int // created so far
	result   result
	// A write stall is the longest that a record waits for its acknowledgement.
	stalls       subject.Runs // in seconds, after a broker was killed
	silentStalls subject.Runs // the same after SIGSTOP
}

type result struct {
	Warmups subject.Warmups `json:"warmups"`
	Metrics subject.Metrics `json:"metrics"`
}

func (r *result) Failed() bool { return r.Metrics.Failed() }

func (r *result) WriteTable(out io.Writer) error {
	r.Warmups.Write(out)
	return r.Metrics.WriteTable(out)
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	help, names := usage, []string{}
	for _, w := range workloads {
		help = help + fmt.Sprintf("  %-12s %s\n", w.name, w.title)
		names = append(names, w.name)
	}
	b := &benchmark{progress: stderr}
	// The last arguments are the default of -only, which selects the clusters, and the help of
	// -quick.
	b.Flags = subject.NewFlags("cluster", help, "moldau,kafka",
		"short run: one repetition, small workloads, Kafka not warmed up")
	b.AddSyncFlag(subject.SyncBoth)
	b.StringVar(&b.workloads, "workloads", strings.Join(names, ","), "comma-separated workloads to run")
	b.IntVar(&b.mib, "mib", 512, "MiB written by each run of the produce workload, before replication")
	b.IntVar(&b.partitions, "partitions", 30_000, "partitions of the partitions workload")
	b.DurationVar(&b.warmup, "warmup", subject.DefaultWarmupLimit, subject.WarmupUsage)
	b.StringVar(&b.baseline, "baseline", "", "path of another Moldau binary, to compare with")
	b.DurationVar(&b.idle, "idle", 40*time.Second, "period in which the idle and company workloads measure")
	valid := func() bool {
		unknown := func(name string) bool { return !slices.Contains(names, name) }
		positive := min(b.mib, b.partitions) >= 1 && b.idle > 0
		return positive && !slices.ContainsFunc(strings.Split(b.workloads, ","), unknown)
	}
	const constraints = "-mib, -partitions and -idle must be positive, -workloads must be known"
	if code, ok := b.ParseArgs(args, stdout, stderr, constraints, valid); !ok {
		return code
	}
	if b.baseline != "" {
		b.Only += ",baseline"
	}
	if b.Quick {
		b.Reps = 1
		b.mib = min(b.mib, 128)
		b.partitions = min(b.partitions, 1000)
		b.warmup = min(b.warmup, 3*time.Second)
		b.idle = min(b.idle, 4*time.Second)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return b.PrintResult(&b.result, b.measure(ctx), stdout, stderr)
}

// measure starts the clusters, runs the selected workloads and stops the clusters again.
func (b *benchmark) measure(ctx context.Context) error {
	dir, err := os.MkdirTemp(b.Dir, "moldau-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b.dir = dir
	for name := range strings.SplitSeq(b.Only, ",") {
		fmt.Fprintf(b.progress, "starting three nodes of %s\n", name)
		o := subject.Options{Moldau: b.Moldau, Baseline: b.baseline, Heap: b.Heap, Sync: b.Sync}
		c, err := subject.StartCluster(ctx, name, o, dir)
		if err != nil {
			return fmt.Errorf("start %s: %w", name, err)
		}
		defer c.Stop()
		b.clusters = append(b.clusters, c)
	}
	for _, w := range workloads {
		if slices.Contains(strings.Split(b.workloads, ","), w.name) {
			if err := w.run(b, ctx); err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
		}
	}
	return nil
}

// repeat calls measure Reps times for each cluster, in rotating order.
func (b *benchmark) repeat(measure func(*subject.Cluster) error) error {
	for rep := range b.Reps {
		for i := range b.clusters {
			c := b.clusters[(i+rep)%len(b.clusters)]
			if err := measure(c); err != nil {
				return fmt.Errorf("%s: %w", c.Name, err)
			}
		}
	}
	return nil
}

// report adds the median of each cluster to the result. If both were measured, it passes the ratio
// of Moldau's median to Kafka's to addRatio, which compares it with target.
func (b *benchmark) report(
	name, unit string,
	runs *subject.Runs,
	target float64,
	addRatio func(float64, string, float64, string),
) {
	for _, c := range b.clusters {
		b.result.Metrics.Add(name+", "+c.Name, runs.Median[c.Name], unit)
	}
	if ratio := runs.Ratio("moldau", "kafka"); ratio > 0 {
		addRatio(target, name+", ratio", ratio, "×")
	}
	if ratio := runs.Ratio("moldau", "baseline"); ratio > 0 {
		b.result.Metrics.Add(name+", ratio to the baseline", ratio, "×")
	}
}

// reportWithoutTarget is report for a figure that has no target.
func (b *benchmark) reportWithoutTarget(name, unit string, runs *subject.Runs) {
	b.report(name, unit, runs, 0 /* target */, func(_ float64, name string, ratio float64, unit string) {
		b.result.Metrics.Add(name, ratio, unit)
	})
}

// stopAllButMoldau returns the Moldau cluster and stops the others, or returns nil if it is not
// measured.
func (b *benchmark) stopAllButMoldau() (found *subject.Cluster) {
	for _, c := range b.clusters {
		if c.Name == "moldau" {
			found = c
		} else {
			c.Stop()
		}
	}
	return found
}

// createTopic creates a topic with a new name and waits until all its replicas are in sync.
func (b *benchmark) createTopic(ctx context.Context, c *subject.Cluster, partitions int) (string, error) {
	b.topics++
	name := fmt.Sprint("bench-", b.topics)
	if err := c.AwaitInSync(ctx); err != nil {
		return "", err
	}
	config := map[string]string{"retention.ms": "-1", "file.delete.delay.ms": "0"}
	if err := c.Nodes[0].Endpoint.CreateTopic(ctx, name, partitions, config); err != nil {
		return "", err
	}
	return name, c.AwaitInSync(ctx)
}
