package connector

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// scanPollTimeout limits the wait for the next records of a scan.
const scanPollTimeout = 30 * time.Second

// These limit one fetch of a scan.
const (
	scanBytesMax = 4 << 20
	scanWaitMax  = 500 * time.Millisecond
)

// hasEveryOffset reports whether the log has a record or a marker at each offset from start to end,
// whether committed or aborted.
func (r *Runner) hasEveryOffset(
	ctx context.Context, topic string, partition int32, start, end int64,
) (bool, error) {
	next := start
	err := r.Scan(ctx, topic, partition, next, kgo.ReadUncommitted(), func(record *kgo.Record) bool {
		if record.Offset != next {
			return false
		}
		next++
		return next < end
	})
	return next == end, err
}

// Scan visits the records and markers of a partition with a client of its own, until visit returns false.
func (r *Runner) Scan(
	ctx context.Context, topic string, partition int32, start int64, level kgo.IsolationLevel,
	visit func(*kgo.Record) bool,
) error {
	consumer, err := r.Kafka(ctx,
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NoResetOffset().At(start)}}),
		kgo.FetchIsolationLevel(level),
		kgo.KeepControlRecords(),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchMaxBytes(scanBytesMax),
		kgo.FetchMaxWait(scanWaitMax),
	)
	if err != nil {
		return err
	}
	defer consumer.Close()
	for {
		polling, cancel := context.WithTimeout(ctx, scanPollTimeout)
		fetches := consumer.PollFetches(polling)
		cancel()
		if err := fetches.Err(); err != nil {
			return err
		}
		for record := range fetches.RecordsAll() {
			if !visit(record) {
				return nil
			}
		}
	}
}
