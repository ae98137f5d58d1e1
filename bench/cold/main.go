// Command cold measures what a consumer that catches up over old data does to one that reads at the end of another topic: the tail's
// latency alone and beside the reader, and how much of the old data is in the page cache afterwards, where it takes the place of what
// others use.
//
// A reader at full speed takes a core or two, and the tail suffers from that as well; one at a pace that leaves the processor idle shows
// the rest. What the machine itself makes of such reads is seen beside a process that reads the same files without any broker.
//
// Moldau and Apache Kafka run at the same time and are measured in turns. After each run the old data is taken out of the page cache, so
// that the next one, of either, finds it cold and the memory free. Whoever reads it is a process of its own, so that the tail's client
// shares neither memory nor a scheduler with it.
package main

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

const usage = `cold measures a tail reader beside a reader of cold data, on Moldau and on Apache Kafka.

Usage:
  cold [flags]

Examples:
  go run ./bench/cold
  go run ./bench/cold -quick -only moldau
  go run ./bench/cold -pace 100 -o json >cold.json

It needs Linux 6.5 or later, and twice -gib of room on a disk. The commands consume and plain are what it starts itself.
`

type options struct {
	*subject.Flags
	gib, rate, pace float64
	seconds         int
	warmup          time.Duration
	readerGap       time.Duration // between two readers of the same data from Moldau, at least
	evictPause      time.Duration // after data was taken out of the page cache
}

const (
	// readerGapMin is enough that a reader is the only one: Moldau takes one that comes within a minute for another of several who want the
	// same, and keeps it in the page cache for them.
	readerGapMin = 65 * time.Second
	// evictPauseMin is how long a virtual machine is given to hand the memory that has become free to its host, which stalls everyone.
	evictPauseMin = 5 * time.Second
)

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run returns the exit code: 0, 1 failed, 2 usage.
func run(args []string, stdout, stderr io.Writer) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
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

// parse returns nil and an exit code where there is nothing to run.
func parse(args []string, stdout, stderr io.Writer) (*options, int) {
	o := &options{Flags: subject.NewFlags("cold", usage, "moldau,kafka", "a first impression: one repetition, 2 GiB, short durations"), readerGap: readerGapMin, evictPause: evictPauseMin}
	o.Float64Var(&o.gib, "gib", 10, "GiB of cold data that the reader catches up over")
	o.Float64Var(&o.rate, "rate", 1000, "records a second through the tail")
	o.Float64Var(&o.pace, "pace", 250, "MB a second of a reader that leaves the processor idle")
	o.IntVar(&o.seconds, "seconds", 5, "how long the tail is measured alone, before each time that it is measured beside a reader")
	o.DurationVar(&o.warmup, "warmup", subject.DefaultWarmupLimit, subject.WarmupUsage)
	if code, ok := o.ParseArgs(args, stdout, stderr, "-seconds too, -gib, -rate and -pace are above 0",
		func() bool { return o.gib > 0 && o.rate > 0 && o.pace > 0 && o.seconds >= 1 }); !ok {
		return nil, code
	}
	if o.Quick {
		o.Reps, o.gib, o.seconds, o.warmup = 1, min(o.gib, 2), min(o.seconds, 4), min(o.warmup, 3*time.Second)
	}
	return o, 0
}
