package streams

import (
	"context"
	"errors"
	"slices"
	"time"
)

// join is a stream-stream join workload. Both inputs are written before the application starts, and
// timing begins after a warm-up of a quarter of the record count. If an input were temporarily
// empty, the result would depend on how fast the other is read, and Kafka Streams would lose pairs.
type join struct{ left, right generator }

// joinWindow is the maximum time difference between joined records.
const joinWindow = 5 * time.Second

// measure reports the rate, CPU time and peak memory after the warm-up, and checks the number of
// results. Each generator makes the records of one input topic.
func (j join) measure(ctx context.Context, t *trial) (m measurement, err error) {
	topics, err := t.createTopics(ctx, partitions)
	if err != nil {
		return nil, err
	}
	all := t.records/4 + t.records
	if err := errors.Join(t.cluster.Fill(ctx, topics[0], j.left.batches(0, all)),
		t.cluster.Fill(ctx, topics[1], j.right.batches(0, all))); err != nil {
		return nil, err
	}
	want := j.expectedPairs(all)
	a, err := t.start("stream-join")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, a.cleanUp(ctx)) }()
	var remaining int64 // the lag at the end of the warm-up, which is what gets timed
	// The warm-up is over when the lag of both topics together is at most t.records for each.
	warm := func(lag int64) bool {
		remaining = lag
		return remaining <= 2*int64(t.records)
	}
	if err := a.awaitLag(ctx, warm, topics...); err != nil {
		return nil, err
	}
	from, err := a.resources(t)
	if err != nil {
		return nil, err
	}
	if err := a.awaitCaughtUp(ctx, topics...); err != nil {
		return nil, err
	}
	to, err := a.resources(t)
	if err != nil {
		return nil, err
	}
	m = measurement{peak: to.memory}
	m.setCost(from, to, max(1, int(remaining))) // a small input may already be fully processed
	return m, t.checkOutput(ctx, countRecords, want)
}

// expectedPairs returns the number of join results for the given number of records in each stream.
func (j join) expectedPairs(records int) (n int) {
	times := make(map[string][]int64) // ascending timestamps of the right stream, by key
	for _, r := range j.right.records(0, records) {
		times[string(r.Key)] = append(times[string(r.Key)], r.Time.UnixMilli())
	}
	for _, r := range j.left.records(0, records) {
		all, at := times[string(r.Key)], r.Time.UnixMilli()
		first, _ := slices.BinarySearch(all, at-joinWindow.Milliseconds())
		end, _ := slices.BinarySearch(all, at+joinWindow.Milliseconds()+1)
		n += end - first
	}
	return n
}
