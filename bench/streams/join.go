package main

import (
	"context"
	"errors"
	"slices"
	"time"
)

// join is a workload of two streams that are joined. Both are there before the application begins, and a quarter of them is processed before the time
// is taken: what an application finds of one that has nothing for a while depends on how fast it reads the other, and Kafka Streams loses pairs then.
type join struct{ left, right generator }

// joinWindow is how far apart records may be to be joined.
const joinWindow = 5 * time.Second

func (j join) measure(ctx context.Context, t *trial) (m measurement, err error) {
	topics, all := []string{t.name + ".in", t.name + ".with"}, t.records/4+t.records
	for _, topic := range append(topics, t.name+".out") {
		if err := t.cluster.CreateTopic(ctx, topic, partitions, nil); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(t.cluster.Fill(ctx, topics[0], j.left.batches(0, all)), t.cluster.Fill(ctx, topics[1], j.right.batches(0, all))); err != nil {
		return nil, err
	}
	want := j.expectedPairs(all)
	a, err := t.start("stream-join")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, a.cleanUp(ctx)) }()
	var remaining int64
	warm := func(now int64) bool {
		remaining = now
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
	m.setCost(from, to, max(1, int(remaining))) // few are processed at once
	return m, flow{tally: countRecords}.check(ctx, t, want)
}

// expectedPairs counts those that so many records of each stream come to.
func (j join) expectedPairs(records int) (n int) {
	times := make(map[string][]int64) // of the records with a key on the right, ascending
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
