// Package start measures broker startup. It times the listener opening on an empty directory, and
// recovery after kill -9 with large logs or with 100,000 empty partitions. It also measures the
// latency of listing those partitions, idle memory and the binary size.
package start

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
)

const usage = `start measures Moldau's startup time, recovery time after kill -9 with large logs or many partitions,
the time from the start of 'moldau dev' to a group's first record, idle memory, and binary size.

Usage:
  bench start [flags]

Examples:
  go run ./bench start
  go run ./bench start -quick
  go run ./bench start -partitions 10 -gib 5 -records 1 -idle 1
  go run ./bench start -baseline old/moldau -reps 9 -partitions 1 -gib 0.01 -idle 1
`

type options struct {
	*subject.Flags   // the flags of all benchmarks, such as -reps, -quick and -moldau (the binary)
	partitions, idle int
	records          int
	gib              float64
	baseline         string
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	o := &options{
		Flags: subject.NewFlags("start", usage, subject.OnlyMoldau,
			"short run: one repetition, 1 GiB, 10,000 idle partitions"),
	}
	o.IntVar(&o.partitions, "partitions", 1000, "partitions to recover")
	o.Float64Var(&o.gib, "gib", 10, "total GiB in those partitions; needs as much disk space")
	// 63 records are the most that fit into a batch of 64 KiB.
	o.IntVar(&o.records, "records", 63, "1 KiB records per batch; smaller batches give recovery more headers to read")
	o.IntVar(&o.idle, "idle", 100_000, "partitions without records")
	o.StringVar(&o.baseline, "baseline", "", "path of another Moldau binary, to compare idle memory and dev")
	const constraints = "-partitions, -gib, -records and -idle must be positive"
	code, ok := o.ParseArgs(args, stdout, stderr, constraints, func() bool {
		return o.partitions >= 1 && o.gib > 0 && o.idle >= 1 && o.records >= 1
	})
	if !ok {
		return code
	}
	if o.Quick {
		o.Reps = 1
		o.gib = min(o.gib, 1)
		o.idle = min(o.idle, 10_000)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	metrics, err := measure(ctx, o)
	return o.PrintResult(metrics, err, stdout, stderr)
}

func measure(ctx context.Context, o *options) (*subject.Metrics, error) {
	dir, err := os.MkdirTemp(o.Dir, "moldau-start-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	metrics := new(subject.Metrics)
	if o.Moldau == "" {
		if o.Moldau, err = subject.Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return nil, err
		}
	}
	binary, err := os.Stat(o.Moldau)
	if err != nil {
		return nil, err
	}
	// The first argument of AtMost is the target that the metric must not exceed.
	metrics.AtMost(70, "binary", float64(binary.Size())/1e6, "MB")
	for _, part := range []func(context.Context, *options, string, *subject.Metrics) error{
		measureEmptyStart, measureDev, measureRecovery, measureIdlePartitions,
	} {
		if err := part(ctx, o, dir, metrics); err != nil {
			return nil, err
		}
	}
	return metrics, nil
}

// measureEmptyStart measures startup time and idle memory on empty directories, in turns with the baseline.
func measureEmptyStart(_ context.Context, o *options, dir string, metrics *subject.Metrics) error {
	fmt.Fprintln(os.Stderr, "starting on empty directories")
	var opened, resident, anonymous [2][]float64 // of this build, and of the baseline
	for rep := range o.Reps {
		for i, binary := range o.binaries() {
			b, err := subject.StartMoldau(binary, filepath.Join(dir, fmt.Sprintf("empty-%d-%d", rep, i)))
			if err != nil {
				return err
			}
			time.Sleep(200 * time.Millisecond) // let the broker become idle
			residentBytes, err := b.Memory()
			anonymousBytes, anonymousErr := b.AnonymousMemory()
			b.Kill()
			if err := errors.Join(err, anonymousErr); err != nil {
				return err
			}
			opened[i] = append(opened[i], ms(b.Opened)) // from the start until the port accepted connections
			resident[i] = append(resident[i], mib(residentBytes))
			anonymous[i] = append(anonymous[i], mib(anonymousBytes))
		}
	}
	metrics.AtMost(100, "start to open port, empty directory", subject.Median(opened[0]), "ms")
	metrics.Add("idle memory, resident", subject.Median(resident[0]), "MiB")
	metrics.AtMost(20, "idle memory, anonymous part", subject.Median(anonymous[0]), "MiB")
	if o.baseline != "" {
		metrics.Add("idle memory, resident, baseline", subject.Median(resident[1]), "MiB")
		metrics.Add("idle memory, anonymous part, baseline", subject.Median(anonymous[1]), "MiB")
		// The other part is the program's file. It differs by several MiB between two copies of one program.
		growth := subject.Median(anonymous[0]) - subject.Median(anonymous[1])
		metrics.AtMost(2, "idle memory, anonymous part, growth", growth, "MiB")
	}
	return nil
}

// binaries returns this build, and the baseline if there is one.
func (o *options) binaries() []string {
	if o.baseline == "" {
		return []string{o.Moldau}
	}
	return []string{o.Moldau, o.baseline}
}

func ms(d time.Duration) float64 { return d.Seconds() * 1e3 }
func mib(bytes int64) float64    { return float64(bytes) / (1 << 20) }

// measureRecovery fills a directory and measures, after kill -9, the time until the port opens and
// until all partitions are online.
func measureRecovery(ctx context.Context, o *options, dir string, metrics *subject.Metrics) error {
	dir = filepath.Join(dir, "full")
	defer os.RemoveAll(dir)
	b, err := subject.StartMoldau(o.Moldau, dir)
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "writing %g GiB to %d partitions\n", o.gib, o.partitions)
	err = fill(ctx, o, loadgen.Cluster{Address: b.Address})
	b.Kill()
	if err != nil {
		return err
	}
	var opened, served []float64
	for i := range o.Reps {
		fmt.Fprintf(os.Stderr, "recovery %d of %d\n", i+1, o.Reps)
		b, err := subject.StartMoldau(o.Moldau, dir)
		if err != nil {
			return err
		}
		err = b.AwaitReady(ctx)
		opened = append(opened, ms(b.Opened))
		served = append(served, time.Since(b.Started).Seconds())
		b.Kill()
		if err != nil {
			return err
		}
	}
	prefix := fmt.Sprintf("after kill -9, %d partitions with %g GiB: ", o.partitions, o.gib)
	metrics.AtMost(300, prefix+"to open port", subject.Median(opened), "ms")
	metrics.AtMost(2, prefix+"until all are online", subject.Median(served), "s")
	return nil
}

