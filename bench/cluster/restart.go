package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

// restart measures a rolling restart of each cluster. Moldau's median may be at most 0.2 times
// Kafka's.
func (b *benchmark) restart(ctx context.Context) error {
	var runs subject.Runs // samples and their median, by cluster name
	err := b.repeat(func(c *subject.Cluster) error {
		took, err := b.measureRollingRestart(ctx, c)
		if err != nil {
			return err
		}
		runs.Add(c.Name, took.Seconds())
		fmt.Fprintf(b.progress, "rolling restart of %s: %v\n", c.Name, took)
		return nil
	})
	b.report("rolling restart", "s", &runs, 0.2, b.result.Metrics.AtMost)
	return err
}

// measureRollingRestart stops each node with SIGTERM, starts it, and waits until all replicas are in
// sync again. Meanwhile a producer writes about 5 MB/s to 60 partitions, and no write may fail.
func (b *benchmark) measureRollingRestart(ctx context.Context, c *subject.Cluster) (time.Duration, error) {
	const partitions, recordsPerTick, tick = 60, 50, 10 * time.Millisecond
	topic, err := b.createTopic(ctx, c, partitions)
	if err != nil {
		return 0, err
	}
	client, err := c.NewClient(kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return 0, err
	}
	defer client.Close()
	payload := make([]byte, 1024)
	writing, stopWriting := context.WithCancel(ctx)
	defer stopWriting()
	promise := kgo.AbortingFirstErrPromise(client)
	var wg sync.WaitGroup
	wg.Go(func() {
		for n := 0; writing.Err() == nil; n++ {
			for range recordsPerTick {
				client.Produce(ctx, &kgo.Record{
					Topic:     topic,
					Partition: int32(n % partitions),
					Value:     payload,
				}, promise.Promise())
			}
			time.Sleep(tick)
		}
	})
	time.Sleep(3 * time.Second) // the producer connects and reaches its rate
	start := time.Now()
	for _, node := range c.Nodes {
		node.Stop()
		if err = node.Launch(ctx); err == nil {
			err = c.AwaitInSync(ctx)
		}
		if err != nil {
			break
		}
	}
	took := time.Since(start)
	stopWriting()
	wg.Wait()
	if err != nil {
		return 0, err
	}
	return took, errors.Join(promise.Err(), c.DeleteTopic(ctx, topic))
}
