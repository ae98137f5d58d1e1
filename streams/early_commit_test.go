package streams

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// timedCluster has long polls and commits that take time. It needs a synctest bubble.
type timedCluster struct {
	*memory.Cluster
	commitTime time.Duration
	fetchBytes int // per partition and response; 0 for no limit

	commits, fetches, polls atomic.Int64
}

func (c *timedCluster) AllOffsets(ctx context.Context, group string) ([]cluster.Offset, error) {
	c.polls.Add(1)
	return c.Cluster.AllOffsets(ctx, group)
}

func (c *timedCluster) Fetch(
	ctx context.Context, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	c.fetches.Add(1)
	for deadline := time.Now().Add(wait); ; {
		time.Sleep(time.Millisecond)
		all, err := c.Cluster.Fetch(ctx, from, 0)
		found := false
		for n, f := range all {
			found = found || len(f.Records) > 0
			if c.fetchBytes > 0 {
				all[n].Records = f.Records[:min(len(f.Records), c.fetchBytes)]
			}
		}
		if found || err != nil || !time.Now().Before(deadline) {
			return all, err
		}
	}
}

func (c *timedCluster) EndTransaction(
	ctx context.Context, t cluster.Transaction, commit bool,
) (cluster.Identity, error) {
	time.Sleep(c.commitTime)
	c.commits.Add(1)
	return c.Cluster.EndTransaction(ctx, t, commit)
}

// runTimed runs the application with the default commit intervals.
func (ta *testApp) runTimed(c *timedCluster, minInterval time.Duration) (stop func()) {
	ta.kill()
	c.Cluster = ta.cluster
	config := ta.config
	config.Workers = 2
	config.SessionTimeout = 10 * time.Second
	config.CommitInterval = defaultCommitInterval
	config.MinCommitInterval = minInterval
	if minInterval != 0 {
		config.MaxCommitInterval = maxCommitInterval
	}
	ctx, cancel := context.WithCancel(ta.t.Context())
	result := make(chan error)
	go func() { result <- taskrunner.New(c, ta.plan, config).Run(ctx) }()
	return func() {
		cancel()
		if err := <-result; err != nil {
			ta.t.Error(err)
		}
	}
}

// sendFor sends a record to partition 0 of "in" every 5 ms, and calls tick every millisecond.
func (ta *testApp) sendFor(d time.Duration, tick func()) {
	for ms := range int(d.Milliseconds()) {
		if ms%5 == 0 {
			now := moldau.Timestamp(time.Now().UnixMilli())
			ta.send("in", 0, record.Record{Key: []byte(strconv.Itoa(ms / 5 % 10)), Value: []byte("x"), Timestamp: now})
		}
		time.Sleep(time.Millisecond)
		tick()
	}
}

func TestLatencyThroughRepartitions(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		records := stringSource(b, "in")
		for _, name := range []string{"first", "second", "third"} {
			records = SelectKey(records, func(key, _ string) string { return key + "'" }).Repartition(Named(name))
		}
		rows := stringSource(b, "rows").ToTable(LoadByTime())
		LeftJoinTable(records, rows, func(value string, _ Opt[string]) string { return value }).To("out")
		s := newTestApp(t, b, 2, "in", "rows", "out")
		c := &timedCluster{commitTime: 2 * time.Millisecond}
		defer s.runTimed(c, minCommitInterval)()
		time.Sleep(time.Second)

		var delays []int64
		var next [2]moldau.Offset
		collect := func() {
			for p := range next {
				results, end, err := s.cluster.Committed(moldau.TopicPartition{
					Topic:     "out",
					Partition: int32(p),
				}, next[p])
				if err != nil {
					t.Fatal(err)
				}
				next[p] = end
				for _, r := range results {
					delays = append(delays, time.Now().UnixMilli()-int64(r.Timestamp))
				}
			}
		}
		s.sendFor(time.Second, collect) // spends the saved commits
		delays = nil
		commits, fetches, polls := c.commits.Load(), c.fetches.Load(), c.polls.Load()
		s.sendFor(time.Second, collect)
		commits, fetches, polls = c.commits.Load()-commits, c.fetches.Load()-fetches, c.polls.Load()-polls
		slices.Sort(delays)
		t.Logf("%d commits, %d fetches, %d polls; latencies: %v ms",
			commits, fetches, polls, slices.Compact(slices.Clone(delays)))
		if len(delays) < 150 || delays[len(delays)/2] > 140 {
			t.Errorf("%d of 200 results have arrived, or their median latency is above 140 ms", len(delays))
		}
		if commits > 90 || fetches > 200 || polls > 60 {
			t.Errorf("a second of steady input took %d commits, %d fetches and %d polls", commits, fetches, polls)
		}

		time.Sleep(time.Second)
		collect()
		delays = nil
		s.sendFor(time.Millisecond, collect)
		for range 200 {
			time.Sleep(time.Millisecond)
			collect()
		}
		if len(delays) != 1 || delays[0] > 60 {
			t.Errorf("a record after a quiet second took %v ms, want at most 60", delays)
		}

		time.Sleep(5 * time.Second)
		commits, fetches = c.commits.Load(), c.fetches.Load()
		time.Sleep(4 * time.Second)
		commits, fetches = c.commits.Load()-commits, c.fetches.Load()-fetches
		if commits > 0 || fetches > 6 {
			t.Errorf("the idle application made %d commits and %d fetches in 4 s", commits, fetches)
		}
	})
}

