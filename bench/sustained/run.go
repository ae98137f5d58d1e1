// Package sustained measures the produce latency of Moldau and Apache Kafka at a fixed rate, for long
// enough that segments roll and the kernel writes dirty pages back.
//
// The brokers run one after the other, so that the writeback of one cannot delay another.
package sustained

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
)

const usage = `sustained writes to six partitions at a fixed rate, and prints the latency of Moldau and Apache Kafka.
Latency counts from the time at which a request was due.

Usage:
  bench sustained [flags]

Examples:
  go run ./bench sustained -quick
  go run ./bench sustained -rate 100 -dir /mnt/xfs
  go run ./bench sustained -sync neither -synced
  go run ./bench sustained -nodes 3 -only moldau -baseline /usr/local/bin/moldau
`

const (
	partitions = 6
	rolls      = 3  // of each partition in one run
	syncedRate = 20 // records per second
)

type benchmark struct {
	*subject.Flags   // the flags of all benchmarks, such as -reps, -quick and -only
	nodes            int
	megabytes        float64 // per second
	duration, warmup time.Duration
	synced           bool
	baseline         string

	progress io.Writer
	topics   int // created so far
	result   result
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	b := &benchmark{progress: stderr}
	b.Flags = subject.NewFlags("sustained", usage, "moldau,kafka", "short run: ten seconds, Kafka not warmed up")
	b.SetDefault("reps", "1")
	b.AddSyncFlag(subject.SyncMoldau)
	b.IntVar(&b.nodes, "nodes", 1, "1, or 3 for three replicas")
	b.Float64Var(&b.megabytes, "rate", 40, "MB per second, before replication")
	b.DurationVar(&b.duration, "duration", 2*time.Minute, "length of a run; should exceed vm.dirty_expire_centisecs")
	b.BoolVar(&b.synced, "synced", false, "also write 20 records a second to a topic with flush.messages=1")
	b.DurationVar(&b.warmup, "warmup", subject.DefaultWarmupLimit, subject.WarmupUsage)
	b.StringVar(&b.baseline, "baseline", "", "path of another Moldau binary, to compare with")
	valid := func() bool { return (b.nodes == 1 || b.nodes == 3) && b.megabytes > 0 && b.duration > 0 }
	const constraints = "-nodes must be 1 or 3, -rate and -duration must be positive"
	if code, ok := b.ParseArgs(args, stdout, stderr, constraints, valid); !ok {
		return code
	}
	if b.baseline != "" {
		b.Only += ",baseline"
	}
	if b.Quick {
		b.Reps = 1
		b.duration = min(b.duration, 10*time.Second)
		b.warmup = min(b.warmup, 3*time.Second)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return b.PrintResult(&b.result, b.measure(ctx), stdout, stderr)
}

func (b *benchmark) measure(ctx context.Context) error {
	b.result.Load = fmt.Sprintf("%g MB/s for %v, nodes: %d", b.megabytes, b.duration, b.nodes)
	b.result.Disk = subject.DescribeDisk(b.Dir)
	if subject.DirtyPageExpiry() >= b.duration {
		b.result.Disk += "; dirty pages outlast a run, which favours Kafka"
	}
	b.result.Subjects = strings.Split(b.Only, ",")
	for _, name := range b.result.Subjects {
		if err := b.measureSubject(ctx, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (b *benchmark) measureSubject(ctx context.Context, name string) error {
	dir, err := os.MkdirTemp(b.Dir, "moldau-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	fmt.Fprintf(b.progress, "starting %s\n", name)
	c, err := b.start(ctx, name, dir)
	if err != nil {
		return err
	}
	defer c.Stop()
	if err := b.warmUp(ctx, c); err != nil {
		return err
	}
	for rep := range b.Reps {
		fmt.Fprintf(b.progress, "writing to %s for %v, run %d of %d\n", name, b.duration, rep+1, b.Reps)
		topics, err := b.createTopics(ctx, c)
		if err != nil {
			return err
		}
		subject.SyncDisks()
		reports, err := b.produce(ctx, c, topics, b.duration)
		if err != nil {
			return err
		}
		b.result.add(name, reports, subject.SyncDisks(), b.megabytes)
		if err := deleteTopics(ctx, c, topics); err != nil {
			return err
		}
	}
	return nil
}

func (b *benchmark) start(ctx context.Context, name, dir string) (*subject.Cluster, error) {
	o := subject.Options{Moldau: b.Moldau, Baseline: b.baseline, Heap: b.Heap, Sync: b.Sync}
	if b.nodes > 1 {
		return subject.StartCluster(ctx, name, o, dir)
	}
	s, err := subject.Start(ctx, name, o, dir)
	return &subject.Cluster{Name: name, Nodes: []*subject.Subject{s}}, err
}

func (b *benchmark) warmUp(ctx context.Context, c *subject.Cluster) error {
	topics, err := b.createTopics(ctx, c)
	if err != nil {
		return err
	}
	return b.result.Warmups.Run(c.Nodes[0], subject.WarmupSpec{
		Workload: "sustained",
		Unit:     "CPU per GB (s)",
		Limit:    b.warmup,
		Progress: b.progress,
		Round: func(d time.Duration) (float64, error) {
			before, beforeErr := c.Nodes[0].CPUTime()
			reports, produceErr := b.produce(ctx, c, topics, d)
			after, afterErr := c.Nodes[0].CPUTime()
			if err := errors.Join(beforeErr, produceErr, afterErr); err != nil {
				return 0, err
			}
			return (after - before).Seconds() / (float64(reports[0].Bytes) / 1e9), nil
		},
	})
}

// createTopics creates the busy topic and, with -synced, the synced one.
func (b *benchmark) createTopics(ctx context.Context, c *subject.Cluster) (topics []string, err error) {
	const segmentBytesMin, segmentBytesDefault = 1 << 20, 1 << 30
	partitionBytes := b.megabytes * 1e6 * b.duration.Seconds() / partitions
	segmentBytes := min(max(int64(partitionBytes/(rolls+0.5)), segmentBytesMin), segmentBytesDefault)
	create := func(partitions int, key string, value any) error {
		b.topics++
		name := fmt.Sprint("bench-", b.topics)
		topics = append(topics, name)
		config := map[string]string{"retention.ms": "-1", key: fmt.Sprint(value)}
		return c.Nodes[0].Endpoint.CreateTopic(ctx, name, partitions, config)
	}
	if err := c.AwaitInSync(ctx); err != nil {
		return nil, err
	}
	err = create(partitions, "segment.bytes", segmentBytes)
	if err == nil && b.synced {
		err = create(1 /* partitions */, "flush.messages", 1)
	}
	if err == nil {
		_, err = b.produce(ctx, c, topics, time.Second) // the brokers create the files and start to replicate
	}
	return topics, err
}

func deleteTopics(ctx context.Context, c *subject.Cluster, topics []string) (err error) {
	for _, topic := range topics {
		err = errors.Join(err, c.Nodes[0].Endpoint.DeleteTopic(ctx, topic))
	}
	return err
}

// produce writes to the topics for d, and returns a report for each.
func (b *benchmark) produce(
	ctx context.Context, c *subject.Cluster, topics []string, d time.Duration,
) ([]*loadgen.Report, error) {
	payload := loadgen.Payload("text", 64<<10)
	large, largeErr := loadgen.NewBatch(0 /* as many records as fit */, 1024 /* valueLen */, 64<<10, "none", payload)
	small, smallErr := loadgen.NewBatch(1 /* records */, 100 /* valueLen */, 0 /* no limit */, "none", payload)
	if err := errors.Join(largeErr, smallErr); err != nil {
		return nil, err
	}
	recordRate := b.megabytes * 1e6 / float64(large.UncompressedBytes) * float64(large.Records)
	specs := []loadgen.ProduceSpec{
		{Batch: large, Clients: 2, InFlight: 5, Rate: recordRate},
		{Batch: small, InFlight: 64, Rate: syncedRate},
	}
	reports := make([]*loadgen.Report, len(topics))
	errs := make([]error, len(topics))
	var running sync.WaitGroup
	for i, spec := range specs[:len(topics)] {
		spec.Topic = topics[i]
		spec.Acks = -1
		spec.Duration = d
		running.Go(func() { reports[i], errs[i] = c.Nodes[0].Endpoint.Produce(ctx, spec) })
	}
	running.Wait()
	return reports, errors.Join(errs...)
}
