package streams

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/run"
)

// rebalancingCluster is a cluster that takes no commit from a process which has yet to join the next generation.
type rebalancingCluster struct{ twoMemberCluster }

func (c *rebalancingCluster) CommitOffsets(ctx context.Context, t cluster.Transaction, by cluster.Member, offsets []cluster.Offset) error {
	if c.heartbeatCode.Load() != 0 {
		return cluster.ErrorFor(moldau.IllegalGeneration, "commit")
	}
	return c.twoMemberCluster.CommitOffsets(ctx, t, by, offsets)
}

// TestDrain: a process that is stopped with a record in hand commits it, also while tasks are shared anew. Where it cannot, it ends in time and says so.
func TestDrain(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		duringShutdown func(*rebalancingCluster)
		drains         bool
	}{
		"calm":           {func(*rebalancingCluster) {}, true},
		"rebalance":      {func(c *rebalancingCluster) { c.heartbeatCode.Store(int32(moldau.RebalanceInProgress)) }, true},
		"no coordinator": {func(c *rebalancingCluster) { c.loading.Store(true) }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &rebalancingCluster{}
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			b := NewBuilder()
			stringSource(b, "in").Peek(func(string, string) {
				stop()
				test.duringShutdown(c)
			}).GroupByKey().Count().ToStream().To("out")
			s := newTestApp(t, b, 2, "in", "out")
			s.kill()
			s.send("in", 1, parseRecord("a=x@1"))
			c.Cluster = s.cluster
			config := s.config
			config.Workers, config.SessionTimeout, config.DrainTimeout = 2, time.Second, time.Second
			var warned atomic.Bool
			config.Log = func(msg string, _ error) { warned.CompareAndSwap(false, strings.Contains(msg, "not drained")) }
			start := time.Now()
			if err := run.New(c, s.plan, config).Run(ctx); err != nil || time.Since(start) > 2*config.DrainTimeout {
				t.Errorf("%s: it ends after %v with %v", name, time.Since(start), err)
			}
			if n := len(s.read("out")); (n == 1) != test.drains || warned.Load() == test.drains {
				t.Errorf("%s: %d records are committed; it has warned: %t", name, n, warned.Load())
			}
		})
	}
}
