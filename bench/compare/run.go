// Package compare benchmarks Moldau against Apache Kafka and the baseline server (bench/floor) on
// one machine.
//
// All three run concurrently. Each workload runs against one at a time, repeatedly and in rotating
// order, so that noise affects them equally. The results are medians. CPU time is what the kernel
// charged to the broker process and excludes the load generator.
package compare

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

const usage = `compare benchmarks Moldau against Apache Kafka and the baseline server (floor), and prints the ratios.

Usage:
  bench compare [flags]

Examples:
  go run ./bench compare -quick
  go run ./bench compare -tls
  go run ./bench compare -cubic -workloads fetch
  go run ./bench compare -only moldau,floor -workloads produce,fetch
  go run ./bench compare -o json >bench.json

Workloads:
`

type options struct {
	*subject.Flags // the flags of all benchmarks, such as -reps, -quick and -only
	workloads      string
	baseline       string
	chartPath      string
	mib            int
	warmup         time.Duration
	tls            bool
	cubic          bool
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	o, code := parse(args, stdout, stderr)
	if o == nil {
		return code
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if o.cubic {
		return runWithCubic(ctx, args, stdout, stderr)
	}
	r, err := measure(ctx, o, stderr)
	code = o.PrintResult(r, err, stdout, stderr)
	if err == nil && o.chartPath != "" {
		if err := writeChart(r, o); err != nil {
			fmt.Fprintln(stderr, "compare: write chart:", err)
			return 1
		}
	}
	return code
}

func writeChart(r *result, o *options) error {
	svg, err := r.chart(o.Sync)
	if err != nil {
		return err
	}
	return os.WriteFile(o.chartPath, svg, 0o644)
}

// parse returns nil and an exit code if there is nothing to run.
func parse(args []string, stdout, stderr io.Writer) (*options, int) {
	help := usage
	for _, w := range slices.Concat(workloads, tlsWorkloads) {
		help += fmt.Sprintf("  %-18s %s\n", w.name, w.title)
	}
	o := &options{
		// The last arguments are the default of -only, which selects the brokers, and the help of
		// -quick.
		Flags: subject.NewFlags("compare", help, "moldau,kafka,floor",
			"short run: one repetition, 256 MiB, Kafka not warmed up"),
	}
	o.AddSyncFlag(subject.SyncBoth)
	o.StringVar(&o.workloads, "workloads", "", "comma-separated name prefixes of the workloads to run")
	o.StringVar(&o.chartPath, "chart", "", "also write an SVG chart of CPU and memory usage to this file")
	o.StringVar(&o.baseline, "baseline", "", "path of another Moldau binary, to compare with")
	o.BoolVar(&o.tls, "tls", false, "start Moldau and Kafka with TLS, and run the tls- workloads instead of the others")
	o.BoolVar(&o.cubic, "cubic", false, "run in a network namespace whose TCP congestion control is CUBIC")
	o.IntVar(&o.mib, "mib", 1024, "MiB written by each produce workload, before compression")
	o.DurationVar(&o.warmup, "warmup", subject.DefaultWarmupLimit, subject.WarmupUsage)
	const limits = "-mib must be at least 1, and the floor has no TLS"
	code, ok := o.ParseArgs(args, stdout, stderr, limits, func() bool {
		hasSubject := !o.tls || o.Only != "floor"
		return o.mib >= 1 && hasSubject
	})
	if !ok {
		return nil, code
	}
	if o.tls {
		lacksTLS := func(name string) bool { return name == "floor" }
		o.Only = strings.Join(slices.DeleteFunc(strings.Split(o.Only, ","), lacksTLS), ",")
	}
	if o.baseline != "" {
		o.Only += ",baseline"
	}
	if o.Quick {
		o.Reps = 1
		o.mib = min(o.mib, 256)
		o.warmup = min(o.warmup, 3*time.Second)
	}
	return o, 0
}

// measure starts the subjects, which are the brokers under test, runs every workload on each and
// stops them again.
func measure(ctx context.Context, o *options, progress io.Writer) (*result, error) {
	chosen := o.chooseWorkloads()
	if len(chosen) == 0 {
		return nil, fmt.Errorf("no workload begins with %s", o.workloads)
	}
	dir, err := os.MkdirTemp(o.Dir, "moldau-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	var subjects []*subject.Subject
	defer func() {
		for _, s := range subjects {
			s.Stop()
		}
	}()
	for _, name := range strings.Split(o.Only, ",") {
		fmt.Fprintf(progress, "starting %s\n", name)
		options := subject.Options{Moldau: o.Moldau, Baseline: o.baseline, Heap: o.Heap, TLS: o.tls, Sync: o.Sync}
		s, err := subject.Start(ctx, name, options, dir)
		if err != nil {
			return nil, fmt.Errorf("start %s: %w", name, err)
		}
		subjects = append(subjects, s)
	}
	r := newResult(o, subjects)
	if r.CongestionControl, err = subject.CongestionControl(); err != nil {
		return nil, fmt.Errorf("find TCP's congestion control: %w", err)
	}
	start := time.Now()
	runs, done := len(chosen)*o.Reps*len(subjects), 0
	for _, w := range chosen {
		for _, s := range subjects {
			if !w.appliesTo(s) {
				continue
			}
			if err := w.warmUp(ctx, s, o, r, progress); err != nil {
				return nil, fmt.Errorf("%s on %s: %w", w.name, s.Name, err)
			}
		}
		for rep := range o.Reps {
			for i := range subjects {
				s := subjects[(i+rep)%len(subjects)]
				if !w.appliesTo(s) {
					runs--
					continue
				}
				m, err := w.measure(ctx, s, o, fmt.Sprintf("%s-%d", w.name, rep), 0 /* length from the flags */)
				if err != nil {
					return nil, fmt.Errorf("%s on %s: %w", w.name, s.Name, err)
				}
				done++
				r.add(w, s, m)
				fmt.Fprintf(progress, "[%d/%d %s] %s on %s, %d of %d: %s\n",
					done, runs, time.Since(start).Round(time.Second),
					w.name, s.Name, rep+1, o.Reps, m.String())
			}
		}
	}
	if o.tls {
		return r, nil // the peak memory would only reflect the 5,000 connections of tls-5000
	}
	for _, s := range subjects {
		if err := r.addMemory(s); err != nil {
			return nil, err
		}
	}
	return r, nil
}

func (o *options) chooseWorkloads() (chosen []workload) {
	all := workloads
	if o.tls {
		all = tlsWorkloads
	}
	for _, w := range all {
		if o.workloads == "" || hasAnyPrefix(w.name, strings.Split(o.workloads, ",")) {
			chosen = append(chosen, w)
		}
	}
	return chosen
}

func hasAnyPrefix(s string, prefixes []string) bool {
	for _, p := range prefixes {
		if strings.HasPrefix(s, strings.TrimSpace(p)) {
			return true
		}
	}
	return false
}
