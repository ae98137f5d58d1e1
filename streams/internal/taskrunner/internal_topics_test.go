package taskrunner

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

// laggingCluster sends every other metadata request, starting with the first, to a broker that knows
// no topics yet.
type laggingCluster struct {
	cluster.Cluster
	requests int
}

func (c *laggingCluster) Partitions(ctx context.Context, topics []string) (map[string]int32, error) {
	c.requests++
	if c.requests%2 == 1 {
		return nil, nil
	}
	return c.Cluster.Partitions(ctx, topics)
}

// TestStartWithNewTopics covers an application that starts as soon as its topics are created.
func TestStartWithNewTopics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := memory.New()
		err := c.CreateTopics(t.Context(), []cluster.Topic{{Name: "in", Partitions: 2}, {Name: "out", Partitions: 1}})
		if err != nil {
			t.Fatal(err)
		}
		plan := &Plan{Subs: []Subtopology{{Sources: []Source{{Topic: "in", Flow: &Flow{}}}, Sinks: []string{"out"}}}}
		i := New(&laggingCluster{Cluster: c}, plan, Config{Application: "app"})
		if err := i.prepareTopics(t.Context()); err != nil || len(i.tasks) != 2 {
			t.Errorf("got the tasks %v and the error %v, want 2 tasks", i.tasks, err)
		}
	})
}
