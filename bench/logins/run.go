// Package logins measures how much clients without credentials delay those with credentials. A second
// process holds idle connections and failing logins on every port of a secured node, from the same
// address and for the same user name as the measured client.
package logins

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `logins compares the latency of logins and produce requests with and without a flood of idle
connections and failing logins on every port: SASL_SSL, the controller's mutual TLS, and HTTPS.

Usage:
  bench logins [flags]

Examples:
  go run ./bench logins
  go run ./bench logins -quick
  go run ./bench logins -patience 50ms -o json
`

// targetRatio is how many times as long the 99th percentile may be during the flood.
const targetRatio = 2

type options struct {
	*subject.Flags // the flags of all benchmarks, such as -reps, -quick and -moldau (the binary)
	flood          flood
	duration       time.Duration
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	// The variable is set in the second process, which is this program again and runs only the
	// flood.
	if spec := os.Getenv(floodVariable); spec != "" {
		return runFlood(spec, os.Stdin, stdout, stderr)
	}
	o := &options{Flags: subject.NewFlags("logins", usage, subject.OnlyMoldau,
		"short run: one repetition of 3 seconds")}
	o.IntVar(&o.flood.Idle, "idle", 2000, "idle connections on each port; a closed one is opened again")
	o.IntVar(&o.flood.Failing, "failing", 200, "clients on each port that repeat a failing login without a pause")
	o.DurationVar(&o.flood.Patience, "patience", 30*time.Second, "how long a failing client waits for its answer")
	o.DurationVar(&o.duration, "duration", 12*time.Second,
		"length of a measurement; the default includes the moment at which the node closes the idle connections")
	isValid := func() bool {
		return o.flood.Idle >= 0 && o.flood.Failing >= 0 && o.flood.Patience > 0 && o.duration > 0
	}
	const constraints = "counts must not be negative, durations must be positive"
	if code, ok := o.ParseArgs(args, stdout, stderr, constraints, isValid); !ok {
		return code
	}
	if o.Quick {
		o.Reps = 1
		o.duration = 3 * time.Second
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, err := compare(ctx, o, stderr)
	return o.PrintResult(r, err, stdout, stderr)
}

// compare measures the quiet node and then the flooded one. The repetitions share one flood, because
// the node takes seconds to reach a steady state after each change.
func compare(ctx context.Context, o *options, progress io.Writer) (*subject.Metrics, error) {
	dir, err := os.MkdirTemp(o.Dir, "moldau-logins-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if o.Moldau == "" {
		fmt.Fprintln(progress, "building Moldau")
		if o.Moldau, err = subject.Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return nil, err
		}
	}
	n, err := startNode(ctx, o.Moldau, dir)
	if err != nil {
		return nil, err
	}
	defer n.Stop()

	quiet, err := repeat(ctx, o, n, "without the flood", progress)
	if err != nil {
		return nil, err
	}
	fmt.Fprintln(progress, "starting the flood")
	o.flood.Target = n.target
	stopFlood, err := o.flood.start(ctx)
	if err != nil {
		return nil, err
	}
	flooded, err := repeat(ctx, o, n, "with the flood", progress)
	memory, memoryErr := n.MemoryPeak()
	failuresPerSecond, floodErr := stopFlood()
	for _, err := range []error{err, memoryErr, floodErr} {
		if err != nil {
			return nil, err
		}
	}

	var m subject.Metrics
	for _, name := range n.operationNames() {
		m.Add(name+": p99 without the flood", quiet.Median[name], "ms")
		m.Add(name+": p99 with the flood", flooded.Median[name], "ms")
		m.AtMost(targetRatio, name+": ratio", flooded.Median[name]/quiet.Median[name], "x")
	}
	m.Add("failing logins, all ports", failuresPerSecond, "per second")
	m.Add("CPU of the node without the flood", quiet.Median[cpuName], "% of a core")
	m.Add("CPU of the node with the flood", flooded.Median[cpuName], "% of a core")
	m.Add("peak memory of the node", float64(memory)/(1<<20), "MiB")
	return &m, nil
}

const cpuName = "CPU"

// repeat returns the 99th percentiles in milliseconds by operation, and the node's CPU use.
func repeat(ctx context.Context, o *options, n *node, phase string, progress io.Writer) (*subject.Runs, error) {
	var runs subject.Runs
	for i := range o.Reps {
		fmt.Fprintf(progress, "%s, %d of %d\n", phase, i+1, o.Reps)
		before, err := n.CPUTime()
		if err != nil {
			return nil, err
		}
		percentiles, err := n.measure(ctx, o.duration)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", phase, err)
		}
		after, err := n.CPUTime()
		if err != nil {
			return nil, err
		}
		for name, p99 := range percentiles {
			runs.Add(name, p99.Seconds()*1000)
		}
		runs.Add(cpuName, 100*(after-before).Seconds()/o.duration.Seconds())
	}
	return &runs, nil
}
