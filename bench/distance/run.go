// Package distance measures clusters whose brokers are apart, on the emulated links of package wan.
package distance

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/testkit/wan"
)

const usage = `distance runs three nodes and a standby in network namespaces, and delays the packets between them.
It prints round trips, and copy rates as a share of what one TCP connection carries. It needs Linux and root.

Usage:
  bench distance [flags]

Examples:
  go run ./bench distance -quick -only moldau
  go run ./bench distance -round-trips 2ms,80ms -baseline /usr/local/bin/moldau
  go run ./bench distance -workloads follower,mirror -round-trips 150ms -mbit 100

Workloads:
`

// A workload measures on a new cluster. It prepares without distance, calls trial.separate, and passes its
// figures to trial.record.
type workload struct {
	name, title string
	run         func(context.Context, *trial) error
	needsMoldau bool // Apache Kafka lacks the feature
	needsJob    bool // see buildJobs
}

var workloads = []workload{
	{name: "writes", title: "writes and offset commits in turn, and writes beside a busy topic", run: measureWrites},
	{name: "follower", title: "a new replica copies one partition", run: measureFollower},
	{name: "mirror", title: "a standby copies twelve partitions", run: measureMirror, needsMoldau: true},
	{name: "job", title: "a distant stream job copies one partition", run: measureJobOfOne, needsJob: true},
	{name: "wide-job", title: "the same with six partitions", run: measureJobOfSix, needsJob: true},
	{name: "pg-sink", title: "a sink writes a transaction to 30 distant tables", run: measureSink, needsMoldau: true},
}

type benchmark struct {
	*subject.Flags
	workloads, roundTrips string
	link                  wan.Link // without its round trip
	warmup, duration      time.Duration
	megabytes             int
	baselineRevision      string

	options  subject.Options
	jobs     map[string]string // the paths of the stream job, by subject
	dir      string
	progress io.Writer
	result   result
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	help := usage
	var names []string
	for _, w := range workloads {
		help += fmt.Sprintf("  %-9s %s\n", w.name, w.title)
		names = append(names, w.name)
	}
	const quickHelp = "short run: one repetition, with one second for each measurement"
	b := &benchmark{Flags: subject.NewFlags("distance", help, "moldau,kafka", quickHelp), progress: stderr}
	b.AddSyncFlag(subject.SyncBoth)
	b.StringVar(&b.workloads, "workloads", strings.Join(names, ","), "comma-separated workloads to run")
	b.StringVar(&b.roundTrips, "round-trips", "2ms,80ms", "comma-separated round trips between the brokers")
	b.Float64Var(&b.link.Mbit, "mbit", 0, "rate of each link in Mbit/s; 0 for no limit")
	b.Float64Var(&b.link.Loss, "loss", 0, "share of the packets that are lost, such as 0.001")
	b.DurationVar(&b.duration, "duration", 3*time.Second, "length of each measurement")
	b.DurationVar(&b.warmup, "warmup", 10*time.Second, "how long Kafka's JVM runs a request before it is timed")
	b.IntVar(&b.megabytes, "megabytes", 250, "size of the backlog that is copied")
	b.StringVar(&b.options.Baseline, "baseline", "", "path of another Moldau binary, to compare with")
	b.StringVar(&b.baselineRevision, "baseline-revision", "", "Git revision of -baseline, for its streams library")
	isValid := func() bool {
		isUnknown := func(name string) bool { return !slices.Contains(names, name) }
		hasUnknown := slices.ContainsFunc(strings.Split(b.workloads, ","), isUnknown)
		isPossible := b.link.Mbit >= 0 && b.link.Loss >= 0 && b.link.Loss < 1
		return !hasUnknown && isPossible && parseDurations(b.roundTrips) != nil && b.duration > 0 && b.megabytes > 0
	}
	const constraints = "-workloads must be known, sizes and durations positive, -loss below 1"
	if code, ok := b.ParseArgs(args, stdout, stderr, constraints, isValid); !ok {
		return code
	}
	if b.options.Baseline != "" {
		b.Only += ",baseline"
	}
	if b.Quick {
		b.Reps = 1
		b.duration = time.Second
		b.warmup = time.Second
		b.megabytes = min(b.megabytes, 100)
	}
	b.result.Subjects = strings.Split(b.Only, ",")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := b.run(ctx)
	return b.PrintResult(&b.result, err, stdout, stderr)
}

// parseDurations returns the durations of a comma-separated list, or nil unless all are positive.
func parseDurations(list string) (all []time.Duration) {
	for text := range strings.SplitSeq(list, ",") {
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 {
			return nil
		}
		all = append(all, d)
	}
	return all
}

func (b *benchmark) run(ctx context.Context) (err error) {
	if b.dir, err = os.MkdirTemp(b.Dir, "moldau-distance-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	if err := b.buildSubjects(ctx); err != nil {
		return err
	}
	for _, w := range workloads {
		if !slices.Contains(strings.Split(b.workloads, ","), w.name) {
			continue
		}
		if w.needsJob && b.jobs == nil {
			if err := b.buildJobs(ctx); err != nil {
				return err
			}
		}
		for _, roundTrip := range parseDurations(b.roundTrips) {
			if err := b.repeat(ctx, w, roundTrip); err != nil {
				return err
			}
		}
	}
	return nil
}

func (b *benchmark) buildSubjects(ctx context.Context) (err error) {
	b.options.Heap = b.Heap
	b.options.Sync = b.Sync
	b.options.Moldau = b.Moldau
	if b.Moldau == "" && slices.Contains(b.result.Subjects, "moldau") {
		fmt.Fprintln(b.progress, "building Moldau")
		if b.options.Moldau, err = subject.Build(filepath.Join(b.dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return err
		}
	}
	if !slices.Contains(b.result.Subjects, "kafka") {
		return nil
	}
	if b.options.Kafka, err = subject.BuildKafka(b.dir); err != nil {
		return err
	}
	// The hosts reach no repository, so a tool has to cause the download.
	download := exec.CommandContext(ctx, b.options.Kafka, "tool", "kafka-topics", "--version")
	if out, err := download.CombinedOutput(); err != nil {
		return fmt.Errorf("download Apache Kafka: %w\n%s", err, out)
	}
	return nil
}

// repeat runs a workload on the subjects in turn, so that a change in the machine's load affects all.
func (b *benchmark) repeat(ctx context.Context, w workload, roundTrip time.Duration) error {
	for range b.Reps {
		for _, name := range b.result.Subjects {
			lacksJob := w.needsJob && b.jobs[name] == ""
			if lacksJob || (w.needsMoldau && name == "kafka") {
				continue
			}
			fmt.Fprintf(b.progress, "%s at %v on %s\n", w.name, roundTrip, name)
			if err := b.runTrial(ctx, w, name, roundTrip); err != nil {
				return fmt.Errorf("%s at %v on %s: %w", w.name, roundTrip, name, err)
			}
		}
	}
	return nil
}
