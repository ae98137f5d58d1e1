package streams

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// threeBrokerCluster pretends that broker n leads partition n of every topic. Broker 0 never
// responds to one kind of request, and broker 1 lets every fetch wait for its full time.
type threeBrokerCluster struct {
	*memory.Cluster
	hungRequest string
}

func (threeBrokerCluster) Leader(p moldau.TopicPartition) ident.BrokerID {
	return ident.BrokerID(p.Partition)
}

func (c threeBrokerCluster) maybeHang(ctx context.Context, request string, toBroker0 bool) {
	if toBroker0 && request == c.hungRequest {
		<-ctx.Done()
	}
}

func (c threeBrokerCluster) Fetch(
	ctx context.Context, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	c.maybeHang(ctx, "Fetch", slices.ContainsFunc(from, func(p cluster.Position) bool { return p.Partition == 0 }))
	if !slices.ContainsFunc(from, func(p cluster.Position) bool { return p.Partition == 1 }) {
		wait = time.Millisecond
	}
	<-time.After(wait)
	return c.Cluster.Fetch(ctx, from, wait)
}

func (c threeBrokerCluster) Bounds(ctx context.Context, of []moldau.TopicPartition) ([]cluster.Bounds, error) {
	c.maybeHang(ctx, "ListOffsets", slices.ContainsFunc(of, func(p moldau.TopicPartition) bool {
		return p.Partition == 0
	}))
	return c.Cluster.Bounds(ctx, of)
}

func (c threeBrokerCluster) UpdateBounds(ctx context.Context, known []cluster.Bounds) ([]cluster.Bounds, error) {
	return c.Bounds(ctx, cluster.PartitionsOf(known))
}

func (c threeBrokerCluster) Produce(
	ctx context.Context, id string, batches []cluster.Batch,
) ([]cluster.Appended, error) {
	c.maybeHang(ctx, "Produce", slices.ContainsFunc(batches, func(b cluster.Batch) bool { return b.Partition == 0 }))
	return c.Cluster.Produce(ctx, id, batches)
}

// runOnThreeBrokers runs the application of s with one worker until the test ends.
func runOnThreeBrokers(t *testing.T, s *testApp, hungRequest string) {
	s.kill()
	config := s.config
	config.Workers = 1
	config.CommitInterval = 10 * time.Millisecond
	config.SessionTimeout = 10 * time.Second
	runErr := make(chan error, 1)
	go func() {
		runErr <- taskrunner.New(threeBrokerCluster{s.cluster, hungRequest}, s.plan, config).Run(t.Context())
	}()
	t.Cleanup(func() {
		if err := <-runErr; err != nil {
			t.Error(err)
		}
	})
}

// TestHungAndIdleBrokers checks that neither a hung nor an idle leader delays the restoration and
// the input of a task on another broker.
func TestHungAndIdleBrokers(t *testing.T) {
	t.Parallel()
	for _, hungRequest := range []string{"Fetch", "ListOffsets"} {
		synctest.Test(t, func(t *testing.T) {
			processed := make(chan struct{}, 1)
			b := NewBuilder()
			stringSource(b, "in").Peek(func(_, _ string) { processed <- struct{}{} }).GroupByKey().Count()
			s := newTestApp(t, b, 3, "in")
			runOnThreeBrokers(t, s, hungRequest)
			for n := range 20 {
				s.send("in", 2, parseRecord(fmt.Sprintf("a=x@%d", n+1)))
				select {
				case <-processed:
				case <-time.After(20 * time.Millisecond):
					t.Fatalf("record %d waited for another broker while %s was hung", n, hungRequest)
				}
			}
		})
	}
}

// TestJoinWithHungBroker checks that a join continues on the partitions whose ends are known.
func TestJoinWithHungBroker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		JoinTable(stringSource(b, "in"), stringSource(b, "rows").ToTable(), func(v, row string) string {
			return v + row
		}).To("out")
		s := newTestApp(t, b, 3, "in", "rows", "out")
		key := "a"
		for taskrunner.PartitionOf([]byte(key), 3) != 2 {
			key += "a"
		}
		s.send("rows", 2, parseRecord(key+"=y@1"))
		s.send("in", 2, parseRecord(key+"=x@2"))
		runOnThreeBrokers(t, s, "ListOffsets")
		<-time.After(10 * time.Second)
		if got := s.outputs("out"); got != key+"=xy@2" {
			t.Errorf("got %q, want %s=xy@2", got, key)
		}
	})
}

// TestProduceWithHungBroker checks that batches reach their leader while another leader has not
// acknowledged an earlier batch.
func TestProduceWithHungBroker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		stringSource(b, "in").To("out")
		s := newTestApp(t, b, 3, "in", "out")
		for _, partition := range []int32{0, 0, 2, 2, 2, 2} { // each record fills a batch
			key := []byte("k")
			for taskrunner.PartitionOf(key, 3) != partition {
				key = append(key, 'k')
			}
			s.send("in", 2, record.Record{Key: key, Value: []byte(strings.Repeat("v", 100<<10))})
		}
		runOnThreeBrokers(t, s, "Produce")
		<-time.After(time.Second)
		bounds, err := s.cluster.Bounds(t.Context(), []moldau.TopicPartition{{Topic: "out", Partition: 2}})
		if err != nil || bounds[0].HighWatermark < 3 {
			t.Errorf("broker 2 has %v, want at least the 3 full batches: %v", bounds, err)
		}
	})
}
