package broker

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
)

// KAFKA-15351: after a restart of the last replica, the log start offset was the local one.
func TestTierRestartKeepsTheLogStart(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(4)
		if _, err := c.deleteRecords(1); err != nil {
			c.t.Fatal(err)
		}
		for _, end := range []func(ident.BrokerID){c.stop, c.kill, c.powerOff} {
			c.fill(1)
			c.awaitTiered()
			<-time.After(3 * tierInterval) // the files are deleted
			end(1)
			c.start(1)
			c.expectLog(1)
		}
	})
}

// KAFKA-15352, KAFKA-16073: segments were deleted before the log start offset had moved, so a consumer
// at or above that offset got errors. AutoMQ 2653: a background task read the metadata while it changed,
// and skipped records. Here the offsets that a consumer skips must be below the log start offset.
func TestTierConsumerDuringDeletions(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered("retention.ms=8000")
		c.store.SetLatency(env.Real().Clock, 30*time.Millisecond)
		p, filled := c.replica(1), make(chan struct{})
		consumer := c.client(kgo.ConsumeTopics("t"), kgo.FetchMaxPartitionBytes(1),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		go func() {
			defer close(filled)
			c.fill(60)
		}()
		for next, ctx := int64(0), c.context(); next < 60 && p.LogStart() < 60; <-time.After(700 * time.Millisecond) {
			poll, cancel := env.WithTimeout(ctx, env.Real().Clock, time.Second)
			fetches := consumer.PollRecords(poll, 1)
			if err := fetches.Err(); err != nil && poll.Err() == nil {
				c.t.Error(err)
			}
			cancel()
			for _, r := range fetches.Records() {
				if r.Offset < next || r.Offset > max(next, int64(p.LogStart())) ||
					string(r.Value) != fmt.Sprintf("%04d", r.Offset) {
					c.t.Errorf("got %q at offset %d, want offset %d; the log starts at %d",
						r.Value, r.Offset, next, p.LogStart())
				}
				next = r.Offset + 1
			}
		}
		<-filled
		c.awaitAudit()
	})
}

// KAFKA-16511, KAFKA-15168: after leader changes, remote segments overlapped and were never deleted.
// Here each leader dies with uploads in flight, and the store loses some responses.
func TestTierLeaderChangesLeaveNoGarbage(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		// the replicas roll at different offsets
		c.createTiered("segment.ms=600", "segment.jitter.ms=500", "local.retention.ms=3000")
		c.store.SetLatency(env.Real().Clock, 200*time.Millisecond)
		var puts atomic.Int64
		c.setHook(func(op memstore.Op) error {
			if op.Kind == "put" && puts.Add(1)%5 == 0 {
				return memstore.ErrLostResponse
			}
			return nil
		})
		rng := rand.New(rand.NewPCG(1, 0))
		for range 6 {
			c.fill(5 + rng.IntN(10))
			leader := c.leader("t", 0)
			[]func(ident.BrokerID){c.stop, c.kill}[rng.IntN(2)](leader)
			c.fill(rng.IntN(5))
			c.start(leader)
			c.awaitISR("t", 0, 3)
		}
		c.awaitTiered()
		c.awaitAudit()
		c.expectLog(0)
		c.alter("retention.ms=3000")
		c.expectLog(len(c.values))
		c.awaitAudit()
	})
}

// KAFKA-17062: uploads that never finished counted towards retention.bytes, so segments were deleted
// early.
func TestTierUnfinishedUploadsDoNotCountAsRetained(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(2)
		c.awaitTiered()
		c.alter(fmt.Sprint("retention.bytes=", 2*c.remoteLog().Bytes()))
		c.setHook(func(op memstore.Op) error {
			if isSegmentOp(op, "get") || isSegmentOp(op, "delete") {
				return errors.New("the object is stored, but neither verified nor deleted")
			}
			return nil
		})
		c.fill(2)
		c.await("there are orphans", func() bool { return len(c.bucket.Keys(c.keys().SegmentsPrefix())) > 8 })
		c.kill(1)
		c.setHook(nil)
		c.start(1)
		c.awaitTiered()
		c.awaitAudit()
		c.expectLog(0)
	})
}

// KAFKA-15388: a read stopped at offsets that compaction had removed from the end of a segment.
// Redpanda 14911: segments were uploaded again after a compaction, and overlapped.
func TestTierAfterCompaction(t *testing.T) {
	withTieredCluster(t, 1, []string{"log.cleaner.backoff.ms=200"}, func(c *tieredCluster) {
		c.createTopic("t", 1, 1, "cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0")
		producer := c.client()
		for _, keys := range [][]string{{"a", "x"}, {"x", "x"}, {"b", "x"}, {"x"}, {"c"}} {
			for _, key := range keys {
				err := producer.ProduceSync(c.context(), &kgo.Record{
					Topic: "t",
					Key:   []byte(key),
					Value: []byte(key),
				}).FirstErr()
				if err != nil {
					c.t.Fatal(err)
				}
			}
			<-time.After(200 * time.Millisecond)
		}
		c.await("the log is compacted", func() bool { return c.replica(1).Log().FirstDirty() >= 7 })
		c.alter("cleanup.policy=delete")
		c.alter("remote.storage.enable=true", "local.retention.ms=1")
		c.await("the log is uploaded", func() bool { return c.remoteLog().End() == 8 })
		c.values = []string{"a", "b", "x", "c"}
		c.awaitTiered()
		c.awaitAudit()
		c.expectLog(0)
	})
}

// KAFKA-15241: after an unclean election, the new leader computed the uploaded offset from the wrong
// epoch. Here it lacks records that are in the remote log, and must continue after them.
func TestTierUncleanElection(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTopic("t", 1, 2, "remote.storage.enable=true", "segment.ms=100", "local.retention.ms=1",
			"unclean.leader.election.enable=true")
		leader := c.leader("t", 0)
		replicas := c.image().Topic("t").Partitions[0].Replicas
		follower := replicas[0] + replicas[1] - leader
		c.fill(2)
		c.stop(follower)
		c.fill(3)
		c.await("the upload", func() bool { return c.remoteLog().End() == 5 })
		c.kill(leader)
		c.start(follower)
		c.fill(2)
		c.start(leader)
		c.awaitISR("t", 0, 2)
		c.await("the upload", func() bool { return c.remoteLog().End() == 7 })
		c.awaitAudit()
		c.expectLog(0)
	})
}

// Redpanda 26052: uploads never resumed after retention had deleted the next records during a pause.
func TestTierResumesAfterRetentionDuringAPause(t *testing.T) {
	for name, pause := range map[string]func(c *tieredCluster, paused bool){
		"outage": func(c *tieredCluster, paused bool) { c.store.SetDown(paused) },
		"copy disabled": func(c *tieredCluster, paused bool) {
			c.alter(fmt.Sprint("remote.log.copy.disable=", paused), map[bool]string{
				true:  "local.retention.ms=-2",
				false: "local.retention.ms=1",
			}[paused])
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTieredCluster(t, 3, nil, func(c *tieredCluster) {
				c.createTiered("retention.ms=30000")
				c.fill(2)
				c.awaitTiered()
				pause(c, true)
				c.fill(2)
				c.expectLog(4)
				c.await("the replicas delete the expired records", func() bool {
					return c.replica(1).Log().Size()+c.replica(2).Log().Size()+c.replica(3).Log().Size() == 0
				})
				c.fill(2)
				pause(c, false)
				c.awaitTiered()
				c.awaitAudit()
				c.expectLog(4)
			})
		})
	}
}
