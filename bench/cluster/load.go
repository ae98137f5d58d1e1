package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
)

// load generates traffic on a topic.
type load func(c loadgen.Cluster, topic string) (*loadgen.Report, error)

// measureLoad runs l on a new topic, and returns its report and the CPU time of all nodes.
func (b *benchmark) measureLoad(
	ctx context.Context, c *subject.Cluster, partitions int, l load,
) (*loadgen.Report, time.Duration, error) {
	topic, err := b.createTopic(ctx, c, partitions)
	if err != nil {
		return nil, 0, err
	}
	before, err := c.CPUTime()
	if err != nil {
		return nil, 0, err
	}
	report, err := l(c.Nodes[0].Endpoint, topic)
	if err != nil {
		return nil, 0, err
	}
	after, err := c.CPUTime()
	if err != nil {
		return nil, 0, err
	}
	return report, after - before, c.DeleteTopic(ctx, topic)
}

// warmUp runs l on each cluster before it is measured. Kafka runs it until the CPU time per record
// is stable, so that its JIT compiler has finished. Moldau runs one round.
func (b *benchmark) warmUp(ctx context.Context, workload string, partitions int, l load) error {
	for _, c := range b.clusters {
		spec := subject.WarmupSpec{
			Workload: workload,
			Unit:     "CPU per record (µs)",
			Limit:    b.warmup,
			Progress: b.progress,
		}
		spec.Round = func(d time.Duration) (float64, error) {
			var total time.Duration
			var records int64
			for end := time.Now().Add(d); time.Now().Before(end); {
				report, cpu, err := b.measureLoad(ctx, c, partitions, l)
				if err != nil {
					return 0, err
				}
				total += cpu
				records += report.Records
			}
			return total.Seconds() * 1e6 / float64(records), nil
		}
		if err := b.result.Warmups.Run(c.Nodes[0], spec); err != nil {
			return fmt.Errorf("%s: %w", c.Name, err)
		}
	}
	return nil
}

// newBatch returns an uncompressed batch of 64 KiB with as many 1 KiB records as fit.
func newBatch() (loadgen.Batch, error) {
	return loadgen.NewBatch(0 /* records */, 1024 /* valueLen */, 64<<10, "none", loadgen.Payload("text", 64<<10))
}

const producePartitions = 6

// newProduceLoad returns the load that writes -mib to a topic with producePartitions partitions.
func (b *benchmark) newProduceLoad(ctx context.Context) (load, error) {
	batch, err := newBatch()
	if err != nil {
		return nil, err
	}
	// A request has one batch for each partition that one of the three nodes leads.
	requestBytes := batch.UncompressedBytes * producePartitions / 3
	requests := int64(b.mib) << 20 / int64(requestBytes)
	return func(c loadgen.Cluster, topic string) (*loadgen.Report, error) {
		return c.Produce(ctx, loadgen.ProduceSpec{
			Topic:    topic,
			Batch:    batch,
			InFlight: 5,
			Acks:     -1,
			Requests: requests,
		})
	}, nil
}

func (b *benchmark) produce(ctx context.Context) error {
	produce, err := b.newProduceLoad(ctx)
	if err != nil {
		return err
	}
	if err := b.warmUp(ctx, "produce", producePartitions, produce); err != nil {
		return err
	}
	var cost, rate, memory subject.Runs // samples and their median, by cluster name
	err = b.repeat(func(c *subject.Cluster) error {
		report, cpu, err := b.measureLoad(ctx, c, producePartitions, produce)
		if err != nil {
			return err
		}
		peak, err := c.MemoryMax((*subject.Process).MemoryPeak)
		cost.Add(c.Name, cpu.Seconds()/(float64(report.Bytes)/1e9))
		rate.Add(c.Name, report.BytesPerSecond()/1e6)
		memory.Add(c.Name, float64(peak)/(1<<20))
		fmt.Fprintf(b.progress, "produce on %s: %.0f MB/s, %.2f s CPU\n",
			c.Name, report.BytesPerSecond()/1e6, cpu.Seconds())
		return err
	})
	// The numbers are the targets for the ratio of Moldau's median to Kafka's.
	b.report("produce: CPU of all nodes per GB", "s", &cost, 0.25, b.result.Metrics.AtMost)
	b.report("produce: throughput", "MB/s", &rate, 3, b.result.Metrics.AtLeast)
	b.report("produce: peak memory of a node", "MiB", &memory, 0.15, b.result.Metrics.AtMost)
	return err
}

func (b *benchmark) endToEnd(ctx context.Context) error {
	measure := func(c loadgen.Cluster, topic string) (*loadgen.Report, error) {
		return c.EndToEnd(ctx, loadgen.EndToEndSpec{
			Topic:    topic,
			Rate:     1000,
			Duration: 6 * time.Second,
			Ignore:   time.Second, // the first second is excluded from the latencies
		})
	}
	if err := b.warmUp(ctx, "e2e", 1 /* partitions */, measure); err != nil {
		return err
	}
	var p50, p99 subject.Runs
	err := b.repeat(func(c *subject.Cluster) error {
		report, _, err := b.measureLoad(ctx, c, 1 /* partitions */, measure)
		if err != nil {
			return err
		}
		p50.Add(c.Name, report.Latency.Quantile(0.5).Seconds()*1e3)
		p99.Add(c.Name, report.Latency.Quantile(0.99).Seconds()*1e3)
		fmt.Fprintf(b.progress, "e2e on %s: p50 %v, p99 %v\n",
			c.Name, report.Latency.Quantile(0.5), report.Latency.Quantile(0.99))
		return nil
	})
	b.reportWithoutTarget("end to end: p50", "ms", &p50)
	b.report("end to end: p99", "ms", &p99, 0.33 /* target */, b.result.Metrics.AtMost)
	return err
}
