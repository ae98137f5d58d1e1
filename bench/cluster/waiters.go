package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/moldau/moldau/bench/company"
	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/client/loadgen"
)

// waiters measures many clients that each send a small record and wait for its acknowledgement, as the
// handlers of web requests do.
func (b *benchmark) waiters(ctx context.Context) error {
	value := company.Order(1)
	batch, err := loadgen.NewBatch(1 /* records */, len(value), 0 /* no limit */, "none", value)
	if err != nil {
		return err
	}
	l := func(c loadgen.Cluster, topic string) (*loadgen.Report, error) {
		return c.Produce(ctx, loadgen.ProduceSpec{
			Topic:                topic,
			Batch:                batch,
			Clients:              50,
			PartitionsPerRequest: 1,
			Acks:                 -1,
			Duration:             min(b.idle, 5*time.Second),
		})
	}
	if err := b.warmUp(ctx, "waiters", producePartitions, l); err != nil {
		return err
	}
	var rates, medians subject.Runs
	err = b.repeat(func(c *subject.Cluster) error {
		report, _, err := b.measureLoad(ctx, c, producePartitions, l)
		if err != nil {
			return err
		}
		rate := report.RecordsPerSecond()
		rates.Add(c.Name, rate)
		medians.Add(c.Name, report.Latency.Quantile(0.5).Seconds()*1e3)
		fmt.Fprintf(b.progress, "waiters on %s: %.0f records a second\n", c.Name, rate)
		return nil
	})
	target := 1.5
	if b.Sync == subject.SyncBoth {
		target = 6
	}
	b.report("waiters: rate", "/s", &rates, target, b.result.Metrics.AtLeast)
	b.reportWithoutTarget("waiters: median latency", "ms", &medians)
	return err
}
