// Package cold measures how a catch-up consumer of cold data affects a tailing consumer of another
// topic. It reports the tail's latency with and without the catch-up reader, and how much cold data
// remains in the page cache afterwards, where it displaces hot data.
//
// A reader at full speed uses one or two cores, which also hurts the tail. A rate-limited reader
// leaves the CPU idle and shows the remaining effects. As a control, a process reads the same files
// directly, without a broker.
//
// Moldau and Apache Kafka run concurrently and are measured alternately. The cold data is evicted
// from the page cache after each run. The reader is a separate process, so it shares neither a heap
// nor a scheduler with the tail's client.
package cold

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `cold measures tail latency while another consumer reads cold data, on Moldau and Apache Kafka.

Usage:
  bench cold [flags]

Examples:
  go run ./bench cold
  go run ./bench cold -quick -only moldau
  go run ./bench cold -pace 100 -o json >cold.json

It needs Linux 6.5 or later, and twice -gib of free disk space. The subcommands consume and plain are for internal use.
`

type options struct {
	*subject.Flags  // the flags of all benchmarks, such as -reps, -quick and -only
	gib, rate, pace float64
	seconds         int
	warmup          time.Duration
	readerGap       time.Duration // minimum time between two cold reads from Moldau
	evictPause      time.Duration // pause after evicting data from the page cache
}

const (
	// readerGapMin keeps cold reads independent. If the same data is read again within a minute,
	// Moldau assumes that several consumers want it and keeps it in the page cache.
	readerGapMin = 65 * time.Second
	// evictPauseMin gives a virtual machine time to return freed memory to its host, which stalls
	// all processes.
	evictPauseMin = 5 * time.Second
)

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// A subcommand means that this is the reader process, which the benchmark has started.
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		if err := runReader(ctx, args, stdout); err != nil {
			fmt.Fprintln(stderr, "cold:", err)
			return 1
		}
		return 0
	}
	o, code := parse(args, stdout, stderr)
	if o == nil {
		return code
	}
	r, err := measure(ctx, o, stderr)
	return o.PrintResult(r, err, stdout, stderr)
}

// parse returns nil and an exit code if there is nothing to run.
func parse(args []string, stdout, stderr io.Writer) (*options, int) {
	o := &options{
		// The last arguments are the default of -only, which selects the brokers, and the help of
		// -quick.
		Flags: subject.NewFlags("cold", usage, "moldau,kafka",
			"short run: one repetition, 2 GiB, short durations"),
		readerGap:  readerGapMin,
		evictPause: evictPauseMin,
	}
	o.Float64Var(&o.gib, "gib", 10, "GiB of cold data for the catch-up reader")
	o.Float64Var(&o.rate, "rate", 1000, "records per second produced to the tail topic")
	o.Float64Var(&o.pace, "pace", 250, "MB/s of the rate-limited reader")
	o.IntVar(&o.seconds, "seconds", 5, "seconds to measure the tail alone before each run with a reader")
	o.DurationVar(&o.warmup, "warmup", subject.DefaultWarmupLimit, subject.WarmupUsage)
	code, ok := o.ParseArgs(args, stdout, stderr, "-seconds must be at least 1, -gib, -rate and -pace must be positive",
		func() bool { return o.gib > 0 && o.rate > 0 && o.pace > 0 && o.seconds >= 1 })
	if !ok {
		return nil, code
	}
	if o.Quick {
		o.Reps = 1
		o.gib = min(o.gib, 2)
		o.seconds = min(o.seconds, 4)
		o.warmup = min(o.warmup, 3*time.Second)
	}
	return o, 0
}
