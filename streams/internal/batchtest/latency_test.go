package batchtest

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

// replicatedCluster takes 9 ms for a commit and 3 ms for a poll. It needs a synctest bubble.
type replicatedCluster struct{ *memory.Cluster }

func (c replicatedCluster) EndTransaction(ctx context.Context, t cluster.Transaction,
	commit bool) (cluster.Identity, error) {
	time.Sleep(9 * time.Millisecond)
	return c.Cluster.EndTransaction(ctx, t, commit)
}

func (c replicatedCluster) UpdateBounds(ctx context.Context, known []cluster.Bounds) ([]cluster.Bounds, error) {
	time.Sleep(time.Millisecond)
	defer time.Sleep(2 * time.Millisecond)
	return c.Cluster.UpdateBounds(ctx, known)
}

func (c replicatedCluster) Fetch(ctx context.Context, from []cluster.Position,
	wait time.Duration) ([]cluster.Fetched, error) {
	hasRecords := func(f cluster.Fetched) bool { return len(f.Records) > 0 }
	for deadline := time.Now().Add(wait); ; {
		time.Sleep(time.Millisecond)
		all, err := c.Cluster.Fetch(ctx, from, 0)
		if err != nil || slices.ContainsFunc(all, hasRecords) || !time.Now().Before(deadline) {
			return all, err
		}
	}
}

// TestLatencyWithFewRecordsPerPartition sends 200 records a second through three repartition topics,
// as the latency benchmark does.
func TestLatencyWithFewRecordsPerPartition(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes a second")
	}
	for name, c := range map[string]latencyCase{
		"one worker":     {instances: 1, workers: 1, activePartitions: 4, maxMedian: 160},
		"four workers":   {instances: 1, workers: 4, activePartitions: 4, maxMedian: 160},
		"two instances":  {instances: 2, workers: 2, activePartitions: 4, maxMedian: 165},
		"idle partition": {instances: 1, workers: 2, activePartitions: 3, maxMedian: 165},
	} {
		t.Run(name, c.run)
	}
}

type latencyCase struct {
	instances        int
	workers          int              // of each instance
	activePartitions int32            // of the input topic; the others get no records
	maxMedian        moldau.Timestamp // in milliseconds
}

func (c latencyCase) run(t *testing.T) {
	const partitions = 4
	b := streams.NewBuilder()
	s := textSource(b, "in")
	for hop := range 3 {
		s = streams.SelectKey(s, func(key, _ string) string { return key + "x" })
		s = s.Repartition(streams.Named(fmt.Sprint("hop", hop)))
	}
	keep := func(value string, _ streams.Opt[string]) string { return value }
	streams.LeftJoinTable(s, textSource(b, "rows").ToTable(streams.LoadByTime()), keep).To("out")
	plan := buildPlan(t, b)

	synctest.Test(t, func(t *testing.T) {
		r := &generatedRun{t: t, cluster: memory.New()}
		for _, name := range []string{"in", "rows", "out"} {
			topic := cluster.Topic{Name: name, Partitions: partitions}
			if err := r.cluster.CreateTopics(t.Context(), []cluster.Topic{topic}); err != nil {
				t.Fatal(err)
			}
		}
		config := taskrunner.Config{
			Application:       application,
			Workers:           c.workers,
			CommitInterval:    100 * time.Millisecond,
			MinCommitInterval: 10 * time.Millisecond,
			ExactlyOnce:       true,
			SessionTimeout:    10 * time.Second,
			IdleTimeout:       10 * time.Second,
			CacheBytes:        64 << 20,
			Logger:            slog.New(slog.DiscardHandler),
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for n := range c.instances {
			config.InstanceID = strconv.Itoa(n)
			config.Engine = state.NewMemory()
			runner := taskrunner.New(replicatedCluster{r.cluster}, plan, config)
			running.Go(func() {
				if err := runner.Run(ctx); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(4 * time.Second)
		delays := r.measureDelays(partitions, c.activePartitions)
		cancel()
		running.Wait()
		if len(delays) < 200 {
			t.Fatalf("got %d of 300 results", len(delays))
		}
		median := delays[len(delays)/2]
		t.Logf("median latency: %d ms", median)
		if median > c.maxMedian {
			t.Errorf("the median latency is above %d ms", c.maxMedian)
		}
	})
}

// measureDelays sends a record every 5 ms, and returns the sorted delays of the results in milliseconds.
func (r *generatedRun) measureDelays(partitions, active int32) (delays []moldau.Timestamp) {
	next := make([]moldau.Offset, partitions)
	for n := range 300 {
		now := moldau.Timestamp(time.Now().UnixMilli())
		key := []byte(strconv.Itoa(n))
		r.sendTo("in", taskrunner.PartitionOf(key, active), record.Record{Key: key, Value: key, Timestamp: now})
		for p := range partitions {
			results, end, err := r.cluster.Committed(moldau.TopicPartition{Topic: "out", Partition: p}, next[p])
			if err != nil {
				r.t.Fatal(err)
			}
			next[p] = end
			for _, result := range results {
				delays = append(delays, now-result.Timestamp)
			}
		}
		time.Sleep(5 * time.Millisecond)
	}
	slices.Sort(delays)
	return delays
}
