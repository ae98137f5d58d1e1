package streams

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/run"
)

// TestInputRecreatedOrTruncated: a topic that was deleted and made anew is read from its start, and one whose end was lost from there on, no matter how much
// each of them has by then, and whether the application runs meanwhile. (P-16)
func TestInputRecreatedOrTruncated(t *testing.T) {
	t.Parallel()
	in := moldau.TopicPartition{Topic: "in"}
	for name, c := range map[string]struct {
		change  func(*memory.Cluster) error
		restart bool // before it is read again
		wantLog string
	}{
		"made anew": {wantLog: "up to offset 5 and goes on at 0: the topic was deleted", change: func(c *memory.Cluster) error {
			c.DeleteTopic("in")
			return c.CreateTopics(context.Background(), []cluster.Topic{{Name: "in", Partitions: 1}})
		}},
		"end lost":                   {wantLog: "up to offset 5 and goes on at 3: records that were read are lost", change: func(c *memory.Cluster) error { return c.Truncate(in, 3) }},
		"end lost while it was away": {wantLog: "up to offset 5 and goes on at 3", restart: true, change: func(c *memory.Cluster) error { return c.Truncate(in, 3) }},
		"another leader":             {change: func(c *memory.Cluster) error { return c.Truncate(in, 5) }},
		"another leader for another": {restart: true, change: func(c *memory.Cluster) error { return c.Truncate(in, 5) }},
	} {
		for _, more := range []int{1, 7} {
			t.Run(fmt.Sprintf("%s, %d more", name, more), func(t *testing.T) {
				t.Parallel()
				b := NewBuilder()
				stringSource(b, "in").To("out")
				s := newTestApp(t, b, 1, "in", "out")
				logs := ""
				s.config.Log = func(msg string, err error) { logs += fmt.Sprint(msg, ": ", err) }
				s.restart()
				send := func(n int) {
					for range n {
						s.send("in", 0, parseRecord("a=x@1"))
					}
				}
				send(5)
				s.processAll()
				if err := c.change(s.cluster); err != nil {
					t.Fatal(err)
				}
				send(more)
				if c.restart {
					s.restart()
				}
				s.processAll()
				s.restart()
				send(1)
				s.processAll()
				if out := s.read("out"); len(out) != 5+more+1 {
					t.Errorf("%d records came out, want %d", len(out), 5+more+1)
				}
				if !strings.Contains(logs, c.wantLog) || c.wantLog == "" && strings.Contains(logs, "goes on at") {
					t.Errorf("told is %q, want %q", logs, c.wantLog)
				}
			})
		}
	}
}

// leaderlessCluster is a cluster in which nobody leads partition 0.
type leaderlessCluster struct{ *memory.Cluster }

func (c leaderlessCluster) Fetch(ctx context.Context, from []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	all, err := c.Cluster.Fetch(ctx, from, wait)
	for i := range all {
		if all[i].Partition == 0 {
			all[i] = cluster.Fetched{TopicPartition: all[i].TopicPartition, Code: moldau.NotLeaderOrFollower}
		}
	}
	return all, err
}

// TestPartitionWithoutLeader: a partition that cannot be read does not keep others from being read.
func TestPartitionWithoutLeader(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").To("out")
	s := newTestApp(t, b, 2, "in", "out")
	s.send("in", 1, parseRecord("a=x@1"))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	s.app = run.New(leaderlessCluster{s.cluster}, s.plan, s.config)
	if err := s.app.StartManual(ctx); err != nil {
		t.Fatal(err)
	}
	s.processAll()
	if out := s.read("out"); len(out) != 1 {
		t.Errorf("%d records came out, want that of partition 1", len(out))
	}
}
