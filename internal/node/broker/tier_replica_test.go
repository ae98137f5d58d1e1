package broker

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
	"github.com/moldau/moldau/internal/store/remote"
)

func TestTierEmptiedFollowerOfAnIdlePartition(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		c.awaitTiered()
		_, follower := c.leaderAndFollower("t")
		c.kill(follower)
		c.awaitISR("t", 0, 2)
		c.wipe(follower)
		c.start(follower)
		c.awaitISR("t", 0, 3)
		if p := c.replica(follower); p.Log().Start() != 3 || p.LogStart() != 0 || p.ProducerCount() != 1 {
			t.Errorf("the local log starts at offset %d and has %d producers", p.Log().Start(), p.ProducerCount())
		}
	})
}

func TestTierOnlyReplicaContinuesFromTheRemoteLog(t *testing.T) {
	for name, lose := range map[string]func(*tieredCluster, ident.BrokerID, string){
		"emptied disk": func(c *tieredCluster, id ident.BrokerID, _ string) { c.wipe(id) },
		"deleted files": func(c *tieredCluster, id ident.BrokerID, dir string) {
			if err := c.node(id).Disk.RemoveAll(dir); err != nil {
				c.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTieredCluster(t, 3, nil, func(c *tieredCluster) {
				c.createTopic("t", 1, 1, "remote.storage.enable=true", "segment.ms=100",
					"local.retention.ms=1", "retention.ms=-1")
				c.fill(3)
				c.await("the upload", func() bool { return c.remoteLog().End() == 3 })
				leader := c.leader("t", 0)
				dir := c.replica(leader).Log().Dir()
				c.stop(leader)
				lose(c, leader, dir)
				c.start(leader)
				<-time.After(time.Minute)
				if !c.replica(leader).IsOffline() {
					c.t.Fatal("the partition has given up records without consent")
				}
				c.alter("unclean.leader.election.enable=true")
				c.fill(2)
				c.await("the upload", func() bool { return c.remoteLog().End() == 5 })
				c.expectLog(0)
			})
		})
	}
}

// The remote log ends inside a transaction whose marker is lost with the only replica.
func TestTierOnlyReplicaAbortsTheTransactionAtTheRemoteEnd(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.setHook(func(op memstore.Op) error {
			if k, _ := remote.ParseKey(op.Key); k.Base >= 2 {
				return objectstore.ErrUnavailable
			}
			return nil
		})
		c.createTiered()
		c.fill(1)
		producer := c.client(kgo.TransactionalID("x"))
		err := errors.Join(producer.BeginTransaction(),
			producer.ProduceSync(c.context(), &kgo.Record{Topic: "t", Value: []byte("aborted")}).FirstErr())
		<-time.After(5 * tierInterval) // the marker gets a segment of its own
		if err = errors.Join(err, producer.EndTransaction(c.context(), kgo.TryAbort)); err != nil {
			c.t.Fatal(err)
		}
		c.await("the upload", func() bool { return c.remoteLog().End() == 2 })
		c.stop(1)
		if err := c.node(1).Disk.RemoveAll("/data/t-0"); err != nil {
			c.t.Fatal(err)
		}
		c.setHook(nil)
		c.start(1)
		<-time.After(time.Minute)
		c.alter("unclean.leader.election.enable=true")
		c.fill(1)
		c.expectCommitted()
	})
}

func TestTierAllReplicasLoseTheirFiles(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		c.awaitTiered()
		for _, id := range c.ids() {
			c.stop(id)
			if err := c.node(id).Disk.RemoveAll("/data/t-0"); err != nil {
				c.t.Fatal(err)
			}
		}
		c.start(c.ids()...)
		c.fill(2)
		c.expectLog(0)
	})
}

// Replicas delete records at different times before a topic is tiered. A new leader may therefore lack
// those that follow the remote log. It must keep the remote log, continue and report the gap.
func TestTierLeaderLacksTheRecordsAfterTheRemoteLog(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(2)
		c.awaitTiered()
		c.setHook(func(memstore.Op) error { return objectstore.ErrUnavailable })
		c.fill(3)
		if err := c.replica(1).WithLog(func(log *commitlog.Log) error { return log.AdvanceStart(4) }); err != nil {
			c.t.Fatal(err)
		}
		c.setHook(nil)
		c.awaitTiered()
		c.expectRecords("t", c.values[0], c.values[1], c.values[4])
		if n := c.countLogged("gap_start=2 gap_end=4"); n != 1 {
			c.t.Errorf("the gap was logged %d times", n)
		}
	})
}
