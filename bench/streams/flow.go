package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// flow is a workload of records that go through a topology.
type flow struct {
	topology    string
	repartition string    // behind the application's name: the topic by which records come to their keys
	table       generator // what the second topic holds before anything else; nil for none
	in          generator
	tally       func(results map[string]int64, records int) int64 // which is to be the number of records that went in
}

// measure takes the time of the records that come when a quarter of them is processed already, so that Java has compiled what it needs.
func (f flow) measure(ctx context.Context, t *trial) (m measurement, err error) {
	topics := []string{t.name + ".in", t.name + ".with"}
	for _, topic := range append(topics, t.name+".out") {
		if err := t.cluster.CreateTopic(ctx, topic, partitions, nil); err != nil {
			return nil, err
		}
	}
	if f.repartition != "" {
		topics = append(topics, t.name+f.repartition)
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
	if from.at, err = f.fill(ctx, t, warmup, warmup+t.records); err != nil {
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
	m.setCost(from, to, t.records)
	return m, f.check(ctx, t, warmup+t.records)
}

// fill appends the records from one to another, and tells when that began.
func (f flow) fill(ctx context.Context, t *trial, from, end int) (start time.Time, err error) {
	batches := f.in.batches(from, end)
	start = time.Now()
	return start, t.cluster.Fill(ctx, t.name+".in", batches)
}

// sumCounts and number are answers: the counts of all words, and how many records there are.
func sumCounts(last map[string]int64, _ int) (n int64) {
	for _, count := range last {
		n += count
	}
	return n
}

func countRecords(_ map[string]int64, records int) int64 { return int64(records) }

// check reads all that came out.
func (f flow) check(ctx context.Context, t *trial, want int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	ends, err := t.admin.ListEndOffsets(ctx, t.name+".out")
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return err
	}
	pending := make(map[int32]int64) // where each partition ends that is not read yet
	ends.Each(func(end kadm.ListedOffset) {
		if end.Offset > 0 {
			pending[end.Partition] = end.Offset
		}
	})
	client, err := kgo.NewClient(kgo.SeedBrokers(t.cluster.Address), kgo.ConsumeTopics(t.name+".out"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return err
	}
	defer client.Close()
	last, records := make(map[string]int64), 0
	for len(pending) > 0 {
		fetched := client.PollFetches(ctx)
		if err := errors.Join(fetched.Err0(), ctx.Err()); err != nil {
			return fmt.Errorf("read the results of %s, of which %d came: %w", t.name, records, err)
		}
		fetched.EachRecord(func(r *kgo.Record) {
			if end, ok := pending[r.Partition]; ok && r.Offset+1 >= end {
				delete(pending, r.Partition)
			}
			if r.Attrs.IsControl() {
				return
			}
			records++
			if len(r.Value) == 8 {
				last[string(r.Key)] = int64(binary.BigEndian.Uint64(r.Value))
			}
		})
	}
	if got := f.tally(last, records); got != int64(want) {
		return fmt.Errorf("the answer of %s is %d instead of %d", t.name, got, want)
	}
	return nil
}