// measureIdlePartitions creates empty partitions. It measures recovery after kill -9, the memory
// used afterwards, and the latency of listing all partitions.
func measureIdlePartitions(ctx context.Context, o *options, dir string, metrics *subject.Metrics) error {
	dir = filepath.Join(dir, "idle")
	b, err := subject.StartMoldau(o.Moldau, dir)
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "creating %d idle partitions\n", o.idle)
	start := time.Now()
	const perTopic = 5000 // below the partition limit of one request
	for remaining, i := o.idle, 0; remaining > 0 && err == nil; remaining, i = remaining-perTopic, i+1 {
		err = loadgen.Cluster{Address: b.Address}.CreateTopic(ctx, "idle-"+strconv.Itoa(i),
			min(remaining, perTopic), nil /* config */)
	}
	createTime := time.Since(start)
	b.Kill()
	if err != nil {
		return err
	}
	if b, err = subject.StartMoldau(o.Moldau, dir); err != nil {
		return err
	}
	defer b.Kill()
	if err := b.AwaitReady(ctx); err != nil {
		return err
	}
	served := time.Since(b.Started)
	memory, err := b.Memory()
	anonymous, anonymousErr := b.AnonymousMemory()
	if err := errors.Join(err, anonymousErr); err != nil {
		return err
	}
	listed, err := measureListTopics(ctx, b.Address, o)
	prefix := fmt.Sprintf("%d idle partitions: ", o.idle)
	metrics.Add(prefix+"create", createTime.Seconds(), "s")
	metrics.AtMost(5, prefix+"after kill -9 until all are online", served.Seconds(), "s")
	metrics.AtMost(500, prefix+"memory after recovery", mib(memory), "MiB")
	metrics.Add(prefix+"anonymous part of that", mib(anonymous), "MiB")
	metrics.AtMost(1000, prefix+"list all", listed, "ms")
	return err
}

// measureListTopics returns the median latency of a Metadata request for all topics, in
// milliseconds.
func measureListTopics(ctx context.Context, address string, o *options) (float64, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		return 0, err
	}
	defer client.Close()
	var latencies []float64
	for range max(o.Reps, 3) {
		start := time.Now()
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client) // kadm would use a cache
		latencies = append(latencies, ms(time.Since(start)))
		if err != nil {
			return 0, err
		}
		n := 0
		for _, t := range resp.Topics {
			n += len(t.Partitions)
		}
		if n != o.idle {
			return 0, fmt.Errorf("listed %d partitions, expected %d", n, o.idle)
		}
	}
	return subject.Median(latencies), nil
}

// fill spreads batches over the partitions.
func fill(ctx context.Context, o *options, c loadgen.Cluster) error {
	if err := c.CreateTopic(ctx, "full", o.partitions, nil /* config */); err != nil {
		return err
	}
	text := bytes.Repeat([]byte("moldau "), 10_000)
	batch, err := loadgen.NewBatch(o.records, 1024 /* valueLen */, 0 /* no byte limit */, "none", text)
	if err != nil {
		return err
	}
	const perRequest = 8
	requests := int64(o.gib * (1 << 30) / float64(o.records*1024*perRequest))
	_, err = c.Produce(ctx, loadgen.ProduceSpec{
		Topic:                "full",
		Batch:                batch,
		Clients:              1,
		InFlight:             4,
		PartitionsPerRequest: perRequest,
		Acks:                 -1,
		Requests:             requests,
	})
	return err
}
