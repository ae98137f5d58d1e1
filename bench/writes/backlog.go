package writes

import (
	"context"

	"github.com/moldau/moldau/internal/client/loadgen"
)

// openBacklog measures a consumer that reads old records from the disk, while a producer writes 10 MB/s to another
// topic. A run ends early if the consumer has read all.
func openBacklog(ctx context.Context, _ *benchmark, c *contender) (*load, error) {
	const backlogBytes, partitions = 512 << 20, 6
	backlog, err := c.createTopic(ctx, partitions, nil /* config */)
	if err != nil {
		return nil, err
	}
	if err := bulk(256<<10, partitions).fill(ctx, c, backlog, backlogBytes); err != nil {
		return nil, err
	}
	writer := bulk(16<<10, partitions)
	writer.spec.PartitionsPerRequest = 1
	writer.spec.Rate = 10e6 / float64(writer.valueBytes)
	l := &load{partitions: []int{partitions}}
	l.prepare = func(context.Context, trial) error { // the warm-up has synced the backlog
		for _, path := range c.cluster.Segments(backlog) {
			if err := evict(path); err != nil {
				return err
			}
		}
		return nil
	}
	l.run = func(ctx context.Context, t trial) (outcome, error) {
		var read *loadgen.Report
		written, err := writer.produceDuring(ctx, c, t.topics[0], func() (err error) {
			read, err = c.Consume(ctx, loadgen.ConsumeSpec{Topic: backlog, Passes: 1, Duration: t.duration})
			return err
		})
		o := outcomeOf(read, written)
		o.bytesProduced = max(written.Bytes, 1)
		return o, err
	}
	l.close = func(ctx context.Context) error { return c.cluster.DeleteTopic(ctx, backlog) }
	return l, nil
}
