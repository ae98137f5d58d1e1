// Package tier benchmarks tiered storage on three Moldau nodes and a real S3 server, with a delay
// added to each request to the server.
//
// Each workload is compared with a baseline from the same run. The results are medians.
package tier

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `tier benchmarks tiered storage against a real S3 server, and prints the ratios to baselines.
It installs the server with micromamba, and needs about 2.5 times -mib of disk space.

Usage:
  bench tier [flags]

Examples:
  go run ./bench tier -quick
  go run ./bench tier -workloads replace -mib 4096
  go run ./bench tier -server seaweedfs -workloads read -o json

Workloads:
`

// workloads run in this order. Each deletes its data before the next one starts.
var workloads = []struct {
	name, title string
	run         func(*benchmark, context.Context) error
}{
	{"read", "one consumer of a remote partition, against a parallel download of its objects", (*benchmark).read},
	{"compress", "size and read rate of singly sent JSON events, against no compression", (*benchmark).compress},
	{"produce", "produce p99 while segments are uploaded, against a topic that is not tiered", (*benchmark).produce},
	{"replace", "time to refill an emptied broker with 95% of its data tiered, against none", (*benchmark).replace},
}

// nodeSettings shorten the intervals for which the benchmark would otherwise wait between its
// measurements.
var nodeSettings = []string{
	"remote.log.manager.task.interval.ms=1000", "log.retention.check.interval.ms=1000",
	"log.segment.delete.delay.ms=0", "log.retention.ms=-1",
	"moldau.remote.storage.compression=none", // the load generator repeats one batch, which would shrink to nothing
}

// benchmark is one run of the command.
type benchmark struct {
	*subject.Flags    // the flags of all benchmarks, such as -reps, -quick and -moldau (the binary)
	workloads, server string
	mib, readMiB      int
	events            int
	storeDir          string
	dir               string // for the files of this run
	idleStore         bool
	latency, duration time.Duration

	progress io.Writer
	store    *store // the S3 server
	cluster  *subject.Cluster
	admin    *kadm.Client
	metrics  subject.Metrics
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	help, names := usage, []string{}
	for _, w := range workloads {
		help = help + fmt.Sprintf("  %-9s %s\n", w.name, w.title)
		names = append(names, w.name)
	}
	b := &benchmark{progress: stderr, readMiB: 2048, duration: 15 * time.Second}
	b.Flags = subject.NewFlags("tier", help, subject.OnlyMoldau,
		"short run: one repetition and small workloads")
	b.StringVar(&b.workloads, "workloads", strings.Join(names, ","), "comma-separated workloads to run")
	b.StringVar(&b.server, "server", "minio", "S3 server: minio or seaweedfs")
	b.IntVar(&b.mib, "mib", 10<<10, "MiB on the broker that the replace workload empties")
	b.IntVar(&b.events, "events", 1_000_000, "number of events in the compress workload")
	b.StringVar(&b.storeDir, "store-dir", "",
		"directory for the S3 server's data, such as /dev/shm; by default it shares the brokers' disk")
	b.BoolVar(&b.idleStore, "idle-store", runtime.GOOS == "linux",
		"run the S3 server only on idle cores, since in production it has its own (needs chrt)")
	b.DurationVar(&b.latency, "latency", 30*time.Millisecond, "delay that is added to each request to the S3 server")
	valid := func() bool {
		unknown := func(name string) bool { return !slices.Contains(names, name) }
		return b.mib >= 256 && !slices.ContainsFunc(strings.Split(b.workloads, ","), unknown)
	}
	code, ok := b.ParseArgs(args, stdout, stderr, "-mib must be at least 256, -workloads must be known", valid)
	if !ok {
		return code
	}
	if b.Quick {
		b.Reps = 1
		b.mib = min(b.mib, 512)
		b.readMiB = 512
		b.events = min(b.events, 200_000)
		b.duration = 8 * time.Second
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return b.PrintResult(&b.metrics, b.measure(ctx), stdout, stderr)
}

// measure starts the S3 server and the cluster, runs the selected workloads and stops both again.
func (b *benchmark) measure(ctx context.Context) error {
	dir, err := os.MkdirTemp(b.Dir, "moldau-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b.dir = dir
	fmt.Fprintf(b.progress, "starting %s and three nodes\n", b.server)
	if b.store, err = b.startStore(dir); err != nil {
		return fmt.Errorf("start %s: %w", b.server, err)
	}
	defer b.store.stop()
	options := subject.Options{Moldau: b.Moldau, Settings: slices.Concat(nodeSettings, b.store.settings())}
	if b.cluster, err = subject.StartCluster(ctx, "moldau", options, dir); err != nil {
		return fmt.Errorf("start moldau: %w", err)
	}
	defer b.cluster.Stop()
	client, err := b.cluster.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	b.admin = kadm.NewClient(client)
	for _, w := range workloads {
		if slices.Contains(strings.Split(b.workloads, ","), w.name) {
			if err := w.run(b, ctx); err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
		}
	}
	return nil
}

// cpuTime returns the CPU time of all nodes.
func (b *benchmark) cpuTime() (sum time.Duration, err error) {
	times, err := b.cluster.CPUTimes()
	for _, t := range times {
		sum += t
	}
	return sum, err
}

// cpuPerGB returns the CPU seconds that all nodes spend during work, per GB of bytes.
func (b *benchmark) cpuPerGB(bytes int64, work func() error) (float64, error) {
	before, err := b.cpuTime()
	if err != nil {
		return 0, err
	}
	if err := work(); err != nil {
		return 0, err
	}
	after, err := b.cpuTime()
	return (after - before).Seconds() / (float64(bytes) / 1e9), err
}
