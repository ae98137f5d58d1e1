// Package groups benchmarks consumer groups on Moldau and Apache Kafka, which run concurrently and
// are measured alternately. It measures the rebalance time when many members join at once, with the
// classic and the consumer (KIP-848) protocols, and the broker's CPU cost of offset commits from
// many groups.
package groups

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
)

const usage = `groups measures rebalances and commits of consumer groups, on Moldau and on Apache Kafka.

Usage:
  bench groups [flags]

Examples:
  go run ./bench groups
  go run ./bench groups -quick -only moldau
  go run ./bench groups -members 300 -o json >groups.json
`

type options struct {
	*subject.Flags  // the flags of all benchmarks, such as -reps, -quick and -only
	members, groups int
	rate            float64
	delay, duration time.Duration
	warmup          time.Duration
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	o := &options{
		Flags: subject.NewFlags("groups", usage, "moldau,kafka", "short run: one repetition, 3 seconds of commits"),
	}
	o.AddSyncFlag(subject.SyncBoth)
	o.IntVar(&o.members, "members", 100, "number of members that join at once; each gets one partition")
	o.DurationVar(&o.delay, "delay", 0,
		"group.initial.rebalance.delay.ms for classic groups; the broker default is 3 seconds")
	o.IntVar(&o.groups, "groups", 10_000, "groups that commit offsets in 10 partitions each")
	o.Float64Var(&o.rate, "rate", 10_000,
		"total commits per second; a broker that cannot keep up is measured at its maximum")
	o.DurationVar(&o.duration, "duration", 10*time.Second, "how long the groups commit")
	o.DurationVar(&o.warmup, "warmup", subject.DefaultWarmupLimit, subject.WarmupUsage)
	isValid := func() bool { return o.members >= 1 && o.groups >= 1 && o.rate > 0 && o.duration > 0 && o.delay >= 0 }
	const constraints = "-members, -groups, -rate and -duration must be positive, -delay not negative"
	if code, ok := o.ParseArgs(args, stdout, stderr, constraints, isValid); !ok {
		return code
	}
	if o.Quick {
		o.Reps = 1
		o.duration = min(o.duration, 3*time.Second)
		o.warmup = min(o.warmup, 3*time.Second)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, err := measure(ctx, o, stderr)
	return o.PrintResult(r, err, stdout, stderr)
}

// joins is the number of groups formed per repetition. The time varies widely with which client
// joins first.
const joins = 5

func measure(ctx context.Context, o *options, progress io.Writer) (*result, error) {
	dir, err := os.MkdirTemp(o.Dir, "moldau-groups-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	delay := fmt.Sprintf("group.initial.rebalance.delay.ms=%d", o.delay.Milliseconds())
	var subjects []*subject.Subject // the brokers under test
	var warmups subject.Warmups
	for _, name := range strings.Split(o.Only, ",") {
		s, err := subject.Start(ctx, name, subject.Options{
			Moldau:   o.Moldau,
			Heap:     o.Heap,
			Sync:     o.Sync,
			Settings: []string{delay},
		}, dir)
		if err != nil {
			return nil, fmt.Errorf("start %s: %w", name, err)
		}
		defer s.Stop()
		subjects = append(subjects, s)
		if err := warmUpCommits(ctx, s, o, &warmups, progress); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	newJoinRow := func(protocol string) *row {
		return &row{Metric: fmt.Sprintf("%d members join, %s protocol", o.members, protocol), Unit: "s"}
	}
	classic := newJoinRow("classic")
	consumer := newJoinRow("consumer")
	consumer.Target = targetRatio
	rate := &row{Metric: "commits per second", Unit: "1/s"}
	cpu := &row{Metric: "broker CPU for 1,000 commits of 10 offsets", Unit: "ms"}
	latency := &row{Metric: "commit, p99", Unit: "ms"}
	for rep := range o.Reps + 1 { // the first repetition warms up the JVM
		for _, s := range subjects {
			fmt.Fprintf(progress, "%s, repetition %d of %d (the first is a warm-up)\n", s.Name, rep+1, o.Reps+1)
			addSample := func(r *row, v float64) {
				if rep > 0 {
					r.Add(s.Name, v)
				}
			}
			for group := range joins {
				for _, r := range []*row{classic, consumer} {
					// join returns the time until each member of a new group has its partition. It
					// adds a suffix to the name for the consumer protocol.
					elapsed, err := join(ctx, s.Endpoint, fmt.Sprintf("join-%d-%d", rep, group), o.members,
						r == consumer)
					if err != nil {
						return nil, fmt.Errorf("%s: %s: %w", s.Name, r.Metric, err)
					}
					addSample(r, elapsed.Seconds())
				}
			}
			topic := fmt.Sprintf("commits-%d", rep)
			if err := s.Endpoint.CreateTopic(ctx, topic, 10 /* partitions */, nil /* config */); err != nil {
				return nil, fmt.Errorf("%s: commits: %w", s.Name, err)
			}
			report, used, err := commit(ctx, s, o, topic, o.duration)
			if err != nil {
				return nil, fmt.Errorf("%s: commits: %w", s.Name, err)
			}
			addSample(rate, float64(report.Requests)/report.Elapsed.Seconds())
			addSample(cpu, used.Seconds()*1e6/float64(report.Requests))
			addSample(latency, report.Latency.Quantile(0.99).Seconds()*1e3)
		}
	}
	return &result{
		Reps:     o.Reps,
		Subjects: strings.Split(o.Only, ","),
		Rows:     []*row{classic, consumer, rate, cpu, latency},
		Warmups:  warmups,
	}, nil
}

// warmUpCommits has the groups commit until the broker's CPU time per commit is stable.
func warmUpCommits(
	ctx context.Context,
	s *subject.Subject,
	o *options,
	warmups *subject.Warmups,
	progress io.Writer,
) error {
	const topic = "commits-warmup" // one for all rounds, so that the number of stored offsets is constant
	if err := s.Endpoint.CreateTopic(ctx, topic, 10 /* partitions */, nil /* config */); err != nil {
		return err
	}
	round := func(d time.Duration) (float64, error) {
		report, used, err := commit(ctx, s, o, topic, d)
		if err != nil {
			return 0, err
		}
		return used.Seconds() * 1e6 / float64(report.Requests), nil
	}
	return warmups.Run(s, subject.WarmupSpec{
		Workload: "commits",
		Unit:     "CPU per commit (µs)",
		Limit:    o.warmup,
		Progress: progress,
		Round:    round,
	})
}

// commit runs the commit load for d and returns its report and the broker's CPU time.
func commit(
	ctx context.Context, s *subject.Subject, o *options, topic string, d time.Duration,
) (*loadgen.Report, time.Duration, error) {
	before, err := s.CPUTime()
	if err != nil {
		return nil, 0, err
	}
	r, err := s.Endpoint.Commit(ctx, loadgen.CommitSpec{
		Topic:      topic,
		Groups:     o.groups,
		Partitions: 10,
		Clients:    16,
		Rate:       o.rate,
		Duration:   d,
	})
	if err != nil {
		return nil, 0, err
	}
	after, err := s.CPUTime()
	return r, after - before, err
}

// targetRatio is the target for Moldau's join time with the consumer protocol, relative to Kafka's.
const targetRatio = 0.5

// row is one metric.
type row struct {
	Metric       string `json:"metric"`
	Unit         string `json:"unit"`
	subject.Runs        // the samples and their median, by broker name
	// Target is the bar to meet: the maximum ratio of Moldau's median to Kafka's, or 0 for none.
	Target float64 `json:"bar,omitempty"`
}

func (r *row) ratio() float64 { return r.Ratio("moldau", "kafka") }

// verdict returns PASS or FAIL, or "" if there is no target or no ratio.
func (r *row) verdict() string {
	switch ratio := r.ratio(); {
	case r.Target == 0 || ratio == 0:
		return ""
	case ratio <= r.Target:
		return fmt.Sprintf("PASS ≤ %g", r.Target)
	}
	return fmt.Sprintf("FAIL ≤ %g", r.Target)
}

// result holds all measurements.
type result struct {
	Reps     int      `json:"repetitions"`
	Subjects []string `json:"subjects"`
	Rows     []*row   `json:"rows"`

	Warmups subject.Warmups `json:"kafka_warmups"`
}

// WriteTable prints the medians, Moldau's ratios to Kafka, and the targets.
func (r *result) WriteTable(out io.Writer) error {
	r.Warmups.Write(out)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "median of %d\t%s\tto kafka\ttarget\n", r.Reps, strings.Join(r.Subjects, "\t"))
	for _, x := range r.Rows {
		fmt.Fprintf(w, "%s [%s]", x.Metric, x.Unit)
		for _, s := range r.Subjects {
			fmt.Fprintf(w, "\t%s", subject.FormatNumber(x.Median[s]))
		}
		fmt.Fprintf(w, "\t%s\t%s\n", subject.FormatNumber(x.ratio()), x.verdict())
	}
	return w.Flush()
}

// Failed reports whether a target was missed.
func (r *result) Failed() bool {
	return slices.ContainsFunc(r.Rows, func(x *row) bool { return strings.HasPrefix(x.verdict(), "FAIL") })
}
