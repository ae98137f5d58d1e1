// Package streams benchmarks the streams library against Kafka Streams, by running equivalent
// applications one after the other on the same broker.
package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `streams benchmarks the streams library against Kafka Streams.

Equivalent applications run one after the other on Moldau brokers, with exactly-once processing,
default commit intervals, state on disk and default garbage collection settings. Each is warmed
up before it is measured. For throughput, Kafka Streams uses the best of several configurations.

Usage:
  bench streams [flags]

Examples:
  go run ./bench streams -quick
  go run ./bench streams -workloads count -o json >streams.json
  go run ./bench streams -only moldau -baseline HEAD~10 -workloads count,windows
  go run ./bench streams -workloads latency,failover -reps 1

Workloads:
`

type options struct {
	*subject.Flags // the flags of all benchmarks, such as -reps, -quick and -only (the libraries)
	workloads      string
	baseline       string
	records        int
	seconds        int
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	o, code := parse(args, stdout, stderr)
	if o == nil {
		return code
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, err := measure(ctx, o, stderr)
	if code := o.PrintResult(r, err, stdout, stderr); code != 0 || len(r.Errors) == 0 {
		return code
	}
	return 1
}

// parse returns nil and an exit code if there is nothing to run.
func parse(args []string, stdout, stderr io.Writer) (*options, int) {
	help := usage
	for _, w := range workloads {
		help += fmt.Sprintf("  %-17s %s\n", w.name, w.title)
	}
	o := &options{
		Flags: subject.NewFlags("streams", help, "moldau,kafka",
			"short run: one repetition, fewer records, one Kafka Streams configuration"),
	}
	o.StringVar(&o.workloads, "workloads", "", "comma-separated name prefixes of the workloads to run")
	// Unlike the other benchmarks, this one leaves the heap size to the JVM by default.
	o.SetDefault("heap", "")
	o.StringVar(&o.baseline, "baseline", "", "Git revision of an older streams library to compare with")
	o.IntVar(&o.records, "records", 2_000_000, "number of records to measure, after a warm-up with a quarter as many")
	o.IntVar(&o.seconds, "seconds", 15, "duration of each phase of the latency workload, in seconds")
	code, ok := o.ParseArgs(args, stdout, stderr, "-records must be at least 1000, -seconds at least 4", func() bool {
		return o.records >= 1000 && o.seconds >= 4
	})
	if !ok {
		return nil, code
	}
	if o.Quick {
		o.Reps = 1
		o.records = min(o.records, 1_000_000)
	}
	return o, 0
}

// kafkaConfigs lists the thread counts and cache sizes that are tried for Kafka Streams. With
// -quick, only the first is used.
var kafkaConfigs = []appConfig{
	{Threads: 1, CacheBytes: 256 << 20},
	{Threads: 1, CacheBytes: 10 << 20},
	{Threads: 2, CacheBytes: 256 << 20},
	{Threads: 2, CacheBytes: 10 << 20},
}

func measure(ctx context.Context, o *options, progress io.Writer) (*result, error) {
	chosen := slices.DeleteFunc(slices.Clone(workloads), func(w workload) bool {
		return o.workloads != "" && !slices.ContainsFunc(strings.Split(o.workloads, ","), func(p string) bool {
			return strings.HasPrefix(w.name, p)
		})
	})
	if len(chosen) == 0 {
		return nil, fmt.Errorf("no workload begins with %s", o.workloads)
	}
	dir, err := os.MkdirTemp(o.Dir, "moldau-streams-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	libraries := strings.Split(o.Only, ",")
	if o.baseline != "" {
		libraries = append(libraries, libBaseline)
	}
	p, err := build(ctx, dir, o, libraries)
	if err == nil && o.Moldau == "" {
		o.Moldau, err = subject.Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau")
	}
	if err != nil {
		return nil, err
	}
	r, start := newResult(o), time.Now()
	for _, w := range chosen {
		report := func(library string, s appConfig, m measurement) {
			fmt.Fprintf(progress, "[%s] %s, %s, %v: %v\n", time.Since(start).Round(time.Second), w.name, library, s, m)
		}
		if err := runWorkload(ctx, r, o, p, w, libraries, report); err != nil {
			if ctx.Err() != nil {
				return nil, err
			}
			fmt.Fprintln(progress, "streams:", err)
			r.Errors = append(r.Errors, err.Error()) // continue with the other workloads
		}
	}
	return r, nil
}

// runWorkload measures w on new brokers, and calls report after each trial, which is one run with
// one library. p holds the compiled applications.
func runWorkload(
	ctx context.Context,
	r *result,
	o *options,
	p *programs,
	w workload,
	libraries []string,
	report func(string, appConfig, measurement),
) error {
	dir := filepath.Join(p.dir, w.name)
	defer os.RemoveAll(dir)
	b, err := startBrokers(ctx, o.Moldau, dir, w.replicated)
	if err != nil {
		return err
	}
	defer b.stop()
	runs := 0
	return compare(r, o, w, libraries, func(library string, s appConfig) (measurement, error) {
		runs++
		t := &trial{
			programs:      p,
			brokers:       b,
			appConfig:     s,
			library:       library,
			name:          fmt.Sprintf("%s-%s-%d", w.name, library, runs),
			records:       o.records,
			seconds:       o.seconds,
			hasLargeState: !o.Quick, // the restore workload builds a larger store
		}
		timeout := 10 * time.Minute
		if o.Quick {
			timeout = 2 * time.Minute
		}
		ctx, cancel := context.WithTimeout(ctx, timeout+time.Duration(o.seconds)*time.Second)
		defer cancel()
		m, err := w.spec.measure(ctx, t)
		if err != nil {
			return nil, fmt.Errorf("%s with %s: %w", w.name, library, err)
		}
		report(library, s, m)
		return m, nil
	})
}

// compare finds the best Kafka Streams configuration for a workload, and then measures the
// libraries alternately.
func compare(
	r *result,
	o *options,
	w workload,
	libraries []string,
	runTrial func(string, appConfig) (measurement, error),
) error {
	best := map[string]appConfig{
		libMoldau:   {Threads: r.CPUs},
		libBaseline: {Threads: r.CPUs},
		libKafka:    kafkaConfigs[0],
	}
	if w.untuned { // the zero appConfig selects a library's defaults
		clear(best)
	}
	if slices.Contains(libraries, libKafka) && !o.Quick && !w.untuned {
		var bestRate float64
		for _, s := range kafkaConfigs {
			m, err := runTrial(libKafka, s)
			if err != nil {
				return err
			}
			if m[rate] > bestRate {
				bestRate, best[libKafka] = m[rate], s
			}
		}
	}
	for range o.Reps {
		for _, library := range libraries {
			m, err := runTrial(library, best[library])
			if library == libBaseline && errors.Is(err, errUnknownTopology) {
				continue // the older revision lacks this workload
			}
			if err != nil {
				return err
			}
			r.addRun(w, library, best[library], m)
		}
	}
	return nil
}
