package taskrunner

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

// waitRecordingCluster records the maximum wait of the last fetch.
type waitRecordingCluster struct {
	*memory.Cluster
	wait time.Duration
}

func (c *waitRecordingCluster) Fetch(_ context.Context, _ []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	c.wait = wait
	return nil, nil
}

// TestFullQueuesDoNotWait checks that the fetcher does not long-poll a global table while all task
// queues are full. The queues could drain before the poll returns.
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
			t.Errorf("full=%t: polled=%t, wait=%v, err=%v", full, polled, c.wait, err)
		}
	}
}

// TestChanged checks that Changed reports each change once, or reports an overflow.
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
		t.Error("Changed did not report an overflow")
	}
	g.publishChanges([]string{"e"})
	if !poll() || keys != "e" {
		t.Errorf("%q, want e", keys)
	}
}
