package writes

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/internal/client/loadgen"
)

// openKeyedFranz is keyed with a real client. That builds its batches while earlier ones are in flight, so their sizes
// vary, and it takes much of the CPU.
func openKeyedFranz(_ context.Context, _ *benchmark, c *contender) (*load, error) {
	p := keyed()
	run := func(ctx context.Context, t trial) (outcome, error) {
		reports := make([]loadgen.Report, p.spec.Clients)
		start := time.Now()
		var clients errgroup.Group
		for i := range reports {
			clients.Go(func() error { return p.produceWithFranz(ctx, c, t, &reports[i]) })
		}
		err := clients.Wait()
		all := &loadgen.Report{Elapsed: time.Since(start)}
		for i := range reports {
			all.Records += reports[i].Records
			all.Latency.Merge(&reports[i].Latency)
		}
		all.Bytes = all.Records * int64(p.valueBytes)
		return outcomeOf(all, all), err
	}
	return &load{partitions: []int{p.partitions}, run: run}, nil
}

// produceWithFranz sends records to random partitions, and adds the acknowledged ones to r.
func (p producers) produceWithFranz(ctx context.Context, c *contender, t trial, r *loadgen.Report) error {
	client, err := c.cluster.NewClient(kgo.DefaultProduceTopic(t.topics[0]),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(int32(p.batchBytes)),
		kgo.BrokerMaxWriteBytes(1<<20), kgo.MaxBufferedBytes(4<<20))
	if err != nil {
		return err
	}
	defer client.Close()
	var failure error
	acknowledge := func(record *kgo.Record, err error) { // a client calls it for one record at a time
		if err != nil {
			failure = err
		}
		r.Records++
		r.Latency.Add(time.Since(record.Timestamp))
	}
	value := loadgen.Payload("text", p.valueBytes)
	for end := time.Now().Add(t.duration); time.Now().Before(end); {
		client.Produce(ctx, &kgo.Record{Partition: rand.Int32N(int32(p.partitions)), Value: value}, acknowledge)
	}
	if err := client.Flush(ctx); err != nil {
		return err
	}
	return failure
}
