package run

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

// waitRecordingCluster remembers how long it was to wait for news.
type waitRecordingCluster struct {
	*memory.Cluster
	wait time.Duration
}

func (c *waitRecordingCluster) Fetch(_ context.Context, _ []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	c.wait = wait
	return nil, nil
}

// TestFullQueuesDoNotWait: while tasks have all that they can hold, nobody waits for news of a global table, which may take longer than they do.
func TestFullQueuesDoNotWait(t *testing.T) {
	t.Parallel()
	c := &waitRecordingCluster{Cluster: memory.New()}
	i := New(c, &Plan{}, Config{})
	i.globals.tables = []*GlobalTable{{topic: "shops", parts: []*Store{{}}}}
	q := newQueue(moldau.TopicPartition{Topic: "orders"}, TaskID{})
	i.fetcher.add(q, nil)
	for _, full := range []bool{false, true} {
		if full {
			q.mu.bytes = maxReadAheadBytes
		}
		polled, err := i.fetcher.fetchOnce(t.Context(), fetchWait)
		if err != nil || polled == full || (c.wait == 0) != full {
			t.Errorf("full: %t: asked %t, to wait for %v, %v", full, polled, c.wait, err)
		}
	}
}

// TestChanged: who asks what has changed is told each key once, or that there were too many.
func TestChanged(t *testing.T) {
	t.Parallel()
	g := &GlobalTable{}
	var seen int64
	keys := ""
	poll := func() bool { keys = ""; return g.Changed(&seen, func(key string) { keys += key }) }
	if !poll() || keys != "" {
		t.Errorf("before anything has changed: %q", keys)
	}
	g.publishChanges([]string{"a", "b"})
	g.publishChanges([]string{"c"})
	if !poll() || keys != "abc" {
		t.Errorf("%q, want abc", keys)
	}
	g.publishChanges([]string{"d"})
	if !poll() || keys != "d" {
		t.Errorf("%q, want d", keys)
	}
	for n := range 3 * maxChangedKeys {
		g.publishChanges([]string{fmt.Sprint(n)})
	}
	if poll() {
		t.Error("all that has changed is remembered")
	}
	g.publishChanges([]string{"e"})
	if !poll() || keys != "e" {
		t.Errorf("%q, want e", keys)
	}
}
