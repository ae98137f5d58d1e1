package broker

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
	"github.com/moldau/moldau/internal/store/remote"
)

// withDefaultIntervals is withArchive with the default interval of the tasks.
func withDefaultIntervals(t *testing.T, nodes int, test func(*tieredCluster)) {
	if testing.Short() {
		t.Skip("it runs a cluster for many virtual minutes")
	}
	t.Parallel()
	withTieredCluster(t, nodes, []string{"log.retention.check.interval.ms=30000"}, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		<-time.After(time.Minute)
		c.awaitTiered()
		test(c)
	})
}

func (c *tieredCluster) awaitIdle() {
	c.t.Helper()
	<-time.After(11 * time.Minute)
	if h := c.image().Heartbeat(); !tier.IsIdle(h) {
		c.t.Fatalf("the cluster is not idle: %+v", h)
	}
}

func (c *tieredCluster) requestsPerMinute(during time.Duration) float64 {
	var requests atomic.Int64
	c.setHook(func(memstore.Op) error {
		requests.Add(1)
		return nil
	})
	<-time.After(during)
	c.setHook(nil)
	return float64(requests.Load()) / during.Minutes()
}

func TestTierIdleRequests(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			withDefaultIntervals(t, nodes, func(c *tieredCluster) {
				c.setGrace(time.Hour)
				<-time.After(time.Second)
				active := c.requestsPerMinute(time.Minute)
				c.awaitIdle()
				idle := c.requestsPerMinute(4 * tier.IdleInterval)
				t.Logf("requests per minute: %.1f while active, and %.1f while idle", active, idle)
				if idle > active/10 {
					t.Error("the idle cluster sends too many")
				}
				if nodes == 1 {
					return
				}
				for _, id := range c.ids() {
					c.stop(id)
					c.start(id)
					c.awaitISR("t", 0, nodes)
					<-time.After(11 * time.Second)
				}
				<-time.After(3 * tier.IdleInterval)
				if c.image().Grace().Active {
					t.Error("a rolling restart has begun a grace period")
				}
			})
		})
	}
}

// An upload changes no metadata before it writes, so only the guard ends the idleness.
func TestTierIdleClusterShowsItselfBeforeAChange(t *testing.T) {
	withDefaultIntervals(t, 1, func(c *tieredCluster) {
		c.awaitIdle()
		var uploads atomic.Int64
		c.setHook(func(op memstore.Op) error {
			if isChange(op) && strings.HasPrefix(op.Key, remote.TopicsPrefix) {
				uploads.Add(1)
				if tier.IsIdle(tier.LastHeartbeat(c.owners(), c.image().Heartbeat().Owner)) {
					t.Errorf("%s %s follows an idle heartbeat", op.Kind, op.Key)
				}
			}
			return nil
		})
		c.fill(2)
		<-time.After(time.Second)
		if uploads.Load() == 0 {
			t.Error("the upload waits for the end of the interval")
		}
	})
}

func TestTierIdleClusterKeepsItsObjects(t *testing.T) {
	withDefaultIntervals(t, 1, func(c *tieredCluster) {
		c.awaitIdle()
		takeover := c.takeover(c.keys())
		clone := c.clone()
		clone.forbidChanges()
		clone.start(1)
		<-time.After(tier.IdleInterval + time.Second)
		if !tier.IsDisturbed(takeover, c.owners(), c.keys().Topic) || tier.Silence(takeover.Former) < 3*tier.IdleInterval {
			t.Error("a takeover would miss the owner")
		}
		clone.awaitWarning(1, readOnlyWarning)
		c.store.SetDown(true)
		<-time.After(tier.IdleInterval)
		c.awaitWarning(1, "the remote store is unavailable")
	})
}

func TestTierGracePeriodElapsesWhileIdle(t *testing.T) {
	withDefaultIntervals(t, 1, func(c *tieredCluster) {
		c.setGrace(15 * time.Minute)
		c.stop(1)
		c.start(1)
		var isActive []bool
		for _, pause := range []time.Duration{15 * time.Minute, 2 * time.Minute} {
			<-time.After(pause)
			isActive = append(isActive, c.image().Grace().Active)
		}
		if !slices.Equal(isActive, []bool{true, false}) {
			t.Errorf("after 15 and 17 minutes, the grace period is active: %v", isActive)
		}
	})
}
