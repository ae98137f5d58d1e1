package writes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

// openRetention measures a producer at full speed, once the page cache takes no more of its records and retention
// deletes as many as it writes.
//
// The topic retains more than the kernel keeps dirty. A broker that does not sync could otherwise delete its records
// before they are written.
func openRetention(_ context.Context, b *benchmark, c *contender) (*load, error) {
	const partitions, segmentBytes = 6, 128 << 20
	dirtyBytesMax, err := b.dirtyBytesMax()
	if err != nil {
		return nil, err
	}
	retainedBytes := dirtyBytesMax * 5 / 4
	if c == b.contenders[0] {
		if err := subject.KeepFreeMemory(retainedBytes * int64(b.nodes)); err != nil {
			return nil, err
		}
	}
	// Each batch is one record of zeros, which an emulated volume need not keep in memory.
	p := bulk(64<<10, partitions)
	p.valueBytes = 64_000
	p.payload = "zeros"
	l := &load{partitions: []int{partitions}}
	l.config = map[string]string{
		"segment.bytes":        fmt.Sprint(segmentBytes),
		"retention.bytes":      fmt.Sprint(retainedBytes / partitions),
		"file.delete.delay.ms": "0",
	}
	l.prepare = func(ctx context.Context, t trial) error {
		if t.isWarmup {
			return nil
		}
		filler := p
		filler.batchBytes = 1e6
		return filler.fill(ctx, c, t.topics[0], retainedBytes)
	}
	l.leadIn = func(ctx context.Context, t trial) error {
		_, err := p.produceDuring(ctx, c, t.topics[0], func() error { return awaitSteadyDirtyPages(ctx) })
		return err
	}
	l.run = func(ctx context.Context, t trial) (outcome, error) {
		if !t.isWarmup {
			t.duration *= 10 // at 125 MB/s, each partition then rolls and loses a segment or two
		}
		r, err := p.produce(ctx, c, t.topics[0], t.duration)
		return outcomeOf(r, r), err
	}
	return l, nil
}

// dirtyBytesMax returns the most that the kernel keeps dirty for one node.
func (b *benchmark) dirtyBytesMax() (int64, error) {
	limit, err := readPagesAsBytes("nr_dirty_threshold")
	limit /= int64(b.nodes)
	if b.disk != localDisk {
		limit = min(limit, volumeDirtyBytesMax)
	}
	return limit, err
}

// awaitSteadyDirtyPages returns once the machine's unwritten data has not grown for two seconds.
func awaitSteadyDirtyPages(ctx context.Context) error {
	const period, tolerance = 2 * time.Second, 32 << 20
	var peak int64
	for grownAt := time.Now(); time.Since(grownAt) < period; time.Sleep(100 * time.Millisecond) {
		dirty, err1 := readPagesAsBytes("nr_dirty")
		inFlight, err2 := readPagesAsBytes("nr_writeback")
		if err := errors.Join(err1, err2, ctx.Err()); err != nil {
			return err
		}
		if dirty+inFlight > peak+tolerance {
			peak = dirty + inFlight
			grownAt = time.Now()
		}
	}
	return nil
}
