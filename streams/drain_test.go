package streams

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// rebalancingCluster rejects offset commits from a member that has not yet joined the next
// generation.
type rebalancingCluster struct{ twoMemberCluster }

func (c *rebalancingCluster) CommitOffsets(
	ctx context.Context, t cluster.Transaction, by cluster.Member, offsets []cluster.Offset,
) error {
	if c.heartbeatCode.Load() != 0 {
		return cluster.ErrorFor(errcode.IllegalGeneration, "commit")
	}
	return c.twoMemberCluster.CommitOffsets(ctx, t, by, offsets)
}

// TestDrain checks that an instance that is stopped with a record in flight commits it, even during
// a rebalance. If it cannot commit, it must stop within the drain timeout and log a warning.
func TestDrain(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		duringShutdown func(*rebalancingCluster)
		drains         bool
	}{
		"stable group": {func(*rebalancingCluster) {}, true},
		"rebalance": {func(c *rebalancingCluster) {
			c.heartbeatCode.Store(int32(errcode.RebalanceInProgress))
		}, true},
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
			config.Workers = 2
			config.SessionTimeout = time.Second
			config.DrainTimeout = time.Second
			var warned atomic.Bool
			config.Logger = logtest.To(func(msg string, _ error) {
				warned.CompareAndSwap(false, strings.Contains(msg, "shutdown timed out"))
			})
			start := time.Now()
			err := taskrunner.New(c, s.plan, config).Run(ctx)
			if err != nil || time.Since(start) > 2*config.DrainTimeout {
				t.Errorf("%s: Run returned after %v with %v", name, time.Since(start), err)
			}
			if n := len(s.read("out")); (n == 1) != test.drains || warned.Load() == test.drains {
				t.Errorf("%s: %d records committed, warning logged: %t", name, n, warned.Load())
			}
		})
	}
}
