// Command streams benchmarks the streams library against Kafka Streams, by running equivalent
// applications one after the other on the same broker.
package main

import (
	"context"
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

Equivalent applications run one after the other on a Moldau broker, with exactly-once processing,
a commit interval of 100 ms and state on disk. Each is warmed up before it is measured.
Kafka Streams uses the best of several configurations.

Usage:
  streams [flags]

Examples:
  go run ./bench/streams -quick
  go run ./bench/streams -workloads count -o json >streams.json

Workloads:
`

type options struct {
	*subject.Flags
	workloads string
	records   int
	seconds   int
}

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run returns the exit code: 0 on success, 1 on failure and 2 on a usage error.
func run(args []string, stdout, stderr io.Writer) int {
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
		help += fmt.Sprintf("  %-14s %s\n", w.name, w.title)
	}
	o := &options{Flags: subject.NewFlags("streams", help, "moldau,kafka", "short run of five minutes: one repetition, fewer records, one Kafka Streams configuration")}
	o.StringVar(&o.workloads, "workloads", "", "comma-separated name prefixes of the workloads to run")
	o.IntVar(&o.records, "records", 2_000_000, "number of records to measure, after a warm-up with a quarter as many")
	o.IntVar(&o.seconds, "seconds", 240, "duration of the soak workload, in seconds")
	if code, ok := o.ParseArgs(args, stdout, stderr, "-records must be at least 1000, -seconds at least 4", func() bool { return o.records >= 1000 && o.seconds >= 4 }); !ok {
		return nil, code
	}
	if o.Quick {
		o.Reps, o.records, o.seconds = 1, min(o.records, 1_000_000), min(o.seconds, 60)
	}
	return o, 0
}

// kafkaConfigs lists the configurations tried for Kafka Streams. With -quick, only the first is
// used.
var kafkaConfigs = []appConfig{{1, 256 << 20}, {1, 10 << 20}, {2, 256 << 20}, {2, 10 << 20}}

func measure(ctx context.Context, o *options, progress io.Writer) (*result, error) {
	chosen := slices.DeleteFunc(slices.Clone(workloads), func(w workload) bool {
		return o.workloads != "" && !slices.ContainsFunc(strings.Split(o.workloads, ","), func(p string) bool { return strings.HasPrefix(w.name, p) })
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
	p, err := build(ctx, dir, o.Heap, libraries)
	if err != nil {
		return nil, err
	}
	broker, err := subject.Start(ctx, "moldau", subject.Options{Moldau: o.Moldau, Settings: []string{"group.initial.rebalance.delay.ms=0"}}, filepath.Join(dir, "broker"))
	if err != nil {
		return nil, fmt.Errorf("start the broker: %w", err)
	}
	defer broker.Stop()
	p.broker, p.cluster = broker, broker.Cluster
	if p.admin, err = newAdmin(broker.Cluster.Address); err != nil {
		return nil, err
	}
	defer p.admin.Close()

	r, start, runs := newResult(o), time.Now(), 0
	runTrial := func(w workload, library string, s appConfig) (measurement, error) {
		runs++
		t := &trial{programs: p, appConfig: s, library: library, name: fmt.Sprintf("%s-%s-%d", w.name, library, runs), records: o.records, seconds: o.seconds, full: !o.Quick}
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
		fmt.Fprintf(progress, "[%s] %s, %s, %v: %v\n", time.Since(start).Round(time.Second), w.name, library, s, m)
		return m, nil
	}
	for _, w := range chosen {
		if err := compare(r, o, w, libraries, runTrial); err != nil {
			if ctx.Err() != nil {
				return nil, err
			}
			fmt.Fprintln(progress, "streams:", err)
			r.Errors = append(r.Errors, err.Error()) // continue with the other workloads
		}
	}
	return r, nil
}

// compare finds the best Kafka Streams configuration for a workload, and then measures the
// libraries alternately.
func compare(r *result, o *options, w workload, libraries []string, runTrial func(workload, string, appConfig) (measurement, error)) error {
	best := map[string]appConfig{libMoldau: {Threads: r.CPUs}, libKafka: kafkaConfigs[0]}
	compared := slices.Contains(libraries, libKafka) && !w.moldauOnly
	if compared && !o.Quick {
		var bestRate float64
		for _, s := range kafkaConfigs {
			m, err := runTrial(w, libKafka, s)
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
			if library == libKafka && !compared {
				continue
			}
			m, err := runTrial(w, library, best[library])
			if err != nil {
				return err
			}
			r.addRun(w, library, best[library], m)
		}
	}
	return nil
}
