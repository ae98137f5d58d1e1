package streams

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// twoMemberCluster simulates a second group member, which is assigned partition 0 once it has
// joined.
type twoMemberCluster struct {
	*memory.Cluster
	heartbeatCode atomic.Int32 // error code for the next heartbeat only
	joined        atomic.Bool  // the second member has joined
	reassigned    atomic.Bool  // this member has received its new assignment
	heartbeats    chan struct{}
	loading       atomic.Bool // the group coordinator rejects commits until the new assignment
}

func (c *twoMemberCluster) CommitOffsets(
	ctx context.Context, t cluster.Transaction, by cluster.Member, offsets []cluster.Offset,
) error {
	// A task that has been opened again may commit before it fetches its record.
	if c.loading.Load() && !c.reassigned.Load() {
		return cluster.ErrorFor(errcode.CoordinatorLoadInProgress, "commit")
	}
	return c.Cluster.CommitOffsets(ctx, t, by, offsets)
}

func (c *twoMemberCluster) Heartbeat(ctx context.Context, by cluster.Member) error {
	if code := errcode.Code(c.heartbeatCode.Swap(0)); code != errcode.None {
		c.joined.Store(true)
		return cluster.ErrorFor(code, "heartbeat")
	}
	select {
	case c.heartbeats <- struct{}{}:
	default:
	}
	return c.Cluster.Heartbeat(ctx, by)
}

func (c *twoMemberCluster) Sync(
	ctx context.Context, by cluster.Member, assignments map[string]cluster.Assignment,
) (cluster.Assignment, error) {
	own, err := c.Cluster.Sync(ctx, by, assignments)
	if c.joined.Load() {
		c.reassigned.Store(true)
		own.Partitions = slices.DeleteFunc(own.Partitions, func(p moldau.TopicPartition) bool {
			return p.Partition == 0
		})
	}
	return own, err
}

// Fetch sleeps so that the fake clock advances.
func (c *twoMemberCluster) Fetch(
	ctx context.Context, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	<-time.After(time.Millisecond)
	return c.Cluster.Fetch(ctx, from, wait)
}

// runWhileProcessing runs an instance with two workers and one record in partition. It calls f each
// time the record is processed, and returns after times calls.
func runWhileProcessing(t *testing.T, partition int32, times int, f func(*twoMemberCluster)) {
	t.Helper()
	c := &twoMemberCluster{heartbeats: make(chan struct{})}
	done := make(chan struct{})
	b := NewBuilder()
	stringSource(b, "in").Peek(func(string, string) {
		f(c)
		times--
		if times == 0 {
			close(done)
		}
	}).To("out")
	s := newTestApp(t, b, 2, "in", "out")
	s.kill()
	s.send("in", partition, parseRecord("a=x@1"))
	c.Cluster = s.cluster
	config := s.config
	config.Workers = 2
	config.CommitInterval = time.Millisecond
	config.SessionTimeout = 10 * time.Millisecond
	config.InstanceID = "running"
	ctx, stop := context.WithCancel(t.Context())
	runErr := make(chan error, 1)
	go func() { runErr <- taskrunner.New(c, s.plan, config).Run(ctx) }() // ends with ctx
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Error("timed out waiting for the record to be reprocessed")
	}
	stop()
	if err := <-runErr; err != nil {
		t.Error(err)
	}
}

// TestHeartbeatsDuringRevocation checks that heartbeats continue while a slow user function delays
// the revocation of its task.
func TestHeartbeatsDuringRevocation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runWhileProcessing(t, 0, 1, func(c *twoMemberCluster) {
			c.heartbeatCode.Store(int32(errcode.RebalanceInProgress))
			for range 5 {
				select {
				case <-c.heartbeats:
				case <-time.After(time.Second):
					t.Error("no heartbeat while a task is being revoked")
					return
				}
			}
		})
	})
}

// TestOneWorkerForEachTask checks that an instance that was removed from the group closes its tasks
// before it accepts a new assignment. Otherwise two workers could run the same task.
func TestOneWorkerForEachTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runWhileProcessing(t, 1, 1, func(c *twoMemberCluster) {
			c.heartbeatCode.Store(int32(errcode.UnknownMemberID))
			<-time.After(time.Second)
			if !c.joined.Load() || c.reassigned.Load() {
				t.Error("task was reassigned while a worker was still processing it")
			}
		})
	})
}

// TestLostWhileCommitting checks that a commit stops retrying against a loading coordinator once
// the instance is removed from the group, and that the record is reprocessed.
func TestLostWhileCommitting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runWhileProcessing(t, 1, 2, func(c *twoMemberCluster) {
			if c.loading.CompareAndSwap(false, true) {
				time.AfterFunc(time.Second, func() { c.heartbeatCode.Store(int32(errcode.UnknownMemberID)) })
			}
		})
	})
}