func TestEarlyCommitRate(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	t.Parallel()
	for name, c := range map[string]struct {
		commitTime, minInterval time.Duration
		backlog                 bool
		least, most             int64 // commits in a second
	}{
		// Ten commits were saved up, and the timer of the interval may fire just as a commit ends.
		"fast brokers": {commitTime: 2 * time.Millisecond, minInterval: minCommitInterval, least: 19, most: 31},
		"slow brokers": {commitTime: 40 * time.Millisecond, minInterval: minCommitInterval, least: 12, most: 15},
		"set interval": {commitTime: 2 * time.Millisecond, least: 9, most: 10},
		"backlog": {
			commitTime:  2 * time.Millisecond,
			minInterval: minCommitInterval,
			backlog:     true,
			least:       3,
			most:        5,
		},
		"backlog and set interval": {commitTime: 2 * time.Millisecond, backlog: true, least: 9, most: 12},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := NewBuilder()
				stringSource(b, "in").GroupByKey().Count().ToStream().To("out")
				s := newTestApp(t, b, 1, "in", "out")
				brokers := &timedCluster{commitTime: c.commitTime}
				if c.backlog {
					brokers.fetchBytes = 100 // one batch
					for range 1100 {
						s.send("in", 0, parseRecord("a=x@1"))
					}
				}
				defer s.runTimed(brokers, c.minInterval)()
				s.sendFor(time.Second, func() {})
				if n := brokers.commits.Load(); n < c.least || n > c.most {
					t.Errorf("%d commits, want %d to %d", n, c.least, c.most)
				}
			})
		})
	}
}

func TestCommitFollowsTheEndOfABacklog(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a second")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const backlog = 900
		var processed atomic.Int64
		b := NewBuilder()
		stringSource(b, "in").Peek(func(_, _ string) { processed.Add(1) }).To("out")
		s := newTestApp(t, b, 1, "in", "out")
		s.numbered("in", 0, backlog, 1 /* numKeys */)
		brokers := &timedCluster{commitTime: 2 * time.Millisecond, fetchBytes: 100}
		defer s.runTimed(brokers, minCommitInterval)()
		for processed.Load() < backlog {
			time.Sleep(time.Millisecond)
		}
		time.Sleep(2 * minCommitInterval)
		if n := len(s.read("out")); n != backlog {
			t.Errorf("%d of %d records are committed", n, backlog)
		}
		during := brokers.commits.Load()
		s.sendFor(time.Second, func() {})
		if after := brokers.commits.Load() - during; during > 6 || after < 15 {
			t.Errorf("%d commits during the backlog, and %d in the second after it", during, after)
		}
	})
}

func TestRepartitionDepth(t *testing.T) {
	t.Parallel()
	twice := func(b *Builder) GroupedStream[string, string] {
		return GroupBy(stringSource(b, "in").Repartition(Named("first")), func(_, v string) string { return v })
	}
	minutes := Tumbling(time.Minute, Grace(0))
	for name, c := range map[string]struct {
		build func(*Builder)
		want  int
	}{
		"copy":          {func(b *Builder) { stringSource(b, "in").To("out") }, 0},
		"queried table": {func(b *Builder) { twice(b).Count(Materialized("counts")) }, 2},
		"open windows":  {func(b *Builder) { CountWindows(twice(b), minutes).ToStream().To("out") }, 2},
		"final windows": {func(b *Builder) { CountWindows(twice(b), minutes, EmitFinal()).ToStream().To("out") }, 0},
	} {
		b := NewBuilder()
		c.build(b)
		topology, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		if got := taskrunner.PlanOf(topology).RepartitionDepth; got != c.want {
			t.Errorf("%s: the depth is %d, want %d", name, got, c.want)
		}
	}
}
