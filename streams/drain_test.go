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

// rebalancing is a cluster that takes no commit from a process which has yet to join the next generation.
type rebalancing struct{ shared }

func (c *rebalancing) CommitOffsets(ctx context.Context, t cluster.Transaction, by cluster.Member, offsets []cluster.Offset) error {
	if c.news.Load() != 0 {
		return cluster.Refused(moldau.IllegalGeneration, "commit")
	}
	return c.shared.CommitOffsets(ctx, t, by, offsets)
}

// TestDrain: a process that is stopped with a record in hand commits it, also while tasks are shared anew. Where it cannot, it ends in time and says so.
func TestDrain(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		meanwhile func(*rebalancing)
		drains    bool
	}{
		"calm":           {func(*rebalancing) {}, true},
		"rebalance":      {func(c *rebalancing) { c.news.Store(int32(moldau.RebalanceInProgress)) }, true},
		"no coordinator": {func(c *rebalancing) { c.busy.Store(true) }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &rebalancing{}
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			b := NewBuilder()
			sourceOf(b, "in").Peek(func(string, string) {
				stop()
				test.meanwhile(c)
			}).GroupByKey().Count().Changes().To("out")
			s := newBench(t, b, 2, "in", "out")
			s.kill()
			s.send("in", 1, parse("a=x@1"))
			c.Cluster = s.cluster
			config := s.config
			config.Workers, config.Session, config.Drain = 2, time.Second, time.Second
			var warned atomic.Bool
			config.Note = func(what string, _ error) { warned.CompareAndSwap(false, strings.Contains(what, "not drained")) }
			begun := time.Now()
			if err := run.New(c, s.plan, config).Run(ctx); err != nil || time.Since(begun) > 2*config.Drain {
				t.Errorf("%s: it ends after %v with %v", name, time.Since(begun), err)
			}
			if n := len(s.read("out")); (n == 1) != test.drains || warned.Load() == test.drains {
				t.Errorf("%s: %d records are committed; it has warned: %t", name, n, warned.Load())
			}
		})
	}
}
