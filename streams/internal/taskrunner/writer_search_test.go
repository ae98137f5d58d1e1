package taskrunner

import (
	"context"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

// slowListCluster lists no groups until release is closed.
type slowListCluster struct {
	*memory.Cluster
	release chan struct{}
}

func (c *slowListCluster) Groups(ctx context.Context) ([]string, error) {
	<-c.release
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		return nil, context.DeadlineExceeded
	}
	return nil, ctx.Err()
}

func TestSearchRunsInTheBackground(t *testing.T) {
	t.Parallel()
	c := &slowListCluster{Cluster: memory.New(), release: make(chan struct{})}
	pp := &New(c, &Plan{}, Config{}).poller
	now := time.Now()
	pp.searchWriters(t.Context(), now, []string{"in"})
	if !pp.search.holds("in", now) {
		t.Error("the topic does not wait for the search")
	}
	if pp.search.holds("in", now.Add(maxSearchHold)) {
		t.Error("the topic waits for longer than maxSearchHold")
	}
	close(c.release)
	pp.awaitSearch()
	if pp.search.holds("in", now) {
		t.Errorf("the topic still waits after the search, whose error is %v", pp.search.err)
	}
}
