package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

// regressionMax is the highest ratio of this build's CPU time to that of the baseline.
const regressionMax = 1.1

// compareWithBaseline measures the CPU time of this build and of the baseline, which is the Moldau
// binary of the flag -baseline. Each runs on a new cluster of its own.
func (b *benchmark) compareWithBaseline(ctx context.Context) error {
	if b.baseline == "" {
		fmt.Fprintln(b.progress, "skipping baseline: -baseline is not set")
		return nil
	}
	return b.withOwnCluster(ctx, "current", subject.Options{}, func(current *subject.Cluster) error {
		o := subject.Options{Moldau: b.baseline}
		return b.withOwnCluster(ctx, "baseline", o, func(baseline *subject.Cluster) error {
			baseline.Name = "baseline" // both start as "moldau", the name of their broker
			clusters := []*subject.Cluster{current, baseline}
			if err := b.compareIdleCPU(ctx, clusters); err != nil {
				return err
			}
			return b.compareProduceCPU(ctx, clusters)
		})
	})
}

// compareIdleCPU measures all clusters during the same period, each with a topic that has no
// clients. The topic has as many partitions as that of the write stall workloads.
func (b *benchmark) compareIdleCPU(ctx context.Context, clusters []*subject.Cluster) error {
	for _, c := range clusters {
		if _, err := b.createTopic(ctx, c, stallPartitions); err != nil {
			return err
		}
	}
	settle := b.idle / 4
	fmt.Fprintf(b.progress, "leaving the clusters idle for %s\n", settle+b.idle)
	var used [2][]time.Duration // by cluster, at the start and at the end of the period
	for i, wait := range []time.Duration{settle, b.idle} {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return ctx.Err()
		}
		for _, c := range clusters {
			// RunTime is the CPU time of all nodes, at a resolution that suits an idle cluster.
			total, err := c.RunTime()
			if err != nil {
				return err
			}
			used[i] = append(used[i], total)
		}
	}
	var share subject.Runs // samples and their median, by cluster name
	for i, c := range clusters {
		share.Add(c.Name, 100*(used[1][i]-used[0][i]).Seconds()/b.idle.Seconds())
	}
	b.reportBuilds("idle: CPU of all nodes", "% of a core", &share)
	return nil
}

// compareProduceCPU measures the CPU time per produced GB. The order of the clusters rotates with
// each of the Reps repetitions.
func (b *benchmark) compareProduceCPU(ctx context.Context, clusters []*subject.Cluster) error {
	produce, err := b.newProduceLoad(ctx)
	if err != nil {
		return err
	}
	var cost subject.Runs
	for rep := range b.Reps {
		for i := range clusters {
			c := clusters[(i+rep)%len(clusters)]
			report, cpu, err := b.measureLoad(ctx, c, producePartitions, produce)
			if err != nil {
				return fmt.Errorf("%s: %w", c.Name, err)
			}
			cost.Add(c.Name, cpu.Seconds()/(float64(report.Bytes)/1e9))
			fmt.Fprintf(b.progress, "produce on %s: %.2f s CPU\n", c.Name, cpu.Seconds())
		}
	}
	b.reportBuilds("produce: CPU of all nodes per GB", "s", &cost)
	return nil
}

// reportBuilds adds the medians of this build and the baseline to the result, and their ratio.
func (b *benchmark) reportBuilds(name, unit string, runs *subject.Runs) {
	b.result.Metrics.Add(name+", this build", runs.Median["moldau"], unit)
	b.result.Metrics.Add(name+", baseline", runs.Median["baseline"], unit)
	b.result.Metrics.AtMost(regressionMax, name+", ratio to the baseline", runs.Ratio("moldau", "baseline"), "×")
}
