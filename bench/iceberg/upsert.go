package iceberg

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/moldau/moldau/bench/subject"
)

const (
	commitsPerHour, changesPerCommit = 60, 10
	manyTopics                       = 50
)

// upsertCosts are in CPU seconds, and in MiB.
type upsertCosts struct {
	loads                       [2]float64
	start, commits, maintenance float64
	memory, manyTopicsMemory    float64
}

func (c upsertCosts) hour() float64 { return c.commits + c.maintenance }

func (b *bench) compareUpserts(ctx context.Context) (*subject.Metrics, error) {
	metrics := &subject.Metrics{}
	own, err := b.measureBuild(ctx, moldauName, b.flags.Moldau, metrics)
	if err != nil {
		return nil, err
	}
	metrics.AtMost(1.2, "second load / first load", own.loads[1]/own.loads[0], "x")
	if b.baseline == "" {
		return metrics, nil
	}
	other, err := b.measureBuild(ctx, "baseline", b.baseline, metrics)
	if err != nil {
		return nil, err
	}
	metrics.AtMost(0.1, "CPU of an hour, moldau / baseline", own.hour()/other.hour(), "x")
	metrics.AtMost(0.3, "memory of 50 topics, moldau / baseline", own.manyTopicsMemory/other.manyTopicsMemory, "x")
	return metrics, nil
}

// measureBuild uses name for its topics and tables.
func (b *bench) measureBuild(ctx context.Context, name, program string, m *subject.Metrics) (c upsertCosts, err error) {
	if err := b.createTopics(ctx, name); err != nil {
		return c, err
	}
	for i := range c.loads {
		if err := b.produce(ctx, name, i*b.records, b.records, 1 /* step */); err != nil {
			return c, err
		}
		cpu, err := b.runToEnd(program, name, "--upsert")
		if err != nil {
			return c, err
		}
		c.loads[i] = cpu.Seconds()
		m.Add(fmt.Sprintf("CPU of load %d with merging, %s", i+1, name), c.loads[i], "s")
	}
	if err := b.measureCommits(ctx, name, program, &c); err != nil {
		return c, err
	}
	cpu, err := b.runToEnd(program, name, "--upsert", "--maintenance-interval", "1ms") // it expires the snapshots
	if err != nil {
		return c, err
	}
	c.maintenance = cpu.Seconds()
	c.manyTopicsMemory, err = b.measureManyTopics(ctx, name, program)
	m.Add("CPU of a start with one commit, "+name, c.start, "s")
	m.Add("CPU of 60 commits, "+name, c.commits, "s")
	m.Add("CPU of their maintenance, "+name, c.maintenance, "s")
	m.Add("memory of the commits, "+name, c.memory, "MiB")
	m.Add("memory of 50 topics, "+name, c.manyTopicsMemory, "MiB")
	return c, err
}

func (b *bench) measureCommits(ctx context.Context, name, program string, c *upsertCosts) error {
	sink, err := subject.Run(b.moldauSink(program, name, "--upsert", "--commit-interval", "300ms", "--no-maintenance"))
	if err != nil {
		return err
	}
	defer sink.Stop()
	keys := len(c.loads) * b.records
	for i := range 1 + commitsPerHour { // the first follows a start
		if err := b.produce(ctx, name, i, changesPerCommit, keys/changesPerCommit); err != nil {
			return err
		}
		withReplaced := keys + (i+1)*changesPerCommit
		if err := subject.Retry(ctx, func() error { return b.checkRows(name, withReplaced) }); err != nil {
			return err
		}
		cpu, err := sink.CPUTime()
		if err != nil {
			return err
		}
		c.start = cmp.Or(c.start, cpu.Seconds())
		c.commits = cpu.Seconds() - c.start
	}
	peak, err := sink.MemoryPeak()
	c.memory = float64(peak) / (1 << 20)
	return err
}

func (b *bench) measureManyTopics(ctx context.Context, name, program string) (mebibytes float64, _ error) {
	var topics []string
	for i := range manyTopics {
		topics = append(topics, fmt.Sprint(name, i))
	}
	if err := b.createTopics(ctx, topics...); err != nil {
		return 0, err
	}
	records := max(b.records/manyTopics, 1)
	for _, topic := range topics {
		if err := b.produce(ctx, topic, 0 /* first */, records, 1 /* step */); err != nil {
			return 0, err
		}
	}
	sink, err := subject.Run(b.moldauSink(program, strings.Join(topics, ","), "--upsert"))
	if err != nil {
		return 0, err
	}
	defer sink.Stop()
	for _, topic := range topics {
		if err := subject.Retry(ctx, func() error { return b.checkRows(topic, records) }); err != nil {
			return 0, err
		}
	}
	peak, err := sink.MemoryPeak()
	return float64(peak) / (1 << 20), err
}
