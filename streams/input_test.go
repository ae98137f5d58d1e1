package streams

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// TestInputRecreatedOrTruncated checks that a recreated topic is consumed from its start, and a
// truncated one from the truncation point. That must hold however many records were appended since,
// and whether or not the application was running (ST-P16).
func TestInputRecreatedOrTruncated(t *testing.T) {
	t.Parallel()
	in := moldau.TopicPartition{Topic: "in"}
	for name, c := range map[string]struct {
		change  func(*memory.Cluster) error
		restart bool // restart before consuming again
		wantLog string
	}{
		"topic recreated": {wantLog: "from=5 to=0: the topic was deleted", change: func(c *memory.Cluster) error {
			c.DeleteTopic("in")
			return c.CreateTopics(context.Background(), []cluster.Topic{{Name: "in", Partitions: 1}})
		}},
		"log truncated": {wantLog: "from=5 to=3: the log was truncated", change: func(
			c *memory.Cluster,
		) error {
			return c.Truncate(in, 3)
		}},
		"log truncated while offline": {wantLog: "from=5 to=3", restart: true, change: func(
			c *memory.Cluster,
		) error {
			return c.Truncate(in, 3)
		}},
		"leader change": {change: func(c *memory.Cluster) error { return c.Truncate(in, 5) }},
		"leader change while offline": {restart: true, change: func(
			c *memory.Cluster,
		) error {
			return c.Truncate(in, 5)
		}},
	} {
		for _, more := range []int{1, 7} {
			t.Run(fmt.Sprintf("%s, %d more", name, more), func(t *testing.T) {
				t.Parallel()
				b := NewBuilder()
				stringSource(b, "in").To("out")
				s := newTestApp(t, b, 1, "in", "out")
				logs := ""
				s.config.Logger = logtest.To(func(msg string, err error) { logs += fmt.Sprint(msg, ": ", err) })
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
					t.Errorf("got %d output records, want %d", len(out), 5+more+1)
				}
				if !strings.Contains(logs, c.wantLog) || (c.wantLog == "" && strings.Contains(logs, "was reset")) {
					t.Errorf("logged %q, want %q", logs, c.wantLog)
				}
			})
		}
	}
}

// leaderlessCluster is a cluster in which partition 0 has no leader.
type leaderlessCluster struct{ *memory.Cluster }

func (c leaderlessCluster) Fetch(
	ctx context.Context, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	all, err := c.Cluster.Fetch(ctx, from, wait)
	for i := range all {
		if all[i].Partition == 0 {
			all[i] = cluster.Fetched{TopicPartition: all[i].TopicPartition, Code: errcode.NotLeaderOrFollower}
		}
	}
	return all, err
}

// TestPartitionWithoutLeader checks that an unavailable partition does not block the others.
func TestPartitionWithoutLeader(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").To("out")
	s := newTestApp(t, b, 2, "in", "out")
	s.send("in", 1, parseRecord("a=x@1"))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	s.app = taskrunner.New(leaderlessCluster{s.cluster}, s.plan, s.config)
	if err := s.app.StartManual(ctx); err != nil {
		t.Fatal(err)
	}
	s.processAll()
	if out := s.read("out"); len(out) != 1 {
		t.Errorf("got %d output records, want the one from partition 1", len(out))
	}
}
