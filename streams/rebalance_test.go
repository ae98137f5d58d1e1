package streams

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/run"
)

// twoMemberCluster is a cluster in which another process takes partition 0 of what it is given, once it has joined.
type twoMemberCluster struct {
	*memory.Cluster
	heartbeatCode atomic.Int32 // what the next heartbeat is answered with, once
	joined        atomic.Bool  // the other process
	reassigned    atomic.Bool  // to this process, what is left
	heartbeats    chan struct{}
	loading       atomic.Bool // the coordinator of the group takes no commits
}

func (c *twoMemberCluster) CommitOffsets(ctx context.Context, t cluster.Transaction, by cluster.Member, offsets []cluster.Offset) error {
	if c.loading.Load() {
		return cluster.ErrorFor(moldau.CoordinatorLoadInProgress, "commit")
	}
	return c.Cluster.CommitOffsets(ctx, t, by, offsets)
}

func (c *twoMemberCluster) Heartbeat(ctx context.Context, by cluster.Member) error {
	if code := moldau.Code(c.heartbeatCode.Swap(0)); code != moldau.None {
		c.joined.Store(true)
		return cluster.ErrorFor(code, "heartbeat")
	}
	select {
	case c.heartbeats <- struct{}{}:
	default:
	}
	return c.Cluster.Heartbeat(ctx, by)
}

func (c *twoMemberCluster) Sync(ctx context.Context, by cluster.Member, assignments map[string][]moldau.TopicPartition) ([]moldau.TopicPartition, error) {
	own, err := c.Cluster.Sync(ctx, by, assignments)
	if c.joined.Load() {
		c.reassigned.Store(true)
		own = slices.DeleteFunc(own, func(p moldau.TopicPartition) bool { return p.Partition == 0 })
	}
	return own, err
}

// Fetch takes a while, so that time passes.
func (c *twoMemberCluster) Fetch(ctx context.Context, from []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	<-time.After(time.Millisecond)
	return c.Cluster.Fetch(ctx, from, wait)
}

// runWhileProcessing has a process with two workers call f for the record of a partition, and returns when f has so many times.
func runWhileProcessing(t *testing.T, partition int32, times int, f func(*twoMemberCluster)) {
	t.Helper()
	c := &twoMemberCluster{heartbeats: make(chan struct{})}
	done := make(chan struct{})
	b := NewBuilder()
	stringSource(b, "in").Peek(func(string, string) {
		f(c)
		if times--; times == 0 {
			close(done)
		}
	}).To("out")
	s := newTestApp(t, b, 2, "in", "out")
	s.kill()
	s.send("in", partition, parseRecord("a=x@1"))
	c.Cluster = s.cluster
	config := s.config
	config.Workers, config.CommitInterval, config.SessionTimeout, config.InstanceID = 2, time.Millisecond, 10*time.Millisecond, "running"
	ctx, stop := context.WithCancel(t.Context())
	runErr := make(chan error, 1)
	go func() { runErr <- run.New(c, s.plan, config).Run(ctx) }() // ends with ctx
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Error("the record does not come again")
	}
	stop()
	if err := <-runErr; err != nil {
		t.Error(err)
	}
}

// TestHeartbeatsDuringRevocation: a function may take long for a record whose task is to be given up. The process stays a member meanwhile.
func TestHeartbeatsDuringRevocation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runWhileProcessing(t, 0, 1, func(c *twoMemberCluster) {
			c.heartbeatCode.Store(int32(moldau.RebalanceInProgress))
			for range 5 {
				select {
				case <-c.heartbeats:
				case <-time.After(time.Second):
					t.Error("nothing is heard of the process while it is giving up a task")
					return
				}
			}
		})
	})
}

// TestOneWorkerForEachTask: a process that the group has gone on without gives up its tasks before it has them again. Else two of its workers could
// have the same.
func TestOneWorkerForEachTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runWhileProcessing(t, 1, 1, func(c *twoMemberCluster) {
			c.heartbeatCode.Store(int32(moldau.UnknownMemberID))
			<-time.After(time.Second)
			if !c.joined.Load() || c.reassigned.Load() {
				t.Error("the process has the task again while a worker is still at it")
			}
		})
	})
}

// TestLostWhileCommitting: a commit that is tried again and again, since the coordinator is not ready, ends when the group has gone on without the
// process. The record is processed again then.
func TestLostWhileCommitting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runWhileProcessing(t, 1, 2, func(c *twoMemberCluster) {
			if c.loading.CompareAndSwap(false, true) {
				time.AfterFunc(time.Second, func() { c.heartbeatCode.Store(int32(moldau.UnknownMemberID)) })
			}
		})
	})
}
