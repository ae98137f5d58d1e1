// Package scaleout measures how a Kafka Streams application with group.protocol=streams takes in a
// fourth instance, on Moldau and on Apache Kafka. The brokers run one after the other, because the
// application needs the whole machine.
package scaleout

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `scaleout adds a fourth instance to a Kafka Streams application, on Moldau and on Apache Kafka.

Every stateful task gets ten records per second. The pause of a task is the longest that one of them
waits. The imbalance is the difference between the instances with the most and the fewest stateful
tasks. Kafka is warmed up with a run that is not measured.

Usage:
  bench scaleout [flags]

Examples:
  go run ./bench scaleout -reps 1
  go run ./bench scaleout -quick -only moldau
`

const (
	pauseRatioMax = 0.33 // the target for the longest pause, relative to Kafka's
	imbalanceMax  = 1    // the target for the imbalance, in tasks
)

type options struct {
	*subject.Flags       // the flags of all benchmarks, such as -reps, -quick and -only (the brokers)
	tasks, keys, warmups int
	classPath            string
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	o := &options{Flags: subject.NewFlags("scaleout", usage, "moldau,kafka", "short run: 12 tasks, and no warm-up")}
	o.IntVar(&o.tasks, "tasks", 200, "number of stateful tasks; there are half as many stateless ones")
	o.IntVar(&o.keys, "keys", 20_000, "number of keys in the store of each task")
	o.IntVar(&o.warmups, "warmups", 20, "group.streams.num.warmup.replicas, at most 20; the brokers' default is 2")
	isValid := func() bool { return o.tasks >= instances && o.keys >= 1 }
	if code, ok := o.ParseArgs(args, stdout, stderr, "-tasks at least 4, -keys at least 1", isValid); !ok {
		return code
	}
	if o.Quick {
		o.Reps = 1
		o.tasks = min(o.tasks, 12)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	result, err := measure(ctx, o, stderr)
	return o.PrintResult(result, err, stdout, stderr)
}

// samples holds the results of all repetitions.
type samples struct{ pause, imbalance, duration subject.Runs }

func measure(ctx context.Context, o *options, progress io.Writer) (*subject.Metrics, error) {
	dir, err := os.MkdirTemp(o.Dir, "moldau-scaleout-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if o.classPath, err = compileApplication(ctx, dir); err != nil {
		return nil, err
	}
	var all samples
	result := &subject.Metrics{}
	for name := range strings.SplitSeq(o.Only, ",") {
		if err := measureBroker(ctx, o, name, dir, &all, progress); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		result.Add(name+": longest pause of a task", all.pause.Median[name], "s")
		result.Add(name+": time until the last task has moved", all.duration.Median[name], "s")
		imbalance := name + ": imbalance of stateful tasks"
		if name == "moldau" {
			result.AtMost(imbalanceMax, imbalance, all.imbalance.Median[name], "tasks")
		} else {
			result.Add(imbalance, all.imbalance.Median[name], "tasks")
		}
	}
	if ratio := all.pause.Ratio("moldau", "kafka"); ratio > 0 {
		result.AtMost(pauseRatioMax, "longest pause, moldau to kafka", ratio, "")
	}
	return result, nil
}

func measureBroker(ctx context.Context, o *options, name, dir string, all *samples, progress io.Writer) error {
	broker, err := subject.Start(ctx, name, subject.Options{
		Moldau:   o.Moldau,
		Heap:     o.Heap,
		Settings: []string{fmt.Sprint("group.streams.num.warmup.replicas=", o.warmups)},
	}, dir)
	if err != nil {
		return err
	}
	defer broker.Stop()
	if name == "kafka" && !o.Quick {
		fmt.Fprintln(progress, "kafka, warm-up")
		if _, err := scaleOut(ctx, o, broker, "warmup", progress); err != nil {
			return err
		}
	}
	for rep := range o.Reps {
		fmt.Fprintf(progress, "%s, repetition %d of %d\n", name, rep+1, o.Reps)
		outcome, err := scaleOut(ctx, o, broker, fmt.Sprint("run", rep), progress)
		if err != nil {
			return err
		}
		all.pause.Add(name, outcome.pause.Seconds())
		all.duration.Add(name, outcome.duration.Seconds())
		all.imbalance.Add(name, float64(outcome.imbalance))
	}
	return nil
}

// compileApplication returns the class path of ScaleOut.java and Kafka Streams.
func compileApplication(ctx context.Context, dir string) (string, error) {
	root, err := subject.Root()
	if err != nil {
		return "", err
	}
	return subject.CompileStreamsApplication(ctx, filepath.Join(root, "bench/scaleout/ScaleOut.java"), dir)
}
