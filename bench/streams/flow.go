package streams

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// flow is a workload that sends records through a topology and verifies the output.
type flow struct {
	topology          string
	repartitionSuffix string    // follows the application ID in the name of the repartition topic, if any
	table             generator // makes the records that are preloaded into the second input topic; may be nil
	in                generator // makes the records of the first input topic
	// tally sums up the output, from the last count of each key and the number of records.
	tally func(results map[string]int64, records int) int64 // must equal the number of input records
}

// measure warms up the application with a quarter of the record count, so that the JVM has compiled
// the hot code, and then times the full count. t is one run of the workload with one library.
func (f flow) measure(ctx context.Context, t *trial) (m measurement, err error) {
	topics, err := t.createTopics(ctx, partitions)
	if err != nil {
		return nil, err
	}
	if f.repartitionSuffix != "" {
		topics = append(topics, t.name+f.repartitionSuffix)
	}
	if f.table != nil {
		if err := t.cluster.Fill(ctx, t.name+".with", f.table.batches(0, tableRows)); err != nil {
			return nil, err
		}
	}
	warmup := t.records / 4
	if _, err := f.fill(ctx, t, 0, warmup); err != nil {
		return nil, err
	}
	a, err := t.start(f.topology)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, a.cleanUp(ctx)) }()
	if err := a.awaitCaughtUp(ctx, topics...); err != nil {
		return nil, err
	}
	from, err := a.resources(t)
	if err != nil {
		return nil, err
	}
	producingSince, err := f.fill(ctx, t, warmup, warmup+t.records)
	if err != nil {
		return nil, err
	}
	from.at = producingSince // the time to generate the records does not count
	if err := a.awaitCaughtUp(ctx, topics...); err != nil {
		return nil, err
	}
	to, err := a.resources(t)
	if err != nil {
		return nil, err
	}
	m = measurement{peak: to.memory}
	m.setCost(from, to, t.records)
	return m, t.checkOutput(ctx, f.tally, warmup+t.records)
}

// fill produces records from (inclusive) to end (exclusive), and returns the time at which
// producing started.
func (f flow) fill(ctx context.Context, t *trial, from, end int) (start time.Time, err error) {
	batches := f.in.batches(from, end)
	start = time.Now()
	return start, t.cluster.Fill(ctx, t.name+".in", batches)
}

// sumCounts is a tally function that adds up the final count of every word.
func sumCounts(last map[string]int64, _ int) (n int64) {
	for _, count := range last {
		n += count
	}
	return n
}

// countRecords is a tally function that returns the number of output records.
func countRecords(_ map[string]int64, records int) int64 { return int64(records) }

// checkOutput consumes the output topic and verifies that its tally equals want.
func (t *trial) checkOutput(
	ctx context.Context, tally func(last map[string]int64, records int) int64, want int,
) error {
	last, records := make(map[string]int64), 0
	err := t.readOutput(ctx, func(r *kgo.Record) {
		records++
		if len(r.Value) == 8 { // a count is a 64-bit integer
			last[string(r.Key)] = int64(binary.BigEndian.Uint64(r.Value))
		}
	})
	if got := tally(last, records); err == nil && got != int64(want) {
		return fmt.Errorf("the output of %s tallies to %d, expected %d", t.name, got, want)
	}
	return err
}

// readOutput calls f for each committed record of the output topic.
func (t *trial) readOutput(ctx context.Context, f func(*kgo.Record)) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	ends, err := t.admin.ListEndOffsets(ctx, t.name+".out")
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return err
	}
	pending := make(map[int32]int64) // end offsets of the unfinished partitions
	ends.Each(func(end kadm.ListedOffset) {
		if end.Offset > 0 {
			pending[end.Partition] = end.Offset
		}
	})
	client, err := kgo.NewClient(kgo.SeedBrokers(t.cluster.Address), kgo.ConsumeTopics(t.name+".out"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return err
	}
	defer client.Close()
	for len(pending) > 0 {
		fetched := client.PollFetches(ctx)
		if err := errors.Join(fetched.Err0(), ctx.Err()); err != nil {
			return fmt.Errorf("read the output of %s: %w", t.name, err)
		}
		fetched.EachRecord(func(r *kgo.Record) {
			if end, ok := pending[r.Partition]; ok && r.Offset+1 >= end {
				delete(pending, r.Partition)
			}
			if !r.Attrs.IsControl() {
				f(r)
			}
		})
	}
	return nil
}
