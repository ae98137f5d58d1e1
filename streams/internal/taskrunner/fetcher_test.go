package taskrunner

import (
	"context"
	"maps"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

// endlessCluster returns a 512 KiB batch for every requested partition.
type endlessCluster struct {
	*memory.Cluster
	t       *testing.T
	fetches map[int32]int
}

func (c *endlessCluster) Fetch(
	_ context.Context, from []cluster.Position, _ time.Duration,
) (all []cluster.Fetched, _ error) {
	for _, p := range from {
		c.fetches[p.Partition]++
		b := record.NewBuilder(p.Offset)
		b.Add(record.Record{Value: make([]byte, 512<<10)})
		batch, err := b.Build(nil)
		if err != nil {
			c.t.Fatal(err)
		}
		all = append(all, cluster.Fetched{TopicPartition: p.TopicPartition, Records: batch, LastStable: p.Offset + 2})
	}
	return all, nil
}

// TestReadAheadIsBounded checks that only empty queues are fetched above the read-ahead limit, and
// that draining a queue wakes the fetcher (ST-P6).
func TestReadAheadIsBounded(t *testing.T) {
	t.Parallel()
	c := &endlessCluster{Cluster: memory.New(), t: t, fetches: make(map[int32]int)}
	r := New(c, &Plan{}, Config{}).fetcher
	var queues []*queue
	for p := range int32(5) {
		at := moldau.TopicPartition{Topic: "orders", Partition: p}
		queues = append(queues, newQueue(at, TaskID{}))
		queues[p].seek(cluster.At(at, 0), ident.TopicID{})
		r.add(queues[p], nil)
	}
	round := func(want bool) {
		t.Helper()
		select {
		case <-r.wake:
		default:
		}
		if polled := len(r.planFetches(time.Now())) > 0; polled != want {
			t.Fatalf("polled = %t, want %t", polled, want)
		}
		if err := r.fetchNow(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	round(true)
	round(false) // 2.5 MiB are queued
	if b, _ := queues[3].pop(); b == nil {
		t.Fatal("nothing was fetched")
	}
	select {
	case <-r.wake:
	default:
		t.Error("draining a queue did not wake the fetcher")
	}
	round(true)
	if want := map[int32]int{0: 1, 1: 1, 2: 1, 3: 2, 4: 1}; !maps.Equal(c.fetches, want) {
		t.Errorf("fetches by partition = %v, want %v", c.fetches, want)
	}
}

func TestResponseWithoutTopicIDDoesNotHideRecreation(t *testing.T) {
	t.Parallel()
	from := cluster.At(moldau.TopicPartition{Topic: "orders"}, 0)
	q := newQueue(from.TopicPartition, TaskID{})
	q.seek(from, ident.TopicID{1})
	if _, err := q.push(from, &cluster.Fetched{TopicPartition: from.TopicPartition}, true); err != nil {
		t.Fatal(err)
	}
	if !q.isRecreated(&cluster.Fetched{ID: ident.TopicID{2}}) {
		t.Error("the queue has forgotten the topic ID")
	}
}
